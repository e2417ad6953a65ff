//! The store of logs: opens a data directory, starts the threads, and stops them.
//!
//! It knows nothing about topics: the caller lists the existing logs ([`KnownLogs`]). So tests can verify it
//! without a state database: crash tests run a [`LogStore`] on a recorded disk.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    io,
    path::{Path, PathBuf},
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
    AppendError, Appender, BLOCK, CleanerPace, Clock, DamageReport, DeliveryReceiver, Disk, Log, LogSettings,
    Produced, ProducerEntry, Random, SortingMetrics, StorageError, StorageMetrics, Ticket, TimeJudge,
    conditions::Conditions, log_deletion,
};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{
    arena::{Arena, Piece},
    checkpoint::LogCheckpoint,
    cleaner::{Cleaner, CleanerTeam, Pacer},
    clock_file::{CLOCK_FILE, ClockFile},
    faults::{FaultHandler, Faults},
    flusher::{
        Flusher,
        padded_logs::PaddedLogs,
        policy::Policy,
        queue::{Dirty, FlushQueue},
        run_writer::RunWriter,
        sorter::Sorter,
        writer::SegmentWriter,
    },
    keeper::{
        BackupHold, CheckpointSchedule, CheckpointWriter, DeletedLogs, GoneHandler, Keeper, MemoryKeeper,
        SegmentSync, WAL_SYNC_INTERVAL,
    },
    log::{LocalLog, Readers, view::LogView},
    options::Options,
    recovery::{KnownLogs, Recovered, RecoveryError, recover},
    remote::{Downloader, RemoteFiles},
    remover::{Removals, Remover},
    retention::{DiskLimit, Eviction, Retention},
    retention_queue::{RetentionQueue, RetentionSchedule},
    scrub::{OtherFiles, ScrubState, Scrubber},
    sealed::space::has_several_file_systems,
    segment::{files::SegmentFiles, freeing::Freeing},
    space::Space,
    wal::{
        active_file::ActiveFile,
        appender::LocalAppender,
        bypass::{Bypass, threads::BypassThreads},
        durable_end::DurableEnd,
        inbox::{Control, WalInbox},
        sequencer::Sequencer,
        spacing::Spacing,
        writer::WalWriter,
    },
    wal_files::ring::{FILE_LEN, RING_BYTES_MAX, Ring, RingLengths},
    watermark::WAL_MARK,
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
    pub(crate) flush_queue: Arc<FlushQueue>,
    pub(crate) removals: Arc<Removals>,
    retention: Arc<RetentionQueue>,
    pacer: Arc<Pacer>,
    pub(crate) scrub: Arc<ScrubState>,
    remote: Option<Arc<RemoteFiles>>,
    /// Tells the keeper to stop.
    stop: Arc<AtomicBool>,
    pub(crate) ring: Arc<Ring>,
    faults: Faults,
    conditions: Conditions,
    time: Arc<TimeJudge>,
    /// The logs that were recovered or opened.
    pub(crate) logs: Arc<Mutex<HashMap<LogId, Arc<LocalLog>>>>,
    /// Logs that exist on the disk but were not recovered.
    unknown: Arc<HashSet<LogId>>,
    epoch: LeaderEpoch,
    max_batch: usize,
    threads: Mutex<Threads>,
    /// How long idle producers are remembered.
    producer_max_age_ms: Arc<AtomicI64>,
    replayed: u64,
    /// The WAL thread and the cleaner count here.
    metrics: Arc<Mutex<StorageMetrics>>,
}

#[derive(Default)]
struct Threads {
    wal: Option<JoinHandle<()>>,
    flusher: Option<JoinHandle<()>>,
    keeper: Option<JoinHandle<()>>,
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
    /// Opens the logs in the existing directory `root`, and recovers what the previous run left there. Calls
    /// `gone` with each deleted log once nothing on the disk refers to it.
    ///
    /// # Errors
    /// See [`RecoveryError`]. The data that a later start needs is unchanged.
    pub fn open(
        environment: Environment,
        root: &Path,
        known: &KnownLogs,
        options: &Options,
        gone: GoneHandler,
    ) -> Result<Self, OpenError> {
        let conditions = Conditions::new(environment.clock.clone());
        let time = TimeJudge::new(environment.clock.clone(), conditions.clone());
        Self::open_with(conditions, (time, None), (environment, None), root, known, options, gone)
    }

