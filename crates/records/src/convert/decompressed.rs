//! Reads the records of a compressed batch one at a time: [`DecompressedRecords`].
//!
//! Callers that need no values read only the start of a large record into memory, and let its rest pass in pieces.

use super::ConvertError;
use super::input::Input;
use crate::batch::{BatchError, Compression, RecordBatch, RecordFault};
use crate::compression::{Decompressor, Lz4Checksum};
use crate::memory::Memory;
use crate::varint;
use crate::walk::{Base, Body, Headers, Record};

/// [`DecompressedRecords::next_start`] returns records up to this size whole.
const WHOLE_BYTES_MAX: usize = 64 << 10;
/// The maximum size of the fields before a record's key: length, attributes, two deltas and the key's length.
const BEFORE_KEY_MAX: usize = 5 + 1 + 10 + 5 + 5;

/// Takes the bytes of a record piece by piece.
pub(super) type Sink<'a> = dyn FnMut(&[u8]) -> Result<(), ConvertError> + 'a;

/// The records of a compressed batch, one at a time.
pub(crate) struct DecompressedRecords<'a> {
    input: Input<'a>,
    base: Base,
    count: i32,
    index: i32,
    /// The size of the last returned record.
    given: usize,
    /// The part of that record which was not returned.
    rest: Option<Rest>,
}

/// The value and the headers of a large record.
#[derive(Clone, Copy)]
struct Rest {
    value_bytes: usize,
    bytes: usize,
}

impl<'a> DecompressedRecords<'a> {
    pub(crate) fn new(
        batch: &'a RecordBatch,
        compression: Compression,
        decompressor: &'a mut Decompressor,
        memory: &'a Memory,
    ) -> Result<Self, ConvertError> {
        let header = batch.header();
        let payload = batch.payload();
        let count = header.record_count;
        if count < 0 {
            return Err(BatchError::RecordCount { count }.into());
        }
        let input = match compression {
            Compression::None => Input::Plain(payload),
            _ => Input::compressed(decompressor, compression, Lz4Checksum::Standard, payload, memory)?,
        };
        Ok(Self { input, base: Base::of(header), count, index: 0, given: 0, rest: None })
    }

    /// The next record; `None` after the last one.
    pub(crate) fn next(&mut self) -> Result<Option<Record<'_>>, ConvertError> {
        let base = self.base;
        Ok(self.next_encoded()?.map(|(_, body)| base.record(body)))
    }

    /// The next record with its encoded bytes; `None` after the last one.
    #[inline]
    pub(super) fn next_encoded(&mut self) -> Result<Option<(&[u8], Body<'_>)>, ConvertError> {
        self.input.skip(std::mem::take(&mut self.given));
        let index = self.index;
        let count = self.count;
        if index == count {
            let extra = self.input.peek(1)?.len();
            return if extra == 0 {
                Ok(None)
            } else {
                Err(BatchError::AfterLastRecord { extra, count }.into())
            };
        }
        let size = record_size(self.input.peek(5)?);
        let available = self.input.peek(size)?;
        let mut rest = available;
        let body =
            Body::read(&mut rest).map_err(|fault| BatchError::Record { index: index as u32, fault })?;
        self.index += 1;
        self.given = available.len() - rest.len();
        Ok(Some((&available[..self.given], body)))
    }

    /// Like [`next_encoded`](Self::next_encoded), but the bytes of a large record end before its value. The body then has an
    /// empty value, unless it has none, and no headers. [`pass_rest`](Self::pass_rest) gives the other bytes.
    #[inline]
    pub(crate) fn next_start(&mut self) -> Result<Option<(&[u8], Body<'_>)>, ConvertError> {
        self.pass_rest(&mut |_| Ok(()))?;
        self.input.skip(std::mem::take(&mut self.given));
        let is_compressed = matches!(self.input, Input::Compressed(_));
        if is_compressed && self.index < self.count && record_size(self.input.peek(5)?) > WHOLE_BYTES_MAX {
            return self.large_start().map(Some);
        }
        self.next_encoded()
    }

    /// Checks the rest of the record that [`next_start`](Self::next_start) has returned, and passes it to `sink`.
    #[inline]
    pub(super) fn pass_rest(&mut self, sink: &mut Sink<'_>) -> Result<(), ConvertError> {
        let Some(Rest { value_bytes, bytes }) = self.rest.take() else { return Ok(()) };
        self.input.skip(std::mem::take(&mut self.given));
        RestReader { input: &mut self.input, left: bytes, index: self.index as u32 - 1, sink }
            .pass(value_bytes)
    }

    /// The offset delta and the size of the next record, if it is a large one.
    #[inline]
    pub(super) fn peek_large(&mut self) -> Result<Option<(i32, usize)>, ConvertError> {
        self.input.skip(std::mem::take(&mut self.given));
        let mut head = self.input.peek(BEFORE_KEY_MAX)?;
        let size = record_size(head);
        if size <= WHOLE_BYTES_MAX || self.index == self.count {
            return Ok(None);
        }
        Ok(read_before_key(&mut head).map(|(_, offset_delta, _)| (offset_delta, size)))
    }

    /// Lets the record that [`peek_large`](Self::peek_large) has found pass in pieces.
    pub(super) fn skip(&mut self, size: usize) -> Result<(), ConvertError> {
        let index = self.index as u32;
        self.index += 1;
        RestReader { input: &mut self.input, left: size, index, sink: &mut |_| Ok(()) }.pass_bytes(size)
    }

    fn large_start(&mut self) -> Result<(&[u8], Body<'_>), ConvertError> {
        let index = self.index as u32;
        let invalid = || BatchError::Record { index, fault: RecordFault::Layout };
        let mut head = self.input.peek(BEFORE_KEY_MAX)?;
        let size = record_size(head);
        let (.., key_bytes) = read_before_key(&mut head).ok_or_else(invalid)?;
        let available = self.input.peek(size.min(BEFORE_KEY_MAX + key_bytes.unwrap_or(0) + 5))?;
        let available = &available[..available.len().min(size)];
        let mut rest = available;
        let (body, value_bytes) = read_before_value(&mut rest).ok_or_else(invalid)?;
        self.index += 1;
        self.given = available.len() - rest.len();
        self.rest = Some(Rest { value_bytes, bytes: size - self.given });
        Ok((&available[..self.given], body))
    }
}

