//! Finds, decodes, exports and counts records, and places keys. The console, the HTTP API, the command line and schedules share it. It reads no log itself.
//!
//! | module | contents |
//! |---|---|
//! | `query` | whether a record matches |
//! | `pattern`, `unescaped` | a text or a regular expression, which also finds what JSON has escaped |
//! | `required` | a text without which a regular expression cannot match |
//! | `folded` | a quick test of short records for a text in any case |
//! | `filter` | a condition in JMESPath |
//! | `time` | a date, or milliseconds |
//! | `encoding`, `transcode` | numbers, hex, MessagePack and CBOR as text |
//! | `key` | whether a record has a key |
//! | `placement`, `newest_keys` | the partition for a key, by the hash that a topic's producers use |
//! | `tombstones` | the other partitions that a tombstone must reach |
//! | `json` | whether two texts of JSON have the same value |
//! | `json_hash` | whether exported JSON was edited |
//! | `export` | a record as a line of JSON or CSV |
//! | `analysis` | sizes, keys and skew of a topic |

mod analysis;
mod boundaries;
mod encoding;
pub mod export;
mod filter;
mod folded;
mod json;
mod json_hash;
mod key;
mod newest_keys;
mod pattern;
mod placement;
mod query;
mod required;
#[cfg(test)]
mod tests;
mod time;
mod tombstones;
mod transcode;
mod unescaped;

use std::{borrow::Cow, str::FromStr};

pub use self::{
    analysis::{Analysis, Report},
    encoding::Encoding,
    filter::Filter,
    json_hash::JsonHash,
    key::Key,
    newest_keys::{NewestKeys, SeenKey},
    pattern::{Case, Pattern},
    placement::{KeyHash, Placement},
    query::Query,
    time::parse_time,
    tombstones::{KeyIndex, PendingCopies, StrayKey},
};

/// A record, wherever it was read.
#[derive(Clone, Debug)]
pub struct Record<'a, H> {
    pub partition: i32,
    pub offset: i64,
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: H,
}

/// The names and the values of a record's headers.
pub trait Headers<'a>: Iterator<Item = (Cow<'a, str>, Option<&'a [u8]>)> + Clone {}

impl<'a, H: Iterator<Item = (Cow<'a, str>, Option<&'a [u8]>)> + Clone> Headers<'a> for H {}

/// The services that a search needs from the program that runs it.
pub trait Host {
    /// The key or the value as the user sees it, unless that is the bytes themselves.
    fn decode(&mut self, scope: Scope, bytes: &[u8]) -> Option<String>;

    /// Whether the search may use this much memory for one record. If not, it may miss the record, and the host must say so.
    fn has_space(&mut self, bytes: usize) -> bool;

    /// Reports that the value looks like JSON, but a filter cannot parse it or a member that it names.
    fn cannot_parse(&mut self) {}

    /// Reports that a filter names members of a value that begins like a record with a schema, but was not decoded.
    fn lacks_schema(&mut self) {}
}

/// The warning about records that did not match after [`Host::lacks_schema`].
pub const UNDECODED_WARNING: &str =
    "the filter skipped records that seem to have a schema, but were not decoded";

/// The warning about records that did not match after [`Host::cannot_parse`].
pub fn unparsed_warning(count: u64) -> String {
    let (records, values) = if count == 1 { ("record", "value looks") } else { ("records", "values look") };
    format!("the filter skipped {count} {records} whose {values} like JSON but cannot be parsed")
}

/// Whether the bytes start like an object, an array or a string of JSON.
fn looks_like_json(bytes: &[u8]) -> bool {
    matches!(without_mark(bytes).trim_ascii_start().first(), Some(b'{' | b'[' | b'"'))
}

/// The bytes without a byte-order mark.
fn without_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes)
}

/// Finds a choice by the word that users write.
fn choose<T: Copy>(choices: &[(&str, T)], word: &str) -> Result<T, String> {
    let found = choices.iter().find(|(name, _)| *name == word).map(|(_, choice)| *choice);
    found.ok_or_else(|| format!("write one of: {}", Vec::from_iter(choices.iter().map(|it| it.0)).join(", ")))
}

/// The part of a record in which a pattern is sought.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Scope {
    #[default]
    Any,
    Key,
    Value,
    /// The names and the values of the headers.
    Header,
}

impl Scope {
    fn includes(self, other: Self) -> bool {
        self == Self::Any || self == other
    }
}

impl FromStr for Scope {
    type Err = String;

    fn from_str(word: &str) -> Result<Self, String> {
        choose(
            &[("any", Self::Any), ("key", Self::Key), ("value", Self::Value), ("header", Self::Header)],
            word,
        )
    }
}