    /// Like [`open`](Self::open), with the caller's table of conditions and judge of the time.
    pub(crate) fn open_with(
        conditions: Conditions,
        (time, mut clock_file): (Arc<TimeJudge>, Option<ClockFile>),
        (environment, remote): (Environment, Option<Arc<RemoteFiles>>),
        root: &Path,
        known: &KnownLogs,
        options: &Options,
        gone: GoneHandler,
    ) -> Result<Self, OpenError> {
        let Environment { disk, random, faults, .. } = environment;
        let disk = remote.as_ref().map_or(disk, |remote| remote.disk());
        let dirs = [root.join("logs"), root.join("wal"), root.join("checkpoint")];
        let io = |path: &Path| {
            let path = path.to_path_buf();
            move |error| RecoveryError::Io { path, error }
        };
        for dir in &dirs {
            disk.create_dir(dir).map_err(io(dir))?;
        }
        disk.sync_dir(root).map_err(|error| io(root)(error.into()))?;
        let [logs_dir, wal_dir, checkpoint_dir] = dirs;
        let files = Arc::new(SegmentFiles::new(disk.clone(), logs_dir, options.max_open_files));
        let recovered = recover(
            &files,
            remote.as_deref(),
            wal_dir.clone(),
            checkpoint_dir,
            known,
            options,
            time.now_for_numbers(),
        )?;
        clock_file.as_mut().map_or(Ok(()), ClockFile::keep).map_err(io(&root.join(CLOCK_FILE)))?;
        let wal_max = match options.wal_max {
            Some(bytes) => bytes.min(RING_BYTES_MAX),
            None => default_wal_max(disk.as_ref(), &wal_dir).map_err(io(root))?,
        };
        let prepared = PreparedStart {
            remote,
            disk,
            time,
            clock_file,
            random,
            faults: Faults::new(faults),
            conditions,
            files,
            wal_dir,
            wal_max,
        };
        Self::start(prepared, root, recovered, known, options, gone)
    }

