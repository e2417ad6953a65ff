//! The flusher: moves durable batches from the tail of the WAL into segments, after they were acknowledged.
//!
//! It flushes a log when enough bytes wait for an efficient write, when the arena is filling up, and when the
//! keeper needs old WAL files freed. If the disk is full, it waits and
//! tries again. Any other error stops the store, because written data may be lost without a trace.
//!
//! A checkpoint may take the dirty marks at any moment during a flush. Two rules keep it correct:
//! - Files are marked for syncing after they were written and before the new position is visible. So a
//!   checkpoint that records a position also syncs the bytes before it.
//! - The log is marked as changed after the new position is visible. So the checkpoint that frees the WAL
//!   files of these batches records that position, even if an earlier checkpoint took the marks during the
//!   flush.

use std::{
    collections::{HashMap, HashSet},
    io,
    sync::Arc,
    thread,
    time::Duration,
};

use ottla_records::{LogId, Offset};
use ottla_storage::{Clock, Log};
use parking_lot::{Condvar, Mutex};

use crate::{
    arena::Arena,
    faults::{Faults, panicked},
    full_disk::is_full,
    log::{LocalLog, view::TAIL_ENTRY_COST},
    retention::RetentionQueue,
    segment::run_writer::RunWriter,
    wal::ring::Ring,
};

/// The flusher wakes when this many runs' worth of new bytes wait.
const WAKE_RUNS: usize = 2;
/// How long the flusher sleeps if nothing wakes it. This is also the interval at which it trims padding.
const IDLE: Duration = Duration::from_millis(500);

/// The flusher's work queue, which the other threads fill.
#[derive(Debug, Default)]
pub(crate) struct FlushQueue {
    state: Mutex<FlushQueueState>,
    wake: Condvar,
    /// Learns how fast the logs grow, and limits the size of their segments.
    pub(crate) retention: Arc<RetentionQueue>,
}

#[derive(Debug, Default)]
struct FlushQueueState {
    logs: Vec<Arc<LocalLog>>,
    new_bytes: usize,
    /// The flusher wakes at this many new bytes.
    wake_bytes: usize,
    /// Whether a request waits for space in the arena. Then any new byte wakes the flusher.
    space_wanted: bool,
    /// Whether the flusher must check all logs at once.
    check_now: bool,
    /// Logs whose active segment has only deleted records.
    to_leave: Vec<Arc<LocalLog>>,
    /// Everything in WAL files before this sequence must move into segments.
    wanted_before: u64,
    /// Everything in WAL files before this sequence is in segments.
    done_before: u64,
    dirty: Dirty,
    /// Whether compaction waits for a checkpoint.
    checkpoint_wanted: bool,
    stop: bool,
}

impl FlushQueueState {
    /// Whether the flusher has work to do.
    fn is_due(&self) -> bool {
        let enough = if self.space_wanted { 1 } else { self.wake_bytes };
        self.stop
            || self.check_now
            || !self.to_leave.is_empty()
            || self.new_bytes >= enough
            || self.wanted_before > self.done_before
    }
}

/// The changes that the next checkpoint must make durable.
#[derive(Debug, Default)]
pub(crate) struct Dirty {
    /// Logs whose checkpointed state has changed.
    pub(crate) logs: HashMap<LogId, Arc<LocalLog>>,
    /// Segments that were written to.
    pub(crate) segments: HashSet<(LogId, Offset)>,
    /// Logs whose directories have new entries.
    pub(crate) dirs: HashSet<LogId>,
    /// Whether there may be new log directories.
    pub(crate) root: bool,
    /// How many bytes have bypassed the WAL.
    pub(crate) bypassed_bytes: u64,
}

impl FlushQueue {
    /// Queues a log that has unflushed batches.
    pub(crate) fn push(&self, log: Arc<LocalLog>) {
        self.state.lock().logs.push(log);
    }

    /// Reports `bytes` more that wait to be flushed.
    pub(crate) fn add_bytes(&self, bytes: usize) {
        self.retention.add_growth(bytes as u64);
        let mut state = self.state.lock();
        let was_due = state.is_due();
        state.new_bytes += bytes;
        if !was_due && state.is_due() {
            self.wake.notify_one();
        }
    }

    /// Reports whether a request waits for space in the arena.
    fn space_wanted(&self, wanted: bool) {
        let mut state = self.state.lock();
        state.space_wanted = wanted;
        if wanted {
            state.check_now = true;
            self.wake.notify_one();
        }
    }

