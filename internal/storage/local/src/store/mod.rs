//! The store of logs: the parts that its threads share, its operations, and its shutdown. `store/start.rs` opens it.
//!
//! It knows nothing about topics: the caller lists the existing logs (`KnownLogs`). So tests can verify it
//! without a state database: crash tests run a [`LogStore`] on a recorded disk.

mod attached;
mod before_backup;
pub mod capture;
mod parent_dirs;
mod rewind;
mod start;
mod storage;
mod topic_listing;

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    thread::JoinHandle,
    time::Duration,
};

use ottla_budget::RecordWorkers;
use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::{
    AppendError, Appender, CleanerPace, Clock, DamageReport, DeliveryReceiver, Disk, FaultHandler, Log,
    LogSettings, Produced, ProducerEntry, Random, SortingMetrics, StorageError, StorageMetrics, Ticket,
    TimeJudge, conditions::Conditions,
};
use ottla_storage_files::faults::Faults;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use self::before_backup::BackupEraser;
pub use self::{
    attached::AttachedBackup,
    parent_dirs::sync_parents_during,
    storage::{LocalStorage, LocalStorageError, known_logs, lock, state_file},
};
use crate::{
    bucket::RemoteFiles,
    commit::{Control, LocalAppender, WalInbox},
    log::{LocalLog, LogView, Logs, Readers},
    maintenance::{OtherFiles, Pacer, ScrubState},
    recovery::RecoveryError,
    space::Space,
    wal::{Arena, Ring},
    work_queues::WorkQueues,
};

/// The environment of a store, which tests can replace.
#[derive(Clone)]
pub struct Environment {
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<dyn Clock>,
    /// The random number generator.
    pub random: Arc<dyn Random>,
    /// Receives the fault that ends the store.
    pub faults: FaultHandler,
}

/// The logs of a data directory.
pub struct LogStore {
    arena: Arena,
    /// Appends markers even on a full disk, as long as the WAL has space.
    markers: LocalAppender,
    pub(crate) inbox: Arc<WalInbox>,
    pub(crate) readers: Arc<Readers>,
    pub(crate) queues: Arc<WorkQueues>,
    pacer: Arc<Pacer>,
    eraser: BackupEraser,
    pub(crate) scrub: Arc<ScrubState>,
    remote: Option<Arc<RemoteFiles>>,
    /// Tells the checkpointer to stop.
    stop: Arc<AtomicBool>,
    pub(crate) ring: Arc<Ring>,
    faults: Faults,
    conditions: Conditions,
    time: Arc<TimeJudge>,
    /// The logs that were recovered or opened.
    pub(crate) logs: Logs,
    /// Logs that exist on the disk but were not recovered.
    unknown: Arc<HashSet<LogId>>,
    epoch: LeaderEpoch,
    max_batch: usize,
    /// `log.retention.disk.percent`.
    disk_percent: Option<u8>,
    threads: Mutex<Threads>,
    /// How long idle producers are remembered.
    producer_max_age_ms: Arc<AtomicI64>,
    replayed: u64,
    /// Whether the previous run has crashed with `durability=os`.
    may_lack_unsynced: bool,
    /// The WAL thread and the cleaner count here.
    metrics: Arc<Mutex<StorageMetrics>>,
}

#[derive(Default)]
struct Threads {
    wal: Option<JoinHandle<()>>,
    flusher: Option<JoinHandle<()>>,
    checkpointer: Option<JoinHandle<()>>,
    retention: Option<JoinHandle<()>>,
    remover: Option<JoinHandle<()>>,
    scrubber: Option<JoinHandle<()>>,
    downloader: Option<JoinHandle<()>>,
    cleaners: Vec<JoinHandle<()>>,
    readers: Vec<JoinHandle<()>>,
}

/// Why a store could not be opened.
pub type OpenError = RecoveryError;

impl LogStore {
    pub fn time(&self) -> &Arc<TimeJudge> {
        &self.time
    }

