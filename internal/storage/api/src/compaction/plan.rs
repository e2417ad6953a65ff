//! Decides whether a log needs a round of cleaning, and which offsets the round maps.

use std::ops::Range;

use ottla_records::{Offset, TimestampMs};

use super::{AFTER_NEXT_RECORD, Compaction};

/// A closed segment of any storage, as far as planning needs it.
#[derive(Debug)]
pub struct SegmentSummary {
    pub offsets: Range<Offset>,
    pub bytes: u64,
    /// The first offset that no round has mapped. `None` unless a round wrote the segment.
    pub clean_end: Option<Offset>,
    /// When the first of its tombstones or markers may go.
    pub horizon: Option<TimestampMs>,
}

/// The work that a log needs.
#[derive(Clone, Debug)]
pub enum CompactionNeed {
    Nothing,
    /// A round is due, but only with segments that the storage cannot replace yet.
    MoreSegments,
    /// A round that maps the keys of these offsets. They are empty if it only removes tombstones and markers.
    Round(Range<Offset>),
}

/// The first segments of a log, which compaction may change.
#[derive(Debug)]
pub struct Cleanable {
    segments: Vec<SegmentSummary>,
    /// How many of them are clean.
    clean: usize,
    dirty_ratio: f64,
    is_overdue: bool,
    /// A round is due if it maps the records before this offset, because they have a tombstone.
    tombstones_end: Option<Offset>,
    now: TimestampMs,
    last_stable: Offset,
    /// Readers wait for the tombstones from this offset on.
    awaited: Offset,
}

impl Cleanable {
    /// Takes the segments before the last stable offset that `min.compaction.lag.ms` allows.
    ///
    /// `newest` and `oldest` give the times of the segment with an index, for the minimum and the maximum lag. They may read
    /// the disk, so they are called only if that lag is set.
    pub fn new<E>(
        compaction: &Compaction,
        now: TimestampMs,
        last_stable: Offset,
        closed: impl Iterator<Item = SegmentSummary>,
        newest: impl Fn(usize) -> Result<TimestampMs, E>,
        oldest: impl Fn(usize) -> Result<TimestampMs, E>,
    ) -> Result<Self, E> {
        let mut segments = Vec::from_iter(closed.take_while(|it| it.offsets.end <= last_stable));
        let clean = segments.iter().take_while(|it| it.clean_end == Some(it.offsets.end)).count();
        for at in (clean..segments.len()).take_while(|_| !compaction.min_lag.is_zero()) {
            if !compaction.is_old_enough(newest(at)?, now) {
                segments.truncate(at);
                break;
            }
        }
        let mut is_overdue = false;
        for at in (clean..segments.len()).take_while(|_| compaction.max_lag.is_some()) {
            is_overdue = is_overdue || compaction.is_overdue(oldest(at)?, now);
        }
        Ok(Self {
            segments,
            clean,
            dirty_ratio: compaction.dirty_ratio,
            is_overdue,
            tombstones_end: None,
            now,
            last_stable,
            awaited: last_stable,
        })
    }

    /// No round becomes due for the expired tombstones of a segment until readers have passed that segment.
    pub fn with_readers_at(self, awaited: Offset) -> Self {
        Self { awaited, ..self }
    }

    /// Makes a round due for the [pending](crate::TombstoneSearch::pending) offsets. If only some of them may be cleaned yet, the
    /// first tombstone does not wait for the others.
    pub fn with_tombstones(self, pending: Option<Range<Offset>>) -> Self {
        let Some((pending, last)) = pending.zip(self.segments.last()) else { return self };
        let is_in_reach = |end: &Offset| self.clean_end() < *end && *end <= last.offsets.end;
        Self { tombstones_end: [pending.end, pending.start.plus(1)].into_iter().find(is_in_reach), ..self }
    }

    /// The first offset that no round has mapped, or an earlier one.
    pub fn clean_end(&self) -> Offset {
        match self.segments.get(self.clean) {
            Some(dirty) => dirty.clean_end.unwrap_or(dirty.offsets.start),
            None => self.segments.last().map_or(Offset::ZERO, |last| last.offsets.end),
        }
    }

    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Whether `min.cleanable.dirty.ratio` would be exceeded with this many more new bytes.
    pub fn is_dirty_with(&self, more: u64) -> bool {
        self.exceeds_ratio(&self.segments, more)
    }

    /// The storage can replace only the segments before the offset `replaceable_end`.
    pub fn need(&self, replaceable_end: Offset) -> CompactionNeed {
        let (clean, dirty) = self.segments.split_at(self.clean);
        let start = self.clean_end();
        // A round that ran out of memory has left its last segment partly clean.
        let is_begun = dirty.first().is_some_and(|it| it.clean_end.is_some());
        let is_due = |segments: &[SegmentSummary]| {
            let has_tombstones =
                segments.last().zip(self.tombstones_end).is_some_and(|(last, end)| end <= last.offsets.end);
            segments.len() > self.clean
                && (self.is_overdue || has_tombstones || is_begun || self.exceeds_ratio(segments, 0))
        };
        let replaceable = self.segments.partition_point(|it| it.offsets.end <= replaceable_end);
        if is_due(&self.segments[..replaceable]) {
            CompactionNeed::Round(start..self.segments[replaceable - 1].offsets.end)
        } else if is_due(&self.segments) {
            CompactionNeed::MoreSegments
        } else if clean.iter().any(|it| self.has_expired(it)) {
            CompactionNeed::Round(start..start)
        } else {
            CompactionNeed::Nothing
        }
    }

    /// Whether a tombstone or a marker of the segment may go.
    fn has_expired(&self, segment: &SegmentSummary) -> bool {
        match segment.horizon.filter(|_| segment.offsets.end <= self.awaited) {
            Some(AFTER_NEXT_RECORD) => segment.offsets.end < self.last_stable,
            horizon => horizon.is_some_and(|horizon| horizon <= self.now),
        }
    }

    fn exceeds_ratio(&self, segments: &[SegmentSummary], more: u64) -> bool {
        let bytes = |of: &[SegmentSummary]| (more + of.iter().map(|it| it.bytes).sum::<u64>()) as f64;
        bytes(&segments[self.clean..]) > self.dirty_ratio * bytes(segments)
    }
}