    /// Requests that everything in WAL files before `sequence` moves into segments. Returns whether that is
    /// done.
    pub(crate) fn flush_before(&self, sequence: u64) -> bool {
        let mut state = self.state.lock();
        if state.wanted_before < sequence {
            state.wanted_before = sequence;
            self.wake.notify_one();
        }
        state.done_before >= sequence
    }

    /// Requests that the next records of a log go into a new segment, because all others are deleted.
    /// Retention is told when that is done.
    pub(crate) fn leave_segment(&self, log: Arc<LocalLog>) {
        self.state.lock().to_leave.push(log);
        self.wake.notify_one();
    }

    /// Requests a checkpoint that includes this log.
    pub(crate) fn want_checkpoint(&self, log: &Arc<LocalLog>) {
        self.mark_changed(log);
        self.state.lock().checkpoint_wanted = true;
    }

    /// Whether a checkpoint was requested since the last call.
    pub(crate) fn take_checkpoint_wanted(&self) -> bool {
        std::mem::take(&mut self.state.lock().checkpoint_wanted)
    }

    /// Takes the marks for a checkpoint to make durable.
    pub(crate) fn take_dirty(&self) -> Dirty {
        std::mem::take(&mut self.state.lock().dirty)
    }

    /// Marks a log whose checkpointed state has visibly changed. The next checkpoint records it.
    pub(crate) fn mark_changed(&self, log: &Arc<LocalLog>) {
        self.state.lock().dirty.logs.insert(log.id(), log.clone());
    }

    /// Counts bytes that have bypassed the WAL.
    pub(crate) fn add_bypassed(&self, bytes: u64) {
        self.retention.add_growth(bytes);
        self.state.lock().dirty.bypassed_bytes += bytes;
    }

    /// How many bytes have bypassed the WAL since the last checkpoint.
    pub(crate) fn bypassed_bytes(&self) -> u64 {
        self.state.lock().dirty.bypassed_bytes
    }

    /// Tells the flusher to stop.
    pub(crate) fn stop(&self) {
        self.state.lock().stop = true;
        self.wake.notify_one();
    }
}

/// The flusher thread.
pub(crate) struct Flusher {
    pub(crate) flush_queue: Arc<FlushQueue>,
    pub(crate) arena: Arena,
    pub(crate) ring: Arc<Ring>,
    pub(crate) faults: Faults,
    pub(crate) clock: Arc<dyn Clock>,
    /// How long the flusher pauses when the disk is full.
    pub(crate) full_disk_pause: Duration,
    /// A log with this many unflushed bytes is flushed at once.
    pub(crate) run_bytes: usize,
    /// Learns of closed segments.
    pub(crate) retention: Arc<RetentionQueue>,
    /// Each writer serves its own share of the logs. They run in parallel when several have work.
    pub(crate) writers: Vec<RunWriter>,
}

/// A log to flush, and how many bytes may stay in its tail.
type Due = (Arc<LocalLog>, usize);

impl Flusher {
    /// Runs until it is told to stop.
    pub(crate) fn run(mut self) {
        // A weak reference, because the queued logs hold memory of the arena, which holds this callback.
        let flush_queue = Arc::downgrade(&self.flush_queue);
        self.arena.on_waiting(move |is_waiting| {
            if let Some(flush_queue) = flush_queue.upgrade() {
                flush_queue.space_wanted(is_waiting);
            }
        });
        let mut unflushed: HashMap<LogId, Arc<LocalLog>> = HashMap::new();
        let mut trimmed_at = self.clock.monotonic();
        while let Some(before) = self.wait(&mut unflushed) {
            if self.clock.monotonic() >= trimmed_at + IDLE {
                self.trim_padded(false);
                trimmed_at = self.clock.monotonic();
            }
            self.leave_segments();
            match self.flush(&mut unflushed, before) {
                Ok(()) => self.done(before),
                Err(error) if is_full(&error) => self.disk_is_full(),
                // The unwritten batches are still due.
                Err(error) if is_temporary(&error) => self.pause(),
                Err(error) => {
                    self.faults.report(&format!("writing a segment failed: {error}"));
                    // The WAL thread may be waiting for a file that nothing will free any more.
                    self.ring.stop();
                    return;
                }
            }
        }
        self.trim_padded(true);
    }

    fn trim_padded(&self, all: bool) {
        self.writers.iter().take(1).for_each(|writer| writer.trim_padded(all));
    }

