//! An import into a cluster gives the logs new ids, but the locations in the journal have the old ones. So the import adds a record
//! with both, and the server goes on using the old ids.

use std::{collections::BTreeMap, error::Error};

use bytes::Bytes;
use ottla_records::{BatchBuilder, LogId, NewRecord, TimestampMs};

use crate::format::{IMPORTED, encode_imported};

/// The batch that an import must append to `__mqtt_state`. `old_ids` has the former id of each new log.
pub fn imported_logs(
    old_ids: &BTreeMap<LogId, LogId>,
    timestamp: TimestampMs,
) -> Result<Bytes, Box<dyn Error>> {
    let mut batch = BatchBuilder::new();
    let value = encode_imported(old_ids);
    batch.push(&NewRecord {
        timestamp,
        key: Some(IMPORTED.as_bytes()),
        value: Some(&value),
        headers: &[],
    })?;
    Ok(batch.build()?)
}
