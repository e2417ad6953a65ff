//! Converts messages to a batch: [`upgrade`].
//!
//! It accepts the same input as Kafka 3.9: uncompressed messages, or one message that contains compressed
//! ones, all in the same format. The offsets come from the client and have no meaning. It is stricter than
//! Kafka in two cases:
//!
//! - Kafka drops a truncated message at the end of a set. The client would believe that it was written.
//! - Kafka ignores bytes after the value of a message. No client writes any, and they would be lost.
//!
//! In one case it is more lenient: Kafka rejects a message with append time but without a timestamp. Here it
//! becomes a record without a timestamp.

use bytes::Bytes;

use super::input::Input;
use super::message::{HEAD_SIZE, Message, size_of};
use super::output::{Output, trim};
use super::{ConvertError, MessageFault, MessageFormat};
use crate::batch::{BatchHeader, COMPRESSION_MASK, Compression, HEADER_SIZE, SIZE_MAX, TimestampType, seal};
use crate::builder::{BatchBuilder, BuildError, NewRecord};
use crate::compression::{Decompressor, Lz4Checksum};
use crate::ids::TimestampMs;
use crate::memory::Memory;

/// Converts a message set to one batch of format 2 with the same codec.
///
/// Like a batch from a producer, the result starts at offset 0 and has create time. Messages with append time
/// keep the timestamp that consumers would see.
///
/// `memory_max` is the maximum memory at any time in bytes, including the result but not `messages`.
///
/// # Errors
///
/// [`ConvertError::Memory`] if `memory_max` is too small; [`ConvertError::Message`] and
/// [`ConvertError::Wrapper`] with the first error found; [`ConvertError::Decompress`] and
/// [`ConvertError::Compress`] from the codecs.
pub fn upgrade(messages: &[u8], memory_max: usize) -> Result<Bytes, ConvertError> {
    let memory = Memory::new(memory_max);
    let mut set = Messages::new(Input::Plain(messages));
    let first = set.next()?.ok_or(ConvertError::NoMessages)?;
    let wrapper = |fault| ConvertError::Wrapper { fault };
    match codec(&first).map_err(wrapper)? {
        Compression::None => upgrade_plain(messages, &memory),
        _ if first.size() < messages.len() => Err(wrapper(MessageFault::NotAlone)),
        compression => upgrade_compressed(&first, compression, &memory),
    }
}

fn upgrade_plain(messages: &[u8], memory: &Memory) -> Result<Bytes, ConvertError> {
    memory.take(HEADER_SIZE)?;
    let mut batch = BatchBuilder::new();
    // A record is never larger than its original message.
    batch.reserve(messages.len(), memory)?;
    let mut set = Messages::new(Input::Plain(messages));
    while let Some(message) = set.next()? {
        push(&mut batch, &message, message.timestamp, memory)?;
    }
    let (header, mut bytes) = finish(batch)?;
    seal(header, &mut bytes);
    Ok(trim(bytes, memory))
}

fn upgrade_compressed(
    wrapper: &Message<'_>,
    compression: Compression,
    memory: &Memory,
) -> Result<Bytes, ConvertError> {
    let invalid = |fault| ConvertError::Wrapper { fault };
    let value = wrapper.value.ok_or(invalid(MessageFault::NoValue))?;
    let mut decompressor = Decompressor::new();
    let checksum = wrapper.format.lz4_checksum();
    let input = Input::compressed(&mut decompressor, compression, checksum, value, memory)?;
    let mut set = Messages { format: Some(wrapper.format), ..Messages::new(input) };
    let mut output = Output::new(compression, Lz4Checksum::Standard, HEADER_SIZE, value.len(), memory)?;
    let mut batch = BatchBuilder::new();
    let mut last_offset = None;
    while let Some(message) = set.next()? {
        last_offset = Some(message.offset);
        let timestamp = match wrapper.timestamp_type() {
            TimestampType::CreateTime => message.timestamp,
            TimestampType::AppendTime => wrapper.timestamp,
        };
        push(&mut batch, &message, timestamp, memory)?;
        output.take_parts(batch.bytes_mut(), HEADER_SIZE)?;
    }
    let last = last_offset.ok_or(invalid(MessageFault::NoMessages))?;
    let offset = wrapper.offset;
    // Some versions of librdkafka always write 0.
    if wrapper.format == MessageFormat::V1 && offset != 0 && offset < last {
        return Err(invalid(MessageFault::Offset { offset, last }));
    }
    let (header, records) = finish(batch)?;
    let mut bytes = output.finish(&records[HEADER_SIZE..])?;
    if bytes.len() > SIZE_MAX {
        return Err(ConvertError::TooLarge);
    }
    let attributes = (header.attributes & !COMPRESSION_MASK) | compression as i16;
    seal(BatchHeader { attributes, ..header }, &mut bytes);
    Ok(trim(bytes, memory))
}

/// Adds a message to the batch.
fn push(
    batch: &mut BatchBuilder,
    message: &Message<'_>,
    timestamp: TimestampMs,
    memory: &Memory,
) -> Result<(), ConvertError> {
    let index = batch.record_count();
    let invalid = |fault| Err(ConvertError::Message { index: index as u32, fault });
    if message.codec() != 0 {
        return invalid(MessageFault::NotAlone);
    }
    if timestamp < TimestampMs::NONE {
        return invalid(MessageFault::Timestamp { timestamp });
    }
    if index == i32::MAX {
        return Err(ConvertError::TooLarge);
    }
    batch.reserve(message.size(), memory)?;
    let record = NewRecord { timestamp, key: message.key, value: message.value, headers: &[] };
    batch.push(&record).map_err(too_large)
}

pub(super) fn finish(batch: BatchBuilder) -> Result<(BatchHeader, Vec<u8>), ConvertError> {
    batch.into_parts().map_err(too_large)
}

/// The builder has at least one record and does not compress. So the only possible error is that the batch is
/// too large.
fn too_large(_: BuildError) -> ConvertError {
    ConvertError::TooLarge
}

pub(super) fn codec(message: &Message<'_>) -> Result<Compression, MessageFault> {
    match message.codec() {
        0 => Ok(Compression::None),
        1 => Ok(Compression::Gzip),
        2 => Ok(Compression::Snappy),
        3 => Ok(Compression::Lz4),
        id => Err(MessageFault::Compression { id }),
    }
}

/// The messages of a set, one at a time.
pub(super) struct Messages<'a> {
    input: Input<'a>,
    /// The format of all messages, once it is known.
    format: Option<MessageFormat>,
    index: u32,
    /// The size of the last returned message.
    given: usize,
}

impl<'a> Messages<'a> {
    pub(super) fn new(input: Input<'a>) -> Self {
        Self { input, format: None, index: 0, given: 0 }
    }

    pub(super) fn next(&mut self) -> Result<Option<Message<'_>>, ConvertError> {
        self.input.skip(std::mem::take(&mut self.given));
        let index = self.index;
        let invalid = |fault| ConvertError::Message { index, fault };
        let head = self.input.peek(HEAD_SIZE)?;
        if head.is_empty() {
            return Ok(None);
        }
        let size = size_of(head).map_err(invalid)?;
        let bytes = self.input.peek(size)?.get(..size).ok_or(invalid(MessageFault::CutOff))?;
        let message = Message::parse(bytes).map_err(invalid)?;
        if *self.format.get_or_insert(message.format) != message.format {
            return Err(invalid(MessageFault::Magic { magic: message.format as i8 }));
        }
        self.index = self.index.saturating_add(1);
        self.given = size;
        Ok(Some(message))
    }
}
