//! Erases the deleted and expired records that share a segment with others, by the [rules of erasure](ottla_storage::erasure).
//!
//! Nothing here is stored. After a start, the time of a deletion is unknown, so its head is due at once. Only the modification time
//! of a rewritten segment delays it.

use std::{collections::HashMap, io, ops::Range, sync::Arc, time::Duration};

use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{
    Clock, Log,
    conditions::{Case, catalogue::RETENTION_FAILS},
    deletion_notes,
    erasure::{is_expired, is_head_due, is_overdue},
    limit_of_age,
};
use ottla_storage_files::disk::is_full;

use super::{LogStartMove, Retention, large_segments::CHECKPOINT_PAUSES};
use crate::{
    log::{LocalLog, Location},
    maintenance::compaction::CleanError,
    schedule::Urgency,
    segment::Segment,
};

/// The pause after an error, because each attempt may copy most of a segment.
const RETRY_PAUSE: Duration = Duration::from_hours(1);
/// The shortest time between two searches for old sealed files.
const SEALED_INTERVAL: Duration = Duration::from_mins(4);

/// The state of the erasure between two checks.
#[derive(Default)]
pub(crate) struct Heads {
    logs: HashMap<LogId, Head>,
    /// When to look for old sealed files.
    sealed_due: Duration,
}

#[derive(Clone, Copy)]
struct Head {
    /// The log start at the last check.
    start: Offset,
    /// No record before this offset is stored, even if the first segment begins earlier.
    erased_end: Offset,
    /// When a check first saw the oldest deletion whose records are still stored. `None` if they must not wait any longer.
    deleted_at: Option<TimestampMs>,
    /// When the first segment was last rewritten.
    erased_at: Option<TimestampMs>,
    /// A log start, and the time of the first batch from there on.
    first_time: Option<(Offset, TimestampMs)>,
    /// Set after an error.
    retry_at: Option<Duration>,
}

/// Which heads a pass erases.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Erase {
    Due,
    /// All deleted records, whatever their age. No record expires, because its retention may be a mistake that is not corrected yet.
    Deleted,
}

impl Heads {
    pub(super) fn has_failed(&self, log: LogId) -> bool {
        self.logs.get(&log).is_some_and(|head| head.retry_at.is_some())
    }

    fn of(&mut self, log: &LocalLog) -> &mut Head {
        self.logs.entry(log.id()).or_insert(Head {
            start: Offset::ZERO,
            erased_end: Offset::ZERO,
            deleted_at: None,
            erased_at: None,
            first_time: None,
            retry_at: None,
        })
    }
}

impl Retention {
    /// Notes the heads that an earlier run has left.
    pub(super) fn find_heads(&mut self) {
        for log in self.logs.all() {
            self.heads.of(&log).start = log.bounds().log_start;
        }
    }

    /// Makes one attempt on each log. Fails with a reason for each log that is left.
    pub(super) fn erase_heads(&mut self, which: Erase) -> Result<(), Vec<String>> {
        let logs = self.logs.all();
        let now = self.time.wall();
        self.heads.logs.retain(|id, _| self.logs.live(*id).is_some());
        self.sort_old_files(now);

        let mut due = Vec::new();
        let mut moves = Vec::new();
        let mut reasons = Vec::new();
        for log in logs.iter().filter(|log| !log.is_deleted()) {
            if self.queues.retention.is_stopped() {
                return Err(vec![CleanError::Stopping.to_string()]);
            }
            self.check_disk_if_due(&mut moves);
            match self.choose(log, which, now, &mut moves) {
                Ok(is_due) => due.extend(is_due.then_some(log)),
                Err(error) => reasons.extend(self.note_failure(log, &error.into())),
            }
        }
        self.finish(moves);

        // They are all closed first, so that they share a checkpoint.
        let closed = Vec::from_iter(due.into_iter().map(|log| (log, self.close_head(log))));
        let mut pauses = 0..CHECKPOINT_PAUSES;
        for (log, segment) in closed {
            self.check_disk_if_due(&mut Vec::new());
            match segment.and_then(|it| it.map_or(Ok(()), |it| self.rewrite(log, &it, now, &mut pauses))) {
                Ok(()) => self.heads.of(log).retry_at = None,
                Err(error) => reasons.extend(self.note_failure(log, &error)),
            }
        }
        if reasons.is_empty() { Ok(()) } else { Err(reasons) }
    }

