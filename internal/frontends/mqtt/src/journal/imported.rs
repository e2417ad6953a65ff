//! An import into a cluster gives the logs new ids, but the locations in the journal have the old ones. So the import adds a record
//! with both, and the server goes on using the old ids.

use std::error::Error;

use bytes::Bytes;
use ottla_lean::SortedMap;
use ottla_records::{BatchBuilder, LogId, NewRecord, TimestampMs};

use crate::format::{IMPORTED, encode_imported};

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
