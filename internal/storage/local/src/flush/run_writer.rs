//! Writes runs of batches to the end of a log, and begins new segments. It keeps the two rules in `mod.rs`.
//!
//! Several threads have such a writer. Each holds a log's write lock while it writes a run.

use std::{io, mem, sync::Arc};

use ottla_records::Offset;
use ottla_storage::{BLOCK, DiskFile, IoPermission, Log, LogSettings};
use ottla_storage_files::{
    disk::RemoteError,
    sealed::Unsorted,
    segment::{ActiveSegment, Part},
};

use super::{
    source::{BatchToFlush, RunSource},
    writer::SegmentWriter,
};
use crate::{
    log::{LocalLog, LogView, Padding, UnsortedRest, WriteLock, note_flushed_damage},
    schedule::{Cost, Urgency},
    segment::{SegmentFiles, UnflushedBatch, needs_new_segment},
    work_queues::WorkQueues,
};

/// A run may have this many times the bytes that make a log due, because fewer and larger writes are cheaper.
const RUN_FACTOR: usize = 4;
/// The most batches in one run, which is one `pwritev` call.
pub(crate) const RUN_BATCHES: usize = 1024;

/// One thread's writer.
pub(crate) struct RunWriter {
    pub(crate) queues: Arc<WorkQueues>,
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) writer: SegmentWriter,
    pub(crate) run_bytes: usize,
}

