//! Writes the entries of a segment's offset index and time index.

use std::io::{self, IoSlice};

use ottla_records::{BatchHeader, LogId, Offset, TimestampMs};
use ottla_storage::LogSettings;

use crate::segment::{
    ActiveSegment,
    files::{Part, SegmentFiles},
    index,
    rolling::UnflushedBatch,
};

/// The properties of a batch that the indexes depend on.
#[derive(Clone, Copy, Debug)]
pub struct IndexedBatch {
    pub(crate) next: Offset,
    pub(crate) max_timestamp: TimestampMs,
    /// Length of the batch in bytes.
    pub(crate) bytes: u64,
}

impl From<&BatchHeader> for IndexedBatch {
    fn from(header: &BatchHeader) -> Self {
        Self { next: header.next_offset(), max_timestamp: header.max_timestamp, bytes: header.length as u64 }
    }
}

impl From<&UnflushedBatch<'_>> for IndexedBatch {
    fn from(batch: &UnflushedBatch<'_>) -> Self {
        Self { next: batch.next, max_timestamp: batch.max_timestamp, bytes: batch.bytes.len() as u64 }
    }
}

/// Writes the index entries for `batches`, which were appended to the segment at `active`. Returns the state
/// of the segment after them.
pub(crate) fn append_index(
    files: &SegmentFiles,
    log: LogId,
    active: &ActiveSegment,
    settings: &LogSettings,
    batches: &[UnflushedBatch<'_>],
) -> io::Result<ActiveSegment> {
    let mut reached = *active;
    let (mut offsets, mut times) = (Vec::new(), Vec::new());
    for batch in batches {
        add_batch(&mut reached, settings, &batch.into(), &mut offsets, &mut times);
    }
    if let Some(first) = batches.first().filter(|_| active.len == 0) {
        reached.first_timestamp = first.time();
    }
    if !offsets.is_empty() {
        let file = files.get(log, active.base, Part::Index)?;
        file.write_all_at(&[IoSlice::new(&offsets)], active.index_len)?;
    }
    if !times.is_empty() {
        let file = files.get(log, active.base, Part::TimeIndex)?;
        file.write_all_at(&[IoSlice::new(&times)], active.time_index_len)?;
    }
    Ok(reached)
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

/// Ends the time index of a closed segment with its largest timestamp, as Kafka does.
pub(crate) fn finish_time_index(
    files: &SegmentFiles,
    log: LogId,
    active: &mut ActiveSegment,
) -> io::Result<()> {
    let (at, mut times) = (active.time_index_len, Vec::new());
    add_time_entry(active, &mut times);
    if times.is_empty() {
        return Ok(());
    }
    files.get(log, active.base, Part::TimeIndex)?.write_all_at(&[IoSlice::new(&times)], at)
}