    /// The leader epoch for batches written in this run.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// How many entries of the write-ahead log the start replayed.
    pub fn replayed(&self) -> u64 {
        self.replayed
    }

    /// The state and the counters of the logs.
    pub fn metrics(&self) -> StorageMetrics {
        let memory = self.arena.memory();
        let wal = self.ring.pressure();
        StorageMetrics {
            memory,
            wal_bytes: wal.live_bytes,
            wal_bytes_max: wal.max_bytes,
            ..self.metrics.lock().clone()
        }
    }

    pub fn sorting_metrics(&self) -> SortingMetrics {
        let postponed = |view: &LogView| if view.is_postponed() { view.unflushed_bytes() } else { 0 };
        let unsorted_bytes = self.logs.lock().values().map(|log| log.view(postponed)).sum();
        SortingMetrics { unsorted_bytes, sealed_bytes: self.readers.files.sealed.bytes() }
    }

    pub fn conditions(&self) -> &Conditions {
        &self.conditions
    }

    pub(crate) fn workers(&self) -> &RecordWorkers {
        &self.readers.workers
    }

    /// `None` without a bucket.
    pub fn remote_files(&self) -> Option<Arc<RemoteFiles>> {
        self.remote.clone()
    }

    /// The known damage in the logs.
    pub fn damage(&self) -> DamageReport {
        self.scrub.report(&self.logs, &self.ring)
    }

    /// Lets sorting go on when the disk is full.
    pub(crate) fn use_reserve(&self, space: Arc<Space>) {
        self.readers.files.sealed.space.disk.get_or_init(|| space);
    }

    /// Lets the scrubber call `other_files` once in each round.
    pub(crate) fn scrub_also(&self, other_files: OtherFiles) {
        self.scrub.other_files.get_or_init(|| other_files);
    }

    /// Creates an appender, and the receiver of its responses.
    pub fn appender(&self) -> (LocalAppender, DeliveryReceiver) {
        LocalAppender::new(self.arena.clone(), self.inbox.clone(), self.max_batch)
    }

    /// Appends the marker of a transaction, after all batches that any appender has accepted.
    pub fn append_marker(&self, log: &Arc<LocalLog>, marker: Produced) -> Ticket {
        self.markers.append(log.clone(), marker)
    }

    /// Opens a recovered log or a new one. If the log existed but was not recovered, this stops the store,
    /// because a new log would overwrite its segments.
    pub fn open_log(&self, id: LogId, settings: LogSettings) -> Arc<LocalLog> {
        let mut logs = self.logs.lock();
        let new = || {
            let view = LogView::empty(Offset::ZERO);
            Arc::new(LocalLog::new(id, view, settings.clone(), self.readers.clone()))
        };
        let log = logs.entry(id).or_insert_with(new).clone();
        log.set_settings(settings);
        drop(logs);
        if self.unknown.contains(&id) {
            log.delete();
            self.faults.report(&format!(
                "log {id} has records, but the state database did not list it when the broker started: \
                 restart the broker"
            ));
        }
        log
    }

