//! Converts a batch to messages: [`downgrade`].
//!
//! The result is the same as in Kafka 3.9, with two exceptions. Records before the requested offset are
//! omitted from compressed batches too. And zstd is replaced by gzip, where Kafka returns an error.

use bytes::Bytes;

use super::decompressed::DecompressedRecords;
use super::message::Message;
use super::output::{Output, trim};
use super::{ConvertError, MessageFormat};
use crate::batch::{APPEND_TIME_FLAG, BatchHeader, Compression, RecordBatch, TimestampType};
use crate::compression::Decompressor;
use crate::ids::{Offset, TimestampMs};
use crate::memory::Memory;
use crate::walk::Record;

/// Converts the records of a batch from offset `from` on to a message set of an old format. The result is
/// empty for a control batch, or if no records remain.
///
/// Headers are dropped, because these formats have none. A compressed batch becomes one message that contains
/// the others, compressed with the same codec, or with gzip instead of zstd.
///
/// `memory_max` is the maximum memory at any time in bytes, including the result but not the batch.
///
/// # Errors
///
/// [`ConvertError::Memory`] if `memory_max` is too small; [`ConvertError::Batch`] for a damaged batch;
/// [`ConvertError::Decompress`] and [`ConvertError::Compress`] from the codecs.
pub fn downgrade(
    batch: &RecordBatch,
    format: MessageFormat,
    from: Offset,
    memory_max: usize,
) -> Result<Bytes, ConvertError> {
    let header = batch.header();
    if header.is_control() || header.last_offset() < from {
        return Ok(Bytes::new());
    }
    batch.check_crc()?;
    let memory = Memory::new(memory_max);
    match header.compression()? {
        Compression::None => downgrade_plain(batch, format, from, &memory),
        compression => downgrade_compressed(batch, compression, format, from, &memory),
    }
}

fn downgrade_plain(
    batch: &RecordBatch,
    format: MessageFormat,
    from: Offset,
    memory: &Memory,
) -> Result<Bytes, ConvertError> {
    let mut size = 0_usize;
    for record in batch.records()? {
        let record = record?;
        if record.offset >= from {
            size = size.saturating_add(message(batch.header(), format, &record).size());
        }
    }
    let mut messages = Vec::new();
    memory.reserve(&mut messages, size)?;
    for record in batch.records()? {
        let record = record?;
        if record.offset >= from {
            message(batch.header(), format, &record).write(&mut messages)?;
        }
    }
    Ok(Bytes::from(messages))
}

fn downgrade_compressed(
    batch: &RecordBatch,
    compression: Compression,
    format: MessageFormat,
    from: Offset,
    memory: &Memory,
) -> Result<Bytes, ConvertError> {
    let header = batch.header();
    let mut decompressor = Decompressor::new();
    let payload = batch.payload();
    let mut records = DecompressedRecords::new(batch, compression, &mut decompressor, memory)?;
    let compression = if compression == Compression::Zstd { Compression::Gzip } else { compression };
    let checksum = format.lz4_checksum();
    let head_size = format.overhead();
    let mut output = Output::new(compression, checksum, head_size, payload.len(), memory)?;
    // The messages that are not compressed yet.
    let mut messages = Vec::new();
    let mut offsets = None;
    let mut max_timestamp = TimestampMs::NONE;
    while let Some(record) = records.next()? {
        if record.offset < from {
            continue;
        }
        let (first, _) = offsets.unwrap_or((record.offset, record.offset));
        offsets = Some((first, record.offset));
        max_timestamp = max_timestamp.max(record.timestamp);
        let mut message = message(header, format, &record);
        if format == MessageFormat::V1 {
            message.offset = message.offset.wrapping_sub(first.0);
        }
        memory.reserve(&mut messages, message.size())?;
        message.write(&mut messages)?;
        output.take_parts(&mut messages, 0)?;
    }
    let Some((_, last)) = offsets else { return Ok(Bytes::new()) };
    let mut wrapper = output.finish(&messages)?;
    Message {
        offset: last.0,
        format,
        attributes: attributes(header, format) | compression as u8,
        timestamp: max_timestamp,
        key: None,
        value: None,
    }
    .write_around_value(&mut wrapper)?;
    Ok(trim(wrapper, memory))
}

/// A record as an uncompressed message.
fn message<'a>(header: &BatchHeader, format: MessageFormat, record: &Record<'a>) -> Message<'a> {
    Message {
        offset: record.offset.0,
        format,
        attributes: attributes(header, format),
        timestamp: record.timestamp,
        key: record.key,
        value: record.value,
    }
}

fn attributes(header: &BatchHeader, format: MessageFormat) -> u8 {
    match (format, header.timestamp_type()) {
        (MessageFormat::V1, TimestampType::AppendTime) => APPEND_TIME_FLAG as u8,
        _ => 0,
    }
}
