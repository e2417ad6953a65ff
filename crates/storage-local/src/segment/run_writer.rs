//! Writes runs of batches to the end of a log, and begins new segments. It keeps the two rules in `flusher`.
//!
//! Several threads have such a writer. Each holds the lock of a log's files while it writes a run.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use ottla_records::Offset;
use ottla_storage::{Log, LogSettings};

use super::{
    ActiveSegment, Segment,
    files::{Part, SegmentFiles},
    rolling::{UnflushedBatch, needs_new_segment},
    writer::{SegmentWriter, WriteMode, WriteProgress},
};
use crate::{
    flusher::FlushQueue,
    log::{LocalLog, read_batch, view::LogView},
};

/// Runs past the page cache are this many times longer, because fewer and larger writes are cheaper there.
const DIRECT_RUNS: usize = 4;
/// The most batches in one run, which is one `pwritev` call.
pub(crate) const RUN_BATCHES: usize = 1024;

/// One thread's writer.
pub(crate) struct RunWriter {
    pub(crate) flush_queue: Arc<FlushQueue>,
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) writer: SegmentWriter,
    pub(crate) run_bytes: usize,
}

impl RunWriter {
    /// Calls [`flush_log`](Self::flush_log) for each log.
    pub(crate) fn flush_logs(&mut self, due: &[(Arc<LocalLog>, usize)]) -> io::Result<()> {
        due.iter().try_for_each(|(log, keep)| self.flush_log(log, *keep))
    }

    /// Flushes a log until fewer than `keep` bytes wait. If `keep` is 0, it flushes all that wait now.
    pub(crate) fn flush_log(&mut self, log: &Arc<LocalLog>, keep: usize) -> io::Result<()> {
        let mode = WriteMode { direct: !log.is_recently_read(), whole: keep == 0 };
        let run_bytes = if mode.direct { self.run_bytes * DIRECT_RUNS } else { self.run_bytes };
        // Later batches wait for the next call. Otherwise a busy log would keep the others waiting.
        let end = log.bounds().high_watermark;
        loop {
            let mut progress = log.lock_files();
            if log.is_deleted() {
                let dropped = log.with(|view| view.flushed(usize::MAX));
                drop(dropped);
                return Ok(());
            }
            let run = log.with(|view| {
                let more = view.flushed_end < end && view.tail_bytes >= keep;
                if more { view.run(run_bytes, RUN_BATCHES) } else { Vec::new() }
            });
            if run.is_empty() {
                return Ok(());
            }
            let bytes = run.iter().map(|entry| entry.bytes.clone().map_or_else(|| read_batch(entry), Ok));
            let bytes = bytes.collect::<io::Result<Vec<_>>>()?;
            let appended_at = log.with(|view| view.appended_at);
            let batches = Vec::from_iter(run.into_iter().zip(&bytes).map(|(entry, bytes)| UnflushedBatch {
                base: entry.base,
                next: entry.next,
                max_timestamp: entry.max_timestamp,
                appended_at,
                bytes,
            }));
            self.write_run(log, &batches, mode, &mut progress)?;
            self.index_aborted(log)?;
        }
    }

