//! Errors of encoding and decoding, with their position.
//!
//! Invariants: results with these errors stay small, because an error is a single box, which is only
//! allocated when an error occurs. The path to the field is collected while the error is returned, so
//! successful calls have no cost for it.

use std::fmt;

use thiserror::Error;

use crate::ApiKey;

/// The bytes are not a valid message, or a message that this reader does not accept.
#[derive(Clone, Debug, Eq, PartialEq, Error)]
#[error("cannot decode {location} at byte {}: {}", .inner.position, .inner.kind, location = Location { path: &.inner.path, otherwise: "message" })]
pub struct DecodeError {
    inner: Box<DecodeErrorInner>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
struct DecodeErrorInner {
    kind: DecodeErrorKind,
    position: usize,
    path: Vec<Step>,
}

/// The reason why bytes could not be decoded.
#[derive(Clone, Debug, Eq, PartialEq, Error)]
#[non_exhaustive]
pub enum DecodeErrorKind {
    /// A value is longer than the remaining bytes, possibly because of its length field.
    #[error("expected {wanted} bytes, but only {remaining} remain")]
    UnexpectedEnd {
        /// The number of bytes that the value needs, as far as is known.
        wanted: usize,
        /// The number of remaining bytes.
        remaining: usize,
    },
    /// There are more bytes after the end of the message.
    #[error("{count} bytes after the end of the message")]
    TrailingBytes {
        /// The number of additional bytes.
        count: usize,
    },
    /// A length is negative and does not mean null, or is longer than Kafka allows for a string.
    #[error("length {length} is invalid")]
    InvalidLength {
        /// The length.
        length: i64,
    },
    /// A field is null, but this version does not allow that.
    #[error("null is not allowed here")]
    Null,
    /// An array has more elements than fit into the remaining bytes.
    #[error("{count} elements do not fit into the {remaining} remaining bytes")]
    CountBeyondEnd {
        /// The number of elements according to the message.
        count: usize,
        /// The number of remaining bytes.
        remaining: usize,
    },
    /// The arrays of this message would need more memory than the reader allows.
    #[error("the arrays of this message need more memory than the limit of {limit} bytes")]
    TooManyElements {
        /// The limit of the reader, in bytes.
        limit: usize,
    },
    /// A string is not valid UTF-8, and is too long after its invalid parts are replaced by U+FFFD.
    #[error("string is not valid UTF-8")]
    InvalidUtf8,
    /// A variable-length number has more than five bytes or 32 bits.
    #[error("variable-length number does not fit into 32 bits")]
    InvalidVarint,
    /// Tags must be in ascending order, but this one is not greater than the previous one.
    #[error("tag {tag} follows the same or a greater tag")]
    TagOutOfOrder {
        /// The tag.
        tag: u32,
    },
    /// The length of a tagged field is greater than that of its value.
    #[error("tagged field {tag} has {count} bytes after its value")]
    TagTooLong {
        /// The tag.
        tag: u32,
        /// The number of bytes after the value.
        count: usize,
    },
    /// The version does not exist, or this crate does not know it.
    #[error("version {version} is not supported")]
    UnsupportedVersion {
        /// The version.
        version: i16,
    },
    /// This crate does not know the API with this key, so it cannot read the request header.
    #[error("API key {} is unknown", .key.0)]
    UnknownApiKey {
        /// The key.
        key: ApiKey,
    },
}

impl DecodeError {
    #[cold]
    #[inline(never)]
    pub(crate) fn new(kind: DecodeErrorKind, position: usize) -> Self {
        Self { inner: Box::new(DecodeErrorInner { kind, position, path: Vec::new() }) }
    }

    /// The reason.
    pub fn kind(&self) -> &DecodeErrorKind {
        &self.inner.kind
    }

    /// The position of the error, in bytes from the start of the input.
    pub fn position(&self) -> usize {
        self.inner.position
    }

    /// Adds the field that contains the error.
    #[cold]
    #[inline(never)]
    pub fn in_field(mut self, name: &'static str) -> Self {
        self.inner.path.push(Step::Field(name));
        self
    }

    #[cold]
    #[inline(never)]
    pub(crate) fn at_index(mut self, index: usize) -> Self {
        self.inner.path.push(Step::Index(index));
        self
    }