    /// Waits for work. `None` when the flusher must stop.
    fn wait(&mut self, unflushed: &mut HashMap<LogId, Arc<LocalLog>>) -> Option<u64> {
        let flush_queue = self.flush_queue.clone();
        let mut state = flush_queue.state.lock();
        // Each round looks at all unflushed logs, so rounds are rarer if there are many.
        let for_logs = (unflushed.len() << 10).min(self.arena.limit() / 8);
        state.wake_bytes = (WAKE_RUNS * self.run_bytes).max(for_logs);
        if !state.is_due() {
            flush_queue.wake.wait_for(&mut state, IDLE);
        }
        (state.new_bytes, state.check_now) = (0, false);
        for log in state.logs.drain(..) {
            log.unqueue();
            unflushed.insert(log.id(), log);
        }
        (!state.stop).then_some(state.wanted_before)
    }

    fn done(&self, before: u64) {
        let mut state = self.flush_queue.state.lock();
        if state.done_before < before {
            state.done_before = before;
            self.ring.wake();
        }
    }

    fn disk_is_full(&self) {
        self.ring.disk_is_full();
        self.pause();
    }

    fn pause(&self) {
        let mut state = self.flush_queue.state.lock();
        if !state.stop {
            self.flush_queue.wake.wait_for(&mut state, self.full_disk_pause);
        }
    }

    /// Flushes the logs that are due.
    fn flush(&mut self, unflushed: &mut HashMap<LogId, Arc<LocalLog>>, before: u64) -> io::Result<()> {
        let (mut entries, mut due) = (0, Vec::new());
        for log in unflushed.values() {
            let (bytes, oldest, waiting) =
                log.with(|view| (view.tail_bytes, view.oldest_wal(), view.tail.len()));
            entries += waiting;
            if oldest.is_some_and(|sequence| sequence < before) {
                due.push((log.clone(), 0));
            } else if bytes >= self.run_bytes {
                due.push((log.clone(), self.run_bytes));
            }
        }
        self.flush_all(due)?;
        let waiting = self.arena.held() + entries * TAIL_ENTRY_COST;
        if waiting > self.arena.limit() / 2 {
            self.flush_all(unflushed.values().map(|log| (log.clone(), 0)).collect())?;
        }
        unflushed.retain(|_, log| !log.is_deleted() && log.with(|view| !view.tail.is_empty()));
        Ok(())
    }

    /// Leaves the segments whose records are all deleted. This needs no space on the disk.
    fn leave_segments(&mut self) {
        let logs = std::mem::take(&mut self.flush_queue.state.lock().to_leave);
        for log in logs {
            let writer = writer_of(&log, self.writers.len());
            self.writers[writer].leave_segment(&log);
            // Otherwise retention would ask again at once. Its next check does.
            if !log.is_bypassing() {
                self.retention.remove_segments(log);
            }
        }
    }

    /// Flushes these logs with all writers.
    fn flush_all(&mut self, due: Vec<Due>) -> io::Result<()> {
        flush_in_parallel(&mut self.writers, due)
    }
}

/// Divides these logs among the writers, which run in parallel. If there are several errors, returns a fatal
/// one first.
fn flush_in_parallel(writers: &mut [RunWriter], due: Vec<Due>) -> io::Result<()> {
    let mut shares: Vec<Vec<Due>> = writers.iter().map(|_| Vec::new()).collect();
    for (log, keep) in due {
        shares[writer_of(&log, writers.len())].push((log, keep));
    }
    let mut work: Vec<_> = writers.iter_mut().zip(shares).filter(|(_, share)| !share.is_empty()).collect();
    let Some((writer, share)) = work.pop() else { return Ok(()) };
    thread::scope(|scope| {
        let others: Vec<_> = work
            .into_iter()
            .map(|(writer, share)| {
                thread::Builder::new()
                    .name("flusher".into())
                    .spawn_scoped(scope, move || writer.flush_logs(&share))
            })
            .collect();
        let mut errors: Vec<io::Error> = writer.flush_logs(&share).err().into_iter().collect();
        for other in others {
            let done =
                other.and_then(|thread| thread.join().unwrap_or_else(|panic| Err(panicked(panic.as_ref()))));
            errors.extend(done.err());
        }
        errors.into_iter().min_by_key(is_temporary).map_or(Ok(()), Err)
    })
}

