//! Gives a batch from a producer the codec of its topic: [`recompress_produced`].
//!
//! The records are checked one by one, like uncompressed ones. [`check_all_records`] does only that.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::decompressed::{DecompressedRecords, record_size};
use super::output::{Output, trim};
use super::{ConvertError, usual_memory};
use crate::batch::{
    BatchError, BatchHeader, COMPRESSION_MASK, Compression, HEADER_SIZE, RecordBatch, SIZE_MAX, seal,
};
use crate::compression::{Decompressor, Level, Lz4Checksum, encoder_size};
use crate::ids::TimestampMs;
use crate::memory::Memory;
use crate::produced::{Checked, ProduceLimits, check_produced};
use crate::walk::{Base, Record};

/// The maximum size of a batch's records in bytes when they are not compressed. A few KiB can expand to many
/// GiB, and compressing those again would take minutes.
pub const DECOMPRESSED_MAX: usize = 100 << 20;

/// The maximum number of invalid records that [`ConvertError::Records`] lists.
pub const FAULTS_MAX: usize = 1000;

/// Checks a batch from a producer, like [`check_produced`], and compresses it with another codec. All records
/// are checked, even if they are compressed.
///
/// The header keeps all fields except the length, the codec, the CRC, and a max timestamp that is not the one
/// of the records. A batch that has the codec already is returned as it is, whatever its level.
///
/// The result may exceed `limits.size_max`, unless it is uncompressed. `memory_max` is the maximum memory at
/// any time in bytes, including the result but not the batch.
///
/// # Errors
///
/// [`ConvertError::Batch`] for a batch or an uncompressed record that is not valid; [`ConvertError::Records`]
/// for compressed records that the topic does not allow; [`ConvertError::Decompressed`] if the records exceed [`DECOMPRESSED_MAX`] or, for an uncompressed result, `limits.size_max`;
/// [`ConvertError::Memory`] if `memory_max` is too small; [`ConvertError::Decompress`] and
/// [`ConvertError::Compress`] from the codecs.
pub fn recompress_produced(
    batch: &Bytes,
    level: impl Into<Level>,
    limits: &ProduceLimits,
    memory_max: usize,
) -> Result<Bytes, ConvertError> {
    let level = level.into();
    let Checked { header, max_timestamp, .. } = check_produced(batch, limits)?;
    let old = header.compression()?;
    if old == level.compression() {
        return Ok(batch.clone());
    }
    let memory = Memory::new(memory_max);
    let batch = RecordBatch::parse(batch.clone())?;
    let size = expected_size(batch.payload().len());
    let output = Output::new(level, Lz4Checksum::Standard, HEADER_SIZE, size, &memory)?;
    let (max_timestamp, mut records) = match old {
        Compression::None => (max_timestamp, output.finish(batch.payload())?),
        old => compress_again(&batch, old, limits, output, &memory)?,
    };
    if records.len() > SIZE_MAX {
        return Err(ConvertError::TooLarge);
    }
    let attributes = (header.attributes & !COMPRESSION_MASK) | level.compression() as i16;
    seal(BatchHeader { attributes, max_timestamp, ..header }, &mut records);
    Ok(trim(records, &memory))
}

/// Checks a batch from a producer, like [`check_produced`], including its compressed records. Returns the batch, with the
/// max timestamp of its records.
///
/// # Errors
///
/// Those of [`recompress_produced`].
pub fn check_all_records(
    batch: &Bytes,
    limits: &ProduceLimits,
    memory_max: usize,
) -> Result<Bytes, ConvertError> {
    let header = check_produced(batch, limits)?.header;
    let memory = Memory::new(memory_max);
    let max_timestamp = check_each(
        &RecordBatch::parse(batch.clone())?,
        header.compression()?,
        limits,
        DECOMPRESSED_MAX,
        &memory,
        |_| Ok(()),
    )?;
    if max_timestamp == header.max_timestamp {
        return Ok(batch.clone());
    }
    memory.take(batch.len())?;
    let mut corrected = batch.to_vec();
    seal(BatchHeader { max_timestamp, ..header }, &mut corrected);
    Ok(corrected.into())
}

