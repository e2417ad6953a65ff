//! The rows of the schema registry in memory.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use ottla_storage::{SchemaChange, SchemaKey, SchemaRow, SchemaStore, StateStoreError};
use parking_lot::Mutex;

/// A [`SchemaStore`] in memory. Clones share the same data.
#[derive(Clone, Debug, Default)]
pub struct MemorySchemas(Arc<Mutex<Rows>>);

#[derive(Clone, Debug, Default)]
struct Rows {
    by_revision: BTreeMap<u64, SchemaChange>,
    revisions: BTreeMap<SchemaKey, u64>,
    failure: Option<StateStoreError>,
}

impl MemorySchemas {
    /// A copy that shares no data.
    #[must_use]
    pub fn snapshot(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().clone())))
    }

    /// Makes all changes fail with this error, or ends that.
    pub fn fail_changes(&self, error: Option<StateStoreError>) {
        self.0.lock().failure = error;
    }
}

#[async_trait]
impl SchemaStore for MemorySchemas {
    async fn schema_rows(&self, after: u64, max: usize) -> Result<Vec<SchemaRow>, StateStoreError> {
        let rows = self.0.lock();
        let later = rows.by_revision.range(after.saturating_add(1)..).take(max);
        Ok(later
            .map(|(&revision, it)| SchemaRow { key: it.key.clone(), revision, head: it.head.clone() })
            .collect())
    }

    async fn schema_body(&self, id: i32) -> Result<Option<String>, StateStoreError> {
        let rows = self.0.lock();
        Ok(rows.revisions.get(&SchemaKey::Schema(id)).and_then(|it| rows.by_revision[it].body.clone()))
    }

    async fn change_schemas(&self, seen: u64, changes: Vec<SchemaChange>) -> Result<bool, StateStoreError> {
        let mut rows = self.0.lock();
        rows.failure.clone().map_or(Ok(()), Err)?;
        if rows.by_revision.last_key_value().map_or(0, |(revision, _)| *revision) != seen {
            return Ok(false);
        }
        for (revision, change) in (seen + 1..).zip(changes) {
            if let Some(old) = rows.revisions.insert(change.key.clone(), revision) {
                rows.by_revision.remove(&old);
            }
            rows.by_revision.insert(revision, change);
        }
        Ok(true)
    }
}
