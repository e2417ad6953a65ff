//! Iterators over the records of an uncompressed batch, and over the batches of a buffer.
//!
//! Both copy nothing. The records from [`Records`] are complete: all fields, including the headers, were
//! checked against the length of the record. Both iterators end after the first error, because the start of
//! the next record or batch is then unknown.

use bytes::Bytes;

use crate::batch::{BatchError, BatchHeader, Compression, RecordBatch, RecordFault, TimestampType};
use crate::ids::{Offset, TimestampMs};
use crate::varint;

/// A record of a batch. Its fields borrow from the batch. [`Bytes::slice_ref`] turns them into shared bytes
/// without a copy.
#[derive(Clone, Debug)]
pub struct Record<'a> {
    /// The offset in the partition.
    pub offset: Offset,
    /// The time when the record was created or its batch was appended, depending on the [`TimestampType`] of
    /// the batch.
    pub timestamp: TimestampMs,
    /// The key, if any.
    pub key: Option<&'a [u8]>,
    /// The value. In a compacted topic, a record without a value is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The headers, in the order in which the producer added them. Keys can repeat.
    pub headers: Headers<'a>,
}

/// One header of a record (KIP-82).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header<'a> {
    /// The key. By Kafka's rules it is UTF-8 text, but brokers do not check that.
    pub key: &'a [u8],
    /// The value, if any.
    pub value: Option<&'a [u8]>,
}

/// The headers of one record, which are decoded lazily.
#[derive(Clone, Debug)]
pub struct Headers<'a> {
    left: usize,
    bytes: &'a [u8],
}

impl Headers<'_> {
    pub(crate) const NONE: Self = Self { left: 0, bytes: &[] };
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    fn next(&mut self) -> Option<Header<'a>> {
        self.left = self.left.checked_sub(1)?;
        // All headers were checked before, so this cannot fail.
        read_header(&mut self.bytes, &mut RecordFault::Layout)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Headers<'_> {}

/// The records of one batch.
///
/// The offsets are taken from the records, because compacted batches have gaps.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    base: Base,
    count: i32,
    index: i32,
    rest: &'a [u8],
}

impl<'a> Records<'a> {
    /// Reads the records of a batch with this header. `payload` is the part after the header, decompressed if
    /// necessary.
    ///
    /// # Errors
    ///
    /// [`BatchError::RecordCount`] if the number of records in the header is negative. The iterator can
    /// return a [`BatchError::Record`] for a record, and a [`BatchError::AfterLastRecord`] if there are more
    /// bytes after the last one.
    pub fn new(header: &BatchHeader, payload: &'a [u8]) -> Result<Self, BatchError> {
        if header.record_count < 0 {
            return Err(BatchError::RecordCount { count: header.record_count });
        }
        Ok(Self { base: Base::of(header), count: header.record_count, index: 0, rest: payload })
    }

    fn end(&mut self) -> Option<BatchError> {
        let extra = std::mem::take(&mut self.rest).len();
        if extra == 0 { None } else { Some(BatchError::AfterLastRecord { extra, count: self.count }) }
    }

    fn read(&mut self) -> Result<Record<'a>, BatchError> {
        let index = self.index;
        let body = Body::read(&mut self.rest).map_err(|fault| {
            self.index = self.count;
            self.rest = &[];
            BatchError::Record { index: index as u32, fault }
        })?;
        self.index += 1;
        Ok(self.base.record(body))
    }
}

/// The base values of the records in one batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Base {
    offset: Offset,
    timestamp: TimestampMs,
    append_time: Option<TimestampMs>,
}

impl Base {
    pub(crate) fn of(header: &BatchHeader) -> Self {
        Self {
            offset: header.base_offset,
            timestamp: header.base_timestamp,
            append_time: match header.timestamp_type() {
                TimestampType::CreateTime => None,
                TimestampType::AppendTime => Some(header.max_timestamp),
            },
        }
    }

    #[inline(always)]
    pub(crate) fn record<'a>(&self, body: Body<'a>) -> Record<'a> {
        Record {
            offset: self.offset.plus(i64::from(body.offset_delta)),
            timestamp: self.append_time.unwrap_or_else(|| body.timestamp(self.timestamp)),
            key: body.key,
            value: body.value,
            headers: body.headers,
        }
    }
}

/// A position in [`Records`]. It can be stored when the iterator cannot, because the iterator borrows the
/// batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    index: i32,
    /// The number of bytes from the next record to the end.
    left: usize,
}

impl Mark {
    /// The number of bytes from here to the end of the batch.
    #[must_use]
    pub fn left(&self) -> usize {
        self.left
    }
}

impl<'a> Records<'a> {
    /// The current position.
    #[must_use]
    pub fn mark(&self) -> Mark {
        Mark { index: self.index, left: self.rest.len() }
    }

    /// Continues at a mark from an iterator over the same batch. With a mark from another batch, the records
    /// are meaningless.
    ///
    /// # Errors
    ///
    /// The same as for [`Records::new`].
    pub fn resume(header: &BatchHeader, payload: &'a [u8], mark: Mark) -> Result<Self, BatchError> {
        let from = payload.len().saturating_sub(mark.left);
        Ok(Self { index: mark.index, rest: &payload[from..], ..Self::new(header, payload)? })
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.index < self.count { Some(self.read()) } else { self.end().map(Err) }
    }
}

impl std::iter::FusedIterator for Records<'_> {}

/// The consecutive batches of a buffer, such as a part of a log segment or a fetch response.
///
/// In both cases, the last batch can be truncated. The iterator then returns [`BatchError::Torn`], and
/// [`position`](Self::position) is the start of that batch. CRCs are not checked here.
#[derive(Clone, Debug)]
pub struct Batches {
    rest: Bytes,
    position: usize,
    failed: bool,
}

