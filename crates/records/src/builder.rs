//! Builds record batches, optionally compressed.
//!
//! The layout is the same as in Kafka's own builder: the base timestamp is that of the first record, and
//! numbers are encoded in as few bytes as possible.

use bytes::Bytes;
use thiserror::Error;

use crate::batch::{
    APPEND_TIME_FLAG, BatchHeader, CONTROL_FLAG, HEADER_SIZE, MAGIC, SIZE_MAX, TRANSACTIONAL_FLAG, seal,
};
use crate::compression::{CompressError, Compressor};
use crate::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs};
use crate::memory::{Memory, OutOfMemory};
use crate::varint;
use crate::walk::{Header, Record};

/// A record to add to a batch. By default, it has no timestamp, key, value or headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewRecord<'a> {
    /// When the record was created.
    pub timestamp: TimestampMs,
    /// The key, if any.
    pub key: Option<&'a [u8]>,
    /// The value. A record without one is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The headers.
    pub headers: &'a [NewHeader<'a>],
}

impl Default for NewRecord<'_> {
    fn default() -> Self {
        Self { timestamp: TimestampMs::NONE, key: None, value: None, headers: &[] }
    }
}

/// A header of a [`NewRecord`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewHeader<'a> {
    /// The key.
    pub key: &'a str,
    /// The value, if any.
    pub value: Option<&'a [u8]>,
}

/// Why a batch could not be built.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BuildError {
    /// The batch would exceed the maximum of its length field. It was not changed.
    #[error("a record batch of {size} bytes is too large: start a new one")]
    TooLarge {
        /// The size that the batch would have, in bytes.
        size: usize,
    },
    /// The batch has no records.
    #[error("a record batch needs at least one record")]
    Empty,
    /// The records could not be compressed.
    #[error(transparent)]
    Compress(#[from] CompressError),
}

