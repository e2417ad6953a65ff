//! Writes the entries of a segment's offset index and time index.

use std::io::{self, IoSlice};

use ottla_records::LogId;
use ottla_storage::LogSettings;
use ottla_storage_files::segment::{ActiveSegment, IndexedBatch, Part, add_batch, add_time_entry};

use crate::segment::{SegmentFiles, UnflushedBatch};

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
    let mut offsets = Vec::new();
    let mut times = Vec::new();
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

/// Ends the time index of a closed segment with its largest timestamp, as Kafka does.
pub(crate) fn finish_time_index(
    files: &SegmentFiles,
    log: LogId,
    active: &mut ActiveSegment,
) -> io::Result<()> {
    let at = active.time_index_len;
    let mut times = Vec::new();
    add_time_entry(active, &mut times);
    if times.is_empty() {
        return Ok(());
    }
    files.get(log, active.base, Part::TimeIndex)?.write_all_at(&[IoSlice::new(&times)], at)
}
