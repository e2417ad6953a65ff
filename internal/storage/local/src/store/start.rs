//! Starts a store: recovers the logs, builds the shared parts ([`LogStore`]), and then each thread's part from them.
//!
//! No thread starts before the checkpoint has recorded the new run.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    io,
    iter::repeat_with,
    mem::take,
    path::Path,
    sync::Arc,
    time::Duration,
};

use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::{BLOCK, Clock, LogSettings, Producers, Random, TimeJudge, conditions::Conditions};
use ottla_storage_files::{
    checkpoint::{Checkpoints, LogCheckpoint},
    data_dir::{CLOCK_FILE, ClockFile},
    faults::Faults,
    wal::{FILE_LEN, RING_BYTES_MAX, Scan, WalFile},
    watermark::WAL_MARK,
};

use super::{BackupEraser, Environment, LogStore, OpenError, Threads, millis};
use crate::{
    bucket::{Downloader, RemoteFiles},
    checkpoint::{
        BackupHold, CheckpointSchedule, CheckpointWriter, Checkpointer, DeletedLogs, Erasure, GoneHandler,
        MemoryTrimmer, WAL_SYNC_INTERVAL,
    },
    commit::{
        ActiveFile, Bypass, BypassThreads, DurableEnd, LocalAppender, Sequencer, SlowCommits, Spacing,
        WalInbox, WalWriter, run_wal_thread,
    },
    flush::{Flusher, PaddedLogs, Policy, RunWriter, SegmentWriter, Sorter},
    log::{LocalLog, LogView, Logs, Readers},
    maintenance::{
        Cleaner, CleanerTeam, DiskLimit, Eviction, Freeing, Heads, Pacer, Remover, Retention, Rounds,
        ScrubState, Scrubber,
    },
    options::Options,
    recovery::{KnownLogs, Recovered, recover},
    segment::SegmentFiles,
    space::{DiskUsage, WatchedDisk},
    wal::{Arena, Piece, Ring, RingLengths, has_several_file_systems},
    work_queues::{Dirty, RetentionSchedule, WorkQueues},
};

impl LogStore {
    /// Opens the logs in the existing directory `root`, and recovers what the previous run left there. Calls
    /// `gone` with each deleted log once nothing on the disk refers to it.
    ///
    /// # Errors
    /// See [`OpenError`]. The data that a later start needs is unchanged.
    pub fn open(
        environment: Environment,
        root: &Path,
        known: &KnownLogs,
        options: &Options,
        gone: GoneHandler,
    ) -> Result<Self, OpenError> {
        let conditions = Conditions::new(environment.clock.clone());
        let time = TimeJudge::new(environment.clock.clone(), conditions.clone());
        let parts = OuterParts { conditions, time, clock_file: None, remote: None, watched: None };
        Self::open_with(parts, environment, root, known, options, gone)
    }

    pub(super) fn open_with(
        OuterParts { conditions, time, mut clock_file, remote, watched }: OuterParts,
        environment: Environment,
        root: &Path,
        known: &KnownLogs,
        options: &Options,
        gone: GoneHandler,
    ) -> Result<Self, OpenError> {
        let Environment { disk, random, faults, .. } = environment;
        let disk = remote.as_ref().map_or(disk, |remote| remote.disk());
        let dirs = [root.join("logs"), root.join("wal"), root.join("checkpoint")];
        for dir in &dirs {
            disk.create_dir(dir).map_err(OpenError::io(dir))?;
        }
        disk.sync_dir(root).map_err(|error| OpenError::io(root)(error.into()))?;
        let [logs_dir, wal_dir, checkpoint_dir] = dirs;
        let files = Arc::new(SegmentFiles::new(disk.clone(), logs_dir, options.max_open_files));
        let now = time.now_for_numbers();
        let mut recovered =
            recover(&files, remote.as_deref(), wal_dir.clone(), checkpoint_dir, known, options, now)?;
        clock_file.as_mut().map_or(Ok(()), ClockFile::keep).map_err(OpenError::io(&root.join(CLOCK_FILE)))?;
        let wal_max = match options.wal_max {
            Some(bytes) => bytes.min(RING_BYTES_MAX),
            None => {
                DiskUsage::of(disk.space(&wal_dir).map_err(OpenError::io(root))?).plan().default_ring_bytes
            }
        };
        recovered.report(&conditions);
        files.sealed.attach_broker(conditions.clone(), time.clone());
        let behind = logs_behind(&recovered);
        let begun = recovered.checkpoints.begin_incarnation(recovered.epoch);
        begun.map_err(OpenError::io(&root.join("checkpoint")))?;
        remove_logs(&files, &known.deleting)?;

        let padded = Arc::new(PaddedLogs::new(files.direct_max()));
        let start = Start { root, options, files, padded, random, wal_max };
        let active = recovered.wal.live.last().cloned();
        let (mut store, durable_end) =
            start.shared_parts(&mut recovered, conditions, time, Faults::new(faults), remote)?;
        let Recovered { logs, producers, checkpoints, wal, .. } = recovered;
        let sequencer = store.open_recovered(logs, &behind, producers);
        let wal_writer = start.wal_writer(&store, sequencer, &wal, active, &durable_end);
        let deleted_logs = DeletedLogs::new(known.deleting.iter().copied(), wal.next_sequence, gone);
        let flusher = start.flusher(&store);
        let scrubber = start.scrubber(&store, &durable_end).resume();
        let checkpointer = start.checkpointer(&store, checkpoints, clock_file, durable_end, deleted_logs);
        watched.iter().for_each(WatchedDisk::started);
        store.threads = start
            .spawn(&store, wal_writer, flusher, checkpointer, scrubber)
            .map_err(OpenError::io(root))?
            .into();
        Ok(store)
    }

