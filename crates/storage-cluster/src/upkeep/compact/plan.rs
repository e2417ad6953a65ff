//! Decides whether a log needs a new segment or a round of cleaning, and which segments that may change.

use std::{ops::Range, time::Duration};

use ottla_records::{Offset, TimestampMs};
use ottla_storage::{Compaction, Log, LogSettings};

use super::{Served, Stop, millis};
use crate::{content::Placed, meta::SegmentRow};

/// A cut and its round cost two uploads. So the runs of a slow log wait for this many times `log.cleaner.backoff.ms`,
/// multiplied by `min.cleanable.dirty.ratio`. That is half an hour by default.
const BACKOFFS_BEFORE_CUT: f64 = 240.0;

/// The work of a round.
pub(super) struct Plan<'a> {
    pub(super) settings: LogSettings,
    pub(super) compaction: Compaction,
    /// The first segments of the log.
    pub(super) segments: &'a [SegmentRow],
    /// The offsets whose keys are mapped. Empty if the round only removes tombstones and markers.
    pub(super) dirty: Range<Offset>,
}

/// The input of the rules.
pub(super) struct Scene<'a> {
    settings: LogSettings,
    compaction: Compaction,
    now: TimestampMs,
    last_stable: Offset,
    /// The segments that may be cleaned, and how many of them are clean.
    segments: &'a [SegmentRow],
    clean: usize,
    /// Whether no other segments follow them.
    has_all: bool,
}

impl<'a> Scene<'a> {
    pub(super) fn of(served: &Served, all: &'a [SegmentRow]) -> Result<Self, Stop> {
        let last_stable = served.look(|content| content.bounds().last_stable)?;
        let settings = served.log.opened.settings.lock().clone();
        let (compaction, now) =
            (settings.compaction.ok_or(Stop::Interrupted)?, served.log.shared.world.clock.wall());
        let stable = &all[..all.partition_point(|row| row.end <= last_stable)];
        let clean = stable.iter().take_while(|row| row.clean_end == Some(row.end)).count();
        let mut scene =
            Self { settings, compaction, now, last_stable, segments: stable, clean, has_all: false };
        let old = stable[clean..].iter().take_while(|row| scene.is_old_enough(time_of(row))).count();
        (scene.segments, scene.has_all) = (&stable[..clean + old], clean + old == all.len());
        Ok(scene)
    }

    /// The offset up to which the runs should become segments, so that they can be cleaned.
    pub(super) fn wanted_cut(&self, served: &Served, backoff: Duration) -> Option<Offset> {
        let state = served.log.shared.state.lock();
        let content = state.logs.get(&served.log.id())?;
        let written_at =
            |placed: &Placed| state.objects.get(&placed.object).map_or(self.now, |it| it.written_at);
        let oldest_at = written_at(content.runs.front()?);
        if self.is_overdue(oldest_at) {
            return Some(content.end);
        }
        let may_be_cleaned = |placed: &&Placed| {
            let time = if placed.run.max_time.0 < 0 { written_at(placed) } else { placed.run.max_time };
            self.has_all && placed.run.next <= self.last_stable && self.is_old_enough(time)
        };
        let runs = content.runs.iter().take_while(may_be_cleaned);
        let (bytes, end) =
            runs.fold((0, None), |(bytes, _), it| (bytes + u64::from(it.run.len), Some(it.run.next)));
        let patience = millis(backoff) as f64 * BACKOFFS_BEFORE_CUT * self.compaction.dirty_ratio;
        let has_waited = self.age(oldest_at) >= (patience as i64).min(millis(self.settings.segment_age));
        end.filter(|_| (has_waited || bytes >= self.settings.segment_bytes.into()) && self.is_dirty(bytes))
    }

    /// The round that is due.
    pub(super) fn round(self) -> Option<Plan<'a>> {
        let (clean, dirty) = self.segments.split_at(self.clean);
        let end = self.segments.last()?.end;
        let start = dirty.first().map_or(end, |row| row.clean_end.unwrap_or(row.base));
        // A round that ran out of memory has left its last segment partly clean.
        let is_begun = dirty.first().is_some_and(|row| row.clean_end.is_some());
        let dirty = if is_begun || self.is_dirty(0) || dirty.iter().any(|row| self.is_overdue(row.oldest_at))
        {
            start..end
        } else if clean.iter().any(|row| row.horizon.is_some_and(|horizon| horizon <= self.now)) {
            start..start
        } else {
            return None;
        };
        Some(Plan { settings: self.settings, compaction: self.compaction, segments: self.segments, dirty })
    }

    /// Whether the ratio is exceeded with this many more new bytes.
    fn is_dirty(&self, more: u64) -> bool {
        let bytes =
            |rows: &[SegmentRow]| (more + rows.iter().map(|row| u64::from(row.size)).sum::<u64>()) as f64;
        bytes(&self.segments[self.clean..]) > self.compaction.dirty_ratio * bytes(self.segments)
    }

    fn is_old_enough(&self, time: TimestampMs) -> bool {
        self.compaction.min_lag.is_zero() || self.age(time) >= millis(self.compaction.min_lag)
    }

    /// This goes by the time of writing. Records with old timestamps would otherwise cause a cut in each pass.
    fn is_overdue(&self, written_at: TimestampMs) -> bool {
        self.compaction.max_lag.is_some_and(|lag| self.age(written_at) >= millis(lag))
    }

    fn age(&self, time: TimestampMs) -> i64 {
        self.now.0.saturating_sub(time.0)
    }
}

/// The time by which retention and the minimum lag judge a segment.
pub(super) fn time_of(row: &SegmentRow) -> TimestampMs {
    if row.max_time.0 < 0 { row.written_at } else { row.max_time }
}
