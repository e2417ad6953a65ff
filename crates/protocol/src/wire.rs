//! The encoding of each type in Kafka's schemas.
//!
//! [`Wire`] is implemented here for the types of fields, and by the derive macro for structs. The encoding of
//! a type depends on the version only through [`Version::flexible`]. The structs determine which fields a
//! version has.
//!
//! Invariant: no code in this module allocates memory for a decoded count before the reader has checked the
//! count.

use bytes::Bytes;

pub use crate::encoder::{length_size, tagged_size};
use crate::{
    ApiKey, DecodeError, EncodeError, Encoder, ErrorCode, Reader, Records, Str, Uuid,
    reader::STRING_LENGTH_MAX,
};

/// The version in which a message is encoded or decoded.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Version {
    /// The version of the message. Nested structs have the same version.
    pub number: i16,
    /// Whether this version has compact lengths and tagged fields (KIP-482).
    pub flexible: bool,
}

impl Version {
    /// The same version with the encodings from before KIP-482.
    pub fn inflexible(self) -> Self {
        Self { flexible: false, ..self }
    }
}

/// A type that can be encoded and decoded.
pub trait Wire: Sized {
    /// The minimum encoded size in this version, in bytes.
    fn min_size(version: Version) -> usize;

    /// Decodes a value.
    ///
    /// # Errors
    /// The value is invalid, or needs more memory than the reader allows.
    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, DecodeError>;

    /// Encodes the value.
    ///
    /// # Errors
    /// The value cannot be encoded in this version.
    fn write(&self, out: &mut Encoder, version: Version) -> Result<(), EncodeError>;

    /// The number of bytes that [`Wire::write`] writes if it succeeds.
    fn size(&self, version: Version) -> usize;
}

/// A type with an encoding for null.
pub trait Nullable: Wire {
    /// Decodes a value or null.
    ///
    /// # Errors
    /// The same as for [`Wire::read`].
    fn read_nullable(reader: &mut Reader<'_>, version: Version) -> Result<Option<Self>, DecodeError>;

    /// Encodes a value in a field that could be null.
    ///
    /// # Errors
    /// The same as for [`Wire::write`].
    fn write_some(&self, out: &mut Encoder, version: Version) -> Result<(), EncodeError> {
        self.write(out, version)
    }

    /// The number of bytes that [`Nullable::write_some`] writes if it succeeds.
    fn some_size(&self, version: Version) -> usize {
        self.size(version)
    }

    /// Encodes null.
    fn write_null(out: &mut Encoder, version: Version);

    /// The number of bytes that [`Nullable::write_null`] writes.
    fn null_size(version: Version) -> usize;
}

/// A struct. If it is nullable, a byte before it is negative for null, and otherwise 1.
pub trait NullableStruct: Wire {}

impl<T: NullableStruct> Nullable for T {
    fn read_nullable(reader: &mut Reader<'_>, version: Version) -> Result<Option<Self>, DecodeError> {
        if reader.i8()? < 0 { Ok(None) } else { T::read(reader, version).map(Some) }
    }

    fn write_some(&self, out: &mut Encoder, version: Version) -> Result<(), EncodeError> {
        out.put_i8(1);
        self.write(out, version)
    }

    fn some_size(&self, version: Version) -> usize {
        1 + self.size(version)
    }

    fn write_null(out: &mut Encoder, _version: Version) {
        out.put_i8(-1);
    }

    fn null_size(_version: Version) -> usize {
        1
    }
}

impl<T: Nullable> Wire for Option<T> {
    fn min_size(version: Version) -> usize {
        T::null_size(version).min(T::min_size(version))
    }

    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, DecodeError> {
        T::read_nullable(reader, version)
    }

    fn write(&self, out: &mut Encoder, version: Version) -> Result<(), EncodeError> {
        match self {
            Some(value) => value.write_some(out, version),
            None => {
                T::write_null(out, version);
                Ok(())
            }
        }
    }