    #[cold]
    #[inline(never)]
    pub(crate) fn in_message(mut self, name: &'static str, version: i16) -> Self {
        self.inner.path.push(Step::Message { name, version });
        self
    }
}

/// A message cannot be encoded in a version.
#[derive(Clone, Debug, Eq, PartialEq, Error)]
#[error("cannot encode {location}: {}", .inner.kind, location = Location { path: &.inner.path, otherwise: "message" })]
pub struct EncodeError {
    inner: Box<EncodeErrorInner>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
struct EncodeErrorInner {
    kind: EncodeErrorKind,
    path: Vec<Step>,
}

/// The reason why a message could not be encoded.
#[derive(Clone, Debug, Eq, PartialEq, Error)]
#[non_exhaustive]
pub enum EncodeErrorKind {
    /// The version does not exist, or this crate does not know it.
    #[error("version {version} is not supported")]
    UnsupportedVersion {
        /// The version.
        version: i16,
    },
    /// This version does not have the field, so its value would be lost.
    #[error("this version does not have the field, and its value is not the default")]
    NotInVersion,
    /// A field is null, but this version does not allow that.
    #[error("this version does not allow null")]
    Null,
    /// A string is longer than Kafka allows.
    #[error("string of {length} bytes is longer than the limit of {max}", max = i16::MAX)]
    StringTooLong {
        /// The length of the string in bytes.
        length: usize,
    },
    /// An array, a byte string or a whole frame exceeds the maximum of its length field.
    #[error("length {length} does not fit into its field")]
    TooLarge {
        /// The number of elements or bytes.
        length: usize,
    },
    /// The message has tagged fields, but this version does not support them.
    #[error("this version has no tagged fields")]
    NoTaggedFields,
    /// An unknown tagged field has the tag of a known one.
    #[error("unknown tagged field has tag {tag}, which belongs to a known field")]
    TagIsKnown {
        /// The tag.
        tag: u32,
    },
}

impl EncodeError {
    #[cold]
    #[inline(never)]
    pub(crate) fn new(kind: EncodeErrorKind) -> Self {
        Self { inner: Box::new(EncodeErrorInner { kind, path: Vec::new() }) }
    }

    /// This version does not have the field, so its value would be lost.
    #[cold]
    #[inline(never)]
    pub fn not_in_version() -> Self {
        Self::new(EncodeErrorKind::NotInVersion)
    }

    #[cold]
    #[inline(never)]
    pub(crate) fn null() -> Self {
        Self::new(EncodeErrorKind::Null)
    }

    #[cold]
    #[inline(never)]
    pub(crate) fn string_too_long(length: usize) -> Self {
        Self::new(EncodeErrorKind::StringTooLong { length })
    }

    #[cold]
    #[inline(never)]
    pub(crate) fn too_large(length: usize) -> Self {
        Self::new(EncodeErrorKind::TooLarge { length })
    }

    /// The reason.
    pub fn kind(&self) -> &EncodeErrorKind {
        &self.inner.kind
    }

    /// Adds the field that contains the error.
    #[cold]
    #[inline(never)]
    pub fn in_field(mut self, name: &'static str) -> Self {
        self.inner.path.push(Step::Field(name));
        self
    }

    #[cold]
    #[inline(never)]
    pub(crate) fn at_index(mut self, index: usize) -> Self {
        self.inner.path.push(Step::Index(index));
        self
    }

    #[cold]
    #[inline(never)]
    pub(crate) fn in_message(mut self, name: &'static str, version: i16) -> Self {
        self.inner.path.push(Step::Message { name, version });
        self
    }
}

/// A step on the path from a message to one of its values.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Step {
    Message { name: &'static str, version: i16 },
    Field(&'static str),
    Index(usize),
}

/// Displays a path. Its steps are stored in reverse order.
struct Location<'a> {
    path: &'a [Step],
    otherwise: &'static str,
}

impl fmt::Display for Location<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((first, rest)) = self.path.split_last() else { return f.write_str(self.otherwise) };
        write_step(f, first, "")?;
        rest.iter().rev().try_for_each(|step| write_step(f, step, "."))
    }
}

fn write_step(f: &mut fmt::Formatter<'_>, step: &Step, separator: &str) -> fmt::Result {
    match step {
        Step::Message { name, version } => write!(f, "{name} v{version}"),
        Step::Field(name) => write!(f, "{separator}{name}"),
        Step::Index(index) => write!(f, "[{index}]"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_starts_with_the_outermost_field() {
        let error = DecodeError::new(DecodeErrorKind::InvalidUtf8, 47)
            .in_field("name")
            .at_index(3)
            .in_field("topics")
            .in_message("MetadataRequest", 9);
        assert_eq!(
            error.to_string(),
            "cannot decode MetadataRequest v9.topics[3].name at byte 47: string is not valid UTF-8"
        );
        let error = EncodeError::string_too_long(40_000).in_field("rack_id");
        assert_eq!(
            error.to_string(),
            "cannot encode rack_id: string of 40000 bytes is longer than the limit of 32767"
        );
        assert_eq!(
            EncodeError::null().to_string(),
            "cannot encode message: this version does not allow null"
        );
    }

    #[test]
    fn results_stay_small() {
        assert_eq!(size_of::<Result<i64, DecodeError>>(), 16);
        assert_eq!(size_of::<Result<(), EncodeError>>(), 8);
    }
}
