//! Reads the bytes of one message.
//!
//! Invariants: every length or count in the input is compared with the remaining bytes before it is used.
//! Strings, bytes and records are views of the input and not copied, except for strings that are not UTF-8.
//! The memory for those strings and for arrays counts against a limit that the caller can set. Nothing panics
//! or recurses.

use std::str::Utf8Chunk;

use bytes::Bytes;

use crate::{DecodeError, Str, TaggedFields, error::DecodeErrorKind};

/// The maximum length of a string in bytes, in every encoding. It is the same as in Kafka.
pub(crate) const STRING_LENGTH_MAX: usize = i16::MAX as usize;
/// The maximum memory for elements per byte of the message, by default.
pub const ELEMENT_BYTES_PER_BYTE: usize = 8;

/// The memory for elements that every message may use, however short it is.
pub const ELEMENT_BYTES_MIN: usize = 64 * 1024;

/// The additional cost of an allocation in bytes, for bookkeeping and rounding.
const ALLOCATION_OVERHEAD_BYTES: usize = 16;

/// The input of a message.
///
/// Array elements need more memory than encoded bytes. The worst case is an empty string: it has one byte in
/// the input, and needs 32 bytes of memory. To prevent such an expansion, the reader adds up the memory for
/// all arrays, and rejects the message if the sum exceeds the element limit. The default limit is
/// [`ELEMENT_BYTES_PER_BYTE`] times the size of the message, but at least [`ELEMENT_BYTES_MIN`]. Ordinary
/// messages need less than five times their size.
#[derive(Debug)]
pub struct Reader<'a> {
    frame: &'a Bytes,
    rest: &'a [u8],
    /// The number of bytes after `rest` that belong to the enclosing value.
    after: usize,
    element_bytes_left: usize,
    element_bytes_max: usize,
}

impl<'a> Reader<'a> {
    /// Reads `frame` from its start, with the default element limit.
    pub fn new(frame: &'a Bytes) -> Self {
        let limit = frame.len().saturating_mul(ELEMENT_BYTES_PER_BYTE).max(ELEMENT_BYTES_MIN);
        Self::with_element_limit(frame, limit)
    }

    /// Reads `frame` from its start. All arrays together may use `element_bytes_max` bytes of memory.
    pub fn with_element_limit(frame: &'a Bytes, element_bytes_max: usize) -> Self {
        Self { frame, rest: frame, after: 0, element_bytes_left: element_bytes_max, element_bytes_max }
    }

    /// The number of remaining bytes.
    #[inline]
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// The number of bytes read so far.
    pub fn position(&self) -> usize {
        self.frame.len() - self.after - self.rest.len()
    }

    /// The memory that arrays and unknown tagged fields use so far, in bytes. The decoded message uses this
    /// in addition to the frame.
    pub fn element_bytes(&self) -> usize {
        self.element_bytes_max - self.element_bytes_left
    }

    /// The maximum memory for array elements, in bytes.
    pub fn element_bytes_max(&self) -> usize {
        self.element_bytes_max
    }

    /// Checks that no bytes remain.
    ///
    /// # Errors
    /// There are more bytes after the end of the message.
    pub fn finish(self) -> Result<(), DecodeError> {
        match self.rest.len() {
            0 => Ok(()),
            count => Err(self.error(DecodeErrorKind::TrailingBytes { count })),
        }
    }

