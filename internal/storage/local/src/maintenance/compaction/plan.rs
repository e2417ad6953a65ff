//! Closes the segments of a log that are due, and asks [`Cleanable`] whether the closed ones need a round.

use std::{io, sync::Arc};

use ottla_records::{Offset, TimestampMs};
use ottla_storage::{
    Clock, Compaction, Log, LogSettings,
    compaction::{Cleanable, CompactionNeed, SegmentSummary},
    deletion_notes,
};
use ottla_storage_files::disk::is_full;

use super::Cleaner;
use crate::{log::LocalLog, schedule::Urgency, segment::Segment};

/// A closed segment.
pub(crate) struct Closed {
    pub(crate) segment: Arc<Segment>,
    /// The base offset of the next one.
    pub(crate) end: Offset,
}

impl Closed {
    fn summary(&self, kind: RoundKind) -> SegmentSummary {
        let cleaned = self.segment.cleaned();
        let (clean_end, horizon) = match kind {
            RoundKind::Full => (cleaned.map(|it| it.clean_end), cleaned.and_then(|it| it.horizon)),
            RoundKind::AroundUnreadable => (cleaned.map(|_| self.end), None),
            RoundKind::BeforeBackup { mapped_end } => {
                let mapped_end = (mapped_end > self.segment.base()).then_some(mapped_end.min(self.end));
                (cleaned.map(|it| it.clean_end).max(mapped_end), None)
            }
        };
        SegmentSummary {
            offsets: self.segment.base()..self.end,
            bytes: self.segment.len(),
            clean_end,
            horizon,
        }
    }
}

/// Which records a round removes, and how it treats those that it cannot read.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum RoundKind {
    /// It applies all rules, and fails at the first unreadable record.
    Full,
    /// It leaves unreadable batches as they are, and removes only the replaced records of others. No record counts as clean
    /// afterwards, so a full round maps them all again once the log is readable.
    AroundUnreadable,
    /// It removes only replaced records, because a delete horizon could pass while nobody can read the backup. No record counts
    /// as clean afterwards, so the next full round sets the horizons. Earlier rounds of this kind have reached `mapped_end`.
    BeforeBackup { mapped_end: Offset },
}

/// The settings and segments of a log at one moment, and the work that it needs.
pub(super) struct LogPlan {
    pub(super) settings: LogSettings,
    pub(super) compaction: Compaction,
    pub(super) segments: Vec<Closed>,
    pub(super) kind: RoundKind,
    pub(super) need: CompactionNeed,
    /// Rounds have mapped the records before this offset.
    pub(super) clean_end: Offset,
}

impl Cleaner {
    /// `None` if the log is no longer compacted.
    pub(super) fn plan(
        &mut self,
        log: &Arc<LocalLog>,
        kind: RoundKind,
        now: TimestampMs,
    ) -> io::Result<Option<LogPlan>> {
        let settings = self.writer.settings(log);
        let Some(compaction) = settings.compaction else { return Ok(None) };
        self.sort(log).and_then(|()| self.close_segments(log, &settings, &compaction, now)).inspect_err(
            |error| {
                if !is_full(error) {
                    self.faults.report(&format!("writing a segment failed: {error}"));
                }
            },
        )?;

        let (segments, last_stable, checkpointed) = log.view(|view| {
            let closed =
                view.segments.windows(2).map(|pair| Closed { segment: pair[0].clone(), end: pair[1].base() });
            (Vec::from_iter(closed), view.bounds().last_stable, view.checkpointed_segment)
        });
        let end = match kind {
            // This round stops at a hold by itself, even within a segment.
            RoundKind::BeforeBackup { .. } => last_stable,
            RoundKind::Full | RoundKind::AroundUnreadable => settings.cleanable_end(last_stable),
        };
        let cleanable = Cleanable::new(
            &compaction,
            now,
            self.queues.uncopied.unheld_end(log.id(), end),
            segments.iter().map(|closed| closed.summary(kind)),
            |at| self.readers.segment_time(log, &segments[at].segment),
            |at| self.readers.first_time(log, &segments[at].segment),
        )?
        .with_readers_at(settings.tombstones_end(deletion_notes(&**log)))
        .with_tombstones(self.pending_tombstones(log));
        // Recovery could still truncate the segments that are newer than the last checkpoint.
        let need = cleanable.need(checkpointed.unwrap_or(Offset::ZERO));
        Ok(Some(LogPlan { settings, compaction, segments, kind, need, clean_end: cleanable.clean_end() }))
    }

    /// Sorts the records that a log has from before its topic was compacted. Under an endless load, the flusher never would.
    fn sort(&mut self, log: &Arc<LocalLog>) -> io::Result<()> {
        let Some(unsorted) = log.view(|view| view.unsorted) else { return Ok(()) };
        // These copies free no file. With little space, the flusher sorts all logs together instead.
        while !self.pacer.is_stopped()
            && !self.files.sealed.space.is_urgent()
            && self.writer.sort_run(log, unsorted.last_file + 1, Urgency::CATCH_UP)? > 0
        {}
        // Otherwise the log could stay postponed.
        self.flush_tail(log)
    }

    /// Skips a log with unsorted records, because nothing could interrupt their copy.
    fn flush_tail(&mut self, log: &Arc<LocalLog>) -> io::Result<()> {
        match log.view(|view| view.unsorted) {
            None => self.writer.flush_log(log, 0, &|| Urgency::CATCH_UP),
            Some(_) => Ok(()),
        }
    }

    /// Closes the segments that are due. The records of a quiet log may otherwise stay in the WAL for long.
    fn close_segments(
        &mut self,
        log: &Arc<LocalLog>,
        settings: &LogSettings,
        compaction: &Compaction,
        wall_time: TimestampMs,
    ) -> io::Result<()> {
        let (first, is_old, bytes) = log.view(|view| {
            let bytes = view.active.map_or(0, |it| it.len) + view.tail_bytes as u64;
            (view.first_time(), view.spans_more_than(settings.segment_age), bytes)
        });
        let Some(first) = first else { return Ok(()) };
        // Records can arrive with old timestamps, or without any. They must not close a segment in each pass.
        let now = self.time.monotonic();
        let is_overdue = compaction.is_overdue(first, wall_time)
            && self.closed_at.get(&log.id()).is_none_or(|at| Some(now - *at) >= compaction.max_lag);
        let active_base = log.view(|view| view.segments.last().map(|last| last.base()));
        let has_tombstones = self.pending_tombstones(log).is_some_and(|it| Some(it.end) > active_base);
        if is_overdue || has_tombstones || is_old || bytes > settings.segment_bytes.into() {
            self.flush_tail(log)?;
        }
        if (is_overdue || has_tombstones) && self.writer.close_segment(log)? {
            self.closed_at.insert(log.id(), now);
        }
        Ok(())
    }
}
