//! Converts the messages that a consumer fetches from an old log: [`FetchedMessages`].
//!
//! Unlike those of a producer, their offsets count, and compaction leaves gaps between them. Formats and codecs can
//! change from one message to the next.

use bytes::Bytes;

use super::input::Input;
use super::message::{HEAD_SIZE, Message, size_of};
use super::up::{Messages, codec, finish};
use super::{ConvertError, MessageFault, MessageFormat, is_compressed};
use crate::batch::{BatchError, BatchHeader, Compression, HEADER_SIZE, RecordBatch, TimestampType, seal};
use crate::builder::{BatchBuilder, NewRecord};
use crate::compression::Decompressor;
use crate::ids::Offset;
use crate::memory::Memory;

/// Uncompressed messages of up to this many bytes become one batch.
const RUN_MAX: usize = 32 << 10;
/// The usual memory of a decoder and its buffer.
const DECODING_SIZE: usize = 256 << 10;

/// Fetched data that starts with a complete message of format 0 or 1.
#[derive(Clone, Copy, Debug)]
pub struct FetchedMessages<'a> {
    bytes: &'a [u8],
    first_size: usize,
    first_offset: Offset,
}

impl<'a> FetchedMessages<'a> {
    /// Reads the offset and the size of the first message.
    ///
    /// # Errors
    ///
    /// [`BatchError::Torn`] if it is incomplete, and [`BatchError::BadLength`] if its size is impossible.
    pub fn new(bytes: &'a [u8]) -> Result<Self, BatchError> {
        let torn = |expected| Err(BatchError::Torn { size: bytes.len(), expected });
        match (size_of(bytes), bytes.first_chunk()) {
            (Ok(size), _) if size > bytes.len() => torn(size),
            (Ok(first_size), Some(offset)) => {
                Ok(Self { bytes, first_size, first_offset: Offset(i64::from_be_bytes(*offset)) })
            }
            (Err(MessageFault::Size { size }), _) => Err(BatchError::BadLength { length: size }),
            _ => torn(HEAD_SIZE),
        }
    }

    /// The size of the first message in bytes.
    #[must_use]
    pub fn first_size(&self) -> usize {
        self.first_size
    }

    /// The offset after the first message, and after all that are compressed in it.
    #[must_use]
    pub fn offset_after_first(&self) -> Offset {
        Offset(self.first_offset.0.saturating_add(1))
    }

    /// The `memory_max` that usually suffices for [`to_batch`](Self::to_batch).
    #[must_use]
    pub fn usual_memory(&self) -> usize {
        if is_compressed(self.bytes) {
            self.first_size.saturating_mul(8).saturating_add(DECODING_SIZE)
        } else {
            self.run().len() + 2 * HEADER_SIZE
        }
    }

    /// Converts the first message, and perhaps some after it, to an uncompressed batch with the same offsets and
    /// timestamps. Also returns how many bytes it has converted.
    ///
    /// `memory_max` is the maximum memory at any time in bytes, including the result.
    ///
    /// # Errors
    ///
    /// [`ConvertError::Memory`] if `memory_max` is too small. All other errors are about the first message: a later one that
    /// is invalid only ends the batch.
    pub fn to_batch(&self, memory_max: usize) -> Result<(RecordBatch, usize), ConvertError> {
        let invalid = |fault| ConvertError::Message { index: 0, fault };
        let first = Message::parse(&self.bytes[..self.first_size]).map_err(invalid)?;
        let memory = Memory::new(memory_max);
        memory.take(HEADER_SIZE)?;
        let batch = SparseBatch { builder: BatchBuilder::new(), offsets: None, memory: &memory };
        match codec(&first).map_err(invalid)? {
            Compression::None => convert_plain(batch, &first, self.run()),
            compression => Ok((convert_compressed(batch, &first, compression)?, self.first_size)),
        }
    }

    /// The bytes that may become one batch if they are not compressed.
    fn run(&self) -> &'a [u8] {
        &self.bytes[..self.bytes.len().min(RUN_MAX).max(self.first_size)]
    }
}

fn convert_plain(
    mut batch: SparseBatch<'_>,
    first: &Message<'_>,
    run: &[u8],
) -> Result<(RecordBatch, usize), ConvertError> {
    // A record is never larger than its original message.
    batch.builder.reserve(run.len(), batch.memory)?;
    batch.push(first)?;
    let mut converted = first.size();
    let mut others = Messages::new(Input::Plain(&run[converted..]));
    while let Ok(Some(message)) = others.next() {
        if batch.push(&message).is_err() {
            break;
        }
        converted += message.size();
    }
    Ok((batch.finish(first.offset)?, converted))
}

fn convert_compressed(
    mut batch: SparseBatch<'_>,
    wrapper: &Message<'_>,
    compression: Compression,
) -> Result<RecordBatch, ConvertError> {
    let invalid = |fault| ConvertError::Wrapper { fault };
    let value = wrapper.value.ok_or(invalid(MessageFault::NoValue))?;
    let mut decompressor = Decompressor::new();
    let checksum = wrapper.format.lz4_checksum();
    let mut set =
        Messages::new(Input::compressed(&mut decompressor, compression, checksum, value, batch.memory)?);
    while let Some(mut message) = set.next()? {
        if wrapper.timestamp_type() == TimestampType::AppendTime {
            message.timestamp = wrapper.timestamp;
        }
        batch.push(&message)?;
    }
    let (first, last) = batch.offsets.ok_or(invalid(MessageFault::NoMessages))?;
    if wrapper.offset < last {
        return Err(invalid(MessageFault::Offset { offset: wrapper.offset, last }));
    }
    batch.finish(match wrapper.format {
        MessageFormat::V0 => first,
        // The offsets inside are relative, and the wrapper has the absolute one of the last message (KIP-31).
        MessageFormat::V1 => wrapper.offset - (last - first),
    })
}

/// Builds a batch whose offsets may have gaps.
struct SparseBatch<'a> {
    builder: BatchBuilder,
    /// The offsets of the first and the last message. They are not negative.
    offsets: Option<(i64, i64)>,
    memory: &'a Memory,
}

impl SparseBatch<'_> {
    fn push(&mut self, message: &Message<'_>) -> Result<(), ConvertError> {
        let Message { offset, timestamp, key, value, .. } = *message;
        let invalid = |fault| ConvertError::Message { index: self.builder.record_count() as u32, fault };
        let (first, last) = self.offsets.unwrap_or((offset, -1));
        if message.codec() != 0 {
            return Err(invalid(MessageFault::NotAlone));
        }
        if offset <= last {
            return Err(invalid(MessageFault::OutOfOrder { offset }));
        }
        let delta = i32::try_from(offset - first).map_err(|_| ConvertError::TooLarge)?;
        self.builder.reserve(message.size(), self.memory)?;
        self.builder.skip_to(delta);
        self.builder
            .push(&NewRecord { timestamp, key, value, headers: &[] })
            .map_err(|_| ConvertError::TooLarge)?;
        self.offsets = Some((first, offset));
        Ok(())
    }

    fn finish(self, base_offset: i64) -> Result<RecordBatch, ConvertError> {
        let (header, mut bytes) = finish(self.builder)?;
        seal(BatchHeader { base_offset: Offset(base_offset), ..header }, &mut bytes);
        bytes.shrink_to_fit();
        Ok(RecordBatch::parse(Bytes::from(bytes))?)
    }
}
