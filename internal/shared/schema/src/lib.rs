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
//! | alternatives | a union is its value alone | the member of a `oneof` that is set |
//! | 64-bit integers | numbers | strings, as in Protobuf's JSON mapping |
//! | bytes | Base64 | Base64 |
//! | times | ISO 8601 | ISO 8601; a duration is `"1.500s"` |
//! | decimals | `"12.30"` | `confluent.type.Decimal` likewise |
//!
//! A payload with a JSON Schema is JSON already. It loses its white space and is not validated against the schema.
//!
//! Neither a record nor the registry is trusted: sizes, nesting and waiting times have limits. Control characters
//! are escaped in the JSON and in errors.

mod avro;
mod cache;
mod definition;
mod error;
mod framing;
mod http;
mod input;
mod json;
mod json_schema;
mod mismatch;
mod protobuf;
mod readable;
mod references;
mod shared;
mod sources;

use std::{fmt, path::PathBuf, time::Instant};

pub use definition::{
    Definition, Difference, Direction, Format, IMPORTS_BYTES_MAX, IMPORTS_MAX, Import, SCHEMA_BYTES_MAX,
    Steps, TooCostly,
};
pub use error::Error;
pub use framing::{Framed, Part, SchemaName, with_id};
pub use http::{Http, path_segment};
pub use references::{Reference, ReferenceWalk};
pub use shared::{Decoded, SharedRegistry};

use crate::{cache::Cache, error::Invalid, json::Json, sources::Sources};

/// How to connect to a registry.
#[derive(Clone, Default)]
pub struct Options {
    /// `user:password` for basic authentication. It takes precedence over a user in the URL.
    pub user_info: Option<String>,
    /// A file with the certificate authorities to trust instead of the system's: PEM, JKS or PKCS #12.
    pub ca_file: Option<PathBuf>,
    /// The password of that file.
    pub ca_password: Option<String>,
}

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
        Framed::of(bytes, None).map_or(Ok(None), |it| self.decode_framed(it))
    }

    /// The same for a key or value whose schema a header may name.
    pub fn decode_framed(&mut self, framed: Framed<'_>) -> Result<Option<String>, Error> {
        match self.cache.get(framed.name, now(), || Schema::fetch(&self.http, framed.name)) {
            Err(error) if error.suggests_integer(framed) => Ok(None),
            schema => schema?.decode(framed.name, &framed.payload(), usize::MAX).map(Some),
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("ca_file", &self.ca_file).finish_non_exhaustive()
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry").field("url", &self.http.url).finish_non_exhaustive()
    }
}

/// The maximum length of a type's full name. Every type repeats its namespace, which multiplies the memory used.
const NAME_BYTES_MAX: usize = 512;

enum Schema {
    Avro(avro::Schema),
    Protobuf(protobuf::Schema),
    Json,
}

impl Schema {
    fn parse(sources: &Sources) -> Result<Self, Invalid> {
        match sources.format.as_str() {
            "AVRO" => avro::Schema::parse(&sources.root, &sources.references).map(Self::Avro),
            "PROTOBUF" => protobuf::Schema::parse(&sources.root, &sources.references).map(Self::Protobuf),
            "JSON" => Ok(Self::Json),
            other => Err(format!("its type is {other}, not AVRO, PROTOBUF or JSON").into()),
        }
    }

    /// Also returns the size of the schema's text.
    fn fetch(http: &Http, id: SchemaName) -> Result<(Self, usize), Error> {
        let sources = Sources::fetch(http, id)?;
        Ok((Self::parse(&sources).map_err(|why| Error::schema(id, why))?, sources.bytes))
    }

    fn format(&self) -> &'static str {
        match self {
            Self::Avro(_) => "AVRO",
            Self::Protobuf(_) => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    fn decode(&self, id: SchemaName, payload: &[u8], bytes_max: usize) -> Result<String, Error> {
        let mut json = Json::for_payload(payload, bytes_max);
        let decoded = match self {
            Self::Avro(schema) => avro::decode(schema, payload, &mut json),
            Self::Protobuf(schema) => protobuf::decode(schema, payload, &mut json),
            Self::Json => json.document(payload),
        };
        decoded.map(|()| json.finish()).map_err(|why| {
            Error::record(format!(
                "cannot decode the record with schema {id}: {why}; check that its producer uses this registry"
            ))
        })
    }
}

/// Joins a namespace, which may be empty, and a name.
fn full_name(namespace: &str, name: &str) -> Result<String, Invalid> {
    if namespace.len() + name.len() > NAME_BYTES_MAX {
        return Err(format!("a name has more than {NAME_BYTES_MAX} bytes").into());
    }
    Ok(if namespace.is_empty() { name.into() } else { format!("{namespace}.{name}") })
}

#[allow(
    clippy::disallowed_methods,
    reason = "sockets wait in real time; the cache takes the time as an argument"
)]
fn now() -> Instant {
    Instant::now()
}
