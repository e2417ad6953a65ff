//! Writes one line of JSON of a limited size, without control characters.

pub(crate) mod node;

use std::fmt::{self, Debug, Display, Write};

use base64::{display::Base64Display, engine::general_purpose::STANDARD};
use serde::de::IgnoredAny;

use crate::{error::Invalid, input::utf8};

const BYTES_MAX: usize = 64 << 20;

pub(crate) struct Json {
    text: String,
    bytes_max: usize,
}

impl Json {
    /// The limit grows with the payload, so that a tiny record cannot cause much work.
    pub fn for_payload(payload: &[u8], bytes_max: usize) -> Self {
        let bytes_max = payload.len().saturating_mul(1024).clamp(1 << 20, BYTES_MAX).min(bytes_max);
        Self { text: String::new(), bytes_max }
    }

    pub fn finish(self) -> String {
        self.text
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Turns the last value, which begins at `start`, into the only member of an object.
    pub fn wrap(&mut self, start: usize, key: &str) -> Result<(), Invalid> {
        let end = self.text.len();
        self.raw("{")?;
        self.key(key)?;
        let opening = self.text.split_off(end);
        self.text.insert_str(start, &opening);
        self.raw("}")
    }

    /// Appends text that is JSON already.
    pub fn raw(&mut self, text: &str) -> Result<(), Invalid> {
        self.write_str(text).map_err(|_| self.too_long())
    }

    /// Appends a number or a boolean.
    pub fn literal(&mut self, value: impl Display) -> Result<(), Invalid> {
        write!(self, "{value}").map_err(|_| self.too_long())
    }

    /// Appends a string that needs no escapes.
    pub fn quoted(&mut self, value: impl Display) -> Result<(), Invalid> {
        self.literal(format_args!("\"{value}\""))
    }

    pub fn bytes(&mut self, bytes: &[u8]) -> Result<(), Invalid> {
        self.quoted(Base64Display::new(bytes, &STANDARD))
    }

    pub fn float(&mut self, value: impl Into<f64> + Debug + Copy) -> Result<(), Invalid> {
        match value.into() {
            f64::INFINITY => self.quoted("Infinity"),
            f64::NEG_INFINITY => self.quoted("-Infinity"),
            wide if wide.is_nan() => self.quoted("NaN"),
            _ => self.literal(format_args!("{value:?}")),
        }
    }

    pub fn string(&mut self, text: &str) -> Result<(), Invalid> {
        self.raw("\"")?;
        let mut start = 0;
        for (at, char) in
            text.char_indices().filter(|&(_, it)| matches!(it, '"' | '\\') || is_unprintable(it))
        {
            self.raw(&text[start..at])?;
            self.escape(char)?;
            start = at + char.len_utf8();
        }
        self.raw(&text[start..])?;
        self.raw("\"")
    }

    /// Begins an item of an array or an object.
    pub fn item(&mut self) -> Result<(), Invalid> {
        if self.text.ends_with(['[', '{']) { Ok(()) } else { self.raw(",") }
    }

    pub fn key(&mut self, name: &str) -> Result<(), Invalid> {
        self.item()?;
        self.string(name)?;
        self.raw(":")
    }

    /// Appends a JSON document without its white space. Keys keep their order, and numbers all their digits.
    pub fn document(&mut self, bytes: &[u8]) -> Result<(), Invalid> {
        let text = utf8(bytes)?;
        serde_json::from_str::<IgnoredAny>(text).map_err(|error| format!("it is not JSON: {error}"))?;
        let mut in_string = false;
        let mut is_escaped = false;
        let mut start = 0;
        for (at, char) in text.char_indices() {
            if is_unprintable(char) || (char == ' ' && !in_string) {
                self.raw(&text[start..at])?;
                start = at + char.len_utf8();
                if in_string {
                    self.escape(char)?;
                }
            }
            in_string ^= char == '"' && !is_escaped;
            is_escaped = char == '\\' && !is_escaped;
        }
        self.raw(&text[start..])
    }

    fn escape(&mut self, char: char) -> Result<(), Invalid> {
        match char {
            '"' | '\\' | '\n' | '\r' | '\t' => self.literal(char.escape_default()),
            _ => self.literal(format_args!("\\u{:04x}", u32::from(char))),
        }
    }

    fn too_long(&self) -> Invalid {
        format!("its JSON has more than {} bytes", self.bytes_max).into()
    }
}

impl Write for Json {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if text.len() > self.bytes_max - self.text.len() {
            return Err(fmt::Error);
        }
        self.text.push_str(text);
        Ok(())
    }
}

/// Removes the white space from valid JSON.
pub(crate) fn compact(text: &str) -> String {
    let mut in_string = false;
    let mut is_escaped = false;
    let mut text = text.to_owned();
    text.retain(|char| {
        in_string ^= char == '"' && !is_escaped;
        is_escaped = char == '\\' && !is_escaped;
        in_string || !char.is_ascii_whitespace()
    });
    text.shrink_to_fit();
    text
}

/// Adds to each byte of JSON whether it is in a string.
pub(crate) fn mark_strings(json: impl Iterator<Item = u8>) -> impl Iterator<Item = (u8, bool)> {
    let mut in_string = false;
    let mut is_escaped = false;
    json.map(move |byte| {
        in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        (byte, in_string)
    })
}

/// Control characters, line separators, and characters that change the direction of text.
fn is_unprintable(char: char) -> bool {
    char.is_control() || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
