//! Asks [`Cleanable`] whether the segments of a log need a round, and decides whether its runs must become a segment first.

use std::{convert::Infallible, ops::Range, time::Duration};

use ottla_records::{Offset, TimestampMs};
use ottla_storage::{
    Compaction, Log, LogSettings,
    compaction::{Cleanable, CompactionNeed, SegmentSummary},
    deletion_notes,
};

use super::{Served, Stop};
use crate::{meta::SegmentRow, runs::Placed, upkeep::retention::time_of};

/// A cut and its round cost two uploads. So the runs of a slow log wait for this many times `log.cleaner.backoff.ms`,
/// multiplied by `min.cleanable.dirty.ratio`. That is half an hour by default.
const BACKOFFS_BEFORE_CUT: f64 = 240.0;

/// The settings and segments of a log at one moment.
pub(super) struct LogPlan<'a> {
    pub(super) settings: LogSettings,
    pub(super) compaction: Compaction,
    now: TimestampMs,
    cleanable_end: Offset,
    pub(super) segments: &'a [SegmentRow],
    pub(super) cleanable: Cleanable,
    /// See [`TombstoneSearch::pending`](ottla_storage::TombstoneSearch::pending).
    tombstones: Option<Range<Offset>>,
}

impl<'a> LogPlan<'a> {
    pub(super) fn of(
        served: &Served,
        segments: &'a [SegmentRow],
        tombstones: Option<Range<Offset>>,
    ) -> Result<Self, Stop> {
        let last_stable = served.look(|content| content.bounds().last_stable)?;
        let settings = served.log.opened.settings.lock().clone();
        let cleanable_end = settings.cleanable_end(last_stable);
        let compaction = settings.compaction.ok_or(Stop::Interrupted)?;
        let now = served.log.reader.time.now_for_compaction(&compaction).earliest;
        let summaries = segments.iter().map(|row| SegmentSummary {
            offsets: row.base..row.end,
            bytes: row.size.into(),
            clean_end: row.clean_end,
            horizon: row.horizon,
        });
        // The maximum lag goes by the time of writing. Records with old timestamps would otherwise cause a cut in each pass.
        let (newest, oldest) = (|at| Ok(time_of(&segments[at])), |at: usize| Ok(segments[at].oldest_at));
        let Ok(cleanable) =
            Cleanable::new::<Infallible>(&compaction, now, cleanable_end, summaries, newest, oldest);
        let awaited = settings.tombstones_end(deletion_notes(&*served.log));
        let cleanable = cleanable.with_readers_at(awaited).with_tombstones(tombstones.clone());
        Ok(Self { settings, compaction, now, cleanable_end, segments, cleanable, tombstones })
    }

    /// The offset up to which the runs should become segments, so that they can be cleaned.
    pub(super) fn wanted_cut(&self, served: &Served, backoff: Duration) -> Option<Offset> {
        let state = served.state().read();
        let content = state.logs.get(served.log.id())?;
        let written_at =
            |placed: &Placed| state.logs.objects().get(placed.object).map_or(self.now, |it| it.written_at);
        let oldest_at = written_at(content.runs.front()?);
        let has_tombstones = self.tombstones.as_ref().is_some_and(|it| it.end > content.cut);
        if has_tombstones || self.compaction.is_overdue(oldest_at, self.now) {
            return Some(content.end);
        }
        if self.cleanable.segment_count() < self.segments.len() {
            return None;
        }
        let may_be_cleaned = |placed: &&Placed| {
            let time = if placed.run.max_time.0 < 0 { written_at(placed) } else { placed.run.max_time };
            placed.run.next <= self.cleanable_end && self.compaction.is_old_enough(time, self.now)
        };
        let runs = content.runs.iter().take_while(may_be_cleaned);
        let (bytes, end) =
            runs.fold((0, None), |(bytes, _), it| (bytes + u64::from(it.run.len), Some(it.run.next)));
        let patience = backoff.as_millis() as f64 * BACKOFFS_BEFORE_CUT * self.compaction.dirty_ratio;
        let patience = patience.min(self.settings.segment_age.as_millis() as f64) as i64;
        let has_waited = self.now.0.saturating_sub(oldest_at.0) >= patience;
        end.filter(|_| {
            (has_waited || bytes >= self.settings.segment_bytes.into()) && self.cleanable.is_dirty_with(bytes)
        })
    }

    /// The offsets to map, if a round is due.
    pub(super) fn round(&self) -> Option<Range<Offset>> {
        let CompactionNeed::Round(dirty) = self.cleanable.need(self.cleanable_end) else { return None };
        Some(dirty)
    }

    /// Whether a round would mostly copy clean records, and neither a tombstone nor `max.compaction.lag.ms` demands it.
    pub(super) fn may_wait(&self, dirty: &Range<Offset>) -> bool {
        let before = |offset| self.segments.partition_point(|row| row.end <= offset);
        let (clean, new) = self.segments[..before(dirty.end)].split_at(before(dirty.start));
        bytes_of(new) < bytes_of(clean)
            && !self.tombstones.as_ref().is_some_and(|it| it.start < dirty.end && dirty.start < it.end)
            && !new.iter().any(|row| self.compaction.is_overdue(row.oldest_at, self.now))
    }
}

pub(super) fn bytes_of<'a>(segments: impl IntoIterator<Item = &'a SegmentRow>) -> u64 {
    segments.into_iter().map(|row| u64::from(row.size)).sum()
}
