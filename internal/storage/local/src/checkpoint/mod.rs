//! The checkpointer: prepares WAL files, and writes checkpoints so that used WAL files become free. It also tells
//! other threads when they have work: retention, which deletes old records, and the WAL thread, which expires
//! producers.
//!
//! # When a WAL file may be reused
//!
//! All of these must hold. [`Checkpointer::checkpoint`] frees the file, and the ring then waits for its last `Arc`.
//!
//! 1. A newer file is active.
//! 2. Each of its batches is in a synced segment, or deleted.
//! 3. A durable checkpoint says that replay begins with a later file.
//! 4. No reader uses it.
//! 5. No backup is copying it. A backup loses that right if the disk is nearly full, or the ring is half full.
//!
//! Three kinds of files are deleted instead of reused: the short first file, the file of one large record, and a sealed file. A file is
//! sealed if the flusher has left batches in it for later. The remover deletes it when no checkpoint lists it and no backup needs it.

mod backup_hold;
mod deleted_logs;
mod erasure;
mod memory;
mod schedule;
mod sealing;
mod segment_sync;
mod writer;

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use ottla_storage::{
    Clock, IoPermission,
    conditions::{Case, Conditions, catalogue::DISK_UNRELIABLE},
};
use ottla_storage_files::{data_dir::ClockFile, disk::is_full, faults::Faults};

pub use self::deleted_logs::GoneHandler;
pub(crate) use self::{
    backup_hold::BackupHold, deleted_logs::DeletedLogs, erasure::Erasure, memory::MemoryTrimmer,
    schedule::CheckpointSchedule, writer::CheckpointWriter,
};
use crate::{
    commit::{Control, DurableEnd, WalInbox},
    maintenance::ScrubState,
    schedule::Urgency,
    segment::SegmentFiles,
    wal::{Pressure, Ring},
    work_queues::{RetentionSchedule, WorkQueues},
};

/// How long the checkpointer sleeps if nothing wakes it.
const TICK: Duration = Duration::from_millis(50);
/// The same for its helper during a checkpoint that is not paced.
const GROWTH_TICK: Duration = Duration::from_millis(2);
/// How long records stay unsynced with `durability = "os"` at most. Linux writes them after this time anyway.
pub(crate) const WAL_SYNC_INTERVAL: Duration = Duration::from_secs(30);

/// The checkpointer thread.
pub(crate) struct Checkpointer {
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) queues: Arc<WorkQueues>,
    pub(crate) ring: Arc<Ring>,
    pub(crate) inbox: Arc<WalInbox>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) clock_file: Option<ClockFile>,
    pub(crate) faults: Faults,
    pub(crate) conditions: Conditions,
    /// Set when the checkpointer must write the last checkpoint and end.
    pub(crate) stop: Arc<AtomicBool>,
    pub(crate) schedule: CheckpointSchedule,
    pub(crate) writer: CheckpointWriter,
    pub(crate) retention_schedule: RetentionSchedule,
    pub(crate) deleted_logs: DeletedLogs,
    pub(crate) erasure: Erasure,
    pub(crate) backup_hold: BackupHold,
    pub(crate) memory: MemoryTrimmer,
    pub(crate) durable_end: Arc<DurableEnd>,
    /// When the WAL thread must next sync a buffered file.
    pub(crate) wal_sync_due: Duration,
    pub(crate) scrub: Arc<ScrubState>,
    /// Whether a test wants the newest records sealed.
    pub(crate) seals_all: bool,
}

impl Checkpointer {
    /// Runs until it is told to stop, or until the disk fails.
    pub(crate) fn run(mut self) {
        loop {
            if self.faults.first().is_some() {
                self.ring.stop();
                return;
            }
            let stop = self.stop.load(Ordering::Acquire);
            let done = if stop { self.finish() } else { self.tick() };
            match done {
                Ok(()) if stop => return,
                Ok(()) => self.ring.wait(TICK),
                Err(error) if is_full(&error) => {
                    self.queues.removals.hurry();
                    self.ring.disk_is_full();
                    if stop {
                        return;
                    }
                    self.ring.wait(TICK);
                }
                Err(error) => {
                    self.faults.report(&format!("maintaining the data directory failed: {error}"));
                    self.ring.stop();
                    return;
                }
            }
        }
    }

    fn finish(&mut self) -> io::Result<()> {
        self.durable_end.save(self.clock.monotonic(), true)?;
        self.clock_file.as_mut().map_or(Ok(()), ClockFile::store)?;
        self.writer.write_last(self.first_needed())
    }