    /// Records the new run in the checkpoint, and starts the threads with the recovered state.
    fn start(
        prepared: PreparedStart,
        root: &Path,
        recovered: Recovered,
        known: &KnownLogs,
        options: &Options,
        gone: GoneHandler,
    ) -> Result<Self, OpenError> {
        let PreparedStart {
            remote,
            disk,
            time,
            clock_file,
            random,
            faults,
            conditions,
            files,
            wal_dir,
            wal_max,
        } = prepared;
        let clock: Arc<dyn Clock> = time.clone();
        recovered.report(&conditions);
        files.sealed.attach_broker(conditions.clone(), clock.clone());
        let Recovered { logs, producers, mut checkpoints, wal, epoch, replayed, unknown, .. } = recovered;
        let unknown = Arc::new(unknown);
        // For these logs, only the WAL holds the newest producers, log start or length of the segments. The next
        // checkpoint that frees WAL files must include them.
        let unlisted = LogCheckpoint::empty();
        let is_behind = |id: &LogId, view: &LogView| {
            // Many quiet logs have neither segments nor a log start.
            if view.flushed_end.max(view.log_start) == Offset::ZERO {
                return false;
            }
            let saved = checkpoints.current().logs.get(id).unwrap_or(&unlisted);
            saved.state_end < saved.flushed_end
                || view.log_start > saved.log_start
                || view.flushed_end > saved.flushed_end
        };
        let behind: HashSet<LogId> =
            logs.iter().filter(|(id, log)| is_behind(id, &log.view)).map(|(id, _)| *id).collect();
        checkpoints
            .begin_incarnation(epoch)
            .map_err(|error| RecoveryError::Io { path: root.join("checkpoint"), error })?;

        for log in &known.deleting {
            let removed = files.remove_log(*log, &mut drop);
            removed.map_err(|error| RecoveryError::Io { path: files.dir(*log), error })?;
        }
        if !known.deleting.is_empty() {
            let synced = disk.sync_dir(files.root());
            synced.map_err(|error| RecoveryError::Io { path: files.root().into(), error: error.into() })?;
        }
        let arena = Arena::new(options.arena_bytes);
        let (flush_queue, inbox) = (Arc::new(FlushQueue::default()), Arc::new(WalInbox::default()));
        let (removals, stop) = (Arc::new(Removals::default()), Arc::new(AtomicBool::new(false)));
        let resume = wal.live.last().map(|file| (file.clone(), wal.last_record.end.max(BLOCK as u64)));
        let retention_queue = flush_queue.retention.clone();
        // All files of the ring stay open.
        let ring_bytes = wal_max.min((options.max_open_files.get() as u64 / 4).max(4) * FILE_LEN);
        let ring = Arc::new(
            Ring::new(
                disk.clone(),
                wal_dir.clone(),
                random.clone(),
                RingLengths { file_len: options.wal_file_bytes, max_bytes: ring_bytes },
                inbox.doorbell.clone(),
                (wal.live, wal.spares),
            )
            .gated(files.gate.clone())
            .numbered_after(wal.last_outside_ring)
            .buffered(options.is_buffered)
            .beginning_short(),
        );
        let durable_end = DurableEnd::open(disk.clone(), root, wal.next_lsn)
            .map_err(|error| RecoveryError::Io { path: root.join(WAL_MARK), error })?;
        let (durable_end, scrub) = (Arc::new(durable_end), Arc::new(ScrubState::default()));
        let readers = Arc::new(
            Readers::new(files.clone(), clock.clone(), scrub.damage.clone(), options.workers)
                .sized_for(options.arena_bytes),
        );
        let mut next = HashMap::with_capacity(logs.len());
        let mut opened = HashMap::with_capacity(logs.len());
        for (id, log) in logs {
            next.insert(id, log.next);
            let log = Arc::new(LocalLog::new(id, log.view, LogSettings::default(), readers.clone()));
            if log.view(|view| view.flushed_end < view.high_watermark) && log.queue() {
                flush_queue.push(log.clone());
            }
            if behind.contains(&id) {
                flush_queue.mark_changed(&log);
            }
            opened.insert(id, log);
        }
        let logs = Arc::new(Mutex::new(opened));
        let first_free = wal.next_sequence;
        let run_writer = {
            let (flush_queue, files, &Options { run_bytes, direct_min_bytes, .. }) =
                (flush_queue.clone(), files.clone(), options);
            let padded = Arc::new(PaddedLogs::new(files.direct_max()));
            move || RunWriter {
                flush_queue: flush_queue.clone(),
                files: files.clone(),
                writer: SegmentWriter::new(files.clone(), padded.clone(), direct_min_bytes as u64),
                run_bytes,
            }
        };
        let writers = options.writers.max(1);
        // These threads also wait for syncs, so the disk needs more of them.
        let bypass_threads = BypassThreads::new(2 * writers, run_writer.clone(), inbox.doorbell.clone());
        let (markers, _) = LocalAppender::new(arena.clone(), inbox.clone(), usize::MAX);
        let metrics = Arc::<Mutex<StorageMetrics>>::default();
        let wal_writer = WalWriter {
            conditions: conditions.clone(),
            time: time.clone(),
            metrics: metrics.clone(),
            markers: markers.intake.clone(),
            inbox: inbox.clone(),
            ring: ring.clone(),
            arena: arena.clone(),
            gate: files.gate.clone(),
            backlog: VecDeque::new(),
            spacing: Spacing::default(),
            head: Piece::standalone(BLOCK),
            clock: clock.clone(),
            flush_queue: flush_queue.clone(),
            faults: faults.clone(),
            sequencer: Sequencer::new(next, producers, inbox.refusals.clone(), LeaderEpoch(epoch)),
            next_lsn: wal.next_lsn,
            durable_end: durable_end.clone(),
            next_sequence: wal.next_sequence,
            next_file_wanted: resume
                .as_ref()
                .is_some_and(|(file, _)| file.header.is_buffered != options.is_buffered),
            active: resume.map(|(file, position)| ActiveFile::new(&ring, file, position)),
            bypass: Bypass::new(options.bypass_bytes, bypass_threads, arena.clone(), clock.clone()),
        };
        let policy = Policy {
            sorting: options.sorting,
            file_len: options.wal_file_bytes,
            max_bytes: if has_several_file_systems(root) {
                0
            } else {
                options.wal_max.map_or(u64::MAX, |all| all - wal_max)
            },
            arena_bytes: options.arena_bytes as u64,
        };
        let flusher = Flusher {
            sorter: Sorter::new(files.clone(), ring.clone(), random.clone(), policy),
            gate: files.gate.clone(),
            flush_queue: flush_queue.clone(),
            arena: arena.clone(),
            ring: ring.clone(),
            faults: faults.clone(),
            clock: clock.clone(),
            full_disk_pause: options.full_disk_pause,
            retention: retention_queue.clone(),
            run_bytes: options.run_bytes,
            writers: (0..writers).map(|_| run_writer()).collect(),
        };
        let remover = Remover {
            disk: disk.clone(),
            files: files.clone(),
            logs: logs.clone(),
            removals: removals.clone(),
            ring: ring.clone(),
            faults: faults.clone(),
            freeing: Freeing::default(),
        };
        let disk_limit = options
            .retention_disk_percent
            .map(|percent| DiskLimit::new(files.clone(), percent, clock.clone(), conditions.clone()));
        let producer_max_age_ms = Arc::new(AtomicI64::new(millis(options.producer_expiration)));
        let pacer = Arc::new(Pacer::new(clock.clone()));
        let team = Arc::new(CleanerTeam::new(options.cleaners, options.cleaner_bytes));
        let cleaner = |number| Cleaner {
            time: time.clone(),
            conditions: conditions.clone(),
            number,
            team: team.clone(),
            metrics: metrics.clone(),
            logs: logs.clone(),
            files: files.clone(),
            readers: readers.clone(),
            writer: run_writer(),
            removals: removals.clone(),
            retention: retention_queue.clone(),
            arena: arena.clone(),
            closed_at: HashMap::new(),
            pass_began: Duration::ZERO,
            pacer: pacer.clone(),
            clock: clock.clone(),
            random: random.clone(),
            faults: faults.clone(),
        };
        let (retention_cleaner, cleaners) =
            (cleaner(None), Vec::from_iter((0..team.size).map(Some).map(cleaner)));
        let scrubber = Scrubber {
            remote: remote.clone(),
            conditions: conditions.clone(),
            state: scrub.clone(),
            root: root.into(),
            interval: options.scrub_interval,
            logs: logs.clone(),
            files: files.clone(),
            readers: readers.clone(),
            ring: ring.clone(),
            inbox: inbox.clone(),
            durable_end: durable_end.clone(),
            arena: arena.clone(),
            clock: clock.clone(),
        }
        .resume();
        let keeper = Keeper {
            backup_hold: BackupHold::new(disk.clone(), wal_dir),
            seals_all: options.sorting.seals_all(),
            clock_file,
            conditions: conditions.clone(),
            durable_end,
            wal_sync_due: clock.monotonic() + WAL_SYNC_INTERVAL,
            scrub: scrub.clone(),
            ring: ring.clone(),
            inbox: inbox.clone(),
            removals: removals.clone(),
            clock,
            faults: faults.clone(),
            stop: stop.clone(),
            schedule: CheckpointSchedule::new(options.checkpoint_interval, options.wal_file_bytes),
            checkpoint_writer: CheckpointWriter {
                checkpoints,
                segments: SegmentSync { disk, files },
                flush_queue: flush_queue.clone(),
                inbox: inbox.clone(),
                logs: logs.clone(),
                unknown: unknown.clone(),
                epoch,
                unsaved: Dirty::default(),
                changed_logs: 0,
            },
            retention: RetentionSchedule::new(
                retention_queue.clone(),
                options.retention_interval,
                disk_limit.is_some() || remote.is_some(),
            ),
            deleted_logs: DeletedLogs::new(known.deleting.iter().copied(), first_free, gone),
            memory: MemoryKeeper::new(arena.clone(), inbox.clone(), producer_max_age_ms.clone()),
        };
        let retention = Retention {
            eviction: remote.clone().map(|remote| Eviction::new(remote, options.retention_disk_percent)),
            conditions: conditions.clone(),
            queue: retention_queue.clone(),
            logs: logs.clone(),
            readers: readers.clone(),
            inbox: inbox.clone(),
            flush_queue: flush_queue.clone(),
            removals: removals.clone(),
            faults: faults.clone(),
            cleaner: retention_cleaner,
            time: time.clone(),
            disk_limit,
        };
        let spawn = |name: &str, body: Box<dyn FnOnce() + Send>| {
            let (inbox, ring) = (inbox.clone(), ring.clone());
            let is_wal = name == "wal";
            let abandon = move || {
                ring.stop();
                if is_wal {
                    inbox.abandon();
                }
            };
            let thread = faults.spawn(name, body, abandon);
            thread.map(Some).map_err(|error| RecoveryError::Io { path: root.to_path_buf(), error })
        };
        let mut threads = Threads {
            wal: spawn("wal", Box::new(move || crate::wal::thread::run(wal_writer)))?,
            flusher: spawn("flusher", Box::new(move || flusher.run()))?,
            keeper: spawn("keeper", Box::new(move || keeper.run()))?,
            retention: spawn("retention", Box::new(move || retention.run()))?,
            remover: spawn("remover", Box::new(move || remover.run()))?,
            scrubber: spawn("scrubber", Box::new(move || scrubber.run()))?,
            ..Threads::default()
        };
        for cleaner in cleaners {
            threads.cleaners.extend(spawn("cleaner", Box::new(move || cleaner.run()))?);
        }
        for number in 0..options.readers.max(1) {
            let reader = readers.spawn(number, &faults);
            threads
                .readers
                .push(reader.map_err(|error| RecoveryError::Io { path: root.to_path_buf(), error })?);
        }
        if let Some(remote) = &remote {
            let downloader = Downloader::new(
                remote.clone(),
                readers.files.clone(),
                logs.clone(),
                options.retention_disk_percent,
            );
            threads.downloader = spawn("downloader", Box::new(move || downloader.run()))?;
            for _ in 0..remote.readers {
                threads.readers.push(
                    readers
                        .spawn_remote(&faults)
                        .map_err(|error| RecoveryError::Io { path: root.into(), error })?,
                );
            }
        }
        Ok(Self {
            remote,
            arena,
            markers,
            inbox,
            readers,
            flush_queue,
            removals,
            retention: retention_queue,
            stop,
            pacer,
            scrub,
            ring,
            faults,
            conditions,
            time,
            logs,
            unknown,
            epoch: LeaderEpoch(epoch),
            max_batch: options.max_batch,
            threads: Mutex::new(threads),
            producer_max_age_ms,
            replayed,
            metrics,
        })
    }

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
        let (memory, wal) = (self.arena.memory(), self.ring.pressure());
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
    /// list it in [`KnownLogs::deleting`] at the next start.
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
        let (removals, log) = (self.removals.clone(), log.clone());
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
        let (log, retention) = (log.clone(), self.retention.clone());
        async move {
            if let Some(moved) = moved {
                let stopped = |_| AppendError::Failed("the store was shut down".into());
                moved.await.map_err(stopped)??;
                log_deletion(&log.name(), bounds.log_start..log.bounds().log_start, "a client's request");
                retention.remove_segments(log.clone());
            }
            Ok(log.bounds().log_start)
        }
    }

    /// Stops the store. Everything appended is durable then, and the checkpoint records a clean shutdown.
    /// Waits for the threads, so a network thread must not call this.
    pub fn close(&self) {
        let mut threads = self.threads.lock();
        self.readers.files.gate.stop();
        self.pacer.stop();
        self.scrub.stop();
        self.remote.iter().for_each(|remote| remote.signal.stop());
        join(threads.downloader.take());
        join(threads.scrubber.take());
        join(threads.cleaners.drain(..));
        self.inbox.send(Control::Stop);
        join(threads.wal.take());
        self.retention.stop();
        join(threads.retention.take());
        self.flush_queue.stop();
        join(threads.flusher.take());
        self.stop.store(true, Ordering::Release);
        self.ring.stop();
        join(threads.keeper.take());
        self.removals.stop();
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

struct PreparedStart {
    remote: Option<Arc<RemoteFiles>>,
    disk: Arc<dyn Disk>,
    time: Arc<TimeJudge>,
    clock_file: Option<ClockFile>,
    random: Arc<dyn Random>,
    faults: Faults,
    conditions: Conditions,
    files: Arc<SegmentFiles>,
    wal_dir: PathBuf,
    wal_max: u64,
}

fn default_wal_max(disk: &dyn Disk, wal_dir: &Path) -> io::Result<u64> {
    let (_, size) = disk.space(wal_dir)?;
    Ok((size / 20).clamp(32 << 20, RING_BYTES_MAX))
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