    fn size(&self, version: Version) -> usize {
        match self {
            Some(value) => value.some_size(version),
            None => T::null_size(version),
        }
    }
}

/// Decodes a nullable field in a version that does not allow null.
///
/// # Errors
/// The same as for [`Wire::read`], or the value is null.
pub fn read_present<T: Nullable>(
    reader: &mut Reader<'_>,
    version: Version,
) -> Result<Option<T>, DecodeError> {
    T::read(reader, version).map(Some)
}

/// Encodes a nullable field in a version that does not allow null.
///
/// # Errors
/// The same as for [`Wire::write`], or the value is null.
pub fn write_present<T: Nullable>(
    value: &Option<T>,
    out: &mut Encoder,
    version: Version,
) -> Result<(), EncodeError> {
    value.as_ref().ok_or_else(EncodeError::null)?.write(out, version)
}

/// The number of bytes that [`write_present`] writes if it succeeds.
pub fn present_size<T: Nullable>(value: &Option<T>, version: Version) -> usize {
    value.as_ref().map_or(0, |value| value.size(version))
}

macro_rules! numbers {
    ($($ty:ty: $get:ident, $put:ident;)*) => {$(
        impl Wire for $ty {
            #[inline]
            fn min_size(_version: Version) -> usize {
                size_of::<$ty>()
            }

            #[inline]
            fn read(reader: &mut Reader<'_>, _version: Version) -> Result<Self, DecodeError> {
                reader.$get()
            }

            #[inline]
            fn write(&self, out: &mut Encoder, _version: Version) -> Result<(), EncodeError> {
                out.$put(*self);
                Ok(())
            }

            #[inline]
            fn size(&self, _version: Version) -> usize {
                size_of::<$ty>()
            }
        }
    )*};
}

numbers! {
    i8: i8, put_i8;
    i16: i16, put_i16;
    i32: i32, put_i32;
    i64: i64, put_i64;
    u16: u16, put_u16;
    u32: u32, put_u32;
    f64: f64, put_f64;
}

macro_rules! wrapped_numbers {
    ($($ty:ident($number:ty) $(=> $note:ident)?;)*) => {$(
        impl Wire for $ty {
            #[inline]
            fn min_size(version: Version) -> usize {
                <$number>::min_size(version)
            }

            #[inline]
            fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, DecodeError> {
                <$number>::read(reader, version).map($ty)
            }

            #[inline]
            fn write(&self, out: &mut Encoder, version: Version) -> Result<(), EncodeError> {
                $(out.$note(*self);)?
                self.0.write(out, version)
            }

            #[inline]
            fn size(&self, version: Version) -> usize {
                self.0.size(version)
            }
        }
    )*};
}

wrapped_numbers! {
    ApiKey(i16);
    ErrorCode(i16) => note_error;
}

/// Every byte except zero means true.
impl Wire for bool {
    fn min_size(_version: Version) -> usize {
        1
    }

    fn read(reader: &mut Reader<'_>, _version: Version) -> Result<Self, DecodeError> {
        reader.i8().map(|byte| byte != 0)
    }

    fn write(&self, out: &mut Encoder, _version: Version) -> Result<(), EncodeError> {
        out.put_i8(i8::from(*self));
        Ok(())
    }

    fn size(&self, _version: Version) -> usize {
        1
    }
}

impl Wire for Uuid {
    fn min_size(_version: Version) -> usize {
        16
    }

    fn read(reader: &mut Reader<'_>, _version: Version) -> Result<Self, DecodeError> {
        reader.array().map(Uuid::from_bytes)
    }

    fn write(&self, out: &mut Encoder, _version: Version) -> Result<(), EncodeError> {
        out.put_slice(self.as_bytes());
        Ok(())
    }

    fn size(&self, _version: Version) -> usize {
        16
    }
}

impl Wire for Str {
    #[inline]
    fn min_size(version: Version) -> usize {
        if version.flexible { 1 } else { 2 }
    }

    #[inline]
    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, DecodeError> {
        Self::read_nullable(reader, version)?.ok_or_else(|| reader.null_error())
    }

    fn write(&self, out: &mut Encoder, version: Version) -> Result<(), EncodeError> {
        if self.len() > STRING_LENGTH_MAX {
            return Err(EncodeError::string_too_long(self.len()));
        }
        if version.flexible {
            out.put_compact_length(self.len())?;
        } else {
            out.put_i16(self.len() as i16);
        }
        out.put_slice(self.as_str().as_bytes());
        Ok(())
    }

    fn size(&self, version: Version) -> usize {
        self.len() + if version.flexible { compact_length_size(self.len()) } else { 2 }
    }
}

impl Nullable for Str {
    #[inline]
    fn read_nullable(reader: &mut Reader<'_>, version: Version) -> Result<Option<Self>, DecodeError> {
        let length = if version.flexible { reader.compact_length()? } else { reader.length_i16()? };
        match length {
            None => Ok(None),
            Some(length) => reader.string(length).map(Some),
        }
    }

    fn write_null(out: &mut Encoder, version: Version) {
        if version.flexible { out.put_i8(0) } else { out.put_i16(-1) }
    }

    fn null_size(version: Version) -> usize {
        Self::min_size(version)
    }
}

impl Wire for Bytes {
    fn min_size(version: Version) -> usize {
        long_null_size(version)
    }

    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, DecodeError> {
        Self::read_nullable(reader, version)?.ok_or_else(|| reader.null_error())
    }

    fn write(&self, out: &mut Encoder, version: Version) -> Result<(), EncodeError> {
        put_long_length(self.len(), out, version)?;
        out.put_bytes(self);
        Ok(())
    }

