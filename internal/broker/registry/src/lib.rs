//! The schema registry, with the routes of Confluent's REST API. HTTP clients and the command line make the same [`Call`]s.
//! The broker itself uses typed lookups, such as [`find_version`].
//!
//! The store is the truth. Each broker has an index of it in memory, and reads the texts of schemas on demand. Any broker may write: it
//! plans a change from its index, and the store takes the change only if no other has come first.
//!
//! The rules of Avro, Protobuf and JSON Schema are in `ottla-schema`.
//!
//! Modules:
//! - `routes` answers the calls. A new schema passes `parsing`, `identity`, `compatibility` and `registration`.
//! - `config` knows the fields of a configuration, and `warnings` says what stays unchecked.
//! - `registry` commits changes as `rows`, and keeps the `index` and the `cache`.

mod cache;
mod compatibility;
mod config;
mod contracts;
mod deletion;
mod digest;
mod error;
mod identity;
mod index;
mod parsing;
mod registration;
mod registry;
mod routes;
pub mod rows;
#[cfg(test)]
mod tests;
mod warnings;
mod weight;

pub use digest::Digest;
pub use error::Error;
pub use index::Version;
pub use ottla_schema::{Definition, Format, Framed, Part, SchemaName};
pub use registry::{Registry, RegistrySize};
pub use routes::{Action, Call, Caller, find_version, readable_subjects};
