//! Decides how much of a log is deleted.

use std::sync::Arc;

use ottla_records::{Offset, TimestampMs};
use ottla_storage::Log;

use crate::{
    log::{LocalLog, UnsortedRest},
    segment::Segment,
};

/// The part of a log that is not kept any more.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Expired {
    Nothing,
    /// The records before this offset, which a segment or an unsorted batch begins with.
    Before(Offset),
    /// All records, which end at this offset.
    Everything(Offset),
}

/// The state of a log at one moment.
#[derive(Debug)]
pub(super) struct Snapshot {
    /// Oldest first. The last one is the active one.
    pub(super) segments: Vec<Arc<Segment>>,
    /// The greatest timestamp of the records that are in no segment yet; `None` if there are none.
    pub(super) tail_time: Option<TimestampMs>,
    unsorted: Option<UnsortedRest>,
    /// The length of the last segment in bytes.
    active_bytes: u64,
    /// The length of all records in bytes.
    bytes: u64,
    /// The length of the records that are in no segment.
    pub(super) unflushed_bytes: u64,
    pub(super) log_start: Offset,
    /// The offset after the last record in a segment.
    flushed_end: Offset,
    pub(super) high_watermark: Offset,
}

impl Snapshot {
    pub(super) fn of(log: &LocalLog) -> Self {
        // The lengths must belong to the same moment as the offsets, and the active segment grows.
        log.view(|view| Self {
            segments: view.segments.clone(),
            tail_time: view.tail_time(),
            active_bytes: view.segments.last().map_or(0, |active| active.len()),
            bytes: view.size(),
            unflushed_bytes: view.unflushed_bytes(),
            unsorted: UnsortedRest::of(log.id(), view),
            log_start: view.log_start,
            flushed_end: view.flushed_end,
            high_watermark: view.high_watermark,
        })
    }

    /// How many of the oldest segments can be deleted so that at least `keep` bytes remain. Includes the
    /// last segment only if unsorted records follow it.
    pub(super) fn beyond_size(&self, keep: u64) -> usize {
        let mut left = self.bytes;
        let goes = |segment: &&Arc<Segment>| {
            let after = left.saturating_sub(segment.len());
            let goes = after >= keep;
            left = after;
            goes
        };
        let candidates = self.segments.len().saturating_sub(usize::from(self.unsorted.is_none()));
        self.segments[..candidates].iter().take_while(goes).count()
    }

    /// The offset after the records of a segment.
    pub(super) fn segment_end(&self, at: usize) -> Offset {
        self.segments.get(at + 1).map_or(self.flushed_end, |next| next.base())
    }

    /// The unsorted records, if they come next after `count` segments.
    pub(super) fn unsorted_after(&self, count: usize) -> Option<UnsortedRest> {
        self.unsorted.filter(|_| count + usize::from(self.active_bytes == 0) >= self.segments.len())
    }

    /// Whether all records in the segments are deleted, and the active segment has at least `emptied_bytes`.
    pub(super) fn is_emptied(&self, emptied_bytes: u64) -> bool {
        self.log_start >= self.flushed_end && self.active_bytes >= emptied_bytes
    }

    /// The action if the first `count` segments have expired, or all records if `is_all_old` is set.
    pub(super) fn expired(&self, count: usize, is_all_old: bool, emptied_bytes: u64) -> Expired {
        let has_records = self.active_bytes + self.unflushed_bytes > 0;
        if is_all_old && has_records {
            return Expired::Everything(self.high_watermark);
        }
        if self.is_emptied(emptied_bytes) {
            return Expired::Everything(self.log_start);
        }
        match self.segments.get(count) {
            // Missing segments before the first one are damage, which a new log start would hide.
            Some(first) if count > 0 && first.base() > self.log_start => Expired::Before(first.base()),
            _ => Expired::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_records::LogId;

    use super::*;

    /// A log with segments of these lengths, each of which has as many records.
    fn log(lens: &[u64], tail_bytes: u64, log_start: i64) -> Snapshot {
        let mut base = 0;
        let segment = |len: &u64| {
            let segment = Segment::closed(LogId(1), Offset(base), *len, 0, 0);
            base += len.cast_signed();
            Arc::new(segment)
        };
        Snapshot {
            segments: lens.iter().map(segment).collect(),
            tail_time: None,
            active_bytes: lens.last().copied().unwrap_or(0),
            bytes: lens.iter().sum::<u64>() + tail_bytes,
            unflushed_bytes: tail_bytes,
            unsorted: None,
            log_start: Offset(log_start),
            flushed_end: Offset(lens.iter().sum::<u64>().cast_signed()),
            high_watermark: Offset((lens.iter().sum::<u64>() + tail_bytes).cast_signed()),
        }
    }

    #[test]
    fn at_least_the_wanted_size_remains() {
        for (lens, tail, keep, expected) in [
            (&[][..], 100, 0, 0),
            (&[50], 0, 0, 0),
            (&[50, 50, 50], 0, 200, 0),
            (&[50, 50, 50], 0, 100, 1),
            (&[50, 50, 50], 0, 101, 0),
            (&[50, 50, 50], 60, 110, 2),
            (&[50, 50, 0], 0, 0, 2),
        ] {
            assert_eq!(log(lens, tail, 0).beyond_size(keep), expected, "{lens:?}, {tail}, {keep}");
        }
    }

    #[test]
    fn the_active_segment_is_closed_only_if_nothing_in_it_is_kept() {
        for (log, count, is_all_old, expected) in [
            (log(&[], 0, 0), 0, true, Expired::Nothing),
            (log(&[], 10, 0), 0, false, Expired::Nothing),
            (log(&[], 10, 0), 0, true, Expired::Everything(Offset(10))),
            (log(&[50, 50], 0, 0), 1, false, Expired::Before(Offset(50))),
            (log(&[50, 50], 0, 50), 1, false, Expired::Nothing),
            (log(&[50, 50], 0, 0), 1, true, Expired::Everything(Offset(100))),
            (log(&[50, 0], 0, 0), 1, true, Expired::Before(Offset(50))),
            (log(&[0], 0, 0), 0, true, Expired::Nothing),
            // The first segment is missing.
            (log(&[50, 50], 0, -50), 0, false, Expired::Nothing),
            // DeleteRecords has deleted everything.
            (log(&[50, 50], 0, 100), 0, false, Expired::Everything(Offset(100))),
            (log(&[50, 49], 0, 99), 0, false, Expired::Nothing),
        ] {
            assert_eq!(log.expired(count, is_all_old, 50), expected, "{log:?}, {count}, {is_all_old}");
        }
    }
}