/// The index of the writer that serves this log.
fn writer_of(log: &LocalLog, writers: usize) -> usize {
    (log.id().0 % writers as u64) as usize
}

/// Whether a retry may succeed: the disk is full, or the system cannot start another thread.
fn is_temporary(error: &io::Error) -> bool {
    is_full(error) || error.kind() == io::ErrorKind::WouldBlock
}

impl FlushQueue {
    /// Marks a segment whose files were written to.
    pub(crate) fn mark_written(&self, log: LogId, base: Offset) {
        self.state.lock().dirty.segments.insert((log, base));
    }

    /// Marks a new segment. The first segment of a log also marks the log's directory as new. This holds even
    /// if the directory existed: a failed attempt or a killed broker may have left it unsynced.
    pub(crate) fn mark_created(&self, log: LogId, base: Offset, is_first: bool) {
        let mut state = self.state.lock();
        state.dirty.segments.insert((log, base));
        state.dirty.dirs.insert(log);
        state.dirty.root |= is_first;
    }
}

#[cfg(test)]
mod tests {
    use std::{
        num::NonZeroUsize,
        panic::{AssertUnwindSafe, catch_unwind},
        path::Path,
        sync::mpsc,
    };

    use ottla_records::{BatchBuilder, LeaderEpoch, NewRecord, TimestampMs};
    use ottla_storage::{Access, Disk, FileKind, LogSettings, ManualClock};
    use ottla_testing_internal::{FailingDisk, Failure, SimDisk};

    use super::*;
    use crate::{
        log::{
            Readers,
            view::{LogView, TailEntry},
        },
        segment::{files::SegmentFiles, padding::PaddedLogs, writer::SegmentWriter},
        wal::{format::FileHeader, ring::WalFile},
    };

    const LOG: LogId = LogId(1);

    /// Creates a log on `disk` whose tail holds one batch, and a writer for it.
    fn log_with_a_batch(disk: &SimDisk, root: &Path, id: LogId) -> (Arc<LocalLog>, RunWriter) {
        let files = Arc::new(SegmentFiles::new(Arc::new(disk.clone()), root.into(), NonZeroUsize::MIN));
        let mut builder = BatchBuilder::new();
        builder.push(&NewRecord { timestamp: TimestampMs(1), ..NewRecord::default() }).unwrap();
        let bytes = builder.build().unwrap();
        let wal = disk.open(&root.join("wal"), Access::CreateNew, FileKind::Cached).unwrap();
        let header = FileHeader { sequence: 1, salt: 0, file_len: 0, first_lsn: 1, ..FileHeader::default() };
        let mut view = LogView::empty(Offset(0));
        view.push(TailEntry {
            base: Offset(0),
            next: Offset(1),
            epoch: LeaderEpoch(0),
            max_timestamp: TimestampMs(1),
            len: bytes.len() as u32,
            bytes: Some(bytes),
            wal: Arc::new(WalFile { file: wal, header, number: 1 }),
            at: 0,
            crc: 0,
        });
        let readers = Arc::new(Readers::new(
            files.clone(),
            Arc::new(ManualClock::at(0)),
            Arc::default(),
            Default::default(),
        ));
        let log = Arc::new(LocalLog::new(id, view, LogSettings::default(), readers));
        let writer = SegmentWriter::new(files.clone(), Arc::new(PaddedLogs::new(0)), u64::MAX);
        (log, RunWriter { flush_queue: Arc::default(), files, writer, run_bytes: 1 })
    }

    #[test]
    fn a_flushed_log_gives_back_the_memory_of_its_tail() {
        let root = Path::new("/logs");
        let (log, mut writer) = log_with_a_batch(&SimDisk::recording(root), root, LOG);
        let before = log.memory().state;
        log.with(|view| {
            let first = view.tail[0].clone();
            for base in 1..500 {
                view.push(TailEntry { base: Offset(base), next: Offset(base + 1), ..first.clone() });
            }
        });
        writer.flush_log(&log, 0).unwrap();
        // The new segment takes a little.
        assert!(log.memory().state < before + 1024, "{:?}", log.memory());
    }

