//! The remover: deletes the files of deleted logs and expired segments, and frees their space in small steps.
//!
//! It has its own thread, because deleting files can take long. The checkpointer must meanwhile prepare WAL files.
//! Otherwise, deleting a topic with many partitions would stall all producers.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use ottla_storage::{DiskFile, Log};
use ottla_storage_files::{disk::is_full, faults::Faults};
use parking_lot::MutexGuard;

use super::freeing::Freeing;
use crate::{
    log::Logs,
    schedule::{Cost, Urgency},
    segment::SegmentFiles,
    wal::Ring,
    work_queues::{Removals, RemovalsState},
};

/// With this many bytes left to free, space is more urgent than disk time.
const URGENT_BYTES: u64 = 2 << 30;
/// How long the remover waits before it checks files in use again, or a disk that was full.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// How many deleted logs share one sync.
const LOGS_AT_ONCE: usize = 64;

/// The remover thread.
pub(crate) struct Remover {
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) logs: Logs,
    pub(crate) removals: Arc<Removals>,
    pub(crate) ring: Arc<Ring>,
    pub(crate) faults: Faults,
    /// Removed files that still occupy disk space.
    pub(crate) freeing: Freeing,
}

impl Remover {
    /// Runs until it is told to stop, or until the disk fails.
    pub(crate) fn run(mut self) {
        while self.faults.first().is_none() {
            let pause = match (self.free_piece(), self.freeing.is_empty()) {
                (true, _) => Some(Duration::ZERO),
                (false, false) => Some(RETRY_PAUSE),
                (false, true) => None,
            };
            if !self.wait(pause) {
                return;
            }
            match self.remove_some() {
                Ok(()) => {}
                Err(error) if is_full(&error) => {
                    self.freeing.finish();
                    self.pause();
                }
                Err(error) => {
                    self.faults.report(&format!("removing old files failed: {error}"));
                    self.ring.stop();
                }
            }
        }
    }

    /// Frees one piece. Returns `false` if no file can be freed now.
    fn free_piece(&mut self) -> bool {
        let urgency = if self.freeing.bytes() < URGENT_BYTES { Urgency::NONE } else { Urgency::Now };
        !self.freeing.is_empty() && self.freeing.step(self.files.scheduler.pace(Cost::OPERATION, urgency))
    }

    /// Adds a removed file, and frees older ones if too many are open.
    fn add(&mut self, file: Arc<dyn DiskFile>) {
        self.freeing.add(file);
        while self.freeing.is_full(self.files.direct_max()) {
            if self.removals.is_urgent() {
                return self.freeing.finish();
            }
            if !self.free_piece() {
                return;
            }
        }
    }

    /// Waits for work, for at most this long. Returns `false` when the remover must stop.
    fn wait(&mut self, at_most: Option<Duration>) -> bool {
        let mut state = self.removals.state.lock();
        state.unfreed_bytes = self.freeing.bytes();
        let is_idle = state.logs.is_empty()
            && state.segments.is_empty()
            && (state.sealed.is_empty() || state.is_sealed_pinned)
            && state.files.is_empty()
            && !state.hurry
            && !state.stop;
        match at_most {
            Some(at_most) if is_idle => drop(self.removals.wake.wait_for(&mut state, at_most)),
            None if is_idle => self.removals.wake.wait(&mut state),
            _ => {}
        }
        let hurry = state.hurry;
        let stop = state.stop;
        // The queued segments can only be freed in the next round.
        state.hurry &= !state.segments.is_empty() || !state.sealed.is_empty();
        // Network threads need the lock to delete a log, and freeing space takes long.
        drop(state);
        if hurry {
            self.freeing.finish();
        }
        !stop
    }

