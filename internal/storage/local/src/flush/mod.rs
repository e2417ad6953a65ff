//! The flusher: moves durable batches from the tail of the WAL into segments, after they were acknowledged.
//!
//! It flushes a log when enough bytes wait for an efficient write, when the arena is filling up, and when the
//! checkpointer needs old WAL files freed. If the disk is full, it waits and
//! tries again. Any other error of a write stops the store, because written data may be lost without a trace.
//!
//! While the disk has no room for a second write, it postpones logs: it only drops their batches from the arena, and the checkpointer
//! seals their WAL files. The `sorter` copies these batches later.
//!
//! A checkpoint may take the dirty marks at any moment during a flush. Two rules keep it correct:
//! - Files are marked for syncing after they were written and before the new position is visible. So a
//!   checkpoint that records a position also syncs the bytes before it.
//! - The log is marked as changed after the new position is visible. So the checkpoint that frees the WAL
//!   files of these batches records that position, even if an earlier checkpoint took the marks during the
//!   flush.

mod bypassed_run;
mod direct;
mod index_writer;
mod padded_logs;
mod policy;
mod precedence;
mod run_writer;
mod sorter;
mod source;
mod writer;

use std::{io, sync::Arc, thread, time::Duration};

use ottla_storage::{Clock, Log};
use ottla_storage_files::{
    disk::is_full,
    faults::{Faults, panicked},
};

use self::sorter::Unflushed;
pub(crate) use self::{
    bypassed_run::can_bypass,
    padded_logs::PaddedLogs,
    policy::Policy,
    run_writer::{RUN_BATCHES, RunWriter},
    sorter::Sorter,
    writer::SegmentWriter,
};
use crate::{
    log::{LocalLog, TAIL_ENTRY_COST, TailEntry},
    options::Sorting,
    schedule::{Cost, Scheduler, Urgency},
    wal::{Arena, Ring},
    work_queues::WorkQueues,
};

/// The flusher wakes when this many runs' worth of new bytes wait.
const WAKE_RUNS: usize = 2;
/// How long the flusher sleeps if nothing wakes it. This is also the interval at which it trims padding.
const IDLE: Duration = Duration::from_millis(500);
/// The interval of trimming while background work is paced. A trim reads and rewrites a block, which is wasted if the next run follows soon.
const BUSY_TRIM_INTERVAL: Duration = Duration::from_secs(3);
/// A log with larger batches is not postponed, because they can bypass the WAL.
const POSTPONED_BATCH_MAX: usize = 128 << 10;

/// The flusher thread.
pub(crate) struct Flusher {
    pub(crate) queues: Arc<WorkQueues>,
    pub(crate) arena: Arena,
    pub(crate) ring: Arc<Ring>,
    pub(crate) scheduler: Arc<Scheduler>,
    pub(crate) faults: Faults,
    pub(crate) clock: Arc<dyn Clock>,
    /// How long the flusher pauses when the disk is full.
    pub(crate) full_disk_pause: Duration,
    /// A log with this many unflushed bytes is flushed at once.
    pub(crate) run_bytes: usize,
    /// Each writer serves its own share of the logs. They run in parallel unless they are paced.
    pub(crate) writers: Vec<RunWriter>,
    pub(crate) sorter: Sorter,
}

/// A log to flush.
struct Due {
    log: Arc<LocalLog>,
    /// How many bytes may stay in its tail.
    keep: usize,
    /// The length of its tail when it became due.
    bytes: usize,
}

impl Due {
    fn new(log: &Arc<LocalLog>, keep: usize) -> Self {
        Self { log: log.clone(), keep, bytes: log.view(|view| view.tail_bytes) }
    }
}

