//! Decides whether a log needs a round of cleaning, and which segments that may change.

use std::{io, ops::Range, sync::Arc, time::Duration};

use ottla_records::{Offset, TimestampMs};
use ottla_storage::{Compaction, Log, LogSettings};

use super::{Cleaner, millis};
use crate::{
    full_disk::is_full,
    log::LocalLog,
    segment::{Segment, files::Part, headers::Headers},
};

/// A closed segment.
pub(super) struct Closed {
    pub(super) segment: Arc<Segment>,
    /// The base offset of the next one.
    pub(super) end: Offset,
}

impl Closed {
    /// The first offset that no round has mapped.
    pub(super) fn clean_end(&self) -> Offset {
        self.segment.cleaned().map_or(self.segment.base(), |it| it.clean_end)
    }
}

/// The work of a round.
pub(super) struct Plan {
    pub(super) settings: LogSettings,
    pub(super) compaction: Compaction,
    /// The first segments of the log.
    pub(super) segments: Vec<Closed>,
    /// The offsets whose keys are mapped. Empty if the round only removes tombstones and markers.
    pub(super) dirty: Range<Offset>,
}

/// What a log needs.
pub(super) enum Need {
    Nothing,
    /// A start would still cut or rewrite the segments to clean.
    Checkpoint,
    Round(Box<Plan>),
}

impl Cleaner {
    pub(super) fn need(&mut self, log: &Arc<LocalLog>, now: Option<TimestampMs>) -> io::Result<Need> {
        let settings = log.settings();
        let Some(compaction) = settings.compaction else { return Ok(Need::Nothing) };
        let before = |lag: Duration| Some(TimestampMs(now?.0.saturating_sub(millis(lag))));
        let overdue = compaction.max_lag.and_then(before);
        self.close_segments(log, &settings, overdue).inspect_err(|error| {
            if !is_full(error) {
                self.faults.report(&format!("writing a segment failed: {error}"));
            }
        })?;

        let (mut segments, checkpointed) = log.with(|view| {
            let closed =
                view.segments.windows(2).map(|pair| Closed { segment: pair[0].clone(), end: pair[1].base() });
            (
                Vec::from_iter(closed.take_while(|it| it.end <= view.bounds().last_stable)),
                view.checkpointed_segment,
            )
        });
        let clean = segments.iter().take_while(|it| it.clean_end() == it.end).count();
        for at in (clean..segments.len()).take_while(|_| !compaction.min_lag.is_zero()) {
            if Some(self.readers.segment_time(log, &segments[at].segment)?) > before(compaction.min_lag) {
                segments.truncate(at);
                break;
            }
        }
        let (Some(last), first_dirty) = (segments.last(), segments.get(clean)) else {
            return Ok(Need::Nothing);
        };
        let start = first_dirty.map_or(last.end, Closed::clean_end);
        let mut is_overdue = false;
        for dirty in segments[clean..].iter().take_while(|_| overdue.is_some()) {
            is_overdue = is_overdue || Some(self.first_time(log, &dirty.segment)?) <= overdue;
        }
        // A round that ran out of memory has left its last segment partly clean.
        let is_begun = first_dirty.is_some_and(|it| it.segment.has_gaps());
        let bytes = |segments: &[Closed]| segments.iter().map(|it| it.segment.len()).sum::<u64>() as f64;
        let is_due = |segments: &[Closed]| {
            segments.len() > clean
                && (is_overdue
                    || is_begun
                    || bytes(&segments[clean..]) > compaction.dirty_ratio * bytes(segments))
        };

        let durable = segments.partition_point(|it| Some(it.end) <= checkpointed);
        let is_expired = |it: &Closed| {
            it.segment.cleaned().and_then(|it| it.horizon).is_some_and(|horizon| Some(horizon) <= now)
        };
        let end = if is_due(&segments[..durable]) {
            segments[durable - 1].end
        } else if is_due(&segments) {
            return Ok(Need::Checkpoint);
        } else if segments[..clean].iter().any(is_expired) {
            start
        } else {
            return Ok(Need::Nothing);
        };
        Ok(Need::Round(Box::new(Plan { settings, compaction, segments, dirty: start..end })))
    }

    /// Closes the segments that are due. The records of a quiet log may otherwise stay in the WAL for long.
    fn close_segments(
        &mut self,
        log: &Arc<LocalLog>,
        settings: &LogSettings,
        overdue: Option<TimestampMs>,
    ) -> io::Result<()> {
        let (first, is_old, bytes) = log.with(|view| {
            let bytes = view.active.map_or(0, |it| it.len) + view.tail_bytes as u64;
            (view.first_time(), view.spans_more_than(settings.segment_age), bytes)
        });
        let Some(first) = first else { return Ok(()) };
        // Records can arrive with old timestamps, or without any. They must not close a segment in each pass.
        let (now, lag) = (self.clock.monotonic(), settings.compaction.and_then(|it| it.max_lag));
        let is_overdue =
            Some(first) <= overdue && self.closed_at.get(&log.id()).is_none_or(|at| Some(now - *at) >= lag);
        if is_overdue || is_old || bytes > settings.segment_bytes.into() {
            self.writer.flush_log(log, 0)?;
        }
        if is_overdue && self.writer.close_segment(log)? {
            self.closed_at.insert(log.id(), now);
        }
        Ok(())
    }

    /// The time of a segment's first batch.
    fn first_time(&self, log: &LocalLog, segment: &Arc<Segment>) -> io::Result<TimestampMs> {
        let file = self.files.of(segment, Part::Log)?;
        match Headers::new(file.as_ref(), 0, segment.len()).next()? {
            Some((_, header)) if header.max_timestamp != TimestampMs::NONE => Ok(header.max_timestamp),
            _ => self.readers.segment_time(log, segment),
        }
    }
}