    /// Writes the log's tail, and then as many of these new batches as fit into one segment. All records of the log
    /// are durable in segments afterwards. Returns the number of new batches and the segment after them, which the
    /// caller publishes; `None` if the log is deleted.
    pub(crate) fn write_durably(
        &mut self,
        log: &Arc<LocalLog>,
        batches: &[UnflushedBatch<'_>],
    ) -> io::Result<Option<(usize, ActiveSegment)>> {
        self.flush_log(log, 0)?;
        let mut progress = log.lock_files();
        let Some(first) = batches.first().filter(|_| !log.is_deleted()) else { return Ok(None) };
        let settings = log.settings();
        let active = self.segment_for(log, &settings, first, &mut progress)?;
        // These batches never enter the tail, so waiting consumers need them in the page cache.
        let mode = WriteMode { direct: !log.is_recently_read() && log.watchers() == 0, whole: true };
        let (count, reached) =
            self.writer.append(log.id(), &active, &settings, batches, mode, &mut progress)?;
        self.flush_queue.mark_written(log.id(), active.base);
        self.sync(log, active.base)?;
        self.flush_queue.add_bypassed(reached.len - active.len);
        Ok(Some((count, reached)))
    }

    /// Closes the active segment, so that its records can be compacted. Returns `false` if it is empty or busy.
    pub(crate) fn close_segment(&mut self, log: &Arc<LocalLog>) -> io::Result<bool> {
        let mut progress = log.lock_files();
        let (active, end) = log.with(|view| (view.active, view.flushed_end));
        if active.is_some_and(|active| active.len > 0) && !log.is_bypassing() && !log.is_deleted() {
            progress.written = 0;
            return self.roll(log, active, end).map(|_| true);
        }
        Ok(false)
    }

    /// Drops the deleted records of a log that are in no segment yet. If all others are deleted too, the next
    /// ones go into a new segment.
    pub(crate) fn leave_segment(&self, log: &Arc<LocalLog>) {
        let mut progress = log.lock_files();
        if log.is_bypassing() {
            return;
        }
        let dropped = log.with(|view| {
            let deleted = view.tail.iter().take_while(|entry| entry.next <= view.log_start).count();
            let dropped = view.flushed(deleted);
            // The next segment must not get the name of one that is being removed.
            let is_next = view.active.is_some_and(|active| active.base == view.flushed_end);
            if view.flushed_end <= view.log_start && !is_next {
                (view.active, progress.written) = (None, 0);
            }
            dropped
        });
        drop(dropped);
        self.flush_queue.mark_changed(log);
    }

    /// Cuts the active segment to its published length, if a part of a batch or a `refused` run follows. If that fails,
    /// the next start does it.
    pub(crate) fn trim(&self, log: &LocalLog, refused: bool) {
        let mut progress = log.lock_files();
        if (std::mem::take(&mut progress.written) > 0 || refused)
            && let Some(active) = log.with(|view| view.active)
            && let Err(error) =
                self.files.get(log.id(), active.base, Part::Log).and_then(|it| it.set_len(active.len))
        {
            tracing::debug!(log = log.id().0, "cannot cut a segment to its last complete batch: {error}");
        }
    }

    /// Syncs all that a start needs to find the log's records. That excludes the indexes of the active segment.
    fn sync(&self, log: &LocalLog, active: Offset) -> io::Result<()> {
        let (id, files) = (log.id(), &self.files);
        let sync =
            |base, part| files.get(id, base, part).and_then(|file| files.writeback().run(id, || file.sync()));
        sync(active, Part::Log)?;
        let (synced, closed) = log.with(|view| {
            let closed = view.segments.iter().rev().skip(1).map(|segment| segment.base());
            (
                view.synced_segment,
                Vec::from_iter(closed.take_while(|base| Some(*base) >= view.synced_segment)),
            )
        });
        for (base, part) in closed.into_iter().flat_map(|base| Part::ALWAYS.map(|part| (base, part))) {
            match sync(base, part) {
                // Retention has removed it.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                done => done?,
            }
        }
        if synced < Some(active) {
            files.disk().sync_dir(&files.dir(id))?;
        }
        if synced.is_none() {
            files.disk().sync_dir(files.root())?;
        }
        files.writeback().check_log(id)?;
        log.with(|view| view.synced_segment = Some(active));
        Ok(())
    }

    /// Writes a run of the tail into as many segments as it needs.
    fn write_run(
        &mut self,
        log: &Arc<LocalLog>,
        mut batches: &[UnflushedBatch<'_>],
        mode: WriteMode,
        progress: &mut WriteProgress,
    ) -> io::Result<()> {
        let settings = log.settings();
        while let Some(first) = batches.first() {
            let active = self.segment_for(log, &settings, first, progress)?;
            let (written, reached) =
                self.writer.append(log.id(), &active, &settings, batches, mode, progress)?;
            self.flush_queue.mark_written(log.id(), active.base);
            let flushed = log.with(|view| {
                view.publish(reached);
                // The flusher may find the tail empty as soon as this lock is free, and allow a checkpoint.
                self.flush_queue.mark_changed(log);
                view.flushed(written)
            });
            drop(flushed);
            batches = &batches[written..];
            if !mode.whole && written > 0 && batches.len() <= 1 {
                // The rest follows with the next run.
                break;
            }
        }
        Ok(())
    }

    /// Moves the aborted transactions whose markers are in segments into the indexes of these segments.
    fn index_aborted(&self, log: &Arc<LocalLog>) -> io::Result<()> {
        while let Some((index, aborted)) = log.with(LogView::next_to_index) {
            let file = self.files.get_or_create(log.id(), index.base, Part::TxnIndex)?;
            let longer = index.append(file.as_ref(), &aborted)?;
            match index.entries {
                0 => self.flush_queue.mark_created(log.id(), index.base, false),
                _ => self.flush_queue.mark_written(log.id(), index.base),
            }
            log.with(|view| view.indexed(longer));
            self.flush_queue.mark_changed(log);
        }
        Ok(())
    }

    /// The active segment, or a new one if the batch does not fit.
    fn segment_for(
        &mut self,
        log: &Arc<LocalLog>,
        settings: &LogSettings,
        batch: &UnflushedBatch<'_>,
        progress: &mut WriteProgress,
    ) -> io::Result<ActiveSegment> {
        match log.with(|view| view.active) {
            Some(active) if !needs_new_segment(&active, settings, batch) => Ok(active),
            active => {
                progress.written = 0;
                self.roll(log, active, batch.base)
            }
        }
    }

    /// Closes the active segment, if there is one, and begins a new one at `base`.
    fn roll(
        &mut self,
        log: &Arc<LocalLog>,
        active: Option<ActiveSegment>,
        base: Offset,
    ) -> io::Result<ActiveSegment> {
        if let Some(mut closing) = active {
            self.writer.close(log.id(), &mut closing)?;
            let closed = log.with(|view| view.segments.last().cloned());
            if let Some(closed) = closed {
                closed.publish(&closing);
            }
            self.flush_queue.mark_written(log.id(), closing.base);
        }
        if let Err(error) = self.files.create(log.id(), base) {
            // The next segment may begin at a later offset. A start would then look for the records in between here.
            return self.files.remove(log.id(), base, &mut drop).and(Err(error));
        }
        self.flush_queue.mark_created(log.id(), base, active.is_none());
        let fresh = ActiveSegment::empty(base);
        log.with(|view| {
            view.active = Some(fresh);
            view.segments.push(Arc::new(Segment::active(log.id(), &fresh)));
        });
        self.flush_queue.mark_changed(log);
        Ok(fresh)
    }
}