impl RunWriter {
    /// Lets this writer grow segments on a full disk while `work` runs.
    pub(super) fn with_sorting_reserve<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        self.writer.files = Arc::new(self.files.permit(Some(IoPermission::UseSortingReserve)));
        let ordinary = mem::replace(&mut self.files, self.writer.files.clone());
        let done = work(self);
        self.files = ordinary.clone();
        self.writer.files = ordinary;
        done
    }

    /// The settings for writing the segments of a log. The limit for the whole disk may lower `segment.bytes`.
    pub(crate) fn settings(&self, log: &LocalLog) -> LogSettings {
        let settings = log.settings();
        LogSettings { segment_bytes: self.queues.retention.segment_bytes(log, &settings), ..settings }
    }

    /// Flushes a log until fewer than `keep` bytes wait. If `keep` is 0, it flushes all that wait now.
    /// It ends early at a batch that cannot be read, and the log is then postponed.
    pub(crate) fn flush_log(
        &mut self,
        log: &Arc<LocalLog>,
        keep: usize,
        urgency: &dyn Fn() -> Urgency,
    ) -> io::Result<()> {
        // Later batches wait for the next call. Otherwise a busy log would keep the others waiting.
        let end = log.stored_end();
        let has_more = |view: &LogView| view.flushed_end < end && view.unflushed_bytes() >= keep as u64;
        while self.flush_run(log, &has_more, u64::MAX, urgency)? > 0 {}
        Ok(())
    }

    /// Flushes a log until its segments reach `end`. It ends early at a batch that cannot be read.
    pub(crate) fn flush_before(
        &mut self,
        log: &Arc<LocalLog>,
        end: Offset,
        urgency: Urgency,
    ) -> io::Result<()> {
        let has_more = |view: &LogView| view.flushed_end < end;
        while log.view(has_more) && self.flush_run(log, &has_more, u64::MAX, &|| urgency)? > 0 {}
        Ok(())
    }

    /// Sorts one run of the batches that a log has in the sealed files before `before_file`. Returns its length, or 0 if none is left.
    pub(crate) fn sort_run(
        &mut self,
        log: &Arc<LocalLog>,
        before_file: u64,
        urgency: Urgency,
    ) -> io::Result<usize> {
        let has_more = |view: &LogView| view.unsorted.is_some_and(|it| it.first_file < before_file);
        self.flush_run(log, &has_more, before_file, &|| urgency)
    }

    /// Writes the next run of a log, and returns its length.
    fn flush_run(
        &mut self,
        log: &Arc<LocalLog>,
        has_more: &dyn Fn(&LogView) -> bool,
        before_file: u64,
        urgency: &dyn Fn() -> Urgency,
    ) -> io::Result<usize> {
        let piece = self.files.scheduler.piece_bytes();
        let waiting = || log.view(|view| has_more(view).then(|| view.unflushed_bytes()));
        let is_paced = waiting()
            .is_some_and(|bytes| self.files.scheduler.pace(bytes.min(piece as u64) as usize, urgency()));
        let mut writing = log.write_lock();
        if log.is_deleted() {
            log.state.delete();
        }
        let Some(waiting) = waiting() else {
            return Ok(0);
        };
        let run_bytes = self.run_bytes * RUN_FACTOR;
        // A short remainder would cost an operation of its own. A write also repeats up to a block.
        let is_split = is_paced && waiting > (piece + piece / 2) as u64;
        let max_bytes = if is_split { run_bytes.min(piece - BLOCK) } else { run_bytes };
        let files = &*self.files;
        let queues = &*self.queues;
        let run = RunSource { writing: &writing, files, queues, log, max_bytes, max_batches: RUN_BATCHES }
            .read(before_file)?;
        let appended_at = log.view(|view| view.unsorted.map_or(view.appended_at, |it| it.time));
        let batches = Vec::from_iter(run.iter().map(|BatchToFlush { entry, bytes, .. }| UnflushedBatch {
            base: entry.base,
            next: entry.next,
            max_timestamp: entry.max_timestamp,
            appended_at,
            bytes,
        }));
        let written = self.write_run(log, &batches, is_paced, &mut writing);
        for BatchToFlush { entry, .. } in run.iter().filter(|batch| !batch.is_intact) {
            note_flushed_damage(log, entry.base..entry.next);
        }
        written?;
        if !batches.is_empty() {
            self.index_aborted(log, &writing)?;
        }
        let bytes = batches.iter().map(|batch| batch.bytes.len()).sum();
        if !is_paced {
            self.files.scheduler.count(Cost::of(bytes));
        }
        Ok(bytes)
    }

    /// Closes the active segment, so that its records can be compacted or deleted. Returns `false` if it is empty or busy.
    pub(crate) fn close_segment(&mut self, log: &Arc<LocalLog>) -> io::Result<bool> {
        let mut writing = log.write_lock();
        let (active, end) = log.view(|view| (view.active, view.flushed_end));
        if active.is_some_and(|active| active.len > 0) && !log.is_bypassing() && !log.is_deleted() {
            return self.roll(log, active, end, &mut writing).map(|_| true);
        }
        Ok(false)
    }

    /// Drops the deleted records of a log that are in no segment yet. If all others are deleted too, the next
    /// ones go into a new segment.
    pub(crate) fn leave_segment(&self, log: &Arc<LocalLog>) {
        let mut writing = log.write_lock();
        if log.is_bypassing() {
            return;
        }
        self.trim(log, &mut writing);
        let removable = self.queues.uncopied.removable_end(log);
        let rest = self.unsorted_from(log, removable);
        log.state.trim_unflushed(&writing, removable, rest, || self.queues.checkpoint.mark_changed(log));
    }

    /// The unsorted records of a log without the batches before `start`, and their first offset.
    fn unsorted_from(&self, log: &LocalLog, start: Offset) -> (Offset, Option<Unsorted>) {
        let (tail_start, rest) = log.view(|view| (view.tail_start(), UnsortedRest::of(log.id(), view)));
        let Some(mut rest) = rest.filter(|it| it.unsorted.end > start) else { return (tail_start, None) };
        // After an error, the other batches stay. Sorting then reports it.
        let _ = rest.choose_while(&self.files.sealed, &mut |batch| Ok(batch.next <= start));
        (rest.start, Some(rest.unsorted))
    }

    /// Cuts the padding off the active segments. Unless `all` is set, it skips those that were written since the last call.
    pub(crate) fn trim_padded(&self, all: bool, headroom: &dyn Fn() -> u64) {
        let logs = self.writer.padded.all();
        let mut job = self.files.scheduler.job(Cost::short(logs.len() as f64), headroom);
        for log in logs {
            let Some(mut writing) = (if all { Some(log.write_lock()) } else { log.try_write_lock() }) else {
                continue;
            };
            if writing.as_mut().is_some_and(|padding| mem::take(&mut padding.is_in_use)) && !all {
                continue;
            }
            self.trim(&log, &mut writing);
            self.writer.padded.remove(log.id());
            drop(writing);
            job.pace(Cost::OPERATION);
        }
    }

    fn trim(&self, log: &LocalLog, writing: &mut WriteLock<'_>) {
        if let Some(Padding { start, .. }) = writing.take() {
            self.cut(log, start);
        }
    }

    /// Removes the bytes of a run that will not be committed. Otherwise a repair could take them for records.
    pub(crate) fn discard_run(&self, log: &LocalLog) {
        let mut writing = log.write_lock();
        *writing = None;
        self.cut(log, 0);
    }

    /// Shortens the active segment to `len`, but not below its published length. If that fails, the next start does it.
    fn cut(&self, log: &LocalLog, len: u64) {
        let Some(active) = log.view(|view| view.active).filter(|_| !log.is_deleted()) else { return };
        let len = len.max(active.len);
        log.forget_evicted_end();
        let cut = |file: Arc<dyn DiskFile>| if file.len()? > len { file.set_len(len) } else { Ok(()) };
        if let Err(error) = self.files.get(log.id(), active.base, Part::Log).and_then(cut) {
            tracing::debug!(log = log.id().0, "cannot cut a segment to its last complete batch: {error}");
        }
    }

    /// Writes a run into as many segments as it needs.
    fn write_run(
        &mut self,
        log: &Arc<LocalLog>,
        mut batches: &[UnflushedBatch<'_>],
        is_paced: bool,
        writing: &mut WriteLock<'_>,
    ) -> io::Result<()> {
        let settings = self.settings(log);
        while let Some(first) = batches.first() {
            let active = self.segment_for(log, &settings, first, writing)?;
            let (written, reached) =
                self.writer.append(log, &active, &settings, batches, is_paced, writing)?;
            self.queues.checkpoint.mark_written(log.id(), active.base);
            log.state.flush(writing, batches[written - 1].next, reached, || {
                self.queues.checkpoint.mark_changed(log)
            });
            batches = &batches[written..];
        }
        Ok(())
    }

    /// Moves the aborted transactions whose markers are in segments into the indexes of these segments.
    fn index_aborted(&self, log: &Arc<LocalLog>, writing: &WriteLock<'_>) -> io::Result<()> {
        while let Some((index, aborted)) = log.state.next_to_index(writing) {
            let file = self.files.get_or_create(log.id(), index.base, Part::TxnIndex)?;
            let longer = match index.append(file.as_ref(), &aborted) {
                // The entries stay in memory until the file is downloaded.
                Err(error) if RemoteError::is_not_local(&error) => break,
                appended => appended?,
            };
            match index.entries {
                0 => self.queues.checkpoint.mark_created(log.id(), index.base, false),
                _ => self.queues.checkpoint.mark_written(log.id(), index.base),
            }
            log.state.publish_index(writing, longer);
            self.queues.checkpoint.mark_changed(log);
        }
        Ok(())
    }

    /// The active segment, or a new one if the batch does not fit.
    pub(super) fn segment_for(
        &mut self,
        log: &Arc<LocalLog>,
        settings: &LogSettings,
        batch: &UnflushedBatch<'_>,
        writing: &mut WriteLock<'_>,
    ) -> io::Result<ActiveSegment> {
        match log.view(|view| view.active) {
            Some(active) if !needs_new_segment(&active, settings, batch) => Ok(active),
            active => self.roll(log, active, batch.base, writing),
        }
    }

    /// Closes the active segment, if there is one, and begins a new one at `base`.
    fn roll(
        &mut self,
        log: &Arc<LocalLog>,
        active: Option<ActiveSegment>,
        base: Offset,
        writing: &mut WriteLock<'_>,
    ) -> io::Result<ActiveSegment> {
        **writing = None;
        if let Some(mut closing) = active {
            log.forget_evicted_end();
            self.writer.close(log.id(), &mut closing)?;
            let closed = log.view(|view| view.segments.last().cloned());
            if let Some(closed) = closed {
                closed.publish(&closing);
            }
            self.queues.checkpoint.mark_written(log.id(), closing.base);
        }
        if let Err(error) = self.files.create(log.id(), base) {
            // The next segment may begin at a later offset. A start would then look for the records in between here.
            return self.files.remove(log.id(), base, &mut drop).and(Err(error));
        }
        self.queues.checkpoint.mark_created(log.id(), base, active.is_none());
        let fresh = ActiveSegment::empty(base);
        log.state.roll(writing, fresh);
        self.queues.checkpoint.mark_changed(log);
        if let Some(closed) = active {
            log.store_times(closed.base);
        }
        Ok(fresh)
    }
}
