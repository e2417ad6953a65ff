//! A schema of any format, as a registry needs it: checked, comparable, and able to read and write payloads.
//!
//! The limits and rules that all formats share live here. Nothing here opens a file or a connection.

use std::fmt;

use crate::{
    avro,
    error::printable,
    format::{
        DIFFERENCES_MAX, Decoded, Difference, Direction, Format, IMPORTS_BYTES_MAX, IMPORTS_MAX, Import,
        SCHEMA_BYTES_MAX, Steps, TooCostly, clean, without_mark,
    },
    json_schema,
    protobuf::{self, ProtobufChoice},
};

/// A valid schema with its references.
pub struct Definition(Parsed);

enum Parsed {
    Avro(Box<avro::Definition>),
    Protobuf(Box<protobuf::Definition>),
    Json(Box<json_schema::Definition>),
}

macro_rules! in_its_format {
    ($definition:ident.$($call:tt)+) => {
        match &$definition.0 {
            Parsed::Avro(it) => it.$($call)+,
            Parsed::Protobuf(it) => it.$($call)+,
            Parsed::Json(it) => it.$($call)+,
        }
    };
}

impl Definition {
    /// Protobuf comes as text or as a descriptor in Base64. Each import follows the imports that it needs.
    ///
    /// # Errors
    /// The schema is invalid or exceeds a limit.
    pub fn parse(format: Format, text: &str, imports: &[Import]) -> Result<Self, String> {
        if imports.len() > IMPORTS_MAX {
            return Err(format!("it has more than {IMPORTS_MAX} references"));
        }
        if imports.iter().map(|it| it.text.len()).sum::<usize>() > IMPORTS_BYTES_MAX {
            return Err(format!("its references have more than {IMPORTS_BYTES_MAX} bytes"));
        }
        let text = clean(text);
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(format!("it has more than {SCHEMA_BYTES_MAX} bytes"));
        }
        let imports: Vec<_> =
            imports.iter().map(|it| Import { name: it.name.clone(), text: clean(&it.text) }).collect();
        Ok(Self(match format {
            Format::Avro => Parsed::Avro(avro::Definition::parse(&text, &imports)?.into()),
            Format::Protobuf => Parsed::Protobuf(protobuf::Definition::parse(&text, &imports)?.into()),
            Format::Json => Parsed::Json(json_schema::Definition::parse(&text, &imports)?.into()),
        }))
    }

    pub fn format(&self) -> Format {
        match self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// Applies the rules that only a new schema must follow. A stored schema that breaks them still works.
    ///
    /// # Errors
    /// Clients could not use the schema.
    pub fn check_new(&self) -> Result<(), String> {
        in_its_format!(self.check_new()).map_err(|it| printable(&it))
    }

    /// Up to 20 parts of the schema that stay unchecked or are risky.
    pub fn warnings(&self) -> Vec<String> {
        in_its_format!(self.warnings()).iter().take(DIFFERENCES_MAX).map(|it| printable(it)).collect()
    }

    /// The text to store and to return. JSON has no white space, and keeps the author's order of keys.
    pub fn text(&self) -> &str {
        in_its_format!(self.text())
    }

    /// Equal for schemas of one format that deserve the same id. Its hash is stored, so it must never change.
    pub fn canonical(&self) -> Vec<u8> {
        in_its_format!(self.canonical())
    }

    /// Avro only: the canonical form of the same schema with its references written out, as Java's serializer sends it.
    pub fn inlined(&self) -> Option<Vec<u8>> {
        match &self.0 {
            Parsed::Avro(it) => Some(it.inlined()),
            Parsed::Protobuf(_) | Parsed::Json(_) => None,
        }
    }

    /// Whether a record of this schema can have this full name. In JSON Schema, that is the title.
    pub fn has_record(&self, name: &str) -> bool {
        in_its_format!(self.has_record(name))
    }

    /// The text for `normalize=true`.
    pub fn normalized(&self) -> String {
        in_its_format!(self.normalized())
    }

    /// Protobuf's descriptor in Base64, for `format=serialized`.
    pub fn serialized(&self) -> Option<String> {
        match &self.0 {
            Parsed::Protobuf(it) => it.serialized(),
            Parsed::Avro(_) | Parsed::Json(_) => None,
        }
    }

    /// Avro only: the text with its references written out, for `format=resolved`.
    pub fn resolved(&self) -> Option<String> {
        match &self.0 {
            Parsed::Avro(it) => Some(it.resolved()),
            Parsed::Protobuf(_) | Parsed::Json(_) => None,
        }
    }

    /// Up to 20 incompatible changes from `old` to this schema.
    ///
    /// # Errors
    /// The steps are spent.
    pub fn differences(
        &self,
        old: &Self,
        direction: Direction,
        steps: &mut Steps,
    ) -> Result<Vec<Difference>, TooCostly> {
        match (&self.0, &old.0) {
            (Parsed::Avro(new), Parsed::Avro(old)) => new.differences(old, direction, steps),
            (Parsed::Protobuf(new), Parsed::Protobuf(old)) => new.differences(old, direction, steps),
            (Parsed::Json(new), Parsed::Json(old)) => new.differences(old, direction, steps),
            _ => {
                let (new, old) = (self.format().name(), old.format().name());
                let reason =
                    format!("the new schema is {new}, but the old one is {old}; use another subject");
                Ok(vec![Difference { path: "schemaType".into(), reason }])
            }
        }
    }

    /// The same under the policy `LENIENT`. The result differs only for JSON Schema.
    ///
    /// # Errors
    /// The steps are spent.
    pub fn lenient_differences(
        &self,
        old: &Self,
        direction: Direction,
        steps: &mut Steps,
    ) -> Result<Vec<Difference>, TooCostly> {
        match (&self.0, &old.0) {
            (Parsed::Json(new), Parsed::Json(old)) => new.lenient_differences(old, direction, steps),
            _ => self.differences(old, direction, steps),
        }
    }

    /// Up to 20 changes from `old` that the format allows, but after which a reader gets another value than was written.
    ///
    /// # Errors
    /// The steps are spent.
    pub fn wrong_values(
        &self,
        old: &Self,
        direction: Direction,
        steps: &mut Steps,
    ) -> Result<Vec<Difference>, TooCostly> {
        match (&self.0, &old.0) {
            (Parsed::Avro(new), Parsed::Avro(old)) => new.wrong_values(old, steps),
            (Parsed::Protobuf(new), Parsed::Protobuf(old)) => new.wrong_values(old, direction, steps),
            _ => Ok(Vec::new()),
        }
    }

    /// Up to 20 changes from `old` that count as compatible, although a reader may get another value, or refuse a record.
    ///
    /// # Errors
    /// The steps are spent.
    pub fn risks(&self, old: &Self, steps: &mut Steps) -> Result<Vec<Difference>, TooCostly> {
        match (&self.0, &old.0) {
            (Parsed::Avro(new), Parsed::Avro(old)) => new.risks(old, steps),
            (Parsed::Protobuf(new), Parsed::Protobuf(old)) => new.risks(old, steps),
            (Parsed::Json(new), Parsed::Json(old)) => new.risks(old, steps),
            _ => Ok(Vec::new()),
        }
    }

    /// Checks a payload: the bytes after the id, which for Protobuf begin with the message indexes.
    ///
    /// # Errors
    /// The payload does not fit. The error names the field.
    pub fn validate(&self, payload: &[u8]) -> Result<(), String> {
        in_its_format!(self.validate(payload))
    }

    /// The same, and also checks the keyword `format` of JSON Schema.
    ///
    /// # Errors
    /// The payload does not fit. The error names the field.
    pub fn validate_with_formats(&self, payload: &[u8]) -> Result<(), String> {
        match &self.0 {
            Parsed::Json(it) => it.validate_with_formats(payload),
            Parsed::Avro(_) | Parsed::Protobuf(_) => self.validate(payload),
        }
    }

    /// Turns a payload into one line of JSON.
    ///
    /// # Errors
    /// The payload does not fit, or its JSON is too long.
    pub fn decode(&self, payload: &[u8], bytes_max: usize) -> Result<String, String> {
        self.decode_as(payload, &ProtobufChoice::default(), bytes_max).map(|it| it.json)
    }

    /// The same, but it reports an ambiguous Protobuf record unless `choice` resolves it.
    ///
    /// # Errors
    /// The payload does not fit, or its JSON is too long.
    pub fn decode_as(
        &self,
        payload: &[u8],
        choice: &ProtobufChoice,
        bytes_max: usize,
    ) -> Result<Decoded, String> {
        let (json, ambiguity) = match &self.0 {
            Parsed::Avro(it) => (it.decode(payload, bytes_max)?, None),
            Parsed::Protobuf(it) => it.decode(payload, choice, bytes_max)?,
            Parsed::Json(it) => (it.decode(payload, bytes_max)?, None),
        };
        Ok(Decoded { format: self.format(), json, ambiguity })
    }

    /// Turns JSON, as [`Self::decode`] prints it, into a payload. `message` chooses a Protobuf message.
    ///
    /// # Errors
    /// The JSON does not fit. The error names the field.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, String> {
        in_its_format!(self.encode(without_mark(json), message))
    }

    /// The same, but Avro's defaults cannot grow the payload beyond `bytes_max`. The other formats add none.
    pub(crate) fn encode_within(
        &self,
        json: &str,
        message: Option<&str>,
        bytes_max: usize,
    ) -> Result<Vec<u8>, String> {
        match &self.0 {
            Parsed::Avro(it) => it.encode_within(without_mark(json), bytes_max),
            Parsed::Protobuf(_) | Parsed::Json(_) => self.encode(json, message),
        }
    }

    /// The most memory that its patterns take while they check a payload of this size.
    pub(crate) fn pattern_memory(&self, payload_bytes: usize) -> usize {
        match &self.0 {
            Parsed::Json(it) => it.pattern_memory(payload_bytes),
            Parsed::Avro(_) | Parsed::Protobuf(_) => 0,
        }
    }

    /// An estimate of its bytes on the heap.
    pub fn memory(&self) -> usize {
        in_its_format!(self.memory())
    }
}

impl fmt::Debug for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Definition").field("format", &self.format()).finish_non_exhaustive()
    }
}