    /// Opens the recovered logs, and returns the sequencer that continues them.
    fn open_recovered(
        &self,
        logs: HashMap<LogId, Box<LogView>>,
        behind: &HashSet<LogId>,
        producers: Producers,
    ) -> Sequencer {
        let mut next = HashMap::with_capacity(logs.len());
        let mut opened = HashMap::with_capacity(logs.len());
        for (id, view) in logs {
            next.insert(id, view.high_watermark);
            let log = Arc::new(LocalLog::new(id, *view, LogSettings::default(), self.readers.clone()));
            if log.view(|view| view.flushed_end < view.high_watermark) && log.queue() {
                self.queues.flush.push(log.clone());
            }
            if behind.contains(&id) {
                self.queues.checkpoint.mark_changed(&log);
            }
            opened.insert(id, log);
        }
        *self.logs.lock() = opened;
        Sequencer::new(next, producers, self.inbox.refusals.clone(), self.epoch)
    }
}

/// The parts that a store shares with the state database and the bucket.
pub(super) struct OuterParts {
    pub(super) conditions: Conditions,
    pub(super) time: Arc<TimeJudge>,
    pub(super) clock_file: Option<ClockFile>,
    pub(super) remote: Option<Arc<RemoteFiles>>,
    pub(super) watched: Option<WatchedDisk>,
}

/// Builds the parts of a store.
struct Start<'a> {
    root: &'a Path,
    options: &'a Options,
    files: Arc<SegmentFiles>,
    padded: Arc<PaddedLogs>,
    random: Arc<dyn Random>,
    wal_max: u64,
}

