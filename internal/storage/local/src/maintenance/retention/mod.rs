//! Retention: deletes old records, by the settings of their topics and by the limit for the whole disk.
//!
//! It has its own thread, because it may read the indexes of many segments, and because it waits until a new
//! log start is durable. The checkpointer must not wait for that: the WAL thread may itself wait for a file that
//! only the checkpointer can free.
//!
//! Records are deleted in whole segments, oldest first. The new log start is durable before a file is removed,
//! so a crash never brings records back. If all records of a log are deleted, the flusher leaves the active
//! segment, so that it can be removed too. Only [`heads`] and [`large_segments`] delete a part of a segment. Unsorted records go batch by batch.
//!
//! The same thread runs [`eviction`], which frees space without deleting records, and so comes before the limit.
//! So does the end of the [`waiting`] for readers, which deletes only expired records.

mod backlog;
mod disk_limit;
mod eviction;
mod expired;
mod foreign_files;
mod heads;
mod holes;
mod large_segments;
mod oldest;
mod waiting;

use std::{
    io,
    ops::Range,
    sync::{Arc, atomic::Ordering},
};

use ottla_records::{Offset, TimestampMs};
use ottla_storage::{
    AppendError, Clock, DeletedBy, Log, TimeJudge,
    conditions::{Case, Conditions, catalogue::RETENTION_FAILS},
    deletion_notes,
    gaps::records_in,
    limit_of_age, log_deletion,
};
use ottla_storage_files::{
    disk::{RemoteError, is_full},
    faults::Faults,
};
use tokio::sync::oneshot;

pub(crate) use self::{disk_limit::DiskLimit, eviction::Eviction, heads::Heads};
use self::{expired::Expired, heads::Erase};
use super::compaction::Cleaner;
use crate::{
    commit::{Control, WalInbox},
    log::{LocalLog, LogView, Logs, Readers, UnsortedRest},
    schedule::Urgency,
    segment::Segment,
    work_queues::{Work, WorkQueues},
};

const SETTING: &str = "log.retention.disk.percent";
const TIERING: &str = "tiered storage";
/// A quiet log whose records were all deleted keeps its active segment, unless it has at least this many bytes.
const EMPTIED_BYTES: u64 = 1 << 20;

/// A timestamp this far in the future counts as a fault.
const FAR_AHEAD_DAYS: i64 = 7;
const DAY_MS: i64 = 86_400_000;

/// The retention thread.
pub(crate) struct Retention {
    pub(crate) logs: Logs,
    pub(crate) readers: Arc<Readers>,
    pub(crate) inbox: Arc<WalInbox>,
    pub(crate) queues: Arc<WorkQueues>,
    pub(crate) faults: Faults,
    pub(crate) conditions: Conditions,
    /// Shortens large segments. Its writer moves the records of quiet logs into segments.
    pub(crate) cleaner: Cleaner,
    /// Rewrites the segments of `heads`.
    pub(crate) eraser: Cleaner,
    pub(crate) heads: Heads,
    pub(crate) time: Arc<TimeJudge>,
    /// `None` without a limit for the whole disk.
    pub(crate) disk_limit: Option<DiskLimit>,
    /// `None` without a bucket.
    pub(crate) eviction: Option<Eviction>,
}

/// A new log start that is not durable yet.
struct LogStartMove {
    log: Arc<LocalLog>,
    /// The settings that demand it.
    cause: &'static str,
    /// The old and the new log start.
    deleted: Range<Offset>,
    moved: oneshot::Receiver<Result<(), AppendError>>,
}

impl Retention {
    /// Runs until it is told to stop, or until the store fails.
    pub(crate) fn run(mut self) {
        let mut has_found_holes = self.disk_limit.is_none();
        self.find_heads();
        while let Some(work) = self.queues.retention.wait() {
            if self.faults.first().is_some() {
                return self.queues.retention.stop();
            }
            if !std::mem::replace(&mut has_found_holes, true) {
                self.find_holes();
            }
            match work {
                Work::All => {
                    self.delete_expired(self.logs.all());
                    // A failure has raised its condition.
                    let _ = self.erase_heads(Erase::Due);
                    self.prune_times();
                    self.end_waiting_if_short();
                }
                Work::Erase(done) => drop(done.send(self.erase_heads(Erase::Deleted))),
                Work::Remove(logs) => {
                    logs.into_iter().for_each(|log| self.remove_deleted(log));
                    self.check_disk_if_due(&mut Vec::new());
                }
                Work::Disk => self.check_disk(),
            }
        }
    }

