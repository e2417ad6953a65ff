//! An import into a cluster gives the logs new ids, but the locations in the journal have the old ones. So the import adds a record
//! with both, and the server goes on using the old ids.

use std::{error::Error, sync::Arc};

use bytes::Bytes;
use ottla_lean::SortedMap;
use ottla_records::{BatchBuilder, LogId, NewRecord, TimestampMs};

use super::format::{IMPORTED, encode_imported};

/// Keeps the logs that are created after an import apart from all old ids.
const CREATED_LATER: u64 = 1 << 62;

/// The id in places for each imported log. Empty without an import.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogIds(pub(super) Arc<SortedMap<LogId, LogId>>);

impl LogIds {
    /// The id that locations have for this log of the storage.
    pub(crate) fn of(&self, log: LogId) -> LogId {
        if self.0.is_empty() {
            log
        } else {
            self.0.get(&log).copied().unwrap_or(LogId(log.0 | CREATED_LATER))
        }
    }
}

/// The batch that an import must append to `__mqtt_state`. `old_ids` has the former id of each new log.
pub fn imported_logs(
    old_ids: &SortedMap<LogId, LogId>,
    timestamp: TimestampMs,
) -> Result<Bytes, Box<dyn Error>> {
    let (mut batch, value) = (BatchBuilder::new(), encode_imported(old_ids));
    batch.push(&NewRecord {
        timestamp,
        key: Some(IMPORTED.as_bytes()),
        value: Some(&value),
        headers: &[],
    })?;
    Ok(batch.build()?)
}
