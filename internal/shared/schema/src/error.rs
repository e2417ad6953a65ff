//! The error of the crate.

use std::borrow::Cow;

use crate::{Framed, SchemaName};

/// Why a record was not decoded, or a registry cannot be used. The message never contains the password.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    message: String,
    is_about_record: bool,
    is_unknown_schema: bool,
}

impl Error {
    /// `true`: this record is damaged, or its schema is unknown or unusable. Other records may be fine.
    /// `false`: the registry is set up wrongly, cannot be reached, or refuses this client.
    pub fn is_about_record(&self) -> bool {
        self.is_about_record
    }

    pub(crate) fn record(message: impl AsRef<str>) -> Self {
        Self { is_about_record: true, ..Self::registry(message) }
    }

    pub(crate) fn unknown_schema(message: impl AsRef<str>) -> Self {
        Self { is_unknown_schema: true, ..Self::record(message) }
    }

    /// Whether the bytes are probably an integer, because they name no schema that the registry has.
    pub(crate) fn suggests_integer(&self, framed: Framed<'_>) -> bool {
        self.is_unknown_schema && framed.may_be_integer()
    }

    pub(crate) fn schema(id: SchemaName, why: impl AsRef<str>) -> Self {
        let why = why.as_ref();
        Self::record(format!("cannot use schema {id}: {why:.300}; look at {} in the registry", id.path()))
    }

    pub(crate) fn registry(message: impl AsRef<str>) -> Self {
        Self { message: printable(message.as_ref()), is_about_record: false, is_unknown_schema: false }
    }
}

/// Why a payload or a schema is invalid, as a part of a sentence.
pub(crate) type Invalid = Cow<'static, str>;

/// Shortens a message and escapes its control characters, since messages quote names from schemas.
pub(crate) fn printable(message: &str) -> String {
    let mut printable = String::new();
    for char in message.chars().take(1000) {
        if char.is_control() { printable.extend(char.escape_default()) } else { printable.push(char) }
    }
    printable
}
