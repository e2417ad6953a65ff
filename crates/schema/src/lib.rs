//! Decodes record keys and values to JSON, with schemas from a registry that has Confluent's REST API.
//!
//! Confluent's wire format is a zero byte, a schema id of four bytes (big-endian), and the payload. Schema ids in
//! record headers are not read, and a registry's rules (encryption, migration) are not applied. Eight bytes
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
mod error;
mod http;
mod input;
mod json;
mod protobuf;
mod readable;
mod shared;
mod sources;

use std::{fmt, path::PathBuf, time::Instant};

pub use error::Error;
pub use shared::{Decoded, SharedRegistry};

use crate::{cache::Cache, error::Invalid, http::Http, json::Json, sources::Sources};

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
        let Some((id, payload)) = split(bytes) else { return Ok(None) };
        match self.cache.get(id, now(), || Schema::fetch(&self.http, id)) {
            Err(error) if error.suggests_integer(bytes) => Ok(None),
            schema => schema?.decode(id, payload, usize::MAX).map(Some),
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
    fn fetch(http: &Http, id: u32) -> Result<(Self, usize), Error> {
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

    fn decode(&self, id: u32, payload: &[u8], bytes_max: usize) -> Result<String, Error> {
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

/// The schema id and the payload, if the bytes are in the wire format.
fn split(bytes: &[u8]) -> Option<(u32, &[u8])> {
    // Ids are positive Java integers.
    let &[0, a @ 0..=127, b, c, d, ref payload @ ..] = bytes else { return None };
    Some((u32::from_be_bytes([a, b, c, d]), payload)).filter(|(id, _)| *id != 0)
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