    /// Deletes the records of these logs that their settings do not keep.
    fn delete_expired(&mut self, logs: Vec<Arc<LocalLog>>) {
        let mut moves = Vec::new();
        let mut failing = Vec::new();
        for log in logs.into_iter().filter(|log| !log.is_deleted()) {
            if self.queues.retention.is_stopped() {
                break;
            }
            self.check_disk_if_due(&mut moves);
            self.remove_segments(&log);
            self.roll_if_due(&log);
            self.close_for_local_retention(&log);
            failing.extend(self.heads.has_failed(log.id()).then(|| log.name()));
            let expirable_end = log.settings().expirable_end(deletion_notes(&*log));
            moves.extend(self.expire(log, expirable_end, &mut failing));
        }
        let still_fails = |case: &Case| {
            [SETTING, TIERING].contains(&&*case.subject) || failing.iter().any(|name| **name == case.subject)
        };
        self.conditions.retain(&RETENTION_FAILS, &still_fails);
        self.finish(moves);
    }

    /// Moves the start of a log over the records that it no longer keeps. `retention.ms` stops at `expirable_end`.
    fn expire(
        &self,
        log: Arc<LocalLog>,
        expirable_end: Offset,
        failing: &mut Vec<Arc<str>>,
    ) -> Option<LogStartMove> {
        let (Expired::Before(start) | Expired::Everything(start)) =
            self.expired(&log, expirable_end, failing)
        else {
            return None;
        };
        let settings = log.settings();
        let start = start.min(settings.kept_from.unwrap_or(start));
        (settings.kept_from.is_none() || start > log.bounds().log_start)
            .then(|| self.move_log_start(log, start, settings.retention_names()))
    }

    /// Removes the cached times of the segments that are gone.
    fn prune_times(&self) {
        let segments = self.logs.all().iter().map(|log| log.view(|view| view.segments.len())).sum();
        let exists = |id, base| self.logs.live(id).is_some_and(|log| log.segment_at(base).is_some());
        self.readers.times.prune(segments, &exists);
    }

    /// Segments roll when their batches are written, and the batches of a quiet log can stay in the WAL for a day. Batches
    /// without timestamps are written at once, because the time of that write counts for them. A postponed log needs neither.
    fn roll_if_due(&mut self, log: &Arc<LocalLog>) {
        let settings = log.settings();
        let is_due = |view: &LogView| {
            !view.is_postponed()
                && (view.spans_more_than(settings.segment_age)
                    || view.tail.iter().any(|it| it.max_timestamp == TimestampMs::NONE))
        };
        if settings.retention_age.is_some()
            && log.view(is_due)
            && let Err(error) = self.cleaner.writer.flush_log(log, 0, &|| Urgency::AWAITED)
            && !is_full(&error)
        {
            self.faults.report(&format!("writing a segment failed: {error}"));
        }
    }

