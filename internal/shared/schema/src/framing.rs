//! How a key or a value names its schema: in its first bytes, or in a header of the record.
//!
//! A zero byte comes before an id of four bytes, and a one before a GUID of sixteen. Protobuf's message indexes follow.

use std::{borrow::Cow, fmt};

/// The part of a record that has a schema.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub const ALL: [Self; 2] = [Self::Key, Self::Value];

    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The header that can name its schema. If a record repeats it, the last one counts.
    #[inline]
    pub fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }

    /// The subject that serializers use by default.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }

    /// Whether a subject is the default one, or has the topic's name and then that of a record.
    ///
    /// All registries count ids from 1. So only such a subject shows that an id in a topic comes from this registry.
    pub fn has_subject(self, topic: &str, subject: &str) -> bool {
        match subject.strip_prefix(topic).and_then(|it| it.strip_prefix('-')) {
            Some(part @ ("key" | "value")) => part == self.name(),
            record => record.is_some_and(|it| !it.contains('-')),
        }
    }

    /// Whether a subject may be named for its record alone, as Java's `RecordNameStrategy` does it. Its ids then count in every
    /// topic, for bytes that fit the schema and [cannot be an integer](Framed::may_be_integer).
    /// They do not count for keys, because a key that is an integer often starts like an id.
    pub fn may_have_record_subject(self, subject: &str) -> bool {
        self == Self::Value && !subject.contains('-')
    }
}

/// The id or the GUID of a schema.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum SchemaName {
    Id(i32),
    Guid([u8; 16]),
}

impl SchemaName {
    /// Its place in the REST API.
    pub fn path(self) -> String {
        format!("/schemas/{}/{self}", if matches!(self, Self::Id(_)) { "ids" } else { "guids" })
    }
}

impl fmt::Display for SchemaName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(bytes) => bytes.iter().enumerate().try_for_each(|(at, byte)| {
                write!(f, "{}{byte:02x}", if matches!(at, 4 | 6 | 8 | 10) { "-" } else { "" })
            }),
        }
    }
}

/// A key or a value that names a schema.
#[derive(Clone, Copy, Debug)]
pub struct Framed<'a> {
    pub name: SchemaName,
    /// The rest of the header, which has Protobuf's message indexes. `None` if the name is not in a header.
    pub indexes: Option<&'a [u8]>,
    pub data: &'a [u8],
}

impl<'a> Framed<'a> {
    /// Reads the name as a deserializer does: from `header`, the value of [`Part::header`], or without that from the bytes.
    #[inline(always)]
    pub fn exactly(bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<Self> {
        let (name, rest) = match header.unwrap_or(bytes) {
            [0, rest @ ..] => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaName::Id(i32::from_be_bytes(*id)), rest))
            }
            [1, rest @ ..] => rest.split_first_chunk().map(|(guid, rest)| (SchemaName::Guid(*guid), rest)),
            _ => None,
        }?;
        Some(Self {
            name,
            indexes: header.and(Some(rest)),
            data: if header.is_some() { bytes } else { rest },
        })
    }

    /// The same for bytes that may be anything. Too many of those begin with a one, so a GUID counts only in the header.
    #[inline]
    pub fn of(bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<Self> {
        let is_likely = |it: &Self| match it.name {
            SchemaName::Id(id) => id > 0,
            SchemaName::Guid(_) => it.indexes.is_some(),
        };
        let read = |header| Self::exactly(bytes, header).filter(is_likely);
        header.and_then(|_| read(header)).or_else(|| read(None))
    }

    /// The bytes that a schema decodes.
    pub fn payload(&self) -> Cow<'a, [u8]> {
        match self.indexes {
            None | Some([]) => self.data.into(),
            Some(indexes) => [indexes, self.data].concat().into(),
        }
    }

    /// Whether it may be an integer of 64 bits instead. Most such integers begin with a zero byte too.
    pub fn may_be_integer(&self) -> bool {
        self.indexes.is_none() && PREFIX_BYTES + self.data.len() == size_of::<i64>()
    }
}

/// A zero byte and an id.
const PREFIX_BYTES: usize = 5;

/// Puts the id before a payload.
pub fn with_id(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}