    fn size(&self, version: Version) -> usize {
        long_length_size(self.len(), version) + self.len()
    }
}

impl Nullable for Bytes {
    fn read_nullable(reader: &mut Reader<'_>, version: Version) -> Result<Option<Self>, DecodeError> {
        match read_long_length(reader, version)? {
            None => Ok(None),
            Some(length) => reader.bytes(length).map(Some),
        }
    }

    fn write_null(out: &mut Encoder, version: Version) {
        put_long_null(out, version);
    }

    fn null_size(version: Version) -> usize {
        long_null_size(version)
    }
}

/// `Records` has its own null value, because all fields of this type are nullable in all versions.
impl Wire for Records {
    #[inline]
    fn min_size(version: Version) -> usize {
        long_null_size(version)
    }

    #[inline]
    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, DecodeError> {
        match read_long_length(reader, version)? {
            None => Ok(Records::Null),
            Some(length) => reader.bytes(length).map(Records::Bytes),
        }
    }

    fn write(&self, out: &mut Encoder, version: Version) -> Result<(), EncodeError> {
        match self {
            Records::Null => put_long_null(out, version),
            Records::Bytes(bytes) => bytes.write(out, version)?,
            Records::External { id, len } => {
                put_long_length(*len as usize, out, version)?;
                out.put_external(*id, *len);
            }
        }
        Ok(())
    }

    fn size(&self, version: Version) -> usize {
        match self {
            Records::Null => long_null_size(version),
            Records::Bytes(bytes) => bytes.size(version),
            Records::External { len, .. } => long_length_size(*len as usize, version) + *len as usize,
        }
    }
}

impl<T: Wire> Wire for Vec<T> {
    #[inline]
    fn min_size(version: Version) -> usize {
        long_null_size(version)
    }

    #[inline]
    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, DecodeError> {
        match Self::read_nullable(reader, version) {
            Ok(Some(elements)) => Ok(elements),
            Ok(None) => Err(reader.null_error()),
            Err(error) => Err(error),
        }
    }

    fn write(&self, out: &mut Encoder, version: Version) -> Result<(), EncodeError> {
        put_long_length(self.len(), out, version)?;
        // An iterator would be compiled for each type of element.
        let mut rest = self.as_slice();
        while let [element, later @ ..] = rest {
            if let Err(error) = element.write(out, version) {
                return Err(error.at_index(self.len() - rest.len()));
            }
            rest = later;
        }
        Ok(())
    }

    fn size(&self, version: Version) -> usize {
        let elements: usize = self.iter().map(|element| element.size(version)).sum();
        long_length_size(self.len(), version) + elements
    }
}

impl<T: Wire> Nullable for Vec<T> {
    #[inline]
    fn read_nullable(reader: &mut Reader<'_>, version: Version) -> Result<Option<Self>, DecodeError> {
        let Some(count) = read_count(reader, version, T::min_size(version), size_of::<T>())? else {
            return Ok(None);
        };
        let mut elements = Vec::with_capacity(count);
        for index in 0..count {
            match T::read(reader, version) {
                Ok(element) => elements.push(element),
                Err(error) => return Err(error.at_index(index)),
            }
        }
        Ok(Some(elements))
    }

    fn write_null(out: &mut Encoder, version: Version) {
        put_long_null(out, version);
    }

    fn null_size(version: Version) -> usize {
        long_null_size(version)
    }
}

/// Reads the length of bytes, records or arrays. It has more bits than that of strings.
#[inline]
fn read_long_length(reader: &mut Reader<'_>, version: Version) -> Result<Option<usize>, DecodeError> {
    if version.flexible { reader.compact_length() } else { reader.length_i32() }
}

/// Reads the length of an array, and checks that its elements fit into the frame and into the reader's memory limit.
#[inline(never)]
fn read_count(
    reader: &mut Reader<'_>,
    version: Version,
    min_size: usize,
    element_size: usize,
) -> Result<Option<usize>, DecodeError> {
    let Some(count) = read_long_length(reader, version)? else { return Ok(None) };
    reader.allow_elements(count, min_size, element_size)?;
    Ok(Some(count))
}

#[inline(never)]
fn put_long_length(length: usize, out: &mut Encoder, version: Version) -> Result<(), EncodeError> {
    if version.flexible {
        out.put_compact_length(length)
    } else {
        out.put_i32(i32::try_from(length).map_err(|_| EncodeError::too_large(length))?);
        Ok(())
    }
}

fn long_length_size(length: usize, version: Version) -> usize {
    if version.flexible { compact_length_size(length) } else { 4 }
}

fn put_long_null(out: &mut Encoder, version: Version) {
    if version.flexible { out.put_i8(0) } else { out.put_i32(-1) }
}

fn long_null_size(version: Version) -> usize {
    if version.flexible { 1 } else { 4 }
}

/// The encoded size of a length that is encoded plus one, because zero means null.
fn compact_length_size(length: usize) -> usize {
    length_size(length + 1)
}