impl Flusher {
    /// Runs until it is told to stop.
    pub(crate) fn run(mut self) {
        // A weak reference, because the queued logs hold memory of the arena, which holds this callback.
        let queues = Arc::downgrade(&self.queues);
        self.arena.on_waiting(move |is_waiting| {
            if let Some(queues) = queues.upgrade() {
                queues.flush.space_wanted(is_waiting);
            }
        });
        let mut unflushed = Unflushed::new();
        let mut trimmed_at = self.clock.monotonic();
        while let Some((before, new_bytes)) = self.wait(&mut unflushed) {
            let interval = if self.scheduler.paces(Urgency::NONE) { BUSY_TRIM_INTERVAL } else { IDLE };
            if self.clock.monotonic() >= trimmed_at + interval {
                self.trim_padded(false);
                trimmed_at = self.clock.monotonic();
            }
            self.leave_segments();
            self.sorter.decide(&unflushed, new_bytes);
            let done = match self.flush(&mut unflushed, before) {
                Err(error) if !is_full(&error) => Err(error),
                // Sorting may free the space that the flush needs.
                flushed => self.sort(&unflushed).and(flushed),
            };
            match done {
                Ok(()) => {}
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
        if let Some(writer) = self.writers.first() {
            // The next flush must begin in time.
            let for_flush = self.arena.limit() as u64 / 4;
            let headroom = self.headroom(0);
            writer.trim_padded(all, &|| headroom().saturating_sub(for_flush));
        }
    }

    /// Waits for work. Returns the sequence before which the WAL files must become free, and the new bytes. `None` when the flusher must stop.
    fn wait(&mut self, unflushed: &mut Unflushed) -> Option<(u64, usize)> {
        let queues = self.queues.clone();
        let mut state = queues.flush.state.lock();
        // Each round looks at all unflushed logs, so rounds are rarer if there are many.
        let for_logs = (unflushed.len() << 10).min(self.arena.limit() / 8);
        state.wake_bytes = (WAKE_RUNS * self.run_bytes).max(for_logs);
        if !state.is_due() {
            queues.flush.wake.wait_for(&mut state, IDLE);
        }
        state.check_now = false;
        for log in state.logs.drain(..) {
            log.unqueue();
            unflushed.insert(log.id(), log);
        }
        (!state.stop).then_some((state.wanted_before, std::mem::take(&mut state.new_bytes)))
    }

    fn done(&self, before: u64) {
        let mut state = self.queues.flush.state.lock();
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
        self.arena.throttle(None);
        let mut state = self.queues.flush.state.lock();
        if !state.stop && !state.check_now {
            self.queues.flush.wake.wait_for(&mut state, self.full_disk_pause);
        }
    }

    /// Flushes the logs that are due.
    fn flush(&mut self, unflushed: &mut Unflushed, before: u64) -> io::Result<()> {
        let mut entries = 0;
        let mut due = Vec::new();
        let mut postponed = Vec::new();
        let mut others = Vec::new();
        let mut needs_sealing = false;
        for log in unflushed.values() {
            let (bytes, oldest, waiting, is_postponed) =
                log.view(|view| (view.tail_bytes, view.oldest_wal(), view.tail.len(), view.is_postponed()));
            entries += waiting;
            let is_old = oldest.is_some_and(|sequence| sequence < before);
            if is_postponed || self.postpones(log, bytes / waiting.max(1)) {
                needs_sealing |= is_old;
                postponed.push(log.as_ref());
                continue;
            }
            others.push(log);
            if is_old {
                due.push(Due::new(log, 0));
            } else if bytes >= self.run_bytes {
                due.push(Due::new(log, self.run_bytes));
            }
        }
        if needs_sealing {
            self.queues.flush.state.lock().seal_before = before;
        }
        self.postpone(&postponed, entries);
        self.flush_all(due, entries)?;
        self.done(before);
        // The next round empties the older WAL files, which also serves the next checkpoint. If they are empty, the rest must go.
        if self.lacks_memory(entries) && self.queues.flush.flush_before(self.ring.pressure().active) {
            self.flush_all(others.into_iter().map(|log| Due::new(log, 0)).collect(), entries)?;
        }
        unflushed
            .retain(|_, log| !log.is_deleted() && log.view(|view| view.flushed_end < view.high_watermark));
        Ok(())
    }

    /// A function that returns how many bytes producers can write before they come close to waiting for memory, or for a WAL file.
    fn headroom(&self, entries: usize) -> impl Fn() -> u64 + use<> {
        let arena = self.arena.clone();
        let ring = self.ring.clone();
        let is_sorter_awaited = self.sorter.is_awaited();
        let eighths = if self.scheduler.is_limited() { 7 } else { 6 };
        move || {
            let in_arena =
                (arena.limit() / 8 * eighths).saturating_sub(arena.held() + entries * TAIL_ENTRY_COST);
            if is_sorter_awaited { 0 } else { ring.headroom().min(in_arena as u64) }
        }
    }

    fn lacks_memory(&self, entries: usize) -> bool {
        // Logs share the arena's blocks, so memory returns only after all are flushed. That takes longer while it is paced.
        let eighths = if self.scheduler.paces(Urgency::NONE) { 3 } else { 4 };
        self.arena.held() + entries * TAIL_ENTRY_COST > self.arena.limit() / 8 * eighths
    }

    /// Whether to begin postponing a log whose batches have this average length. Compaction would soon need its segments.
    fn postpones(&self, log: &LocalLog, batch_bytes: usize) -> bool {
        self.sorter.decision.postpones
            && !log.is_bypassing()
            && (self.sorter.policy.sorting.seals_all()
                || (batch_bytes <= POSTPONED_BATCH_MAX && !log.is_compacted()))
    }

    /// Drops batches of these logs from the arena, if that is filling up. The newest ones stay for consumers.
    fn postpone(&self, logs: &[&LocalLog], entries: usize) {
        if logs.is_empty() {
            return;
        }
        let limit = self.arena.limit();
        let entry_bytes = entries * TAIL_ENTRY_COST;
        // The entries of the tails stay until their files are sealed. If that takes too long, producers must wait.
        if entry_bytes > limit / 16 && self.ring.pressure().live_files > 1 {
            self.queues.checkpoint.want();
            if entry_bytes > limit / 4 {
                return;
            }
        }
        let position = |entry: &TailEntry| entry.wal.header.sequence * self.sorter.policy.file_len + entry.at;
        for kept in [limit / 4, limit / 8, 0].into_iter().take_while(|_| self.lacks_memory(entries)) {
            let newest = logs.iter().filter_map(|log| log.view(|view| view.tail.back().map(position))).max();
            let is_old = |entry: &TailEntry| kept == 0 || Some(position(entry) + kept as u64) <= newest;
            logs.iter().for_each(|log| log.state.postpone(is_old));
        }
    }

    fn sort(&mut self, unflushed: &Unflushed) -> io::Result<()> {
        let (state, Some(writer)) = (&self.queues.flush.state, self.writers.first_mut()) else {
            return Ok(());
        };
        if let Some(conditions) = writer.files.sealed.conditions() {
            let next_to_flush = |id| Some(unflushed.get(&id)?.view(|view| view.flushed_end));
            self.queues.flush.read_failures.report(conditions, &next_to_flush);
        }
        let is_random = self.sorter.policy.sorting == Sorting::Random;
        if self.sorter.work(unflushed, writer, &|| is_random || state.lock().is_due())? {
            self.queues.flush.check_now();
        }
        Ok(())
    }

    /// Leaves the segments whose records are all deleted. This needs no space on the disk.
    fn leave_segments(&mut self) {
        let logs = std::mem::take(&mut self.queues.flush.state.lock().to_leave);
        for log in logs {
            let writer = writer_of(&log, self.writers.len());
            self.writers[writer].leave_segment(&log);
            // Otherwise retention would ask again at once. Its next check does.
            if !log.is_bypassing() {
                self.queues.retention.remove_segments(log);
            }
        }
    }

    /// Flushes these logs one by one while that is paced, and otherwise with all writers. All tails together have this many `entries`.
    fn flush_all(&mut self, mut due: Vec<Due>, entries: usize) -> io::Result<()> {
        let headroom = self.headroom(entries);
        let cost = due.iter().fold(Cost::default(), |sum, it| sum + Cost::of(it.bytes));
        let mut job = self.scheduler.job(cost, &headroom);
        let is_limited = self.scheduler.is_limited();
        while job.is_paced()
            && let Some(Due { log, keep, bytes }) = due.pop()
        {
            let writer = writer_of(&log, self.writers.len());
            self.writers[writer].flush_log(&log, keep, &|| job.urgency())?;
            job.advance(Cost::of(bytes));
        }
        self.sorter.has_overrun |= is_limited && !due.is_empty() && headroom() == 0;
        flush_in_parallel(&mut self.writers, due)
    }
}

/// Divides these logs among the writers, which run in parallel. If there are several errors, returns a fatal
/// one first.
fn flush_in_parallel(writers: &mut [RunWriter], due: Vec<Due>) -> io::Result<()> {
    let mut shares: Vec<Vec<Due>> = writers.iter().map(|_| Vec::new()).collect();
    for due in due {
        shares[writer_of(&due.log, writers.len())].push(due);
    }
    let mut work: Vec<_> = writers.iter_mut().zip(shares).filter(|(_, share)| !share.is_empty()).collect();
    let flush = |writer: &mut RunWriter, share: &[Due]| {
        share.iter().try_for_each(|due| writer.flush_log(&due.log, due.keep, &|| Urgency::Now))
    };
    let Some((writer, share)) = work.pop() else { return Ok(()) };
    thread::scope(|scope| {
        let others: Vec<_> = work
            .into_iter()
            .map(|(writer, share)| {
                thread::Builder::new()
                    .name("flusher".into())
                    .spawn_scoped(scope, move || flush(writer, &share))
            })
            .collect();
        let mut errors: Vec<io::Error> = flush(writer, &share).err().into_iter().collect();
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

#[cfg(test)]
mod tests {
    use std::{
        num::NonZeroUsize,
        panic::{AssertUnwindSafe, catch_unwind},
        path::Path,
        sync::mpsc,
    };

    use ottla_records::{BatchBuilder, BatchHeader, LeaderEpoch, LogId, NewRecord, Offset, TimestampMs};
    use ottla_storage::{Access, Disk, FileKind, LogSettings, ManualClock};
    use ottla_storage_files::wal::{FileHeader, WalFile};
    use ottla_testing_internal::{FailingDisk, Failure, SimDisk};

    use super::*;
    use crate::{
        log::{LogView, Readers},
        segment::SegmentFiles,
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
        view.push(
            TailEntry {
                base: Offset(0),
                next: Offset(1),
                epoch: LeaderEpoch(0),
                max_timestamp: TimestampMs(1),
                len: bytes.len() as u32,
                bytes: Some(bytes),
                wal: Arc::new(WalFile { file: wal, header, number: 1 }),
                at: 0,
                crc: 0,
            },
            TimestampMs::NONE,
        );
        let readers = Arc::new(Readers::new(
            files.clone(),
            Arc::new(ManualClock::at(0)),
            Arc::default(),
            Default::default(),
        ));
        let log = Arc::new(LocalLog::new(id, view, LogSettings::default(), readers));
        let writer = SegmentWriter::new(files.clone(), Arc::new(PaddedLogs::new(0)), u64::MAX);
        (log, RunWriter { queues: Arc::default(), files, writer, run_bytes: 1 })
    }

    #[test]
    fn a_flushed_log_gives_back_the_memory_of_its_tail() {
        let root = Path::new("/logs");
        let (log, mut writer) = log_with_a_batch(&SimDisk::recording(root), root, LOG);
        let before = log.memory().state;
        let first = log.view(|view| view.tail[0].clone());
        let header = BatchHeader::parse(first.bytes.as_ref().unwrap()).unwrap();
        for base in 1..500 {
            let entry = TailEntry { base: Offset(base), next: Offset(base + 1), ..first.clone() };
            log.state.append(entry, &header, None, TimestampMs::NONE);
        }
        writer.flush_log(&log, 0, &|| Urgency::NONE).unwrap();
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
        let queues = writer.queues.clone();
        disk.hold_writes(&root.join("1"));
        thread::scope(|scope| {
            let run = scope.spawn(|| writer.flush_log(&log, 0, &|| Urgency::NONE));
            while !disk.holds_a_write() {
                thread::yield_now();
            }
            queues.checkpoint.take_dirty();
            assert_eq!(log.view(|view| view.flushed_end), Offset(0));
            disk.release_writes();
            run.join().unwrap().unwrap();
        });
        let dirty = queues.checkpoint.take_dirty();
        assert_eq!(log.view(|view| view.flushed_end), Offset(1));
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
        let queues = writer.queues.clone();
        let (tell, seen_empty) = mpsc::channel();
        disk.hold_writes(&root.join("1"));
        thread::scope(|scope| {
            scope.spawn(|| writer.flush_log(&log, 0, &|| Urgency::NONE).unwrap());
            while !disk.holds_a_write() {
                thread::yield_now();
            }
            queues.checkpoint.take_dirty();
            // The log's lock stops the writer after it has marked the segment. The queue's lock then stops it
            // before it marks the log.
            let marks = log.view(|_| {
                disk.release_writes();
                while queues.checkpoint.dirty.lock().segments.is_empty() {
                    thread::yield_now();
                }
                queues.checkpoint.dirty.lock()
            });
            scope.spawn(|| {
                while !log.view(|view| view.tail.is_empty()) {
                    thread::yield_now();
                }
                tell.send(()).unwrap();
            });
            let is_empty = seen_empty.recv_timeout(Duration::from_millis(200)).is_ok();
            assert!(!is_empty || marks.logs.contains_key(&LOG), "a checkpoint would miss the batch");
        });
        assert!(queues.checkpoint.take_dirty().logs.contains_key(&LOG));
    }

    /// A full disk at the first writer must not hide a fatal error at the second. Otherwise the flusher
    /// continues, and the next sync does not report the lost bytes.
    #[test]
    fn an_error_that_ends_the_store_wins_over_one_that_passes() {
        let root = Path::new("/logs");
        for fatal in [Failure::Broken, Failure::Panic] {
            for (first, second) in [(Failure::Full(1), fatal), (fatal, Failure::Full(1))] {
                let mut writers = Vec::new();
                let mut due = Vec::new();
                for (id, failure) in [(2, first), (1, second)] {
                    let disk = SimDisk::recording(root);
                    let (log, mut writer) = log_with_a_batch(&disk, root, LogId(id));
                    let failing = FailingDisk::new(Arc::new(disk), failure, 0);
                    writer.files =
                        Arc::new(SegmentFiles::new(Arc::new(failing), root.into(), NonZeroUsize::MIN));
                    writers.push(writer);
                    due.push(Due::new(&log, 0));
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
        writer.flush_log(&log, 0, &|| Urgency::NONE).unwrap();
        let dirty = writer.queues.checkpoint.take_dirty();
        assert!(dirty.root && dirty.dirs.contains(&LOG));
    }
}