/// Reads the deltas of the timestamp and the offset, and the length of the key.
fn read_before_key(record: &mut &[u8]) -> Option<(i64, i32, Option<usize>)> {
    varint::read_i32(record)?;
    *record = record.get(1..)?;
    Some((varint::read_i64(record)?, varint::read_i32(record)?, nullable_length(varint::read_i32(record)?)?))
}

/// Reads a record up to its value. Also returns the length of the value.
fn read_before_value<'a>(record: &mut &'a [u8]) -> Option<(Body<'a>, usize)> {
    let (timestamp_delta, offset_delta, key_bytes) = read_before_key(record)?;
    let key;
    (key, *record) = record.split_at_checked(key_bytes.unwrap_or(0))?;
    let value_bytes = nullable_length(varint::read_i32(record)?)?;
    let (key, value) = (key_bytes.map(|_| key), value_bytes.map(|_| &[][..]));
    let body = Body { timestamp_delta, offset_delta, key, value, headers: Headers::NONE };
    Some((body, value_bytes.unwrap_or(0)))
}

/// The length of a field that may be null. The outer `None` means that the number is invalid.
fn nullable_length(number: i32) -> Option<Option<usize>> {
    (number >= -1).then(|| usize::try_from(number).ok())
}

/// Checks the value and the headers of a large record while they pass.
struct RestReader<'a, 'b, 'c> {
    input: &'a mut Input<'b>,
    /// The number of bytes to the end of the record.
    left: usize,
    index: u32,
    sink: &'a mut Sink<'c>,
}

impl RestReader<'_, '_, '_> {
    fn pass(mut self, value_bytes: usize) -> Result<(), ConvertError> {
        self.pass_bytes(value_bytes)?;
        let headers = self.pass_length()?.ok_or_else(|| self.invalid(RecordFault::Layout))?;
        for _ in 0..headers {
            let key_bytes = self.pass_length()?.ok_or_else(|| self.invalid(RecordFault::Layout))?;
            self.pass_bytes(key_bytes)?;
            let value_bytes = self.pass_length()?;
            self.pass_bytes(value_bytes.unwrap_or(0))?;
        }
        if self.left == 0 { Ok(()) } else { Err(self.invalid(RecordFault::Layout)) }
    }

    fn pass_length(&mut self) -> Result<Option<usize>, ConvertError> {
        let mut bytes = self.input.peek(5)?;
        let available = bytes.len();
        let length = varint::read_i32(&mut bytes).and_then(nullable_length);
        let size = available - bytes.len();
        self.pass_bytes(size)?;
        length.ok_or_else(|| self.invalid(RecordFault::Layout))
    }

    fn pass_bytes(&mut self, mut count: usize) -> Result<(), ConvertError> {
        self.left = self.left.checked_sub(count).ok_or_else(|| self.invalid(RecordFault::Layout))?;
        while count > 0 {
            let piece = self.input.peek(1)?;
            let size = piece.len().min(count);
            if size == 0 {
                return Err(self.invalid(RecordFault::CutOff));
            }
            (self.sink)(&piece[..size])?;
            self.input.skip(size);
            count -= size;
        }
        Ok(())
    }

    fn invalid(&self, fault: RecordFault) -> ConvertError {
        BatchError::Record { index: self.index, fault }.into()
    }
}

/// The size of the record that starts with `head`; 0 if it is invalid. In that case, reading the record
/// returns the error.
pub(super) fn record_size(mut head: &[u8]) -> usize {
    let available = head.len();
    let length = varint::read_i32(&mut head).and_then(|length| usize::try_from(length).ok());
    length.map_or(0, |length| available - head.len() + length)
}