    /// Decides which records of a log are not kept any more. Adds its name to `failing` if their age is unknown.
    fn expired(&self, log: &Arc<LocalLog>, expirable_end: Offset, failing: &mut Vec<Arc<str>>) -> Expired {
        let settings = log.settings();
        let state = expired::Snapshot::of(log);
        let mut count = settings.retention_bytes.map_or(0, |keep| state.beyond_size(keep));
        let mut fail = |detail: String| {
            self.conditions.raise(&RETENTION_FAILS, Case::of_log(&log.name(), &detail));
            failing.push(log.name());
        };
        // The judge has seen the timestamps of all batches in `state` by now.
        let limit = settings.retention_age.map(|age| limit_of_age(&self.time, age));
        while let Some((segment, limit)) = state.segments.get(count).zip(limit)
            && state.segment_end(count) <= expirable_end
        {
            match self.readers.is_older(log, segment, limit) {
                Ok(true) => count += 1,
                Ok(false) => break,
                // Compaction or a deletion has removed the segment meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                Err(error) => {
                    fail(format!("cannot tell which records are old: {error}"));
                    break;
                }
            }
        }
        // The records of the tail belong to the active segment.
        let tail_limit = limit.filter(|_| state.high_watermark <= expirable_end);
        let is_all_old = settings.retention_bytes == Some(0)
            || (count == state.segments.len() && tail_limit.is_some() && state.tail_time < tail_limit);
        let mut kept_by = state.segments.get(count).map_or(state.tail_time, |it| it.newest_timestamp());
        let mut expired =
            state.expired(count.min(state.segments.len().saturating_sub(1)), is_all_old, EMPTIED_BYTES);
        if !is_all_old
            && (limit.is_some() || settings.retention_bytes.is_some())
            && let Some(mut rest) = state.unsorted_after(count)
        {
            let first = rest.start;
            let surplus =
                settings.retention_bytes.map_or(0, |keep| state.unflushed_bytes.saturating_sub(keep));
            let walked = self.choose_unsorted(&mut rest, tail_limit, surplus).map(|time| kept_by = time);
            // The files of sorted batches may vanish.
            if let Err(error) = walked
                && !RemoteError::is_not_local(&error)
                && log.view(|view| view.flushed_end <= rest.start)
            {
                fail(format!("cannot tell which records are old: {error}"));
            }
            if rest.start > state.log_start && (count > 0 || rest.start > first) {
                expired = Expired::Before(rest.start);
            }
        }
        if let Some(days @ FAR_AHEAD_DAYS..) =
            limit.and(kept_by).map(|it| it.0.saturating_sub(self.time.wall().0) / DAY_MS)
        {
            fail(format!(
                "a timestamp lies {days} days in the future, so its segment and all later ones stay"
            ));
        }
        expired
    }

    /// Chooses the unsorted batches that are older than `limit`, or that lie within the first `surplus` bytes. Returns the time of
    /// the first one that stays.
    fn choose_unsorted(
        &self,
        rest: &mut UnsortedRest,
        limit: Option<TimestampMs>,
        surplus: u64,
    ) -> io::Result<Option<TimestampMs>> {
        let mut bytes = 0;
        let mut kept = None;
        rest.choose_by_time(&self.cleaner.files.sealed, TimestampMs(i64::MAX), &mut |batch, time| {
            bytes += u64::from(batch.len);
            kept = (Some(time) >= limit && bytes > surplus).then_some(time);
            kept.is_none()
        })?;
        Ok(kept)
    }

    /// Keeps other work from delaying the limit for the whole disk. The pending moves come first, because they free space.
    fn check_disk_if_due(&mut self, pending: &mut Vec<LogStartMove>) {
        if self.queues.retention.take_disk_check() {
            self.finish(std::mem::take(pending));
            self.check_disk();
        }
    }

    fn check_disk(&mut self) {
        let left = self.evict_segments();
        self.end_waiting_if_short();
        self.keep_disk_below_limit(left.waiting_bytes);
        self.cleaner.files.sealed.space.is_wanted.fetch_or(left.needs_sorting, Ordering::AcqRel);
    }

    /// Deletes segments in the order of [`oldest`] until the disk holds less than its limit.
    fn keep_disk_below_limit(&mut self, evictable_bytes: u64) {
        let Some(limit) = &mut self.disk_limit else {
            return self.queues.retention.limit_growth(u64::MAX, None);
        };
        let logs = match limit.check(self.logs.all(), evictable_bytes, &self.readers, &self.queues) {
            Ok(logs) => logs,
            Err(error) => {
                self.queues.retention.limit_growth(u64::MAX, None);
                return limit.report_error(&error);
            }
        };
        // The moves are sent together, so that they share a few records of the WAL.
        let starts = Vec::from_iter(logs.iter().filter_map(|it| {
            Some((&it.log, it.unsorted_start.or_else(|| self.close(&it.log, it.last_chosen()?))?))
        }));
        let moves = starts.into_iter().map(|(log, start)| self.move_log_start(log.clone(), start, SETTING));
        self.finish(moves.collect());
        // Only a checkpoint releases sealed files.
        if let Some(chosen) = logs.iter().find(|it| it.unsorted_start.is_some()) {
            self.queues.checkpoint.want_with(&chosen.log);
        }
        self.shorten_all(logs.into_iter().filter_map(|log| log.shortened).collect());
        self.shorten_all(self.copyable_rests());
    }

    /// Returns the offset after a segment, which it closes if necessary. `None` if the segment is busy or was replaced.
    fn close(&mut self, log: &Arc<LocalLog>, segment: &Arc<Segment>) -> Option<Offset> {
        let is_active = log.view(|view| view.active.is_some_and(|active| active.base == segment.base()));
        match if is_active { self.cleaner.writer.close_segment(log) } else { Ok(true) } {
            Ok(true) => {}
            Ok(false) => return None,
            // The flusher leaves the segment once its records are deleted, which needs neither space nor intact files.
            Err(error) => tracing::debug!("{}: cannot close a segment: {error}", log.name()),
        }
        log.view(|view| Some(view.segment_end(view.segments.iter().position(|it| Arc::ptr_eq(it, segment))?)))
    }

    fn move_log_start(&self, log: Arc<LocalLog>, offset: Offset, cause: &'static str) -> LogStartMove {
        // Readers must not learn of offsets that the bucket lacks.
        let offset = offset.min(log.bounds().high_watermark);
        // An active segment may have grown since the limit chose it.
        let offset = if cause == SETTING { offset.min(backlog::hold(&log)) } else { offset };
        if cause == SETTING {
            self.queues.uncopied.give_up_before(log.id(), offset);
        }
        deletion_notes(&*log)
            .begin(offset, if cause == SETTING { DeletedBy::DiskLimit } else { DeletedBy::Retention });
        let deleted = log.bounds().log_start..offset;
        let (done, moved) = oneshot::channel();
        self.inbox.send(Control::LogStart { log: log.clone(), offset, done });
        LogStartMove { log, cause, deleted, moved }
    }

    /// Waits until the new log starts are durable, and removes the segments before them.
    fn finish(&self, moves: Vec<LogStartMove>) {
        for LogStartMove { log, cause, deleted, moved } in moves {
            // After an error, the disk is full or the store is stopping. The next check tries again.
            if matches!(moved.blocking_recv(), Ok(Ok(()))) {
                if cause == SETTING && !deleted.is_empty() {
                    let records = records_in(&*log, deleted.clone());
                    deletion_notes(&*log).count_for_disk_limit(records.unsigned_abs());
                }
                log_deletion(&log.name(), deleted, cause);
                self.remove_segments(&log);
                if log.view(|view| view.active.is_some() && view.log_start >= view.flushed_end) {
                    self.queues.flush.leave_segment(log);
                }
            }
        }
    }

    /// Frees the space of deleted records. Keeps a small active segment: if a program deletes each record that it has
    /// read, a new segment each time would cost more than the space.
    fn remove_deleted(&self, log: Arc<LocalLog>) {
        self.remove_segments(&log);
        let removable = self.queues.uncopied.removable_end(&log);
        if expired::Snapshot::of(&log).is_emptied(EMPTIED_BYTES)
            && log.view(|view| view.active.is_some() && view.flushed_end <= removable)
        {
            self.queues.flush.leave_segment(log);
        }
    }

    /// Removes the segments and the unsorted batches whose records all lie before the log start, unless they are held for the bucket.
    fn remove_segments(&self, log: &Arc<LocalLog>) {
        let removable = self.queues.uncopied.removable_end(log);
        let (start, is_due) =
            log.view(|view| (view.flushed_end, view.is_postponed() && removable > view.flushed_end));
        if is_due {
            // This reads directories. On the flusher's thread, producers would wait for that.
            self.cleaner.writer.leave_segment(log);
            if log.view(|view| view.flushed_end > start) {
                self.cleaner.files.sealed.note_deletion();
            }
        }
        let removed = log.state.trim_segments(removable);
        if !removed.is_empty() {
            self.queues.removals.remove_segments(removed);
            self.queues.checkpoint.mark_changed(log);
        }
    }
}
