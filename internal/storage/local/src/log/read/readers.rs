//! The state that the reader threads share, and their queue of work.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use ottla_budget::{RecordWorkers, Untaken, WorkerLimits};
use ottla_records::{LogId, Offset};
use ottla_storage::{Clock, IoPermission, LogSettings};
use parking_lot::{Condvar, Mutex};

use super::{
    large_batches::LargeBatches,
    loader::RunningSteps,
    read_ahead::Windows,
    remote_readers::{RemoteLink, RemoteQueue},
    wal_demand::WalDemand,
};
use crate::{
    log::{
        LocalLog,
        cache_allowance::CacheAllowance,
        damage::{DamagedFile, KnownDamage},
    },
    options::Options,
    segment::{Segment, SegmentFiles, TimesFile},
};

/// With 256 busy partitions, this many WAL files fill a response of 1 MiB.
const RUN_FILES_MAX: usize = 32;
/// The most bytes in all windows of read-ahead. They also take at most an eighth of the page cache.
const AHEAD_BYTES_MAX: usize = 1 << 30;

/// A read for somebody who waits for the answer. It returns `false` if it must be repeated with the right to wait for the bucket,
/// or with more memory.
pub(super) type Request = Box<dyn FnMut(&Readers, &Arc<Untaken>) -> bool + Send>;

/// The reader threads and what they read from.
#[derive(Clone)]
pub(crate) struct Readers {
    pub(crate) files: Arc<SegmentFiles>,
    pub(crate) times: Arc<TimesFile>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) damage: Arc<KnownDamage>,
    pub(crate) workers: RecordWorkers,
    /// The most WAL files in one response, and the distance to the file that is loaded ahead. Consumers of many partitions need
    /// twice this many files in the page cache.
    pub(super) run_files: usize,
    pub(crate) allowance: Arc<CacheAllowance>,
    pub(super) running_steps: Arc<RunningSteps>,
    pub(super) demand: Arc<Mutex<WalDemand>>,
    pub(super) large_batches: Arc<LargeBatches>,
    pub(super) queue: Arc<Mutex<Queue>>,
    pub(super) wake: Arc<Condvar>,
    pub(super) wake_remote: Arc<Condvar>,
    /// Set on the threads that may wait for the bucket.
    pub(super) link: Option<Arc<dyn RemoteLink>>,
    /// A longer read of a remote segment fails as if this thread could not wait for the bucket.
    pub(super) remote_read_max: usize,
}

#[derive(Default)]
pub(super) struct Queue {
    pub(super) requests: VecDeque<Request>,
    pub(super) remote: RemoteQueue,
    pub(super) windows: Windows,
    /// The sequences of sealed files to read ahead.
    pub(super) sealed_ahead: VecDeque<u64>,
    /// Closed segments whose indexes must be rebuilt.
    pub(super) rebuilds: VecDeque<(Arc<Segment>, LogSettings)>,
    pub(super) stopped: bool,
}

impl Readers {
    /// Creates readers of these files. Starts no thread yet.
    pub(crate) fn new(
        files: Arc<SegmentFiles>,
        clock: Arc<dyn Clock>,
        damage: Arc<KnownDamage>,
        workers: WorkerLimits,
    ) -> Self {
        Self {
            times: Arc::new(TimesFile::new(files.disk().clone(), &files.data_dir())),
            files,
            clock,
            damage,
            workers: RecordWorkers::new(workers),
            run_files: RUN_FILES_MAX,
            allowance: Arc::default(),
            running_steps: Arc::default(),
            demand: Arc::default(),
            large_batches: Arc::default(),
            queue: Arc::default(),
            wake: Arc::default(),
            wake_remote: Arc::default(),
            link: None,
            remote_read_max: usize::MAX,
        }
    }

    /// Sets the limits that depend on the page cache.
    pub(crate) fn sized_for(self, options: &Options) -> Self {
        self.queue.lock().windows = Windows::new(AHEAD_BYTES_MAX.min(options.page_cache_bytes / 8) as u64);
        let unread_bytes_max = options.unread_cached_bytes.min(options.page_cache_bytes / 4);
        Self {
            // A small arena means a small machine, whose page cache holds few WAL files.
            run_files: (options.arena_bytes / (2 << 20)).clamp(4, RUN_FILES_MAX),
            allowance: Arc::new(CacheAllowance::new(unread_bytes_max as u64)),
            ..self
        }
    }

    pub(super) fn may_wait_for_bucket(&self) -> bool {
        self.files.permission == Some(IoPermission::ReadBucket)
    }

    /// Whether this is the last attempt of a read: it may wait for the bucket, and read any length.
    pub(super) fn is_unrestricted(&self) -> bool {
        self.may_wait_for_bucket() && self.remote_read_max == usize::MAX
    }

    /// Makes damage on the disk known. Damage in the bucket has a condition of its own, and no repair of the disk would help.
    pub(super) fn note_damage(&self, log: LogId, file: DamagedFile, offsets: Range<Offset>, what: &str) {
        if !self.may_wait_for_bucket() {
            self.damage.found(log, file, offsets, what);
        }
    }

    /// Stops the reader threads after the queued reads. Later requests are refused.
    pub(crate) fn stop(&self) {
        self.queue.lock().stopped = true;
        self.wake.notify_all();
        self.wake_remote.notify_all();
    }

    /// Fails the queued reads, after a reader thread has panicked.
    pub(super) fn abandon(&self) {
        self.stop();
        let unanswered =
            std::mem::replace(&mut *self.queue.lock(), Queue { stopped: true, ..Queue::default() });
        drop(unanswered);
    }

    /// Queues the indexes of a segment for a rebuild, unless the flusher is still writing to them.
    pub(super) fn want_rebuild(&self, log: &LocalLog, segment: &Arc<Segment>) {
        let active = log.view(|view| view.active.is_some_and(|active| active.base == segment.base()));
        if !active && !segment.is_remote() && segment.claim_rebuild() {
            self.queue.lock().rebuilds.push_back((segment.clone(), log.settings()));
            self.wake.notify_one();
        }
    }
}
