//! Storage on local disk as the broker uses it: the store of logs and the state database of one data
//! directory.
//!
//! At each start, the database tells the store which logs exist. When nothing on the disk refers to a deleted
//! log any more, the store tells the database, which then deletes its row. So a row outlives every trace of
//! its logs on disk.

use std::{
    collections::HashSet,
    fmt,
    fs::{File, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    thread,
    time::Duration,
};

use async_trait::async_trait;
use ottla_budget::RecordWorkers;
use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::{
    AppendError, Appender, BackupError, BackupStatus, BoxFuture, Capabilities, CleanerPace, DamageReport,
    DataDir, DeliveryReceiver, FaultHandler, GroupStore, Log, LogSettings, Produced, ProducerEntry,
    SchemaStore, SecurityStore, SettingStore, SortingMetrics, Storage, StorageError, StorageMetrics, Ticket,
    TimeJudge, TopicRow, TopicState, TopicStore,
    conditions::{Case, Conditions, catalogue::STORAGE_LACKS_CHECKSUMS},
};
use ottla_storage_files::{
    data_dir::{
        CUT, ClockFile, DELETE_INCOMPLETE, DataDirParts, DirLock, cut_file, is_incomplete, is_unused,
    },
    faults::Faults,
    file_names::{LOCK_FILE, RESERVE_FILE, STATE_FILE},
    repair_swap,
};
use ottla_storage_state::{FoundTopics, StateDb, StateError, catalog::Catalog, check_database};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::oneshot;

use super::{
    Environment, LogStore, attached::AttachedBackup, capture::Capture, parent_dirs::sync_parents_during,
    rewind::rewind_groups, start::OuterParts, topic_listing::ListingStores,
};
use crate::{
    bucket::{RemoteFiles, RemoteOptions},
    options::Options,
    recovery::{KnownLogs, RecoveryError},
    space::{Space, WatchedDisk},
};

/// The storage of a data directory.
pub struct LocalStorage {
    /// It comes first, so that its threads end before the other parts are dropped.
    backup: Option<Arc<dyn AttachedBackup>>,
    logs: Arc<LogStore>,
    listing: Arc<ListingStores>,
    state: Arc<StateDb>,
    faults: Faults,
    space: Arc<Space>,
    disk: WatchedDisk,
    capture: OnceLock<Capture>,
    /// `Some` until the storage is closed.
    lock: Arc<Mutex<Option<DirLock>>>,
}

/// Why a data directory cannot be opened. The stored data is unchanged.
#[derive(Debug, Error)]
pub enum LocalStorageError {
    /// Another process is using the data directory.
    #[error(
        "the data directory {} is in use by another process: stop that process, or use another directory",
        dir.display()
    )]
    InUse {
        /// The data directory.
        dir: PathBuf,
    },
    /// The directory is a backup that has lost bytes.
    #[error("{} {CUT}", path.display())]
    CutBackup { path: PathBuf },
    /// The directory is a backup that was interrupted.
    #[error("{} is an incomplete backup: {DELETE_INCOMPLETE}. A restore from a bucket continues without the deletion", dir.display())]
    IncompleteBackup { dir: PathBuf },
    /// The state database is missing although there are logs.
    #[error(
        "{} is missing or empty, and without it the logs in this directory belong to no topic: restore the \
         directory from a backup, or bring back the topics and their records with `ottla storage repair`",
        path.display()
    )]
    StateMissing {
        /// The state database.
        path: PathBuf,
    },
    /// Some parts of the data directory are missing, and others exist.
    #[error(
        "the data directory {} is incomplete: {} missing or empty; nothing was changed; restore the whole \
         directory from a backup, mount the disk that holds the missing part, or use another data \
         directory; `ottla storage repair` keeps what is left",
        dir.display(), list(missing)
    )]
    PartsMissing {
        /// The data directory.
        dir: PathBuf,
        missing: Vec<PathBuf>,
    },
    /// Some records are only in a bucket, and the caller has given none.
    #[error(
        "some records of {} are only in its bucket, so the broker needs that to start: add `--bucket URL`, with the URL \
         from the file `bucket` in this directory",
        dir.display()
    )]
    BucketMissing { dir: PathBuf },
    /// The lock file cannot be opened or locked.
    #[error(
        "cannot lock {}: {error}; the data directory must be writable: check its permissions and mount \
         options",
        path.display()
    )]
    Lock {
        /// The lock file.
        path: PathBuf,
        error: io::Error,
    },
    /// The reserve file cannot be opened or created. A full disk does not cause this error.
    #[error("cannot use {}: {error}; check the disk and the permissions, then start again", path.display())]
    Reserve { path: PathBuf, error: io::Error },
    /// The state database cannot be opened.
    #[error(transparent)]
    State(#[from] StateError),
    /// The logs cannot be recovered.
    #[error(transparent)]
    Logs(#[from] RecoveryError),
}

impl LocalStorage {
    /// Opens the existing data directory `dir` and recovers what the previous run left there. The state
    /// database does not use `environment.disk`, because SQLite accesses the real disk by itself.
    ///
    /// The fault handler of `environment` is called at most once.
    ///
    /// No producer expires before [`Storage::set_producer_expiration`] is called, whatever `options` say. The
    /// database may hold a longer time, which the caller can only read after this call.
    pub fn open(environment: Environment, dir: &Path, options: &Options) -> Result<Self, LocalStorageError> {
        Self::open_with_bucket(environment, dir, options, None)
    }

    /// Like [`open`](Self::open). With `remote`, the store reads the files that are only in its bucket, and heals others from there.
    pub fn open_with_bucket(
        environment: Environment,
        dir: &Path,
        options: &Options,
        remote: Option<RemoteOptions>,
    ) -> Result<Self, LocalStorageError> {
        let lock = lock(dir)?;
        let repaired = repair_swap::finish(environment.disk.as_ref(), dir);
        if let Some(kept) = repaired.map_err(|(path, error)| RecoveryError::Io { path, error })? {
            tracing::info!(kept = %kept.display(), "finished an interrupted repair and kept the old files");
        }
        let conditions = Conditions::new(environment.clock.clone());
        let faults = Faults::new(environment.faults);
        let handler: FaultHandler = {
            let faults = faults.clone();
            Arc::new(move |fault: &str| faults.report(fault))
        };
        let path = state_file(dir)?;
        let parts = DataDirParts::find(dir).map_err(|(path, error)| RecoveryError::Io { path, error })?;
        let refuse_if = |is_used: bool| {
            let missing = parts.missing.clone();
            if is_used && !missing.is_empty() {
                return Err(LocalStorageError::PartsMissing { dir: dir.to_path_buf(), missing });
            }
            Ok(())
        };
        refuse_if(parts.has_data)?;
        let is_first_start = !parts.missing.is_empty();
        if is_first_start {
            // Read the topics before anything is changed. If they cannot be read yet, as in a database that
            // an interrupted first start left, they are checked again after the database is open.
            refuse_if(StateDb::read_topics(&path).is_ok_and(|topics| !topics.is_empty()))?;
        }
        let no_reserve = |error| LocalStorageError::Reserve { path: dir.join(RESERVE_FILE), error };
        let space = Space::open(environment.disk.clone(), dir, environment.clock.clone(), conditions.clone())
            .map_err(no_reserve)?;
        let space = Arc::new(space);
        let open_state = || StateDb::open_with(&path, handler.clone(), space.clone());
        let (state, FoundTopics { topics, next_log, cluster_id }) = if is_first_start {
            sync_parents_during(dir, open_state).map_err(RecoveryError::io(dir))??
        } else {
            open_state()?
        };
        let state = Arc::new(state.with_clock(environment.clock.clone()));
        refuse_if(!topics.is_empty())?;
        check_database(environment.disk.as_ref(), dir, next_log, cluster_id.as_deref())?;
        if let Some(why) = &state.why_no_checksums {
            conditions.raise(&STORAGE_LACKS_CHECKSUMS, Case::of_broker(why));
        }
        let known = known_logs(&topics, next_log);
        let gone = {
            let state = state.clone();
            Box::new(move |log| state.log_is_gone(log))
        };
        let time = TimeJudge::new(environment.clock.clone(), conditions.clone());
        let clock_file = Some(ClockFile::load(environment.disk.clone(), dir, time.clone()));
        let disk = WatchedDisk::new(
            environment.disk,
            space.clone(),
            environment.clock.clone(),
            dir,
            options.wal_file_bytes,
        );
        state.count_writes_in(disk.pending_writes().clone());
        let environment = Environment { disk: Arc::new(disk.clone()), faults: handler, ..environment };
        let catalog = Catalog::of(state.clone());
        if remote.is_none() && catalog.has_remote_files().map_err(RecoveryError::io(dir))? {
            return Err(LocalStorageError::BucketMissing { dir: dir.into() });
        }
        let Environment { disk: local, clock, .. } = environment.clone();
        let remote = remote.map(|remote| {
            RemoteFiles::open(remote, catalog, (local, dir), &known.live, clock, conditions.clone())
        });
        let remote = remote.transpose().map_err(RecoveryError::io(dir))?;
        let options = Options { producer_expiration: Duration::MAX, ..options.clone() };
        let watched = Some(disk.clone());
        let parts = OuterParts { conditions: conditions.clone(), time, clock_file, remote, watched };
        let logs = Arc::new(LogStore::open_with(parts, environment, dir, &known, &options, gone)?);
        space.started().map_err(no_reserve)?;
        logs.use_reserve(space.clone());
        rewind_groups(&logs, &state);
        // Recovery has accepted the database, so the list may follow it now.
        let listing = ListingStores::start(
            state.clone(),
            (topics, next_log),
            Arc::new(disk.clone()),
            dir,
            space.clone(),
            &faults,
            conditions.clone(),
        )?;
        let scrubbed = state.clone();
        let verify_list = listing.verifier();
        logs.scrub_also(Box::new(move |pace| {
            scrubbed.scrub(pace)?;
            // A read of a damaged page would stop the broker.
            if scrubbed.damage().is_empty() {
                verify_list();
            }
            Ok(())
        }));
        Ok(Self {
            backup: None,
            logs,
            listing: Arc::new(listing),
            state,
            faults,
            space,
            disk,
            capture: OnceLock::new(),
            lock: Arc::new(Mutex::new(Some(lock))),
        })
    }

    /// The list of the files that are in the bucket.
    pub fn catalog(&self) -> Catalog {
        Catalog::of(self.state.clone())
    }

    pub fn attach(&mut self, backup: Arc<dyn AttachedBackup>) {
        self.backup = Some(backup);
        self.listing.deletion_clock.get_or_init(|| self.logs.time().clone());
    }

    /// The store of logs, for functions that [`Storage`] does not offer.
    pub fn logs(&self) -> &LogStore {
        &self.logs
    }

    /// The changes for the copy in a bucket. The first call begins to track them.
    pub fn capture(&self) -> Capture {
        self.capture.get_or_init(|| Capture::start(self.logs.clone(), self.state.clone())).clone()
    }
}

#[async_trait]
impl Storage for LocalStorage {
    fn topics(&self) -> &dyn TopicStore {
        &*self.listing
    }

    fn groups(&self) -> &dyn GroupStore {
        &*self.state
    }

    fn settings(&self) -> &dyn SettingStore {
        &*self.state
    }

    fn schemas(&self) -> &dyn SchemaStore {
        &*self.listing
    }

    fn security(&self) -> &dyn SecurityStore {
        &*self.listing
    }

    fn capabilities(&self) -> &'static Capabilities {
        self.logs.remote_files().map_or(&Capabilities::LOCAL, |remote| remote.capabilities())
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        self.logs.epoch()
    }

    fn metrics(&self) -> StorageMetrics {
        StorageMetrics { is_disk_full: self.space.is_full(), ..self.logs.metrics() }
    }

    fn sorting_metrics(&self) -> Option<SortingMetrics> {
        Some(self.logs.sorting_metrics())
    }

    fn time(&self) -> Option<Arc<TimeJudge>> {
        Some(self.logs.time().clone())
    }

    fn workers(&self) -> Option<RecordWorkers> {
        Some(self.logs.workers().clone())
    }

    fn conditions(&self) -> Option<Conditions> {
        Some(self.logs.conditions().clone())
    }

    fn measure_conditions(&self) {
        self.disk.pending_writes().measure(self.logs.conditions());
        if let Some(backup) = &self.backup {
            backup.measure_conditions();
        }
    }

    fn backup(&self) -> Option<BackupStatus> {
        self.backup.as_ref().map(|backup| backup.status())
    }

    fn backup_lacks(&self, log: LogId, before: Offset) -> bool {
        let change = self.logs.queues.uncopied.lock().and_then(|changes| changes.of(log));
        change.is_some_and(|it| it.copied.end < before.min(it.present.end))
    }

    async fn back_up_now(&self) -> Result<(), BackupError> {
        match &self.backup {
            Some(backup) => backup.back_up_now().await,
            None => Ok(()),
        }
    }

    fn waits_for_bucket(&self) -> bool {
        self.backup.as_ref().is_some_and(|backup| backup.is_awaited())
    }

    fn wait_until_durable(&self) -> BoxFuture<Result<(), BackupError>> {
        match self.backup.as_ref().filter(|backup| backup.is_awaited()) {
            Some(backup) => backup.wait_until_copied(),
            None => Box::pin(async { Ok(()) }),
        }
    }

    fn backup_lacks_commit(&self, group: &str) -> bool {
        self.state.has_uncopied_commit(group)
    }

    fn backup_lacks_transaction_of(&self, group: &str) -> bool {
        self.state.has_uncopied_transaction(group)
    }

    fn lacks_lease(&self) -> bool {
        self.logs.inbox.deadline.lacks_lease()
    }

    fn set_backup_history(&self, history: Duration) {
        if let Some(backup) = &self.backup {
            backup.set_history(history);
        }
    }

    fn damage(&self) -> Option<DamageReport> {
        let mut report = self.logs.damage();
        report.damage.extend(self.state.damage());
        Some(report)
    }

    fn inodes(&self) -> Option<(u64, u64)> {
        self.space.inodes()
    }

    fn simulate_full_disk(&self, is_full: bool) {
        self.space.simulate_full(is_full);
    }

    async fn make_space_for_letters(&self, bytes: usize) -> bool {
        let space = self.space.clone();
        !space.is_full()
            || self.state.test_for_space(move || space.make_space_for_letters(bytes as u64)).await
    }

    fn data_dir(&self) -> io::Result<DataDir> {
        self.space.data_dir()
    }

    fn appender(&self) -> (Box<dyn Appender>, DeliveryReceiver) {
        let (appender, deliveries) = self.logs.appender();
        (Box::new(appender.watching(self.space.clone())), deliveries)
    }

    fn append_marker(&self, log: Arc<dyn Log>, marker: Produced) -> Ticket {
        // On a full disk, retention needs the rest of the WAL. Producers that keep aborting must not use it up.
        if self.space.is_full()
            && marker.header.producer_id.0 >= 0
            && log.open_transactions().iter().all(|open| open.producer.id != marker.header.producer_id)
        {
            return Ticket::nothing_appended();
        }
        self.logs.append_marker(&log.downcast(), marker)
    }

    fn open_log(&self, id: LogId, settings: LogSettings) -> Arc<dyn Log> {
        self.logs.open_log(id, settings)
    }

    fn delete_log(&self, log: &Arc<dyn Log>) -> BoxFuture<Result<(), StorageError>> {
        Box::pin(self.logs.delete_log(&log.clone().downcast()))
    }

    fn producers(&self, log: &Arc<dyn Log>) -> BoxFuture<Vec<ProducerEntry>> {
        Box::pin(self.logs.producers(log.id()))
    }

    fn set_producer_expiration(&self, age: Duration) {
        self.logs.set_producer_expiration(age);
    }

    fn set_cleaner_pace(&self, pace: CleanerPace) {
        self.logs.set_cleaner_pace(pace);
    }

    fn delete_records(&self, log: &Arc<dyn Log>, offset: Offset) -> BoxFuture<Result<Offset, AppendError>> {
        ottla_storage::deletion_notes(&**log)
            .begin(offset.min(log.bounds().high_watermark), ottla_storage::DeletedBy::Request);
        Box::pin(self.logs.delete_records(&log.clone().downcast(), offset))
    }

    async fn close(&self) -> Result<(), StorageError> {
        let (done, closed) = oneshot::channel();
        let logs = self.logs.clone();
        let state = self.state.clone();
        let lock = self.lock.clone();
        let listing = self.listing.clone();
        let space = self.space.clone();
        let backup = self.backup.clone();
        // Closing waits for the storage threads, and a network thread must not wait.
        let closing = move || {
            if let Some(backup) = backup {
                backup.close();
            }
            logs.close();
            listing.close();
            state.close();
            space.stop();
            drop(lock.lock().take());
            // These may be the last handles to some files.
            drop((logs, listing, state, space));
            let _ = done.send(());
        };
        let failed = |why: String| StorageError::Failed(why.into());
        let closer = thread::Builder::new().name("close".into()).spawn(closing);
        let closer =
            closer.map_err(|error| failed(format!("cannot start a thread to close the storage: {error}")))?;
        closed.await.map_err(|_| failed("closing the storage was interrupted".into()))?;
        // The thread has nothing left to do.
        let _ = closer.join();
        self.faults.first().map_or(Ok(()), |fault| Err(StorageError::Failed(fault)))
    }
}