    /// Deletes a log. When the returned future completes, nothing is appended to the log any more. Its files
    /// are removed soon after. Before this call, the caller must durably mark the log as deleted, and then
    /// list it in [`KnownLogs::deleting`](crate::KnownLogs::deleting) at the next start.
    ///
    /// # Errors
    /// If the store has stopped.
    pub fn delete_log(
        &self,
        log: &Arc<LocalLog>,
    ) -> impl Future<Output = Result<(), StorageError>> + Send + 'static {
        log.delete();
        let (done, forgotten) = oneshot::channel();
        self.inbox.send(Control::Forget { log: log.clone(), done });
        let removals = self.queues.removals.clone();
        let log = log.clone();
        async move {
            if forgotten.await.is_err() {
                return Err(StorageError::Failed("the store was shut down".into()));
            }
            log.state.delete();
            removals.remove_log(log);
            Ok(())
        }
    }

    /// The idempotent producers that a log remembers, sorted by id. Empty if the store has stopped.
    pub fn producers(&self, log: LogId) -> impl Future<Output = Vec<ProducerEntry>> + Send + 'static {
        let inbox = self.inbox.clone();
        async move {
            let mut producers = Vec::new();
            loop {
                let after = producers.last().map(|last: &ProducerEntry| last.producer_id);
                let (answer, states) = oneshot::channel();
                inbox.send(Control::States { logs: vec![log], after, answer });
                let Some(state) = states.await.ok().and_then(|states| states.into_iter().next()) else {
                    return Vec::new();
                };
                producers.extend(state.producers);
                if state.complete {
                    return producers;
                }
            }
        }
    }

    /// Changes how long a log remembers an idempotent producer that has stopped writing.
    pub fn set_producer_expiration(&self, age: Duration) {
        self.producer_max_age_ms.store(millis(age), Ordering::Relaxed);
    }

    /// Sets how often and how fast compacted logs are cleaned. None is cleaned before the first call.
    pub fn set_cleaner_pace(&self, pace: CleanerPace) {
        self.pacer.set(pace);
    }

    /// Deletes the records of a log before `offset`. See [`Storage::delete_records`].
    ///
    /// [`Storage::delete_records`]: ottla_storage::Storage::delete_records
    ///
    /// # Errors
    /// If the disk is full, or the store has stopped.
    pub fn delete_records(
        &self,
        log: &Arc<LocalLog>,
        offset: Offset,
    ) -> impl Future<Output = Result<Offset, AppendError>> + Send + 'static {
        let bounds = log.bounds();
        let moved = (offset > bounds.log_start).then(|| {
            let (done, moved) = oneshot::channel();
            let offset = offset.min(bounds.high_watermark);
            self.inbox.send(Control::LogStart { log: log.clone(), offset, done });
            moved
        });
        let log = log.clone();
        let queues = self.queues.clone();
        async move {
            if let Some(moved) = moved {
                let stopped = |_| AppendError::Failed("the store was shut down".into());
                moved.await.map_err(stopped)??;
                queues.retention.remove_segments(log.clone());
            }
            Ok(log.bounds().log_start)
        }
    }

    /// Makes one attempt to erase the deleted records of all logs, whatever their age. WAL files keep their copies.
    /// An error has a reason for each log that is left. The channel closes if the store stops first.
    pub fn erase_deleted(&self) -> oneshot::Receiver<Result<(), Vec<String>>> {
        self.queues.retention.erase_deleted()
    }

    /// Stops the store. Everything appended is durable then, and the checkpoint records a clean shutdown.
    /// Waits for the threads, so a network thread must not call this.
    pub fn close(&self) {
        let mut threads = self.threads.lock();
        self.readers.files.scheduler.stop();
        self.pacer.stop();
        self.scrub.stop();
        self.remote.iter().for_each(|remote| remote.signal.stop());
        join(threads.downloader.take());
        join(threads.scrubber.take());
        join(threads.cleaners.drain(..));
        self.inbox.send(Control::Stop);
        join(threads.wal.take());
        self.queues.retention.stop();
        join(threads.retention.take());
        self.queues.flush.stop();
        join(threads.flusher.take());
        self.stop.store(true, Ordering::Release);
        self.ring.stop();
        join(threads.checkpointer.take());
        self.queues.removals.stop();
        join(threads.remover.take());
        self.readers.stop();
        join(threads.readers.drain(..));
    }

    /// The fault that stopped the store, if there was one.
    pub fn fault(&self) -> Option<AppendError> {
        self.faults.first().map(AppendError::Failed)
    }
}

impl std::fmt::Debug for LogStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LogStore").field("epoch", &self.epoch).finish_non_exhaustive()
    }
}

fn join(threads: impl IntoIterator<Item = JoinHandle<()>>) {
    for thread in threads {
        // A thread that panicked has already reported that.
        let _ = thread.join();
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}
