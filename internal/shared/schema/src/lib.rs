//! Avro, Protobuf and JSON Schema. A [`Definition`] checks and compares schemas, and reads and writes their payloads.
//! A [`Registry`] decodes record keys and values to JSON, with schemas from a registry that has Confluent's REST API.
//!
//! Confluent's wire format is a zero byte, a schema id of four bytes (big-endian), and the payload. A header can
//! name the schema instead. A registry's rules (encryption, migration) are not applied. Eight bytes
//! that name no schema of the registry count as an integer, and so as not in the wire format.
//!
//! | | Avro | Protobuf |
//! |---|---|---|
//! | fields | all | names as in the schema; unset optional fields, unknown fields and extensions are left out |
//! | alternatives | the value alone, or `{"TYPE": value}` if that is ambiguous | the member of a `oneof` that is set |
//! | 64-bit integers | numbers | strings, as in Protobuf's JSON mapping |
//! | bytes | Base64 | Base64 |
//! | times | ISO 8601 | ISO 8601; a duration is `"1.500s"` |
//! | decimals | `"12.30"` | `confluent.type.Decimal` likewise |
//!
//! A payload with a JSON Schema is JSON already. It loses its white space and is not validated against the schema.
//!
//! Neither a record nor the registry is trusted: sizes, nesting and waiting times have limits. Control characters
//! are escaped in the JSON and in errors.
//!
//! Modules:
//! - `avro`, `protobuf` and `json_schema` each parse, compare and decode one format.
//! - `references` walks the references of a schema, and `framing` finds the schema's id in a record.
//! - `writer` turns a user's JSON into a key or value.
//! - `http` fetches schemas from another registry.

mod avro;
mod cache;
mod definition;
mod error;
mod fetched;
mod format;
mod framing;
mod http;
mod input;
mod json;
mod json_schema;
mod mismatch;
mod number;
mod protobuf;
mod readable;
mod references;
mod shared;
mod sources;
mod writer;

use std::fmt;

pub use definition::Definition;
pub use error::Error;
pub use format::{
    Decoded, Difference, Direction, Format, IMPORTS_BYTES_MAX, IMPORTS_MAX, Import, SCHEMA_BYTES_MAX, Steps,
    TooCostly,
};
pub use framing::{Framed, Part, SchemaName, with_id};
pub use http::{Http, Options, path_segment};
pub use protobuf::ProtobufChoice;
pub use references::{Reference, ReferenceWalk};
pub use shared::SharedRegistry;
pub use writer::{Writer, check_not_encrypted};

use crate::{cache::Cache, fetched::Schema, http::now};

/// A client of one schema registry, with a cache of its schemas.
pub struct Registry {
    http: Http,
    cache: Cache,
}

impl Registry {
    /// A client for `http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH]`. It does not connect yet.
    ///
    /// # Errors
    /// The URL or an option cannot be used.
    pub fn new(url: &str, options: Options) -> Result<Self, Error> {
        Ok(Self { http: Http::new(url, options)?, cache: Cache::default() })
    }

    /// Decodes a key or value to one line of JSON. Returns `None` if the bytes are not in the wire format.
    ///
    /// Blocks for up to 30 seconds if the schema is not in the cache.
    ///
    /// # Errors
    /// See [`Error::is_about_record`]. The registry stays usable after any error.
    pub fn decode(&mut self, bytes: &[u8]) -> Result<Option<String>, Error> {
        let Some(framed) = Framed::of(bytes, None) else { return Ok(None) };
        Ok(self.decode_framed(framed, &ProtobufChoice::default())?.map(|it| it.json))
    }

    /// The same for a key or value whose schema a header may name. It also reports an ambiguity.
    pub fn decode_framed(
        &mut self,
        framed: Framed<'_>,
        choice: &ProtobufChoice,
    ) -> Result<Option<Decoded>, Error> {
        match self.cache.get(framed.name, now(), || Schema::fetch(&self.http, framed.name)) {
            Err(error) if error.suggests_integer(framed) => Ok(None),
            schema => schema?.decode(framed, choice, usize::MAX).map(Some),
        }
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").field("url", &self.http.url).finish_non_exhaustive()
    }
}
