//! The error of the crate.

use std::borrow::Cow;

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

    /// Whether these bytes are probably an integer of 64 bits. Most such integers begin with a zero byte, like the wire
    /// format, but name no schema that the registry has.
    pub(crate) fn suggests_integer(&self, bytes: &[u8]) -> bool {
        self.is_unknown_schema && bytes.len() == size_of::<i64>()
    }

    pub(crate) fn schema(id: u32, why: impl AsRef<str>) -> Self {
        let why = why.as_ref();
        Self::record(format!("cannot use schema {id}: {why:.300}; look at /schemas/ids/{id} in the registry"))
    }

    pub(crate) fn registry(message: impl AsRef<str>) -> Self {
        // Messages quote names from schemas.
        let mut printable = String::new();
        for char in message.as_ref().chars().take(1000) {
            if char.is_control() { printable.extend(char.escape_default()) } else { printable.push(char) }
        }
        Self { message: printable, is_about_record: false, is_unknown_schema: false }
    }
}

/// Why a payload or a schema is invalid, as a part of a sentence.
pub(crate) type Invalid = Cow<'static, str>;
