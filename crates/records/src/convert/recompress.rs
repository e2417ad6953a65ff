//! Changes the codec of a batch: [`recompress`].

use bytes::Bytes;

use super::ConvertError;
use super::input::Input;
use super::output::{Output, trim};
use crate::batch::{BatchHeader, COMPRESSION_MASK, HEADER_SIZE, RecordBatch, SIZE_MAX, seal};
use crate::compression::{Decompressor, Level, Lz4Checksum, PART_SIZE};
use crate::memory::Memory;

/// The same batch with another codec, for example for consumers that cannot read zstd. The other fields of
/// the header stay the same. A batch that has the codec already is returned as it is, whatever its level.
///
/// `memory_max` is the maximum memory at any time in bytes, including the result but not the batch.
///
/// # Errors
///
/// [`ConvertError::Memory`] if `memory_max` is too small; [`BatchError::Crc`](crate::BatchError::Crc) for a
/// damaged batch; [`ConvertError::Decompress`] and [`ConvertError::Compress`] from the codecs.
pub fn recompress(
    batch: &RecordBatch,
    level: impl Into<Level>,
    memory_max: usize,
) -> Result<Bytes, ConvertError> {
    let level = level.into();
    let compression = level.compression();
    let header = batch.header();
    let old = header.compression()?;
    if old == compression {
        return Ok(batch.bytes().clone());
    }
    batch.check_crc()?;
    let memory = Memory::new(memory_max);
    let mut decompressor = Decompressor::new();
    let checksum = Lz4Checksum::Standard;
    let records = batch.payload();
    let mut input = Input::compressed(&mut decompressor, old, checksum, records, &memory)?;
    let mut output = Output::new(level, checksum, HEADER_SIZE, records.len(), &memory)?;
    let mut records = loop {
        let piece = input.peek(PART_SIZE)?;
        let Some(part) = piece.get(..PART_SIZE) else { break output.finish(piece)? };
        output.write(part)?;
        input.skip(PART_SIZE);
    };
    if records.len() > SIZE_MAX {
        return Err(ConvertError::TooLarge);
    }
    let attributes = (header.attributes & !COMPRESSION_MASK) | compression as i16;
    seal(BatchHeader { attributes, ..*header }, &mut records);
    Ok(trim(records, &memory))
}
