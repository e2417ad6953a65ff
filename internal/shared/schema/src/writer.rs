//! Turns JSON into a key or value, for the command line and the HTTP API. The caller fetches the schema.

use std::sync::Arc;

use serde::de::IgnoredAny;
use serde_json::Value;

use crate::{Definition, Format, Part, error::printable, framing::with_id};

/// Encodes keys or values with one version of a subject.
#[derive(Debug)]
pub struct Writer {
    pub part: Part,
    pub subject: String,
    pub version: i32,
    pub id: i32,
    pub definition: Arc<Definition>,
    /// Stops the defaults of a schema from growing a payload beyond this size.
    pub bytes_max: usize,
}

impl Writer {
    /// About the most memory that [`write`](Self::write) takes for this JSON, without the defaults that it adds.
    pub fn memory_for(json: &str) -> usize {
        let of_byte = |byte| match byte {
            b'{' | b'[' => 240,
            b',' | b':' => 80,
            _ => 4,
        };
        json.bytes().map(of_byte).sum()
    }

    /// # Errors
    /// The user has chosen a message, but the schema is not Protobuf.
    pub fn check_message(&self, message: Option<&str>) -> Result<(), String> {
        if message.is_some() && self.definition.format() != Format::Protobuf {
            return Err(format!("the subject {} is not Protobuf, so it has no messages", self.subject));
        }
        Ok(())
    }

    /// Returns the payload with the schema's id in front. The caller must remove the record's [`Part::header`], which readers would prefer.
    ///
    /// # Errors
    /// The JSON does not fit. The error names the field.
    pub fn write(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, String> {
        let Self { part, subject, version, id, .. } = self;
        self.check_message(message)?;
        self.payload(json, message).map(|it| with_id(*id, &it)).map_err(|why| {
            format!("the {} does not fit version {version} of {subject}: {}", part.name(), printable(&why))
        })
    }

    fn payload(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, String> {
        let encode = |json: &str| self.definition.encode_within(json, message, self.bytes_max);
        encode(json).or_else(|why| match serde_json::from_str::<String>(json) {
            // `consume -o json` prints plain JSON as a string.
            Ok(inner) if serde_json::from_str::<IgnoredAny>(&inner).is_ok() => encode(&inner),
            // People write a key without quotes.
            Err(_) if self.part == Part::Key && !json.trim_start().starts_with(['{', '[', '"']) => {
                encode(&Value::from(json).to_string()).map_err(|_| why)
            }
            _ => Err(why),
        })
    }
}