    #[inline]
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let Some((array, rest)) = self.rest.split_first_chunk() else {
            return Err(self.end_error(N));
        };
        self.rest = rest;
        Ok(*array)
    }

    #[inline]
    pub(crate) fn i8(&mut self) -> Result<i8, DecodeError> {
        self.array().map(i8::from_be_bytes)
    }

    #[inline]
    pub(crate) fn i16(&mut self) -> Result<i16, DecodeError> {
        self.array().map(i16::from_be_bytes)
    }

    #[inline]
    pub(crate) fn i32(&mut self) -> Result<i32, DecodeError> {
        self.array().map(i32::from_be_bytes)
    }

    #[inline]
    pub(crate) fn i64(&mut self) -> Result<i64, DecodeError> {
        self.array().map(i64::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u16(&mut self) -> Result<u16, DecodeError> {
        self.array().map(u16::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        self.array().map(u32::from_be_bytes)
    }

    #[inline]
    pub(crate) fn f64(&mut self) -> Result<f64, DecodeError> {
        self.array().map(f64::from_be_bytes)
    }

    /// Reads a number with seven bits per byte, lowest bits first. Like Kafka, it accepts up to five bytes,
    /// even if fewer would suffice. It rejects numbers with more than 32 bits, where Kafka drops the upper
    /// bits.
    #[inline]
    pub(crate) fn unsigned_varint(&mut self) -> Result<u32, DecodeError> {
        match self.rest {
            [first, rest @ ..] if *first < 0x80 => {
                self.rest = rest;
                Ok(u32::from(*first))
            }
            _ => self.long_unsigned_varint(),
        }
    }

    fn long_unsigned_varint(&mut self) -> Result<u32, DecodeError> {
        let mut number = 0u64;
        for (index, byte) in self.rest.iter().take(5).enumerate() {
            number |= u64::from(byte & 0x7f) << (7 * index);
            if *byte < 0x80 {
                let number = u32::try_from(number).map_err(|_| self.error(DecodeErrorKind::InvalidVarint))?;
                self.rest = &self.rest[index + 1..];
                return Ok(number);
            }
        }
        if self.rest.len() >= 5 {
            Err(self.error(DecodeErrorKind::InvalidVarint))
        } else {
            Err(self.end_error(self.rest.len() + 1))
        }
    }

    /// Reads a length that is encoded plus one, because zero means null.
    #[inline]
    pub(crate) fn compact_length(&mut self) -> Result<Option<usize>, DecodeError> {
        self.unsigned_varint().map(|length| length.checked_sub(1).map(|length| length as usize))
    }

    /// Reads a length. -1 means null.
    #[inline]
    pub(crate) fn length_i32(&mut self) -> Result<Option<usize>, DecodeError> {
        let length = self.i32()?;
        self.nullable_length(i64::from(length))
    }

    /// Reads a length. -1 means null.
    #[inline]
    pub(crate) fn length_i16(&mut self) -> Result<Option<usize>, DecodeError> {
        let length = self.i16()?;
        self.nullable_length(i64::from(length))
    }

    #[inline]
    fn nullable_length(&self, length: i64) -> Result<Option<usize>, DecodeError> {
        match length {
            0.. => Ok(Some(length as usize)),
            -1 => Ok(None),
            _ => Err(self.error(DecodeErrorKind::InvalidLength { length })),
        }
    }

    #[inline]
    fn slice(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        let Some((slice, rest)) = self.rest.split_at_checked(length) else {
            return Err(self.end_error(length));
        };
        self.rest = rest;
        Ok(slice)
    }

    #[inline]
    pub(crate) fn bytes(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        let slice = self.slice(length)?;
        Ok(self.frame.slice_ref(slice))
    }

    #[inline]
    pub(crate) fn string(&mut self, length: usize) -> Result<Str, DecodeError> {
        if length > STRING_LENGTH_MAX {
            return Err(self.error(DecodeErrorKind::InvalidLength { length: length as i64 }));
        }
        let slice = self.slice(length)?;
        match Str::from_view(self.frame, slice) {
            Some(string) => Ok(string),
            None => self.repaired_string(slice),
        }
    }

    /// Decodes a string that is not UTF-8, such as a name in Latin-1. Like Kafka, it replaces each invalid
    /// part by U+FFFD. So names that only differ in such parts are the same name, as in Kafka.
    #[cold]
    fn repaired_string(&mut self, bytes: &[u8]) -> Result<Str, DecodeError> {
        let repaired = |chunk: Utf8Chunk<'_>| {
            let replaced =
                if chunk.invalid().is_empty() { 0 } else { char::REPLACEMENT_CHARACTER.len_utf8() };
            chunk.valid().len() + replaced
        };
        let length = bytes.utf8_chunks().map(repaired).sum();
        if length > STRING_LENGTH_MAX {
            // This string could not be encoded again.
            return Err(DecodeError::new(DecodeErrorKind::InvalidUtf8, self.position() - bytes.len()));
        }
        self.charge(length + ALLOCATION_OVERHEAD_BYTES)?;
        let mut text = String::with_capacity(length);
        for chunk in bytes.utf8_chunks() {
            text.push_str(chunk.valid());
            if !chunk.invalid().is_empty() {
                text.push(char::REPLACEMENT_CHARACTER);
            }
        }
        Ok(Str::from(text))
    }

    /// Checks whether the message may have an array of `count` elements. Each element needs at least
    /// `min_size` bytes in the input, and `element_size` bytes of memory.
    #[inline]
    pub(crate) fn allow_elements(
        &mut self,
        count: usize,
        min_size: usize,
        element_size: usize,
    ) -> Result<(), DecodeError> {
        // Every element of the protocol has at least one byte, but this code does not rely on it.
        if count > self.rest.len() / min_size.max(1) {
            return Err(self.error(DecodeErrorKind::CountBeyondEnd { count, remaining: self.rest.len() }));
        }
        if count == 0 {
            return Ok(());
        }
        self.charge(count.saturating_mul(element_size).saturating_add(ALLOCATION_OVERHEAD_BYTES))
    }

    /// Counts memory against the element limit.
    #[inline]
    fn charge(&mut self, bytes: usize) -> Result<(), DecodeError> {
        match self.element_bytes_left.checked_sub(bytes) {
            Some(left) => {
                self.element_bytes_left = left;
                Ok(())
            }
            None => Err(self.error(DecodeErrorKind::TooManyElements { limit: self.element_bytes_max })),
        }
    }

    /// Reads a section of tagged fields. `known` is called with each tag. It either reads the value and
    /// returns true, or reads nothing and returns false. In the second case, the field is kept as an unknown
    /// one.
    #[inline]
    pub fn tagged_fields(
        &mut self,
        mut known: impl FnMut(&mut Self, u32) -> Result<bool, DecodeError>,
    ) -> Result<TaggedFields, DecodeError> {
        match self.unsigned_varint()? {
            0 => Ok(TaggedFields::default()),
            count => self.some_tagged_fields(count as usize, &mut known),
        }
    }

    /// This rare case is not generic, so that it is compiled once for all messages.
    fn some_tagged_fields(
        &mut self,
        count: usize,
        known: &mut dyn FnMut(&mut Self, u32) -> Result<bool, DecodeError>,
    ) -> Result<TaggedFields, DecodeError> {
        if count > self.rest.len() / 2 {
            return Err(self.error(DecodeErrorKind::CountBeyondEnd { count, remaining: self.rest.len() }));
        }
        let mut unknown = TaggedFields::default();
        let mut last = None;
        for index in 0..count {
            let tag = self.unsigned_varint()?;
            if last >= Some(tag) {
                return Err(self.error(DecodeErrorKind::TagOutOfOrder { tag }));
            }
            last = Some(tag);
            let size = self.unsigned_varint()? as usize;
            let Some((value, rest)) = self.rest.split_at_checked(size) else {
                return Err(self.end_error(size));
            };
            // The value is read like a message that ends with it.
            self.rest = value;
            self.after += rest.len();
            if known(self, tag)? {
                if !self.rest.is_empty() {
                    return Err(self.error(DecodeErrorKind::TagTooLong { tag, count: self.rest.len() }));
                }
            } else {
                if unknown.is_empty() {
                    // All remaining fields may be unknown too. Growing the list step by step would use more
                    // memory than is counted.
                    let left = count - index;
                    self.charge(
                        TaggedFields::capacity_bytes(left).saturating_add(2 * ALLOCATION_OVERHEAD_BYTES),
                    )?;
                    unknown = TaggedFields::with_capacity(left);
                }
                unknown.push(tag, self.frame.slice_ref(value));
            }
            self.rest = rest;
            self.after -= rest.len();
        }
        Ok(unknown)
    }

    #[cold]
    pub(crate) fn error(&self, kind: DecodeErrorKind) -> DecodeError {
        DecodeError::new(kind, self.position())
    }

    #[cold]
    pub(crate) fn null_error(&self) -> DecodeError {
        self.error(DecodeErrorKind::Null)
    }

    #[cold]
    fn end_error(&self, wanted: usize) -> DecodeError {
        self.error(DecodeErrorKind::UnexpectedEnd { wanted, remaining: self.rest.len() })
    }
}
