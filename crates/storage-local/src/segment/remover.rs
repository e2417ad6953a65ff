//! The remover: deletes the files of deleted logs and expired segments, and frees their space in small steps.
//!
//! It has its own thread, because deleting files can take long. The keeper must meanwhile prepare WAL files.
//! Otherwise, deleting a topic with many partitions would stall all producers.

use std::{
    collections::{HashMap, VecDeque},
    io,
    sync::Arc,
    time::Duration,
};

use ottla_records::LogId;
use ottla_storage::{Disk, DiskFile, Log};
use parking_lot::{Condvar, Mutex};

use crate::{
    faults::Faults,
    full_disk::is_full,
    log::LocalLog,
    segment::{Segment, files::SegmentFiles, freeing::Freeing},
    wal::ring::Ring,
};

/// How long the remover leaves the disk to others after each freed piece.
const FREEING_PAUSE: Duration = Duration::from_millis(3);
/// The same for each freed MiB, while less than [`SMALL_BACKLOG`] bytes wait.
const RELAXED_PAUSE: Duration = Duration::from_millis(10);
const SMALL_BACKLOG: u64 = 256 << 20;
/// How long the remover waits before it checks files in use again, or a disk that was full.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// How many deleted logs share one sync.
const LOGS_AT_ONCE: usize = 64;

/// The remover's work queue, and its results.
#[derive(Debug, Default)]
pub(crate) struct Removals {
    state: Mutex<RemovalsState>,
    wake: Condvar,
}

#[derive(Debug, Default)]
struct RemovalsState {
    logs: VecDeque<Arc<LocalLog>>,
    segments: VecDeque<Arc<Segment>>,
    /// Files that have lost their names.
    files: Vec<Arc<dyn DiskFile>>,
    /// The length of the queued segments in bytes.
    queued_bytes: u64,
    /// Bytes of removed files that still occupy disk space.
    unfreed_bytes: u64,
    gone: Vec<LogId>,
    /// Whether the disk is full. Then all space is freed at once, whatever this costs.
    hurry: bool,
    stop: bool,
}

impl Removals {
    /// Queues a deleted log whose files must be removed. Nothing may be appended to it any more.
    pub(crate) fn remove_log(&self, log: Arc<LocalLog>) {
        self.state.lock().logs.push_back(log);
        self.wake.notify_one();
    }

    /// Queues segments whose files must be removed. No reader may be able to find them any more.
    pub(crate) fn remove_segments(&self, segments: Vec<Arc<Segment>>) {
        let mut state = self.state.lock();
        state.queued_bytes += segments.iter().map(|segment| segment.len()).sum::<u64>();
        state.segments.extend(segments);
        self.wake.notify_one();
    }

    /// Queues files that have lost their names, so that their space is freed.
    pub(crate) fn free(&self, files: impl Iterator<Item = Arc<dyn DiskFile>>) {
        self.state.lock().files.extend(files);
        self.wake.notify_one();
    }

    /// How many bytes of removed segments still occupy disk space.
    pub(crate) fn unfreed_bytes(&self) -> u64 {
        let state = self.state.lock();
        state.queued_bytes + state.unfreed_bytes
    }

    /// Returns the deleted logs whose removal became durable since the last call.
    pub(crate) fn take_gone(&self) -> Vec<LogId> {
        std::mem::take(&mut self.state.lock().gone)
    }

    /// Makes the remover free all space at once.
    pub(crate) fn hurry(&self) {
        self.state.lock().hurry = true;
        self.wake.notify_one();
    }

    /// Stops the remover. The next start removes what is left.
    pub(crate) fn stop(&self) {
        self.state.lock().stop = true;
        self.wake.notify_one();
    }
}

/// The remover thread.
pub(crate) struct Remover {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) logs: Arc<Mutex<HashMap<LogId, Arc<LocalLog>>>>,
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
            let backlog = self.freeing.bytes();
            let pause = match (self.freeing.step(), self.freeing.is_empty()) {
                (true, _) if backlog < SMALL_BACKLOG => {
                    Some(FREEING_PAUSE.max(RELAXED_PAUSE * ((backlog - self.freeing.bytes()) >> 20) as u32))
                }
                (true, _) => Some(FREEING_PAUSE),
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

    /// Waits for work, for at most this long. Returns `false` when the remover must stop.
    fn wait(&mut self, at_most: Option<Duration>) -> bool {
        let mut state = self.removals.state.lock();
        state.unfreed_bytes = self.freeing.bytes();
        let is_idle = state.logs.is_empty()
            && state.segments.is_empty()
            && state.files.is_empty()
            && !state.hurry
            && !state.stop;
        match at_most {
            Some(at_most) if is_idle => drop(self.removals.wake.wait_for(&mut state, at_most)),
            None if is_idle => self.removals.wake.wait(&mut state),
            _ => {}
        }
        let (hurry, stop) = (std::mem::take(&mut state.hurry), state.stop);
        // Network threads need the lock to delete a log, and freeing space takes long.
        drop(state);
        if hurry {
            self.freeing.finish();
        }
        !stop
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
        files.into_iter().for_each(|file| self.freeing.add(file));
        loop {
            let Some(segment) = self.removals.state.lock().segments.front().cloned() else { break };
            self.files.remove(segment.log(), segment.base(), &mut |file| self.freeing.add(file))?;
            let mut state = self.removals.state.lock();
            state.segments.pop_front();
            state.queued_bytes -= segment.len();
            state.unfreed_bytes = self.freeing.bytes();
        }
        let logs: Vec<_> = self.removals.state.lock().logs.iter().take(LOGS_AT_ONCE).cloned().collect();
        if logs.is_empty() {
            return Ok(());
        }
        for log in &logs {
            self.logs.lock().remove(&log.id());
            let _files = log.lock_files();
            self.files.remove_log(log.id(), &mut |file| self.freeing.add(file))?;
        }
        self.disk.sync_dir(self.files.root())?;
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
        sync::atomic::{AtomicBool, Ordering},
    };

    use ottla_storage::SeededRandom;
    use ottla_testing_internal::SimDisk;

    use super::*;
    use crate::{closing_file::ClosingFile, wal::ring::RingLengths};

    /// On a full disk, the remover may free gigabytes at once. A network thread that deletes a log must not
    /// wait for that.
    #[test]
    fn a_log_can_be_deleted_while_space_is_freed_in_a_hurry() {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::recording(Path::new("/data")));
        let ring = Ring::new(
            disk.clone(),
            "/data/wal".into(),
            Arc::new(SeededRandom::new(1)),
            RingLengths { file_len: 0, max_bytes: 0 },
            Arc::default(),
            (Vec::new(), Vec::new()),
        );
        let (removals, was_free) = (Arc::new(Removals::default()), Arc::new(AtomicBool::new(false)));
        let mut remover = Remover {
            files: Arc::new(SegmentFiles::new(disk.clone(), "/data/logs".into(), NonZeroUsize::MIN)),
            disk,
            logs: Arc::default(),
            removals: removals.clone(),
            ring: Arc::new(ring),
            faults: Faults::new(Arc::new(|_| {})),
            freeing: Freeing::default(),
        };
        let closed = {
            let (removals, was_free) = (removals.clone(), was_free.clone());
            move || was_free.store(removals.state.try_lock().is_some(), Ordering::SeqCst)
        };
        remover.freeing.add(Arc::new(ClosingFile(closed)));
        removals.hurry();
        assert!(remover.wait(None));
        assert!(remover.freeing.is_empty() && was_free.load(Ordering::SeqCst));
    }
}