    /// Under an endless load, sealed files would keep their deleted records for as long as they have any others.
    fn sort_old_files(&mut self, now: TimestampMs) {
        if self.time.monotonic() < self.heads.sealed_due {
            return;
        }
        self.heads.sealed_due = self.time.monotonic() + SEALED_INTERVAL;
        let sealed = &self.cleaner.files.sealed;
        let list = sealed.list();
        let old =
            list.partition_point(|it| sealed.written_at(it.sequence).is_ok_and(|at| is_overdue(at, now)));
        if let Some(last) = list[..old].last() {
            sealed.space.sort_before(last.sequence + 1);
        }
    }

    /// Returns whether to erase the head of a log now. Adds the move of its start over the expired batches, if that is due.
    fn choose(
        &mut self,
        log: &Arc<LocalLog>,
        which: Erase,
        now: TimestampMs,
        moves: &mut Vec<LogStartMove>,
    ) -> io::Result<bool> {
        let has_head = self.observe(log, now);
        let head = *self.heads.of(log);
        if which == Erase::Due && head.retry_at.is_some_and(|at| self.time.monotonic() < at) {
            return Ok(false);
        }
        let is_due = |it: &Self, deleted_at| {
            which != Erase::Due
                || (is_head_due(deleted_at, head.erased_at, now)
                    && is_head_due(None, it.rewritten_at(log), now))
        };
        let is_erased = has_head && is_due(self, head.deleted_at);
        let expires = which == Erase::Due && (is_erased || self.has_overdue_batch(log));
        if expires && let Some(start) = self.expired_end(log)? {
            moves.push(self.move_log_start(log.clone(), start, "retention.ms"));
            let head = self.heads.of(log);
            head.start = start;
            head.deleted_at = None;
            return Ok(is_due(self, None));
        }
        if !is_erased {
            self.heads.of(log).retry_at = None;
        }
        Ok(is_erased)
    }

    /// Notes a new deletion. Returns whether the log may store records before its start.
    fn observe(&mut self, log: &LocalLog, now: TimestampMs) -> bool {
        let (first, start) =
            log.view(|view| (view.segments.first().map_or(view.flushed_end, |it| it.base()), view.log_start));
        let head = self.heads.of(log);
        let stored_from = first.max(head.erased_end);
        if stored_from >= head.start {
            head.deleted_at = Some(now);
        }
        head.start = start;
        stored_from < start
    }

    /// When any run has rewritten the first segment. Compaction also writes segments, and leaves their expired records in them.
    fn rewritten_at(&self, log: &LocalLog) -> Option<TimestampMs> {
        let first = log.view(|view| view.segments.first().cloned());
        let first = first.filter(|it| it.cleaned().is_some() && !log.is_compacted())?;
        self.readers.written_at(&first).ok()
    }

    /// Reads the first batch only once for each log start. If it is unreadable, it goes with its segment.
    fn has_overdue_batch(&mut self, log: &LocalLog) -> bool {
        let Some(age) = log.settings().retention_age else { return false };
        let start = log.bounds().log_start;
        if self.heads.of(log).first_time.is_none_or(|(known, _)| known != start) {
            let time = match self.first_batch(log, &|_, _| true) {
                Ok((_, time)) => time,
                Err(error) => (error.kind() == io::ErrorKind::InvalidData).then_some(TimestampMs::NONE),
            };
            self.heads.of(log).first_time = time.map(|time| (start, time));
        }
        self.heads.of(log).first_time.is_some_and(|(_, time)| is_overdue(time, limit_of_age(&self.time, age)))
    }

    /// The offset after the expired batches that the log begins with, unless it has none or must keep them.
    fn expired_end(&self, log: &LocalLog) -> io::Result<Option<Offset>> {
        let settings = log.settings();
        let bounds = log.bounds();
        let end = settings.cleanable_end(bounds.last_stable).min(settings.expirable_end(deletion_notes(log)));
        let Some(age) = settings.retention_age.filter(|_| end > bounds.log_start) else { return Ok(None) };
        // The judge has seen the timestamps of all batches before `end` by now.
        let limit = limit_of_age(&self.time, age);
        let (kept, _) = self.first_batch(log, &|base, time| base >= end || !is_expired(time, limit))?;
        Ok(Some(kept.min(end)).filter(|start| *start > bounds.log_start))
    }