    /// If a checkpoint takes the marks during a run, it records the old position. The log must be marked
    /// again afterwards. Otherwise the next checkpoint frees WAL files whose batches no start can find.
    #[test]
    fn a_run_marks_its_log_after_the_position_has_moved() {
        let root = Path::new("/logs");
        let disk = SimDisk::recording(root);
        let (log, mut writer) = log_with_a_batch(&disk, root, LOG);
        let flush_queue = writer.flush_queue.clone();
        disk.hold_writes(&root.join("1"));
        thread::scope(|scope| {
            let run = scope.spawn(|| writer.flush_log(&log, 0));
            while !disk.holds_a_write() {
                thread::yield_now();
            }
            flush_queue.take_dirty();
            assert_eq!(log.with(|view| view.flushed_end), Offset(0));
            disk.release_writes();
            run.join().unwrap().unwrap();
        });
        let dirty = flush_queue.take_dirty();
        assert_eq!(log.with(|view| view.flushed_end), Offset(1));
        assert!(dirty.logs.contains_key(&LOG), "no checkpoint would record the new position");
        assert!(dirty.segments.contains(&(LOG, Offset(0))), "no checkpoint would sync the batch");
    }

    /// A thread of the bypass emptied a tail, and marked the log afterwards. In between, the flusher found nothing to
    /// write. So a checkpoint could free the WAL file of acknowledged batches without recording their segment.
    #[test]
    fn a_tail_is_not_seen_empty_before_its_log_is_marked() {
        let root = Path::new("/logs");
        let disk = SimDisk::recording(root);
        let (log, mut writer) = log_with_a_batch(&disk, root, LOG);
        let flush_queue = writer.flush_queue.clone();
        let (tell, seen_empty) = mpsc::channel();
        disk.hold_writes(&root.join("1"));
        thread::scope(|scope| {
            scope.spawn(|| writer.flush_log(&log, 0).unwrap());
            while !disk.holds_a_write() {
                thread::yield_now();
            }
            flush_queue.take_dirty();
            // The log's lock stops the writer after it has marked the segment. The queue's lock then stops it
            // before it marks the log.
            let marks = log.with(|_| {
                disk.release_writes();
                while flush_queue.state.lock().dirty.segments.is_empty() {
                    thread::yield_now();
                }
                flush_queue.state.lock()
            });
            scope.spawn(|| {
                while !log.with(|view| view.tail.is_empty()) {
                    thread::yield_now();
                }
                tell.send(()).unwrap();
            });
            let is_empty = seen_empty.recv_timeout(Duration::from_millis(200)).is_ok();
            assert!(!is_empty || marks.dirty.logs.contains_key(&LOG), "a checkpoint would miss the batch");
        });
        assert!(flush_queue.take_dirty().logs.contains_key(&LOG));
    }

    /// A full disk at the first writer must not hide a fatal error at the second. Otherwise the flusher
    /// continues, and the next sync does not report the lost bytes.
    #[test]
    fn an_error_that_ends_the_store_wins_over_one_that_passes() {
        let root = Path::new("/logs");
        for fatal in [Failure::Broken, Failure::Panic] {
            for (first, second) in [(Failure::Full(1), fatal), (fatal, Failure::Full(1))] {
                let (mut writers, mut due) = (Vec::new(), Vec::new());
                for (id, failure) in [(2, first), (1, second)] {
                    let disk = SimDisk::recording(root);
                    let (log, mut writer) = log_with_a_batch(&disk, root, LogId(id));
                    let failing = FailingDisk::new(Arc::new(disk), failure, 0);
                    writer.files =
                        Arc::new(SegmentFiles::new(Arc::new(failing), root.into(), NonZeroUsize::MIN));
                    writers.push(writer);
                    due.push((log, 0));
                }
                // The last writer runs on the flusher's own thread, so its panic reaches this test.
                let done = catch_unwind(AssertUnwindSafe(|| flush_in_parallel(&mut writers, due)));
                assert!(
                    done.is_err() || done.is_ok_and(|done| done.is_err_and(|error| !is_temporary(&error)))
                );
            }
        }
    }

    /// The directory must be synced even if an earlier attempt created it and then failed, as on a full disk.
    /// Otherwise a power cut can remove it.
    #[test]
    fn the_first_segment_of_a_log_has_its_directory_synced_whoever_made_it() {
        let root = Path::new("/logs");
        let disk = SimDisk::recording(root);
        disk.create_dir(&root.join("1")).unwrap();
        let (log, mut writer) = log_with_a_batch(&disk, root, LOG);
        writer.flush_log(&log, 0).unwrap();
        let dirty = writer.flush_queue.take_dirty();
        assert!(dirty.root && dirty.dirs.contains(&LOG));
    }
}