    fn tick(&mut self) -> io::Result<()> {
        let now = self.clock.monotonic();
        self.backup_hold.release_if_due(&self.ring);
        self.durable_end.save(now, false)?;
        self.clock_file.as_mut().map_or(Ok(()), ClockFile::keep)?;
        if now >= self.wal_sync_due {
            self.wal_sync_due = now + WAL_SYNC_INTERVAL;
            self.inbox.send(Control::Sync);
        }
        // Sealing takes files out of the ring, and a new log start needs one. Batches that are still queued must not get it.
        let lacks_file = self.is_full_with_sealed_files()
            && self.ring.pressure().disk_full
            && !self.files.scheduler.is_saturated();
        self.ring.grow(lacks_file.then_some(IoPermission::UseSortingReserve))?;
        let removed = self.queues.removals.take_gone();
        let pressure = self.ring.pressure();
        if !removed.is_empty() {
            self.files.sealed.note_deletion();
        }
        self.deleted_logs.add(removed, pressure.active);
        if self.deleted_logs.need_next_file(&pressure, now) {
            self.inbox.send(Control::NextFile);
        }
        // Use the flush that the arena has needed anyway. A further one would write short runs.
        let flushed = self.queues.flush.wanted_before();
        if flushed > self.first_needed() {
            self.schedule.request_if_due(flushed, now);
        }
        self.schedule.update(&pressure, self.deleted_logs.need_checkpoint(pressure.active), now);
        self.schedule.limit_bypassed(self.queues.checkpoint.bypassed_bytes(), &pressure, now);
        let first_needed = self.first_needed();
        if first_needed > self.writer.checkpoints.current().replay_from {
            self.schedule.request_if_due(first_needed, now);
        }
        if self.queues.checkpoint.take_wanted() {
            self.schedule.request(pressure.active);
        }
        self.replace_damaged_files(pressure.active);
        // Retention runs before the checkpoint: on a full disk, deleting old segments may make space for it.
        self.retention_schedule.run(&self.queues.retention, now);
        let request = self.queues.checkpoint.request.lock().take();
        if let Some(request) = request {
            self.checkpoint(request.sequence.max(self.first_needed()), now)?;
            (request.then)(&self.writer.checkpoints);
        }
        self.release_sealed_files(&pressure, now)?;
        if self.seals_all {
            self.seal_newest_records(&pressure);
        }
        if let Some(sequence) = self.schedule.next(now)
            && self.queues.flush.flush_before(sequence)
        {
            self.checkpoint(sequence, now)?;
        }
        self.memory.run(now);
        self.erasure.run(&self.ring, &self.inbox, &mut self.schedule, self.durable_end.lsn(), now)
    }

    fn is_full_with_sealed_files(&self) -> bool {
        self.files.sealed.space.is_full() && !self.files.sealed.list().is_empty()
    }

    /// Arranges a checkpoint if sealed files may have become free.
    fn release_sealed_files(&mut self, pressure: &Pressure, now: Duration) -> io::Result<()> {
        let sealed = &self.files.sealed;
        let sequence = self.first_needed();
        if !sealed.is_release_due.load(Ordering::Acquire) || sealed.list().is_empty() {
            return Ok(());
        }
        // On a full disk, the scheduled checkpoint may wait for a flush that needs the space of these files.
        if (pressure.disk_full || sealed.space.is_urgent()) && self.schedule.may_try(now) {
            return self.checkpoint(sequence, now);
        }
        self.schedule.request_if_due(sequence, now);
        Ok(())
    }

    /// Passes the sealed files that the checkpoint no longer lists to the remover.
    fn remove_released_files(&self) {
        let sealing = self.files.sealed.sealing.lock();
        self.queues
            .removals
            .remove_sealed(self.files.sealed.release(&self.writer.checkpoints.current().sealed));
        drop(sealing);
        if self.files.sealed.space.is_urgent() {
            self.queues.removals.hurry();
            self.queues.flush.check_now();
            // The limit for the whole disk may need no more sorting.
            self.queues.retention.check_disk();
        }
    }

    fn seal_newest_records(&mut self, pressure: &Pressure) {
        if pressure.live_files > 1 {
            self.schedule.request(pressure.active);
        } else if self
            .ring
            .live_files()
            .last()
            .is_some_and(|(_, active)| active.first_lsn < self.durable_end.lsn())
        {
            self.inbox.send(Control::NextFile);
        }
    }

    /// Requests a checkpoint if that ends damage in the WAL, or in the checkpoint itself.
    fn replace_damaged_files(&mut self, active: u64) {
        let first_needed = self.first_needed();
        if (first_needed + 1..=active).contains(&self.scrub.free_wal_before.load(Ordering::Acquire)) {
            self.schedule.request(active);
        }
        if self.scrub.is_checkpoint_due.swap(false, Ordering::AcqRel)
            && let Err(cause) = self.writer.checkpoints.verify()
        {
            self.conditions.raise(&DISK_UNRELIABLE, Case::new("checkpoint", &cause));
            self.schedule.request(first_needed);
        }
    }

