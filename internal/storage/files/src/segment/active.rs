//! The state of the segment that is being written, and the index entries that each batch adds.

use ottla_records::{BatchHeader, Offset, TimestampMs};
use ottla_storage::LogSettings;

use super::index;

/// The state of the segment that is being written.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ActiveSegment {
    /// The offset of the first record.
    pub base: Offset,
    /// Length of the `.log` file in bytes.
    pub len: u64,
    /// Length of the `.index` file in bytes.
    pub index_len: u64,
    /// Length of the `.timeindex` file in bytes.
    pub time_index_len: u64,
    /// Bytes of batches since the last index entry.
    pub since_index: u64,
    /// The largest timestamp of the first batch, or the time of its append. It determines the age of the segment.
    pub first_timestamp: TimestampMs,
    /// The largest timestamp so far.
    pub max_timestamp: TimestampMs,
    /// The last offset of the batch that has `max_timestamp`.
    pub max_timestamp_offset: Offset,
    /// The timestamp of the last entry in the time index. Timestamps there increase.
    pub indexed_timestamp: TimestampMs,
}

impl ActiveSegment {
    /// A segment without records.
    pub fn empty(base: Offset) -> Self {
        Self {
            base,
            len: 0,
            index_len: 0,
            time_index_len: 0,
            since_index: 0,
            first_timestamp: TimestampMs::NONE,
            max_timestamp: TimestampMs::NONE,
            max_timestamp_offset: base,
            indexed_timestamp: TimestampMs::NONE,
        }
    }
}

/// How far a segment is durable after a batch that has bypassed the WAL.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SegmentEnd {
    pub base: Offset,
    /// The position after the batch.
    pub len: u64,
}

impl SegmentEnd {
    /// The active segment with this length. All else stays as it was `before`, so the indexes lack the new batches.
    pub fn extend(self, before: Option<ActiveSegment>) -> ActiveSegment {
        let before = before.filter(|it| it.base == self.base).unwrap_or(ActiveSegment::empty(self.base));
        ActiveSegment { len: self.len, ..before }
    }
}

/// The properties of a batch that the indexes depend on.
#[derive(Clone, Copy, Debug)]
pub struct IndexedBatch {
    pub next: Offset,
    pub max_timestamp: TimestampMs,
    /// Length of the batch in bytes.
    pub bytes: u64,
}

impl From<&BatchHeader> for IndexedBatch {
    fn from(header: &BatchHeader) -> Self {
        Self { next: header.next_offset(), max_timestamp: header.max_timestamp, bytes: header.length as u64 }
    }
}

/// Adds a batch to the state of its segment. Adds index entries if more than `index.interval.bytes` were
/// appended since the last ones.
pub fn add_batch(
    active: &mut ActiveSegment,
    settings: &LogSettings,
    batch: &IndexedBatch,
    offsets: &mut Vec<u8>,
    times: &mut Vec<u8>,
) {
    let last_offset = Offset(batch.next.0 - 1);
    if active.len == 0 {
        active.first_timestamp = batch.max_timestamp;
    }
    if batch.max_timestamp > active.max_timestamp {
        active.max_timestamp = batch.max_timestamp;
        active.max_timestamp_offset = last_offset;
    }
    if active.since_index > u64::from(settings.index_interval_bytes) {
        if let Some(entry) = index::offset_entry(active.base, last_offset, active.len) {
            offsets.extend_from_slice(&entry);
            active.index_len += entry.len() as u64;
        }
        add_time_entry(active, times);
        active.since_index = 0;
    }
    active.since_index += batch.bytes;
    active.len += batch.bytes;
}

/// Adds the largest timestamp to the time index, unless the last entry already has it.
pub fn add_time_entry(active: &mut ActiveSegment, times: &mut Vec<u8>) {
    if active.max_timestamp <= active.indexed_timestamp {
        return;
    }
    let entry = index::time_entry(active.base, active.max_timestamp.0, active.max_timestamp_offset);
    if let Some(entry) = entry {
        times.extend_from_slice(&entry);
        active.time_index_len += entry.len() as u64;
        active.indexed_timestamp = active.max_timestamp;
    }
}