/// Builds one batch record by record, and optionally compresses it at the end.
///
/// By default, the base offset is 0, and there is no producer, leader epoch or transaction.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    header: BatchHeader,
    /// Space for the header, and after it the encoded records.
    bytes: Vec<u8>,
    append_time: Option<TimestampMs>,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl BatchBuilder {
    /// A builder without records.
    #[must_use]
    pub fn new() -> Self {
        Self {
            header: BatchHeader {
                base_offset: Offset::ZERO,
                length: HEADER_SIZE,
                leader_epoch: LeaderEpoch::NONE,
                magic: MAGIC,
                crc: 0,
                attributes: 0,
                last_offset_delta: -1,
                base_timestamp: TimestampMs::NONE,
                max_timestamp: TimestampMs::NONE,
                producer_id: ProducerId::NONE,
                producer_epoch: ProducerEpoch::NONE,
                base_sequence: Sequence::NONE,
                record_count: 0,
            },
            bytes: vec![0; HEADER_SIZE],
            append_time: None,
        }
    }

    /// Sets the offset of the first record.
    #[must_use]
    pub fn base_offset(mut self, offset: Offset) -> Self {
        self.header.base_offset = offset;
        self
    }

    /// Sets the epoch of the leader that appends the batch.
    #[must_use]
    pub fn leader_epoch(mut self, epoch: LeaderEpoch) -> Self {
        self.header.leader_epoch = epoch;
        self
    }

    /// Sets the idempotent producer, and the sequence number of the first record.
    #[must_use]
    pub fn producer(mut self, id: ProducerId, epoch: ProducerEpoch, base_sequence: Sequence) -> Self {
        self.header.producer_id = id;
        self.header.producer_epoch = epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    /// Makes the batch part of a transaction.
    #[must_use]
    pub fn transactional(mut self) -> Self {
        self.header.attributes |= TRANSACTIONAL_FLAG;
        self
    }

    /// Sets `now` as the timestamp of every record, like a broker with `LogAppendTime`.
    #[must_use]
    pub fn append_time(mut self, now: TimestampMs) -> Self {
        self.header.attributes |= APPEND_TIME_FLAG;
        self.append_time = Some(now);
        self
    }

    /// Marks the batch as a control batch.
    #[must_use]
    pub(crate) fn control(mut self) -> Self {
        self.header.attributes |= CONTROL_FLAG;
        self
    }

    /// The number of records added so far.
    #[must_use]
    pub fn record_count(&self) -> i32 {
        self.header.record_count
    }

    /// The current size of the batch in bytes, including its header.
    #[must_use]
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// The size of the batch in bytes, including its header, if `record` were added.
    #[must_use]
    pub fn would_be_size(&self, record: &NewRecord<'_>) -> usize {
        self.size_with(self.body_size(record))
    }

    /// The size of the batch in bytes if a record with this body size were added.
    fn size_with(&self, body: usize) -> usize {
        // A body that exceeds the range makes the batch too large anyway, so the size of its length field
        // does not matter.
        let length = i32::try_from(body).unwrap_or(i32::MAX);
        self.size().saturating_add(varint::size_of_i32(length)).saturating_add(body)
    }

    /// Adds a record at the end.
    ///
    /// # Errors
    ///
    /// [`BuildError::TooLarge`] if the record does not fit into the batch.
    pub fn push(&mut self, record: &NewRecord<'_>) -> Result<(), BuildError> {
        let body = self.body_size(record);
        let size = self.size_with(body);
        if size > SIZE_MAX {
            return Err(BuildError::TooLarge { size });
        }
        if self.header.record_count == 0 {
            self.header.base_timestamp = record.timestamp;
        }
        let (timestamp_delta, offset_delta) = self.deltas(record);
        self.bytes.reserve(size - self.bytes.len());
        put_length(body, &mut self.bytes);
        let headers = record.headers.iter().map(|it| Header { key: it.key.as_bytes(), value: it.value });
        put_body((timestamp_delta, offset_delta), record.key, record.value, headers, &mut self.bytes);
        debug_assert_eq!(self.bytes.len(), size, "the record has the computed size");
        self.header.max_timestamp = self.header.max_timestamp.max(record.timestamp);
        self.header.last_offset_delta = offset_delta;
        self.header.record_count += 1;
        Ok(())
    }

    /// Finishes the batch: writes its header with the CRC.
    ///
    /// # Errors
    ///
    /// [`BuildError::Empty`] if no record was added.
    pub fn build(mut self) -> Result<Bytes, BuildError> {
        seal(self.finished_header()?, &mut self.bytes);
        Ok(Bytes::from(self.bytes))
    }

    /// Finishes the batch and compresses its records.
    ///
    /// # Errors
    ///
    /// [`BuildError::Empty`] if no record was added, and [`BuildError::Compress`] if the records could not be
    /// compressed.
    pub fn build_compressed(self, compressor: &mut Compressor) -> Result<Bytes, BuildError> {
        Ok(compressor.compress(&self.finished_header()?, &self.bytes[HEADER_SIZE..])?)
    }

    /// Leaves a gap, so that the next record has this offset relative to the first.
    pub(crate) fn skip_to(&mut self, offset_delta: i32) {
        self.header.last_offset_delta = offset_delta - 1;
    }

    /// Reserves space for `more` bytes of records.
    #[inline]
    pub(crate) fn reserve(&mut self, more: usize, memory: &Memory) -> Result<(), OutOfMemory> {
        memory.reserve(&mut self.bytes, more)
    }

    /// The space for the header, followed by the encoded records. If the caller removes some records, it must
    /// keep them.
    pub(crate) fn bytes_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// The header of the batch without length and CRC, and the bytes of [`BatchBuilder::bytes_mut`].
    pub(crate) fn into_parts(self) -> Result<(BatchHeader, Vec<u8>), BuildError> {
        Ok((self.finished_header()?, self.bytes))
    }

    /// The header of the batch without length and CRC.
    fn finished_header(&self) -> Result<BatchHeader, BuildError> {
        if self.header.record_count == 0 {
            return Err(BuildError::Empty);
        }
        let max_timestamp = self.append_time.unwrap_or(self.header.max_timestamp);
        Ok(BatchHeader { max_timestamp, ..self.header })
    }

    /// The encoded timestamp and offset of `record`, if it is the next one.
    fn deltas(&self, record: &NewRecord<'_>) -> (i64, i32) {
        let count = self.header.record_count;
        let base = if count == 0 { record.timestamp } else { self.header.base_timestamp };
        // Readers add with the same overflow behaviour, so timestamps that are far apart are preserved.
        (record.timestamp.0.wrapping_sub(base.0), self.header.last_offset_delta + 1)
    }

    /// The size of `record`, if it is the next one, without its length field.
    fn body_size(&self, record: &NewRecord<'_>) -> usize {
        let (timestamp_delta, offset_delta) = self.deltas(record);
        let fixed = 1
            + varint::size_of_i64(timestamp_delta)
            + varint::size_of_i32(offset_delta)
            + size_of_length(record.headers.len());
        let headers = record.headers.iter().fold(0_usize, |size, header| {
            size.saturating_add(size_of_nullable(Some(header.key.as_bytes())))
                .saturating_add(size_of_nullable(header.value))
        });
        fixed
            .saturating_add(size_of_nullable(record.key))
            .saturating_add(size_of_nullable(record.value))
            .saturating_add(headers)
    }
}

/// Appends a record of the batch with this header, in the format of an uncompressed batch.
#[doc(hidden)]
pub fn put_record(record: &Record<'_>, batch: &BatchHeader, to: &mut Vec<u8>) {
    let timestamp_delta = record.timestamp.0.wrapping_sub(batch.base_timestamp.0);
    let offset_delta = (record.offset.0 - batch.base_offset.0) as i32;
    let start = to.len();
    put_body((timestamp_delta, offset_delta), record.key, record.value, record.headers.clone(), to);
    // The length comes first, but is known last.
    let end = to.len();
    put_length(end - start, to);
    let length_bytes = to.len() - end;
    to[start..].rotate_right(length_bytes);
}

/// Appends all of a record but its length.
#[inline]
fn put_body<'a>(
    (timestamp_delta, offset_delta): (i64, i32),
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: impl ExactSizeIterator<Item = Header<'a>>,
    to: &mut Vec<u8>,
) {
    to.push(0);
    varint::write_i64(timestamp_delta, to);
    varint::write_i32(offset_delta, to);
    put_nullable(key, to);
    put_nullable(value, to);
    put_length(headers.len(), to);
    for header in headers {
        put_nullable(Some(header.key), to);
        put_nullable(header.value, to);
    }
}

fn put_nullable(field: Option<&[u8]>, to: &mut Vec<u8>) {
    match field {
        None => varint::write_i32(-1, to),
        Some(field) => {
            put_length(field.len(), to);
            to.extend_from_slice(field);
        }
    }
}

fn put_length(length: usize, to: &mut Vec<u8>) {
    // The length of the whole batch fits into 31 bits, so the length of each part does too.
    varint::write_i64(length as i64, to);
}

fn size_of_nullable(field: Option<&[u8]>) -> usize {
    field.map_or(1, |field| size_of_length(field.len()).saturating_add(field.len()))
}

fn size_of_length(length: usize) -> usize {
    varint::size_of_i64(length as i64)
}
