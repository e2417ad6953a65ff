//! The store of the schema registry. It keeps rows in the order of their last change, and does not know what they mean.

use async_trait::async_trait;
use ottla_records::TimestampMs;

use crate::{StateStoreError, clock_numbers::taken_schema_id};

/// A copy skips at least this many schema ids. Its original may have given them out, and clients remember them.
pub const SCHEMA_IDS_SKIPPED: i32 = 10_000;

/// The key of a row.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum SchemaKey {
    /// The schema with this id. New ids are higher than that of any row, even of a removed one.
    Schema(i32),
    /// A version of a subject.
    Version(String, i32),
    /// The level of compatibility and the mode of a subject. The empty name stands for the whole registry.
    Settings(String),
}

impl SchemaKey {
    /// The kind, the subject and the number, as databases store them.
    pub fn columns(&self) -> (&'static str, &str, i32) {
        match self {
            Self::Schema(id) => ("schema", "", *id),
            Self::Version(subject, version) => ("version", subject, *version),
            Self::Settings(subject) => ("settings", subject, 0),
        }
    }

    /// The key with these [`columns`](Self::columns), if they are valid.
    pub fn from_columns(kind: &str, subject: String, number: i32) -> Option<Self> {
        match kind {
            "schema" if subject.is_empty() => Some(Self::Schema(number)),
            "version" => Some(Self::Version(subject, number)),
            "settings" if number == 0 => Some(Self::Settings(subject)),
            _ => None,
        }
    }
}

/// A row without its body.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SchemaRow {
    pub key: SchemaKey,
    /// Each written row gets the next revision. The first is 1.
    pub revision: u64,
    /// The JSON that every broker keeps in memory. A removed row stays without it, so that other brokers learn of the removal.
    pub head: Option<String>,
}

/// Adds a row, or replaces its head and its body.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SchemaChange {
    pub key: SchemaKey,
    pub head: Option<String>,
    /// The JSON with the text of a schema, which is read only on demand.
    pub body: Option<String>,
}

impl SchemaChange {
    /// The removed row that skips [`SCHEMA_IDS_SKIPPED`] ids after the highest one, which is 0 in an empty registry. A restore also
    /// skips the ids of earlier restores. `None` if no id is left.
    pub fn skipping_ids(highest: i32, restored_at: Option<TimestampMs>) -> Option<Self> {
        let used = highest.saturating_add(SCHEMA_IDS_SKIPPED);
        let id = restored_at.map_or(used, |now| taken_schema_id(used, now));
        (id > highest).then_some(Self { key: SchemaKey::Schema(id), head: None, body: None })
    }
}

/// The store of the schema registry.
#[async_trait]
pub trait SchemaStore: Send + Sync + 'static {
    /// Up to `limit` rows with a revision above `after`, in the order of their revisions. They include every change that any broker
    /// has completed before this call.
    async fn schema_rows(&self, after: u64, limit: usize) -> Result<Vec<SchemaRow>, StateStoreError>;

    /// The body of the schema with this id.
    async fn schema_body(&self, id: i32) -> Result<Option<String>, StateStoreError>;

    /// Makes all changes durable if the highest revision is still `seen`. Otherwise it changes nothing, and returns `false`.
    /// Each change takes one revision, even if a later one has the same key.
    async fn change_schemas(&self, seen: u64, changes: Vec<SchemaChange>) -> Result<bool, StateStoreError>;
}