    /// Records that queued files of this length are now being freed.
    fn dequeued(&self, bytes: u64) -> MutexGuard<'_, RemovalsState> {
        let mut state = self.removals.state.lock();
        state.queued_bytes -= bytes;
        state.unfreed_bytes = self.freeing.bytes();
        state
    }

    fn pause(&self) {
        let mut state = self.removals.state.lock();
        if !state.stop {
            self.removals.wake.wait_for(&mut state, RETRY_PAUSE);
        }
    }

    /// Removes expired segments and some of the deleted logs. After an error, the next call tries the same
    /// ones again.
    fn remove_some(&mut self) -> io::Result<()> {
        let files = std::mem::take(&mut self.removals.state.lock().files);
        for (file, len) in files {
            self.add(file);
            drop(self.dequeued(len));
        }
        loop {
            let Some((segment, bytes)) = self.removals.state.lock().segments.front().cloned() else { break };
            self.files.clone().remove(segment.log(), segment.base(), &mut |file| self.add(file))?;
            self.dequeued(bytes).segments.pop_front();
        }
        let sealed = {
            let state = self.removals.state.lock();
            if state.is_sealed_pinned { VecDeque::new() } else { state.sealed.clone() }
        };
        for (name, len) in sealed {
            self.files.sealed.remove(name)?.into_iter().for_each(|file| self.add(file));
            self.dequeued(len).sealed.pop_front();
        }
        let logs: Vec<_> = self.removals.state.lock().logs.iter().take(LOGS_AT_ONCE).cloned().collect();
        if logs.is_empty() {
            return Ok(());
        }
        for log in &logs {
            // Wait for a write in progress. Later writers find that the log is deleted. Release the lock at once, or the
            // flusher and all producers could wait for the removal.
            drop(log.write_lock());
            self.files.clone().remove_log(log.id(), &mut |file| self.add(file))?;
            // In this order, the limit for the whole disk always knows that these bytes will be free.
            self.removals.state.lock().unfreed_bytes = self.freeing.bytes();
            self.logs.lock().remove(&log.id());
        }
        self.files.disk().sync_dir(self.files.root())?;
        let mut state = self.removals.state.lock();
        state.logs.drain(..logs.len());
        state.gone.extend(logs.iter().map(|log| log.id()));
        drop(state);
        self.ring.wake();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        num::NonZeroUsize,
        path::Path,
        sync::{
            atomic::{AtomicBool, Ordering},
            mpsc,
        },
        thread,
    };

    use ottla_records::{LogId, Offset};
    use ottla_storage::{Access, Disk, FileKind, LogSettings, ManualClock, SeededRandom};
    use ottla_storage_files::segment::Part;
    use ottla_testing_internal::SimDisk;

    use super::*;
    use crate::{
        closing_file::ClosingFile,
        log::{LocalLog, LogView, Readers},
        wal::RingLengths,
        work_queues::removals::SPACE_PAUSES,
    };

    fn remover() -> Remover {
        remover_on(&SimDisk::recording(Path::new("/data")))
    }

    fn remover_on(disk: &SimDisk) -> Remover {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let ring = Ring::new(
            disk.clone(),
            "/data/wal".into(),
            Arc::new(SeededRandom::new(1)),
            RingLengths { file_len: 0, max_bytes: 0 },
            Arc::default(),
            (Vec::new(), Vec::new()),
        );
        Remover {
            files: Arc::new(SegmentFiles::new(disk.clone(), "/data/logs".into(), NonZeroUsize::MIN)),
            logs: Logs::default(),
            removals: Arc::default(),
            ring: Arc::new(ring),
            faults: Faults::new(Arc::new(|_| {})),
            freeing: Freeing::default(),
        }
    }

    /// Otherwise the remover could wait for a descriptor that only it can free.
    #[test]
    fn removed_files_stay_within_the_limit_of_open_files() {
        let mut remover = remover();
        for number in 0..300 {
            let path = Path::new("/data").join(number.to_string());
            remover.add(remover.files.disk().open(&path, Access::CreateNew, FileKind::Cached).unwrap());
            assert!(!remover.freeing.is_full(1) && !remover.freeing.is_empty());
        }
    }

    #[test]
    fn the_cleaner_waits_for_the_space_of_replaced_files() {
        for (wanted, is_read, expected) in [
            (0, false, (true, 0)),
            (100, false, (true, 2)),
            (101, false, (false, 0)),
            (100, true, (false, SPACE_PAUSES)),
        ] {
            let mut remover = remover();
            let file = remover
                .files
                .disk()
                .open(Path::new("/data/old"), Access::CreateNew, FileKind::Cached)
                .unwrap();
            file.set_len(100).unwrap();
            let removals = remover.removals.clone();
            let open = Arc::downgrade(&file);
            let _reader = is_read.then(|| file.clone());
            removals.free([file].into_iter());
            let mut pauses = 0;
            let pause = || {
                pauses += 1;
                remover.wait(Some(Duration::ZERO));
                remover.remove_some()
            };
            let space = || Ok((if open.strong_count() == 0 { 100 } else { 0 }, 1000));
            let has_space = removals.make_space(|_| wanted, pause, space).unwrap();
            assert_eq!((has_space, pauses), expected);
        }
    }

    /// The flusher may have picked the log just before its deletion. If the flusher waits, producers wait too.
    #[test]
    fn a_slow_removal_does_not_block_a_writer_of_its_log() {
        let disk = SimDisk::recording(Path::new("/data"));
        let mut remover = remover_on(&disk);
        let id = LogId(1);
        let readers = Arc::new(Readers::new(
            remover.files.clone(),
            Arc::new(ManualClock::at(0)),
            Arc::default(),
            Default::default(),
        ));
        let log = Arc::new(LocalLog::new(id, LogView::empty(Offset(0)), LogSettings::default(), readers));
        for dir in [remover.files.root(), &remover.files.dir(id)] {
            disk.create_dir(dir).unwrap();
        }
        disk.open(&remover.files.path(id, Offset(0), Part::Log), Access::CreateNew, FileKind::Cached)
            .unwrap();
        log.delete();
        remover.removals.remove_log(log.clone());
        disk.hold_removals();
        let (locked, is_locked) = mpsc::channel();
        thread::scope(|scope| {
            let removing = scope.spawn(|| remover.remove_some().unwrap());
            while !disk.holds_a_write() {
                assert!(!removing.is_finished());
                thread::yield_now();
            }
            scope.spawn(|| {
                drop(log.write_lock());
                locked.send(()).unwrap();
            });
            let outcome = is_locked.recv_timeout(Duration::from_secs(30));
            disk.release_removals();
            outcome.unwrap();
        });
    }

    /// On a full disk, the remover may free gigabytes at once. A network thread that deletes a log must not
    /// wait for that.
    #[test]
    fn a_log_can_be_deleted_while_space_is_freed_in_a_hurry() {
        let mut remover = remover();
        let removals = remover.removals.clone();
        let was_free = Arc::new(AtomicBool::new(false));
        let closed = {
            let removals = removals.clone();
            let was_free = was_free.clone();
            move || was_free.store(removals.state.try_lock().is_some(), Ordering::SeqCst)
        };
        remover.freeing.add(Arc::new(ClosingFile(closed)));
        removals.hurry();
        assert!(remover.wait(None));
        assert!(remover.freeing.is_empty() && was_free.load(Ordering::SeqCst));
    }
}