    /// The sequence of the first WAL file that a start needs, or 0 if no file was ever used. The checkpoint must name even
    /// the very first file: a quiet broker has all its records there, and a start would not notice the file's loss.
    fn first_needed(&self) -> u64 {
        let after_sealed = self.files.sealed.list().last().map_or(0, |last| last.sequence + 1);
        let replay_from = self.writer.checkpoints.current().replay_from;
        replay_from.max(self.ring.pressure().active.min(1)).max(after_sealed)
    }

    /// Writes a checkpoint, and frees the WAL files before the one with this sequence. Everything in them
    /// must be in segments, or postponed.
    fn checkpoint(&mut self, sequence: u64, now: Duration) -> io::Result<()> {
        let was_release_due = self.files.sealed.is_release_due.swap(false, Ordering::AcqRel);
        let permission = self.is_full_with_sealed_files().then_some(IoPermission::UseSortingReserve);
        // Syncing many files takes long, so a helper prepares WAL files and runs the timers meanwhile.
        let ring = &self.ring;
        let is_done = AtomicBool::new(false);
        // If space is short, the sorter waits until this checkpoint has released sealed files.
        let headroom = || if self.files.sealed.space.is_urgent() { 0 } else { ring.headroom() };
        let written = thread::scope(|scope| {
            let growing = thread::Builder::new().name("checkpointer".into()).spawn_scoped(scope, || {
                while !is_done.load(Ordering::Acquire) && !ring.is_stopped() {
                    ring.grow(None)?;
                    let now = self.clock.monotonic();
                    self.durable_end.save(now, false)?;
                    self.retention_schedule.run(&self.queues.retention, now);
                    // The checkpoint may have ended meanwhile, and its wake-up is then lost.
                    if !is_done.load(Ordering::Acquire) {
                        ring.wait(if self.files.scheduler.paces(Urgency::NONE) { TICK } else { GROWTH_TICK });
                    }
                }
                Ok(())
            });
            let written = catch_unwind(AssertUnwindSafe(|| {
                self.writer.seal_before(sequence, permission)?;
                self.writer.write(sequence, false, &headroom)
            }));
            is_done.store(true, Ordering::Release);
            ring.wake();
            // If the system has no thread left, the ring only grows later.
            let grown: thread::Result<io::Result<()>> = growing.map_or(Ok(Ok(())), |thread| thread.join());
            grown.and_then(|grown| Ok(grown.and(written?))).unwrap_or_else(|panic| resume_unwind(panic))
        });
        let found_full = written.as_ref().is_err_and(is_full);
        self.schedule.record_attempt(now, found_full);
        if found_full {
            self.files.sealed.is_release_due.fetch_or(was_release_due, Ordering::AcqRel);
            self.queues.retention.check_all();
        }
        written?;
        self.ring.remove_sealed(|sequence| self.files.sealed.get(sequence).is_some());
        self.backup_hold.extend(&self.ring, &self.queues.removals, sequence);
        self.ring.free_before(sequence);
        self.remove_released_files();
        self.deleted_logs.release(sequence);
        let is_limited = self.files.scheduler.is_limited();
        self.schedule.complete(sequence, self.clock.monotonic(), self.writer.changed_logs, is_limited);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{num::NonZeroUsize, path::Path, sync::atomic::AtomicI64};

    use ottla_storage::{Access, Disk, FileKind, ManualClock, SeededRandom};
    use ottla_storage_files::{
        checkpoint::Checkpoints,
        wal::{self, FILE_LEN, FileHeader, WalFile},
    };
    use ottla_testing_internal::{FailingDisk, Failure, SimDisk};

    use super::*;
    use crate::{
        flush::{Flusher, Sorter},
        log::Logs,
        wal::{Arena, RingLengths},
        work_queues::Dirty,
    };

    const ROOT: &str = "/data";

    /// Creates a checkpointer for an empty data directory, without the other threads. `checkpoints` and `retention`
    /// are the intervals of these tasks.
    fn checkpointer(disk: Arc<dyn Disk>, checkpoints: Duration, retention: Duration) -> Checkpointer {
        let root = Path::new(ROOT);
        for dir in ["logs", "wal", "checkpoint"] {
            disk.create_dir(&root.join(dir)).unwrap();
        }
        let files = Arc::new(SegmentFiles::new(disk.clone(), root.join("logs"), NonZeroUsize::MIN));
        let inbox = Arc::new(WalInbox::default());
        let queues = Arc::new(WorkQueues::default());
        let ring = Ring::new(
            disk.clone(),
            root.join("wal"),
            Arc::new(SeededRandom::new(1)),
            RingLengths { file_len: FILE_LEN, max_bytes: 0 },
            inbox.wakeup.clone(),
            (Vec::new(), Vec::new()),
        );
        Checkpointer {
            files: files.clone(),
            queues: queues.clone(),
            durable_end: Arc::new(DurableEnd::open(disk.clone(), root, 0).unwrap()),
            backup_hold: BackupHold::new(disk.clone(), root.join("wal")),
            wal_sync_due: Duration::MAX,
            clock_file: None,
            erasure: Erasure::new(Duration::MAX, Duration::ZERO),
            scrub: Arc::default(),
            seals_all: false,
            conditions: Conditions::new(Arc::new(ManualClock::at(0))),
            ring: Arc::new(ring),
            clock: Arc::new(ManualClock::at(0)),
            faults: Faults::new(Arc::new(|_| {})),
            stop: Arc::default(),
            schedule: CheckpointSchedule::new(checkpoints, FILE_LEN),
            writer: CheckpointWriter {
                checkpoints: Checkpoints::load(disk, root.join("checkpoint")).unwrap(),
                files: files.clone(),

                queues: queues.clone(),
                inbox: inbox.clone(),
                logs: Logs::default(),
                unknown: Arc::default(),
                epoch: 0,
                unsaved: Dirty::default(),
                changed_logs: 0,
            },
            retention_schedule: RetentionSchedule::new(retention, false),
            deleted_logs: DeletedLogs::new([], 0, Box::new(|_| {})),
            memory: MemoryTrimmer::new(
                Arena::new(1 << 20),
                inbox.clone(),
                Arc::new(AtomicI64::new(i64::MAX)),
            ),
            inbox,
        }
    }

    /// On a full disk with two WAL files in use, a log start needs a third file. The checkpointer must free one, or
    /// retention can free nothing.
    #[test]
    fn a_full_disk_has_older_wal_files_used_again() {
        let disk = SimDisk::recording(Path::new(ROOT));
        let mut checkpointer = checkpointer(Arc::new(disk.clone()), Duration::ZERO, Duration::ZERO);
        let wal = Path::new(ROOT).join("wal");
        let in_use = |sequence| {
            let file = disk.open(&wal::path(&wal, sequence), Access::CreateNew, FileKind::Durable).unwrap();
            let header =
                FileHeader { sequence, salt: 0, file_len: FILE_LEN, first_lsn: 1, ..FileHeader::default() };
            Arc::new(WalFile { file, header, number: sequence })
        };
        checkpointer.ring = Arc::new(Ring::new(
            Arc::new(FailingDisk::new(Arc::new(disk.clone()), Failure::Full(u64::MAX), 0)),
            wal.clone(),
            Arc::new(SeededRandom::new(1)),
            RingLengths { file_len: FILE_LEN, max_bytes: 1 << 30 },
            Arc::default(),
            (vec![in_use(1), in_use(2)], Vec::new()),
        ));
        let flusher = Flusher {
            scheduler: Arc::default(),
            clock: Arc::new(ManualClock::at(0)),
            queues: checkpointer.queues.clone(),
            arena: Arena::new(1 << 20),
            ring: checkpointer.ring.clone(),
            faults: checkpointer.faults.clone(),
            full_disk_pause: Duration::ZERO,
            run_bytes: 1,
            writers: Vec::new(),
            sorter: Sorter::new(
                checkpointer.files.clone(),
                checkpointer.ring.clone(),
                Arena::new(1 << 20),
                Arc::new(SeededRandom::new(1)),
                Default::default(),
            ),
        };
        thread::scope(|scope| {
            scope.spawn(|| flusher.run());
            for _ in 0..100 {
                checkpointer.tick().unwrap();
                if checkpointer.ring.pressure().spares > 0 {
                    break;
                }
                checkpointer.ring.wait(TICK);
            }
            checkpointer.queues.flush.stop();
        });
        let pressure = checkpointer.ring.pressure();
        assert_eq!((pressure.live_files, pressure.spares), (1, 1));
    }

    /// A checkpoint that fails on a full disk must not be retried in every round. Otherwise retention, which
    /// frees space, never runs.
    #[test]
    fn retention_goes_on_while_a_checkpoint_finds_the_disk_full() {
        let disk = SimDisk::recording(Path::new(ROOT));
        let failing = FailingDisk::new(Arc::new(disk), Failure::Full(u64::MAX), u64::MAX);
        let checkpoints = Duration::from_secs(1);
        let retention = Duration::from_secs(300);
        let mut checkpointer = checkpointer(Arc::new(failing.clone()), checkpoints, retention);
        checkpointer.schedule.request(0);
        failing.fail_from_now();
        assert!(is_full(&checkpointer.tick().unwrap_err()));
        assert!(checkpointer.queues.retention.has_work(), "retention was not asked for room");
        let before = failing.operations();
        checkpointer.tick().unwrap();
        assert_eq!(failing.operations(), before, "the checkpoint was tried again at once");
    }
}