    /// The offset and the time of the first undeleted batch that `matches`. The search ends without a time at the end of the log,
    /// at a remote segment, and at unsorted records.
    fn first_batch(
        &self,
        log: &LocalLog,
        matches: &dyn Fn(Offset, TimestampMs) -> bool,
    ) -> io::Result<(Offset, Option<TimestampMs>)> {
        let mut from = log.bounds().log_start;
        loop {
            let next = log.view(|view| match view.location(from) {
                Some(Location::Segment(at))
                    if !view.segments[at].is_remote() && view.segment_end(at) > from =>
                {
                    Ok((view.segments[at].clone(), view.segment_end(at)))
                }
                Some(Location::Tail(at)) => {
                    let found = view.tail.range(at..).find(|it| matches(it.base, it.max_timestamp));
                    Err(found.map_or((view.high_watermark, None), |it| (it.base, Some(it.max_timestamp))))
                }
                _ => Err((from, None)),
            });
            let (segment, end) = match next {
                Ok(next) => next,
                Err(found) => return Ok(found),
            };
            match self.readers.find_batch(log, &segment, from, matches)? {
                Some((base, time)) => return Ok((base, Some(time))),
                None => from = end,
            }
        }
    }

    /// Drops the batches and segments that are deleted as a whole. Returns the closed segment that still has deleted records.
    fn close_head(&mut self, log: &Arc<LocalLog>) -> Result<Option<Arc<Segment>>, CleanError> {
        let start = log.bounds().log_start;
        if self.queues.uncopied.removable_end(log) < start {
            return Err(CleanError::Busy);
        }
        if log.view(|view| view.flushed_end <= start) {
            self.eraser.writer.leave_segment(log);
            self.cleaner.files.sealed.note_deletion();
        }
        self.remove_segments(log);
        // A batch that lies across the log start needs a segment first.
        self.eraser.writer.flush_before(log, start, Urgency::AWAITED).inspect_err(|error| {
            if !is_full(error) && error.kind() != io::ErrorKind::WouldBlock {
                self.faults.report(&format!("writing a segment failed: {error}"));
            }
        })?;
        let (first, flushed_end) = log.view(|view| (view.segments.first().cloned(), view.flushed_end));
        if flushed_end < start {
            return Err(CleanError::Busy);
        }
        let erased_end = self.heads.of(log).erased_end;
        let Some(first) = first.filter(|it| it.base().max(erased_end) < start) else { return Ok(None) };
        if first.is_remote() {
            first.keep_local();
            return Err(CleanError::Busy);
        }
        let end = self.close(log, &first).filter(|end| *end > start).ok_or(CleanError::Busy)?;
        if log.view(|view| view.checkpointed_segment) < Some(end) {
            self.queues.checkpoint.mark_changed(log);
        }
        Ok(Some(first))
    }

    fn rewrite(
        &mut self,
        log: &Arc<LocalLog>,
        segment: &Arc<Segment>,
        now: TimestampMs,
        pauses: &mut Range<u32>,
    ) -> Result<(), CleanError> {
        let lease = &log.try_lease().ok_or(CleanError::Busy)?;
        let closed = self.await_replaceable(lease, segment, pauses)?;
        // The copy has no aborted batches, and the bucket may still need those.
        if self.queues.uncopied.unheld_end(log.id(), closed.end) < closed.end {
            return Err(CleanError::Busy);
        }
        let start = log.bounds().log_start;
        if start >= closed.end {
            return Err(CleanError::LogChanged);
        }
        self.eraser.pass_began = self.time.monotonic();
        let is_rewritten = self.eraser.erase_head(lease, &closed)?;
        let head = self.heads.of(log);
        head.erased_end = start;
        if is_rewritten {
            head.erased_at = Some(now);
            tracing::info!("{}: erased the deleted records before offset {start}", log.name());
        }
        Ok(())
    }

    /// The next check tries a busy log again. Any other error raises a condition. Returns the reason, unless the log is deleted.
    fn note_failure(&mut self, log: &LocalLog, error: &CleanError) -> Option<String> {
        if log.is_deleted() {
            return None;
        }
        let detail = format!("cannot erase the deleted records: {}", error.explain(log));
        if matches!(error, CleanError::Io(error) if error.kind() != io::ErrorKind::NotFound) {
            self.conditions.raise(&RETENTION_FAILS, Case::of_log(&log.name(), &detail));
            self.heads.of(log).retry_at = Some(self.time.monotonic() + RETRY_PAUSE);
        }
        Some(format!("{}: {detail}", log.name()))
    }
}
