//! The checks that the fuzz targets run on each input. The tests run them on the corpus, with a stable Rust.

pub mod allocations;
#[cfg(feature = "records")]
pub mod batches;
#[cfg(feature = "records")]
pub mod compression;
#[cfg(feature = "connections")]
pub mod connections;
#[cfg(feature = "records")]
pub mod conversions;
pub mod corpus;
#[cfg(feature = "keystores")]
pub mod keystores;
#[cfg(feature = "messages")]
pub mod messages;
#[cfg(feature = "mqtt")]
pub mod mqtt;
pub mod parsers;
#[cfg(feature = "schemas")]
pub mod schemas;
#[cfg(feature = "search")]
pub mod search;