/// Checks a batch from a producer, like [`check_produced`]. Then calls `each` with its records, which may be compressed, until
/// `each` breaks. `memory_max` must suffice for the codec and the largest record.
///
/// # Errors
///
/// Those of [`recompress_produced`]. The limits do not apply to single compressed records.
pub fn read_produced(
    batch: &Bytes,
    limits: &ProduceLimits,
    memory_max: usize,
    each: &mut dyn FnMut(&Record<'_>) -> ControlFlow<()>,
) -> Result<(), ConvertError> {
    let header = check_produced(batch, limits)?.header;
    let memory = Memory::new(memory_max);
    let batch = RecordBatch::parse(batch.clone())?;
    let mut decompressor = Decompressor::new();
    let mut records = DecompressedRecords::new(&batch, header.compression()?, &mut decompressor, &memory)?;
    let base = Base::of(&header);
    let limit = DECOMPRESSED_MAX.max(header.length);
    let mut size = 0;
    while let Some((bytes, body)) = records.next_encoded()? {
        size += bytes.len();
        if size > limit {
            return Err(ConvertError::Decompressed { limit });
        }
        if each(&base.record(body)).is_break() {
            break;
        }
    }
    Ok(())
}

/// The `memory_max` of [`recompress_produced`] that usually suffices for a batch of `size` bytes, and lets the
/// codec use its largest tables.
#[must_use]
pub fn usual_recompression_memory(level: Level, size: usize) -> usize {
    usual_memory(expected_size(size)).saturating_add(encoder_size(level, usize::MAX))
}

/// Another codec may need a little more space than the first one.
fn expected_size(size: usize) -> usize {
    size.saturating_add(size / 8)
}

/// Returns the greatest timestamp of the records, and the output with all of them.
fn compress_again(
    batch: &RecordBatch,
    old: Compression,
    limits: &ProduceLimits,
    mut output: Output<'_>,
    memory: &Memory,
) -> Result<(TimestampMs, Vec<u8>), ConvertError> {
    let limit = match output.compression() {
        Compression::None => DECOMPRESSED_MAX.min(limits.size_max.saturating_sub(HEADER_SIZE)),
        _ => DECOMPRESSED_MAX,
    };
    let max_timestamp = check_each(batch, old, limits, limit, memory, |record| output.extend(record))?;
    Ok((max_timestamp, output.finish_pending()?))
}

/// Checks records of up to `limit` bytes, and passes them on until one is invalid. Returns their greatest timestamp.
fn check_each(
    batch: &RecordBatch,
    compression: Compression,
    limits: &ProduceLimits,
    limit: usize,
    memory: &Memory,
    mut valid: impl FnMut(&[u8]) -> Result<(), ConvertError>,
) -> Result<TimestampMs, ConvertError> {
    let mut decompressor = Decompressor::new();
    let mut records = DecompressedRecords::new(batch, compression, &mut decompressor, memory)?;
    let mut index = 0;
    let mut size = 0;
    let mut max_timestamp = TimestampMs::NONE;
    let mut faults = Vec::new();
    while let Some((bytes, record)) = records.next_start()? {
        size += record_size(bytes);
        if size > limit {
            return Err(ConvertError::Decompressed { limit });
        }
        match limits.check_record(index, &record, batch.header().base_timestamp) {
            Ok(timestamp) => max_timestamp = max_timestamp.max(timestamp),
            Err(BatchError::Record { index, fault }) => {
                if faults.is_empty() {
                    memory.take(FAULTS_MAX * size_of_val(&(index, fault)))?;
                    faults.reserve_exact(FAULTS_MAX);
                }
                faults.push((index, fault));
                if faults.len() == FAULTS_MAX {
                    break;
                }
            }
            Err(error) => return Err(error.into()),
        }
        if faults.is_empty() {
            valid(bytes)?;
            records.pass_rest(&mut valid)?;
        }
        index += 1;
    }
    if !faults.is_empty() {
        return Err(ConvertError::Records(faults));
    }
    Ok(max_timestamp)
}
