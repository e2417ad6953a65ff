//! The files that a base needs.
//!
//! | module | contents |
//! |---|---|
//! | `snapshot` | the files of one checkpoint, and their pins |
//! | `reader` | compares a file with its copy, and verifies the bytes that the copy lacks |

mod reader;
mod snapshot;

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use ottla_storage::DiskFile;
use ottla_storage_state::catalog::FileName;
use parking_lot::Mutex;

pub use self::{
    reader::{FileError, FileReader},
    snapshot::{Coverage, FileGroup, LocalFile, Snapshot},
};
pub use crate::bucket::{Healed, Healer, IfUnhealed};
use crate::{
    bucket::open_sealed, commit::Control, log::DamagedRange, store::LogStore, work_queues::CheckpointRequest,
};

const POLL: Duration = Duration::from_millis(5);
/// After these times, a base does without the flush. Its cut then has the batches.
const NEXT_FILE_LIMIT: Duration = Duration::from_secs(2);
const FLUSH_LIMIT: Duration = Duration::from_secs(60);
const CHECKPOINT_LIMIT: Duration = Duration::from_secs(600);

/// The segments and sealed files of a running storage.
pub struct Files {
    store: Arc<LogStore>,
    is_stopped: AtomicBool,
    /// The damage that was known at the last snapshot.
    seen_damage: Mutex<Vec<DamagedRange>>,
}

impl Files {
    pub(super) fn new(store: Arc<LogStore>) -> Self {
        Self { store, is_stopped: AtomicBool::new(false), seen_damage: Mutex::default() }
    }

    /// Flushes the logs, writes a checkpoint, and pins its files.
    pub fn snapshot(&self) -> io::Result<Snapshot> {
        *self.seen_damage.lock() = self.store.scrub.damage.ranges();
        let sequence = self.flush();
        let (answer, answered) = mpsc::channel();
        let LogStore { logs, readers, queues, .. } = &*self.store;
        let logs = logs.clone();
        let readers = readers.clone();
        let removals = queues.removals.clone();
        *self.store.queues.checkpoint.request.lock() = Some(CheckpointRequest {
            sequence,
            then: Box::new(move |written| {
                drop(answer.send(Snapshot::take(written, &logs, &readers, &removals)))
            }),
        });
        self.store.ring.wake();
        for _ in self.polls(CHECKPOINT_LIMIT) {
            match answered.recv_timeout(POLL) {
                Ok(Some(snapshot)) => return Ok(snapshot),
                Err(RecvTimeoutError::Timeout) => {}
                Ok(None) | Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        Err(io::Error::other("no checkpoint was written; the disk may be full"))
    }

    /// Begins to heal files whose readers have returned [`FileError::Damaged`].
    pub fn healer(&self, damaged: &[FileName], if_unhealed: IfUnhealed) -> io::Result<Healer<'_>> {
        let remote = self.store.remote_files().ok_or(io::ErrorKind::Unsupported)?;
        Healer::begin(remote, &self.store.readers, &self.store.logs, damaged, if_unhealed)
    }

    /// Whether damage was found since the last snapshot, and is not healed.
    pub fn has_new_damage(&self) -> bool {
        let seen = self.seen_damage.lock();
        self.store.scrub.damage.ranges().iter().any(|range| !seen.contains(range))
    }

    /// Fails if somebody has removed `logs/` or `wal/`.
    pub fn check_folders(&self) -> io::Result<()> {
        let files = &self.store.readers.files;
        [files.root(), files.sealed.dir()].into_iter().try_for_each(|dir| {
            files
                .disk()
                .list(dir)
                .map(drop)
                .map_err(|error| io::Error::other(format!("{}: {error}", dir.display())))
        })
    }

    /// Lets the checkpointer replace the checkpoint if it is damaged.
    pub fn suspect_checkpoint(&self) {
        self.store.scrub.is_checkpoint_due.store(true, Ordering::Release);
    }

    /// Opens the file that has this name now. Reading fails if it is remote.
    pub fn open(&self, name: FileName) -> Option<Arc<dyn DiskFile>> {
        let readers = &self.store.readers;
        let FileName::Segment(log, base, part) = name else { return open_sealed(readers, name).ok() };
        let log = self.store.logs.lock().get(&log)?.clone();
        let segment = log.segment_at(base)?;
        reader::open_part(readers, &segment, part).ok()
    }

    /// Allows the eviction of the closed segments of a confirmed base.
    pub fn confirm(&self, coverage: &Coverage) {
        coverage.closed.iter().filter_map(|it| it.upgrade()).for_each(|segment| segment.set_copied());
        self.store.queues.retention.base_confirmed();
    }

    /// A number that changes when records are deleted, or files are added, removed or replaced.
    pub fn layout(&self) -> u64 {
        snapshot::layout(&self.store.logs, &self.store.readers)
    }

    /// Whether eviction waits for a base.
    pub fn is_base_wanted(&self) -> bool {
        self.store.queues.retention.is_base_wanted()
    }

    /// Ends all waiting.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Release);
        self.store.eraser.pacer.stop();
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Acquire) || self.store.ring.is_stopped()
    }

    /// Returns a sequence before which all WAL files are in segments, or postponed.
    fn flush(&self) -> u64 {
        let LogStore { ring, inbox, logs, queues, .. } = &*self.store;
        let before = ring.pressure().active;
        let logs = logs.all();
        if !self.is_disk_full() && logs.iter().any(|log| log.view(|view| !view.tail.is_empty())) {
            inbox.send(Control::NextFile);
            self.wait(NEXT_FILE_LIMIT, &|| ring.pressure().active > before);
        }
        let active = ring.pressure().active;
        if self.wait(FLUSH_LIMIT, &|| queues.flush.flush_before(active)) { active } else { 0 }
    }

    /// Gives up on a full disk, where the space may depend on this base.
    fn wait(&self, limit: Duration, is_done: &dyn Fn() -> bool) -> bool {
        for _ in self.polls(limit).take_while(|_| !self.is_disk_full()) {
            if is_done() {
                return true;
            }
            thread::park_timeout(POLL);
        }
        false
    }

    fn polls(&self, limit: Duration) -> impl Iterator {
        (0..limit.as_millis() / POLL.as_millis()).take_while(|_| !self.is_stopped())
    }

    fn is_disk_full(&self) -> bool {
        self.store.ring.pressure().disk_full || self.store.readers.files.sealed.space.is_full()
    }
}