impl Start<'_> {
    /// Builds a store without logs and threads. Takes the WAL files and the unknown logs out of `recovered`.
    fn shared_parts(
        &self,
        recovered: &mut Recovered,
        conditions: Conditions,
        time: Arc<TimeJudge>,
        faults: Faults,
        remote: Option<Arc<RemoteFiles>>,
    ) -> Result<(LogStore, Arc<DurableEnd>), OpenError> {
        let Self { root, options, files, .. } = self;
        let arena = Arena::new(options.arena_bytes);
        let queues = Arc::new(WorkQueues::default());
        let inbox = Arc::new(WalInbox::default());
        let ring = Arc::new(self.ring(&mut recovered.wal, &inbox));
        let durable_end = DurableEnd::open(files.disk().clone(), root, recovered.wal.next_lsn)
            .map_err(OpenError::io(&root.join(WAL_MARK)))?;
        let scrub = Arc::new(ScrubState::default());
        let readers = Readers::new(files.clone(), time.clone(), scrub.damage.clone(), options.workers);
        let store = LogStore {
            readers: Arc::new(readers.sized_for(options)),
            markers: LocalAppender::new(arena.clone(), inbox.clone(), usize::MAX).0,
            pacer: Arc::new(Pacer::new(time.clone())),
            eraser: BackupEraser { pacer: Arc::new(Pacer::new(time.clone())), cleaner: Default::default() },
            remote,
            arena,
            inbox,
            queues,
            scrub,
            ring,
            faults,
            conditions,
            time,
            unknown: Arc::new(take(&mut recovered.unknown)),
            epoch: LeaderEpoch(recovered.epoch),
            replayed: recovered.replayed,
            may_lack_unsynced: recovered.may_lack_unsynced,
            max_batch: options.max_batch,
            disk_percent: options.retention_disk_percent,
            producer_max_age_ms: Arc::new(millis(options.producer_expiration).into()),
            stop: Arc::default(),
            logs: Logs::default(),
            metrics: Arc::default(),
            threads: Default::default(),
        };
        Ok((store, Arc::new(durable_end)))
    }

    fn ring(&self, wal: &mut Scan, inbox: &WalInbox) -> Ring {
        let Self { root, options, files, random, .. } = self;
        // All files of the ring stay open.
        let max_bytes = self.wal_max.min((options.max_open_files.get() as u64 / 4).max(4) * FILE_LEN);
        let lengths = RingLengths { file_len: options.wal_file_bytes, max_bytes };
        let found = (take(&mut wal.live), take(&mut wal.spares));
        let wakeup = inbox.wakeup.clone();
        Ring::new(files.disk().clone(), root.join("wal"), random.clone(), lengths, wakeup, found)
            .paced_by(files.scheduler.clone())
            .numbered_after(wal.last_outside_ring)
            .buffered(options.is_buffered)
            .beginning_short()
    }

    fn run_writers(&self, store: &LogStore) -> impl Fn() -> RunWriter + use<> {
        let queues = store.queues.clone();
        let files = self.files.clone();
        let padded = self.padded.clone();
        let &Options { run_bytes, direct_min_bytes, .. } = self.options;
        move || RunWriter {
            queues: queues.clone(),
            files: files.clone(),
            writer: SegmentWriter::new(files.clone(), padded.clone(), direct_min_bytes as u64),
            run_bytes,
        }
    }

    fn wal_writer(
        &self,
        store: &LogStore,
        sequencer: Sequencer,
        wal: &Scan,
        active: Option<Arc<WalFile>>,
        durable_end: &Arc<DurableEnd>,
    ) -> WalWriter {
        // These threads also wait for syncs, so the disk needs more of them.
        let count = 2 * self.options.writers.max(1);
        let threads = BypassThreads::new(count, self.run_writers(store), store.inbox.wakeup.clone());
        let position = wal.last_record.end.max(BLOCK as u64);
        WalWriter {
            conditions: store.conditions.clone(),
            time: store.time.clone(),
            metrics: store.metrics.clone(),
            markers: store.markers.queue.clone(),
            inbox: store.inbox.clone(),
            ring: store.ring.clone(),
            arena: store.arena.clone(),
            scheduler: self.files.scheduler.clone(),
            allowance: store.readers.allowance.clone(),
            backlog: VecDeque::new(),
            spacing: Spacing::default(),
            slow_commits: SlowCommits::default(),
            head: Piece::standalone(BLOCK),
            queues: store.queues.clone(),
            faults: store.faults.clone(),
            sequencer,
            next_lsn: wal.next_lsn,
            durable_end: durable_end.clone(),
            next_sequence: wal.next_sequence,
            next_file_wanted: active
                .as_ref()
                .is_some_and(|file| file.header.is_buffered != self.options.is_buffered),
            active: active.map(|file| ActiveFile::new(&store.ring, file, position)),
            bypass: Bypass::new(self.options.bypass_bytes, threads, store.arena.clone(), store.time.clone()),
        }
    }

    fn flusher(&self, store: &LogStore) -> Flusher {
        let policy = Policy {
            sorting: self.options.sorting,
            file_len: self.options.wal_file_bytes,
            max_bytes: if has_several_file_systems(self.root) {
                0
            } else {
                self.options.wal_max.map_or(u64::MAX, |all| all - self.wal_max)
            },
            arena_bytes: self.options.arena_bytes as u64,
            page_cache_bytes: self.options.page_cache_bytes as u64,
        };
        Flusher {
            sorter: Sorter::new(
                self.files.clone(),
                store.ring.clone(),
                store.arena.clone(),
                self.random.clone(),
                policy,
            ),
            scheduler: self.files.scheduler.clone(),
            queues: store.queues.clone(),
            arena: store.arena.clone(),
            ring: store.ring.clone(),
            faults: store.faults.clone(),
            clock: store.time.clone(),
            full_disk_pause: self.options.full_disk_pause,
            run_bytes: self.options.run_bytes,
            writers: repeat_with(self.run_writers(store)).take(self.options.writers.max(1)).collect(),
        }
    }

    fn scrubber(&self, store: &LogStore, durable_end: &Arc<DurableEnd>) -> Scrubber {
        Scrubber {
            remote: store.remote.clone(),
            conditions: store.conditions.clone(),
            state: store.scrub.clone(),
            root: self.root.into(),
            interval: self.options.scrub_interval,
            logs: store.logs.clone(),
            files: self.files.clone(),
            readers: store.readers.clone(),
            ring: store.ring.clone(),
            inbox: store.inbox.clone(),
            durable_end: durable_end.clone(),
            arena: store.arena.clone(),
            clock: store.time.clone(),
        }
    }

    fn checkpointer(
        &self,
        store: &LogStore,
        checkpoints: Checkpoints,
        clock_file: Option<ClockFile>,
        durable_end: Arc<DurableEnd>,
        deleted_logs: DeletedLogs,
    ) -> Checkpointer {
        let Self { root, options, files, .. } = self;
        let LogStore { arena, inbox, .. } = store;
        let checks_disk = options.retention_disk_percent.is_some() || store.remote.is_some();
        Checkpointer {
            files: files.clone(),
            queues: store.queues.clone(),
            backup_hold: BackupHold::new(files.disk().clone(), root.join("wal")),
            erasure: Erasure::new(options.erasure_interval, store.time.monotonic()),
            seals_all: options.sorting.seals_all(),
            clock_file,
            conditions: store.conditions.clone(),
            durable_end,
            wal_sync_due: store.time.monotonic() + WAL_SYNC_INTERVAL,
            scrub: store.scrub.clone(),
            ring: store.ring.clone(),
            inbox: inbox.clone(),
            clock: store.time.clone(),
            faults: store.faults.clone(),
            stop: store.stop.clone(),
            schedule: CheckpointSchedule::new(options.checkpoint_interval, options.wal_file_bytes),
            writer: CheckpointWriter {
                checkpoints,
                files: files.clone(),

                queues: store.queues.clone(),
                inbox: inbox.clone(),
                logs: store.logs.clone(),
                unknown: store.unknown.clone(),
                epoch: store.epoch.0,
                unsaved: Dirty::default(),
                changed_logs: 0,
            },
            retention_schedule: RetentionSchedule::new(options.retention_interval, checks_disk),
            deleted_logs,
            memory: MemoryTrimmer::new(arena.clone(), inbox.clone(), store.producer_max_age_ms.clone()),
        }
    }

    fn cleaner(&self, store: &LogStore, team: &Arc<CleanerTeam>, number: Option<usize>) -> Cleaner {
        Cleaner {
            time: store.time.clone(),
            conditions: store.conditions.clone(),
            number,
            is_urgent: number.is_none(),
            team: team.clone(),
            metrics: store.metrics.clone(),
            logs: store.logs.clone(),
            files: self.files.clone(),
            readers: store.readers.clone(),
            writer: self.run_writers(store)(),
            inbox: store.inbox.clone(),
            queues: store.queues.clone(),
            arena: store.arena.clone(),
            closed_at: HashMap::new(),
            tombstones: HashMap::new(),
            pass_began: Duration::ZERO,
            pacer: store.pacer.clone(),
            random: self.random.clone(),
            faults: store.faults.clone(),
        }
    }

    fn retention(&self, store: &LogStore, cleaner: Cleaner) -> Retention {
        let percent = self.options.retention_disk_percent;
        let limit = |it| DiskLimit::new(self.files.clone(), it, store.time.clone(), store.conditions.clone());
        Retention {
            disk_limit: percent.map(limit),
            eviction: store.remote.clone().map(|remote| Eviction::new(remote, percent)),
            conditions: store.conditions.clone(),
            logs: store.logs.clone(),
            readers: store.readers.clone(),
            inbox: store.inbox.clone(),
            queues: store.queues.clone(),
            faults: store.faults.clone(),
            // The limit for the whole disk must not wait for a paced copy.
            eraser: Cleaner { is_urgent: percent.is_some(), ..self.cleaner(store, &cleaner.team, None) },
            cleaner,
            heads: Heads::default(),
            time: store.time.clone(),
        }
    }

    fn remover(&self, store: &LogStore) -> Remover {
        Remover {
            files: self.files.clone(),
            logs: store.logs.clone(),
            removals: store.queues.removals.clone(),
            ring: store.ring.clone(),
            faults: store.faults.clone(),
            freeing: Freeing::default(),
        }
    }

    /// Builds the remaining parts, and starts all threads.
    fn spawn(
        &self,
        store: &LogStore,
        wal: WalWriter,
        flusher: Flusher,
        checkpointer: Checkpointer,
        scrubber: Rounds,
    ) -> io::Result<Threads> {
        let LogStore { inbox, ring, faults, readers, remote, logs, .. } = store;
        let remover = self.remover(store);
        let team = Arc::new(CleanerTeam::new(self.options.cleaners, self.options.cleaner_bytes));
        let retention = self.retention(store, self.cleaner(store, &team, None));
        let pacer = store.eraser.pacer.clone();
        *store.eraser.cleaner.lock() = Some(Cleaner { pacer, ..self.cleaner(store, &team, None) });
        let cleaners = Vec::from_iter((0..team.size).map(|number| self.cleaner(store, &team, Some(number))));
        let spawn = |name: &str, body: Box<dyn FnOnce() + Send>| {
            let inbox = inbox.clone();
            let ring = ring.clone();
            let is_wal = name == "wal";
            let abandon = move || {
                ring.stop();
                if is_wal {
                    inbox.abandon();
                }
            };
            faults.spawn(name, body, abandon).map(Some)
        };
        let mut threads = Threads {
            wal: spawn("wal", Box::new(move || run_wal_thread(wal)))?,
            flusher: spawn("flusher", Box::new(move || flusher.run()))?,
            checkpointer: spawn("checkpointer", Box::new(move || checkpointer.run()))?,
            retention: spawn("retention", Box::new(move || retention.run()))?,
            remover: spawn("remover", Box::new(move || remover.run()))?,
            scrubber: spawn("scrubber", Box::new(move || scrubber.run()))?,
            ..Threads::default()
        };
        for cleaner in cleaners {
            threads.cleaners.extend(spawn("cleaner", Box::new(move || cleaner.run()))?);
        }
        for number in 0..self.options.readers.max(1) {
            threads.readers.push(readers.spawn(number, faults)?);
        }
        if let Some(remote) = remote {
            let percent = self.options.retention_disk_percent;
            let downloader = Downloader::new(remote.clone(), self.files.clone(), logs.clone(), percent);
            threads.downloader = spawn("downloader", Box::new(move || downloader.run()))?;
            threads.readers.push(readers.spawn_remote(remote.clone(), remote.reader_bytes, faults)?);
        }
        Ok(threads)
    }
}

/// The logs for which only the WAL holds the newest producers, log start or length of the segments. The next
/// checkpoint that frees WAL files must include them.
fn logs_behind(Recovered { logs, checkpoints, .. }: &Recovered) -> HashSet<LogId> {
    let unlisted = LogCheckpoint::empty();
    let is_behind = |id: &LogId, view: &LogView| {
        // Many quiet logs have neither segments nor a log start.
        if view.flushed_end.max(view.log_start) == Offset::ZERO {
            return false;
        }
        let saved = checkpoints.current().logs.get(id).unwrap_or(&unlisted);
        saved.state_end < saved.flushed_end
            || view.log_start != saved.log_start
            || view.flushed_end > saved.flushed_end
    };
    logs.iter().filter(|(id, view)| is_behind(id, view)).map(|(id, _)| *id).collect()
}

fn remove_logs(files: &SegmentFiles, logs: &HashSet<LogId>) -> Result<(), OpenError> {
    for log in logs {
        files.remove_log(*log, &mut drop).map_err(|error| OpenError::io(&files.dir(*log))(error))?;
    }
    if !logs.is_empty() {
        files.disk().sync_dir(files.root()).map_err(|error| OpenError::io(files.root())(error.into()))?;
    }
    Ok(())
}