impl Batches {
    /// Reads batches from the start of `bytes`.
    #[must_use]
    pub fn new(bytes: Bytes) -> Self {
        Self { rest: bytes, position: 0, failed: false }
    }

    /// The position of the next batch in the buffer, in bytes. After an error, it is the position of the
    /// bytes that are not a valid batch.
    #[must_use]
    pub fn position(&self) -> usize {
        self.position
    }

    fn read(&mut self) -> Result<RecordBatch, BatchError> {
        let length = BatchHeader::parse(&self.rest)?.length;
        if length > self.rest.len() {
            return Err(BatchError::Torn { size: self.rest.len(), expected: length });
        }
        let batch = RecordBatch::parse(self.rest.split_to(length))?;
        self.position += length;
        Ok(batch)
    }
}

impl Iterator for Batches {
    type Item = Result<RecordBatch, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed || self.rest.is_empty() {
            return None;
        }
        let batch = self.read();
        self.failed = batch.is_err();
        Some(batch)
    }
}

impl std::iter::FusedIterator for Batches {}

/// An encoded record, with deltas instead of the offset and the timestamp.
pub(crate) struct Body<'a> {
    pub(crate) timestamp_delta: i64,
    pub(crate) offset_delta: i32,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) headers: Headers<'a>,
}

impl<'a> Body<'a> {
    /// Reads the record at the start of `payload`, and removes it from there.
    #[inline(always)]
    pub(crate) fn read(payload: &mut &'a [u8]) -> Result<Self, RecordFault> {
        let mut fault = RecordFault::Layout;
        match Self::read_fields(payload, &mut fault) {
            Some(body) => Ok(body),
            None => Err(fault),
        }
    }

    /// Sets `fault` if the cause of `None` is not the layout. A `Result` for each field would not fit into the registers.
    #[inline(always)]
    fn read_fields(payload: &mut &'a [u8], fault: &mut RecordFault) -> Option<Self> {
        let Some(length) = varint::read_zigzag(payload) else { return fail(fault, RecordFault::CutOff) };
        let Some((mut body, rest)) = payload.split_at_checked(to_length(length, fault)?) else {
            return fail(fault, RecordFault::CutOff);
        };
        *payload = rest;

        // The first byte contains the attributes. Kafka has not defined any of their bits.
        body = body.get(1..)?;
        let timestamp_delta = varint::read_i64(&mut body)?;
        let offset_delta = varint::read_i32(&mut body)?;
        let key = read_nullable(&mut body, fault)?;
        let value = read_nullable(&mut body, fault)?;
        let headers = if matches!(body, [0]) { Headers::NONE } else { read_headers(body, fault)? };
        Some(Self { timestamp_delta, offset_delta, key, value, headers })
    }

    /// The time when the record was created. The addition wraps around on overflow, as in Kafka.
    #[inline(always)]
    pub(crate) fn timestamp(&self, base: TimestampMs) -> TimestampMs {
        TimestampMs(base.0.wrapping_add(self.timestamp_delta))
    }
}

/// Checks that `bytes` consists of a count and exactly that many headers. Most records have none.
#[cold]
#[inline(never)]
fn read_headers<'a>(mut bytes: &'a [u8], fault: &mut RecordFault) -> Option<Headers<'a>> {
    let left = to_length(varint::read_zigzag(&mut bytes)?, fault)?;
    let headers = Headers { left, bytes };
    // Each header has at least two bytes, so a wrong count cannot cause more steps than there are bytes.
    for _ in 0..left {
        read_header(&mut bytes, fault)?;
    }
    bytes.is_empty().then_some(headers)
}

#[inline(always)]
fn read_header<'a>(bytes: &mut &'a [u8], fault: &mut RecordFault) -> Option<Header<'a>> {
    let Some(key) = read_nullable(bytes, fault)? else {
        return fail(fault, RecordFault::NegativeLength { length: -1 });
    };
    Some(Header { key, value: read_nullable(bytes, fault)? })
}

/// Reads a field with a length prefix. The length -1 means that there is no field.
#[inline(always)]
fn read_nullable<'a>(bytes: &mut &'a [u8], fault: &mut RecordFault) -> Option<Option<&'a [u8]>> {
    const MINUS_ONE: u32 = 1;
    let length = varint::read_zigzag(bytes)?;
    if length == MINUS_ONE {
        return Some(None);
    }
    let (field, rest) = bytes.split_at_checked(to_length(length, fault)?)?;
    *bytes = rest;
    Some(Some(field))
}

#[inline(always)]
fn to_length(zigzag: u32, fault: &mut RecordFault) -> Option<usize> {
    if zigzag & 1 == 1 {
        return fail(fault, RecordFault::NegativeLength { length: varint::from_zigzag(zigzag) });
    }
    Some((zigzag >> 1) as usize)
}

#[cold]
#[inline]
fn fail<T>(fault: &mut RecordFault, cause: RecordFault) -> Option<T> {
    *fault = cause;
    None
}

impl RecordBatch {
    /// The records of an uncompressed batch, in the order of their offsets.
    ///
    /// # Errors
    ///
    /// [`BatchError::Compressed`] if they must be decompressed first, and [`BatchError::RecordCount`] if the
    /// number of records in the header is negative.
    pub fn records(&self) -> Result<Records<'_>, BatchError> {
        match self.header().compression()? {
            Compression::None => Records::new(self.header(), self.payload()),
            compression => Err(BatchError::Compressed { compression }),
        }
    }
}
