//! The types and limits that all formats of schemas share.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::Invalid;

/// The maximum length of a type's full name. Every type repeats its namespace, which multiplies the memory used.
pub(crate) const NAME_BYTES_MAX: usize = 512;
/// The maximum size of a schema's text.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The maximum number of a schema's direct and indirect references.
pub const IMPORTS_MAX: usize = 1000;
/// The maximum size of the texts of those references together.
pub const IMPORTS_BYTES_MAX: usize = 4 << 20;
/// A comparison reports at most this many differences.
pub(crate) const DIFFERENCES_MAX: usize = 20;

/// The language of a schema.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    #[default]
    Avro,
    Protobuf,
    Json,
}

impl Format {
    /// The `schemaType` of the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    /// The format with exactly this [name](Self::name).
    pub fn named(name: &str) -> Option<Self> {
        [Self::Avro, Self::Protobuf, Self::Json].into_iter().find(|it| it.name() == name)
    }
}

/// A decoded key or value.
#[derive(Debug)]
pub struct Decoded {
    pub format: Format,
    /// One line of JSON.
    pub json: String,
    /// A warning for the user, if the record may be another Protobuf message.
    pub ambiguity: Option<String>,
}

/// A schema that another one refers to, directly or indirectly.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Import {
    pub name: String,
    pub text: String,
}

/// Says which of two schemas reads the data of the other.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Direction {
    /// The new schema reads data of the old one.
    Backward,
    /// The old schema reads data of the new one.
    Forward,
}

/// An incompatible change.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Difference {
    /// The field or type that has changed.
    pub path: String,
    /// The change and its remedy, in plain words.
    pub reason: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.reason)
    }
}

/// Counts the work of one comparison. A step is about one lookup in a map.
#[derive(Debug, Default)]
pub struct Steps(u64);

impl Steps {
    /// The allowance of one comparison.
    pub const MAX: u64 = 2_000_000;

    pub fn used(&self) -> u64 {
        self.0
    }

    /// # Errors
    /// The allowance is spent.
    pub fn take(&mut self, steps: u64) -> Result<(), TooCostly> {
        self.0 = self.0.saturating_add(steps);
        if self.0 <= Self::MAX { Ok(()) } else { Err(TooCostly) }
    }
}

/// A comparison has ended without a verdict.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the schemas are too costly to compare")]
pub struct TooCostly;

/// The memory of a vector or a string, with the allocator's overhead.
pub(crate) fn heap<T>(items: &[T]) -> usize {
    if items.is_empty() { 0 } else { size_of_val(items) + 24 }
}

pub(crate) fn clean(text: &str) -> String {
    without_mark(text).replace("\r\n", "\n")
}

pub(crate) fn without_mark(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
}

/// Joins a namespace, which may be empty, and a name.
pub(crate) fn full_name(namespace: &str, name: &str) -> Result<String, Invalid> {
    if namespace.len() + name.len() > NAME_BYTES_MAX {
        return Err(format!("a name has more than {NAME_BYTES_MAX} bytes").into());
    }
    Ok(if namespace.is_empty() { name.into() } else { format!("{namespace}.{name}") })
}