impl fmt::Debug for LocalStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalStorage")
            .field("logs", &self.logs)
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}

/// Lists the paths with a verb, for an error message.
fn list(paths: &[PathBuf]) -> String {
    let verb = if paths.len() == 1 { "is" } else { "are" };
    let paths: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
    format!("{} {verb}", paths.join(" and "))
}

/// The path of the state database. Refuses a directory that has lost it.
pub fn state_file(dir: &Path) -> Result<PathBuf, LocalStorageError> {
    if is_incomplete(dir) {
        return Err(LocalStorageError::IncompleteBackup { dir: dir.to_path_buf() });
    }
    if let Some(path) = cut_file(dir) {
        return Err(LocalStorageError::CutBackup { path });
    }
    let path = dir.join(STATE_FILE);
    // The first start creates the database before anything else. So if it is missing here, the topics are
    // lost. SQLite takes a file of one byte for an empty one.
    let has_content = path.metadata().is_ok_and(|about| about.len() > 1);
    if !has_content && ["checkpoint", "wal", "logs"].iter().any(|part| !is_unused(&dir.join(part))) {
        return Err(LocalStorageError::StateMissing { path });
    }
    Ok(path)
}

/// Locks the data directory for this process.
pub fn lock(dir: &Path) -> Result<DirLock, LocalStorageError> {
    let path = dir.join(LOCK_FILE);
    let lock = File::options().create(true).truncate(false).write(true).open(&path);
    let locked = lock.map_err(TryLockError::Error).and_then(DirLock::take);
    locked.map_err(|error| match error {
        TryLockError::WouldBlock => LocalStorageError::InUse { dir: dir.to_path_buf() },
        TryLockError::Error(error) => LocalStorageError::Lock { path, error },
    })
}

/// Sorts the logs of these topics by the state of their topic.
pub fn known_logs(topics: &[TopicRow], next: LogId) -> KnownLogs {
    let of = |state| -> HashSet<LogId> {
        topics.iter().filter(|row| row.state == state).flat_map(|row| row.logs.iter().copied()).collect()
    };
    KnownLogs { live: of(TopicState::Live), deleting: of(TopicState::Deleting), next: Some(next) }
}
