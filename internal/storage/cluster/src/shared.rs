//! The state that the network threads and the storage's tasks share. One lock guards it, and is never held during I/O.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ottla_budget::{Budget, ClusterPlan, RecordWorkers, Untaken};
use ottla_lean::{SortedMap, SortedSet};
use ottla_records::{LeaderEpoch, LogId, TimestampMs};
use ottla_storage::{
    AppendError, BucketMetrics, ClusterView, Copies, Histogram, PRODUCER_ENTRY_BYTES, Producers, SHARDS,
    Sender, Shard, Tenure, TimeJudge,
    conditions::{Case, CommandKind, Conditions},
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, oneshot, watch},
    time::sleep,
};

use crate::{
    append::Append,
    bucket::Bucket,
    cache::Cache,
    content::{Content, Opened, Placed, RUN_BYTES},
    follower::Follower,
    incarnation::Incarnation,
    intake::{Intake, WriterSignals},
    lease::Lease,
    meta::{ObjectRow, ShardSet},
    moves::Moves,
    objects::ObjectId,
    options::{Environment, Options, StateStores},
    outbox::Outbox,
    peers::Peers,
    upkeep_state::{Cleaning, Suspects},
};

/// One broker's storage.
pub(crate) struct Shared {
    pub(crate) environment: Environment,
    pub(crate) stores: Box<dyn StateStores>,
    pub(crate) options: Options,
    pub(crate) limits: ClusterPlan,
    pub(crate) workers: RecordWorkers,
    pub(crate) conditions: Conditions,
    pub(crate) bucket: Bucket,
    /// It is also the clock of the environment.
    pub(crate) time: Arc<TimeJudge>,
    pub(crate) cache: Cache,
    /// The memory of reads that keep some runs while they wait for others.
    pub(crate) collecting: Budget,
    pub(crate) untaken: Arc<Untaken>,
    /// The memory that merges and compaction share.
    pub(crate) merging: Budget,
    pub(crate) cleaning: Cleaning,
    pub(crate) suspects: Suspects,
    pub(crate) follower: Follower,
    pub(crate) peers: Peers,
    pub(crate) moves: Moves,
    pub(crate) lease: Arc<Lease>,
    /// See [`Cluster::is_unreachable`](ottla_storage::Cluster::is_unreachable).
    pub(crate) is_unreachable: Mutex<bool>,
    pub(crate) state: Mutex<StorageState>,
    pub(crate) view: watch::Sender<Arc<ClusterView>>,
    /// Signals that pending batches have ended, that runs were merged, or that a heartbeat has succeeded.
    pub(crate) progress: Notify,
    pub(crate) writer: WriterSignals,
    /// Wakes the task that verifies transactions and writes markers.
    pub(crate) to_verify: Notify,
    /// Asks for the next heartbeat at once.
    pub(crate) heartbeat_now: Notify,
    /// The shards that this broker offers to own together.
    pub(crate) together: watch::Sender<ShardSet>,
    pub(crate) stop_phase: watch::Sender<StopPhase>,
}

/// The progress of the broker's stop.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum StopPhase {
    Serving,
    /// It hands over its shards.
    Leaving,
    /// It deletes its row.
    Closing,
    Closed,
}

/// A shard that the database has given to this broker.
#[derive(Clone, Debug)]
pub(crate) struct Hold {
    pub(crate) epoch: LeaderEpoch,
    /// `None` until the shard is loaded. It ends when a handover begins.
    pub(crate) tenure: Option<Tenure>,
}

/// An object with runs of this broker's logs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored {
    pub(crate) is_inline: bool,
    pub(crate) size: u32,
    pub(crate) written_at: TimestampMs,
    /// How many runs in memory lie in it, plus the withheld logs that keep it. At 0, this broker's shards no longer need it.
    pub(crate) runs: u32,
    /// The length of those runs.
    pub(crate) live_bytes: u32,
    /// The most bytes that the shards of other brokers may need.
    pub(crate) foreign_bytes: u32,
}

/// A log of a loaded shard that this broker does not serve, because its end or its transactions are unknown.
#[derive(Debug)]
pub(crate) struct Withheld {
    /// The objects that may have its runs.
    pub(crate) objects: Vec<ObjectId>,
    pub(crate) why: Arc<str>,
}

/// The shards, logs and objects of this broker.
pub(crate) struct StorageState {
    pub(crate) incarnation: Option<Arc<Incarnation>>,
    pub(crate) shards: Vec<Option<Hold>>,
    /// The shards with a tenure that has not ended.
    pub(crate) served: ShardSet,
    pub(crate) opened: HashMap<LogId, Arc<Opened>>,
    /// The logs of loaded shards. Empty ones may be missing.
    pub(crate) logs: SortedMap<LogId, Content>,
    pub(crate) withheld: SortedMap<LogId, Withheld>,
    pub(crate) objects: SortedMap<ObjectId, Stored>,
    /// The object and the position of each run that a merge could not read. Plans leave these runs out.
    pub(crate) damaged_runs: SortedSet<(ObjectId, u32)>,
    /// The number of runs in all logs.
    pub(crate) runs: usize,
    /// How many changes of logs have begun.
    pub(crate) changes: u64,
    /// The producers, including their pending batches.
    pub(crate) producers: Producers,
    pub(crate) producer_expiration: Duration,
    pub(crate) deletion_delay: Duration,
    pub(crate) forgotten_producers: u64,
    pub(crate) copies: Copies,
    pub(crate) intake: Intake,
    pub(crate) outbox: Outbox,
    pub(crate) commit_times: Histogram,
    /// The counters that have no better place. [`Storage::metrics`](ottla_storage::Storage::metrics) adds the others.
    pub(crate) metrics: BucketMetrics,
}

impl Shared {
    pub(crate) fn new(environment: Environment, stores: Box<dyn StateStores>, options: Options) -> Self {
        let limits = ClusterPlan::of(options.memory_bytes, options.segment_bytes, RUN_BYTES);
        let workers = RecordWorkers::new(options.workers);
        let conditions = Conditions::new(environment.clock.clone());
        let time = TimeJudge::new(environment.clock.clone(), conditions.clone());
        let environment = Environment { clock: time.clone(), ..environment };
        let state = StorageState {
            incarnation: None,
            shards: vec![None; SHARDS],
            served: ShardSet::EMPTY,
            opened: HashMap::new(),
            logs: SortedMap::new(),
            withheld: SortedMap::new(),
            objects: SortedMap::new(),
            damaged_runs: SortedSet::new(),
            runs: 0,
            changes: 0,
            producers: Producers::new(limits.producers / PRODUCER_ENTRY_BYTES),
            producer_expiration: options.producer_expiration,
            deletion_delay: options.deletion_delay,
            forgotten_producers: 0,
            copies: Copies::default(),
            intake: Intake::new(options.inline_bytes_per_second),
            outbox: Outbox::default(),
            commit_times: Histogram::default(),
            metrics: BucketMetrics::default(),
        };
        Self {
            time,
            bucket: Bucket::new(environment.objects.clone(), limits.loading).reporting_to(conditions.clone()),
            cache: Cache::new(limits.cache),
            collecting: Budget::new(limits.cache),
            untaken: Untaken::new(limits.loading),
            merging: Budget::new(limits.merging),
            cleaning: Cleaning::default(),
            suspects: Suspects::default(),
            follower: Follower::default(),
            peers: Peers::new(limits.calls),
            moves: Moves::default(),
            lease: Arc::default(),
            is_unreachable: Mutex::new(options.is_unreachable),
            state: Mutex::new(state),
            view: watch::Sender::default(),
            progress: Notify::new(),
            writer: WriterSignals {
                to_upload: Notify::new(),
                to_commit: Notify::new(),
                upload_bytes: limits.upload,
            },
            to_verify: Notify::new(),
            heartbeat_now: Notify::new(),
            together: watch::Sender::new(ShardSet::EMPTY),
            stop_phase: watch::Sender::new(StopPhase::Serving),
            environment,
            stores,
            options,
            limits,
            workers,
            conditions,
        }
    }

    /// Starts work in a task of the storage. It goes on if the result is dropped. `None` if the task was ended.
    pub(crate) fn spawn<T: Send + 'static, W: Future<Output = T> + Send + 'static>(
        &self,
        work: W,
    ) -> impl Future<Output = Option<T>> + Send + use<T, W> {
        let (sender, result) = oneshot::channel();
        (self.environment.spawn)(Box::pin(async move { drop(sender.send(work.await)) }));
        async { result.await.ok() }
    }

    /// Waits until the state fulfils a condition that only [`progress`](Self::progress) can make true.
    pub(crate) async fn wait_for(&self, mut condition: impl FnMut(&StorageState) -> bool) {
        loop {
            let progress = self.progress.notified();
            if condition(&self.state.lock()) {
                return;
            }
            progress.await;
        }
    }

    /// Does work with the bucket. `None` as soon as the bucket counts as failing.
    pub(crate) async fn unless_bucket_fails<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.wait_for(|_| self.bucket.is_failing()) => None,
            result = work => Some(result),
        }
    }

    /// The size of a merged object in the bucket. Under a limit for uploads, it leaves room for the directory.
    pub(crate) fn merged_bytes(&self) -> usize {
        self.limits.merged.min(self.bucket.upload_max() / 2)
    }

    /// Waits until the engine has dropped the ended tenures of these shards.
    pub(crate) async fn await_tenures(&self, shards: &ShardSet) {
        let is_held = |hold: &Hold| hold.tenure.as_ref().is_some_and(Tenure::is_held);
        while {
            let state = self.state.lock();
            shards.iter().filter_map(|shard| state.shards[shard.index()].as_ref()).any(is_held)
        } {
            sleep(Duration::from_millis(2)).await;
        }
    }

    /// Stops serving these shards. Their pending batches go on.
    pub(crate) fn end_tenures(&self, shards: &ShardSet) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        let holds = shards.iter().filter_map(|shard| state.shards[shard.index()].as_ref());
        holds.filter_map(|hold| hold.tenure.as_ref()).for_each(Tenure::end);
        state.served = state.served.without(shards);
        for opened in state.opened.values().filter(|opened| shards.has_log(opened.id)) {
            state.outbox.wake_watchers(opened);
        }
        state.outbox.send();
        drop(guard);
        self.view.send_modify(|_| ());
    }

    /// Drops the logs of these shards from memory.
    pub(crate) fn unload(&self, shards: &ShardSet) {
        let mut state = self.state.lock();
        let logs: Vec<_> = state
            .logs
            .keys()
            .chain(state.withheld.keys())
            .copied()
            .filter(|log| shards.has_log(*log))
            .collect();
        logs.into_iter().for_each(|log| state.drop_log(log, &AppendError::Moved));
        state.outbox.send();
        drop(state);
        self.cache.forget_segments();
        self.progress.notify_waiters();
    }

    /// Adds the command that tests the database and the bucket.
    pub(crate) fn with_doctor(&self, case: Case) -> Case {
        case.with_command(CommandKind::Client, format!("ottla doctor {}", self.storage_flags()))
    }

    /// Adds the command that looks for damage.
    pub(crate) fn with_check(&self, case: Case) -> Case {
        case.with_command(
            CommandKind::Local,
            format!("ottla cluster check --records {}", self.storage_flags()),
        )
    }

    fn storage_flags(&self) -> &'static str {
        if self.bucket.is_database() { "--cluster URL" } else { "--cluster URL --bucket URL" }
    }
}

impl StorageState {
    /// The hold on a shard that this broker serves.
    pub(crate) fn served(&self, shard: Shard) -> Option<&Hold> {
        self.shards[shard.index()].as_ref().filter(|_| self.served.contains(shard))
    }

    /// The leader epoch of a log that this broker serves.
    pub(crate) fn epoch(&self, log: LogId) -> Option<LeaderEpoch> {
        self.served(Shard::of_log(log)).filter(|_| !self.withheld.contains_key(&log)).map(|hold| hold.epoch)
    }

    /// Registers an object, so that it is dropped when no run lies in it.
    pub(crate) fn add_object(&mut self, row: &ObjectRow) {
        let ObjectRow { size, written_at, .. } = *row;
        let stored = Stored {
            is_inline: row.body.is_some(),
            size,
            written_at,
            runs: 0,
            live_bytes: 0,
            foreign_bytes: 0,
        };
        self.objects.entry(row.id).or_insert(stored);
    }

    /// The bytes in rows that merging has yet to move into the bucket.
    pub(crate) fn inline_backlog(&self) -> u64 {
        self.objects.values().filter(|it| it.is_inline && it.runs > 0).map(|it| u64::from(it.size)).sum()
    }

    /// Counts a run that a log has gained.
    pub(crate) fn count_run(&mut self, placed: &Placed) {
        self.runs += 1;
        self.objects.entry(placed.object).and_modify(|object| {
            object.runs += 1;
            object.live_bytes += placed.run.len;
        });
    }

    /// Counts runs that a log has lost.
    pub(crate) fn uncount_runs(&mut self, runs: impl IntoIterator<Item = Placed>) {
        for placed in runs {
            self.runs -= 1;
            self.objects.entry(placed.object).and_modify(|object| {
                object.runs -= 1;
                object.live_bytes -= placed.run.len;
            });
        }
    }

    pub(crate) fn is_damaged(&self, placed: &Placed) -> bool {
        self.damaged_runs.contains(&(placed.object, placed.run.at))
    }

    pub(crate) fn withhold(&mut self, log: LogId, withheld: Withheld) {
        for id in &withheld.objects {
            self.objects.entry(*id).and_modify(|object| object.runs += 1);
        }
        self.withheld.insert(log, withheld);
    }

    /// Returns whether the log was withheld.
    pub(crate) fn stop_withholding(&mut self, log: LogId) -> bool {
        let Some(withheld) = self.withheld.remove(&log) else { return false };
        for id in withheld.objects {
            self.objects.entry(id).and_modify(|object| object.runs -= 1);
        }
        true
    }

    /// Drops a log whose row is gone. Without the mark, the next append would begin it again at offset 0.
    pub(crate) fn delete_log(&mut self, log: LogId) {
        if let Some(opened) = self.opened.remove(&log) {
            opened.is_deleted.store(true, Ordering::SeqCst);
            self.outbox.wake_watchers(&opened);
        }
        self.drop_log(log, &AppendError::Deleted);
    }

    /// Drops a log from memory, and fails its appends.
    fn drop_log(&mut self, log: LogId, error: &AppendError) {
        self.producers.forget_log(log);
        self.copies.forget(log);
        self.stop_withholding(log);
        let Some(content) = self.logs.remove(&log) else { return };
        for placed in content.runs.iter().filter(|_| *error != AppendError::Deleted) {
            self.objects.entry(placed.object).and_modify(|object| object.foreign_bytes = object.size);
        }
        self.uncount_runs(content.runs);
        for (_, answer) in content.answers {
            self.intake.refusals.note(log, answer.sender, error);
            self.outbox.answer(answer.reply, Err(error.clone()));
        }
        for append in content.parked {
            self.intake.pending_bytes -= append.memory();
            self.refuse(append, error.clone());
        }
    }

    /// Answers an append with an error.
    pub(crate) fn refuse(&mut self, append: Append, error: AppendError) {
        self.intake.refusals.note(append.log, Sender::of(&append.header), &error);
        // The connection may be gone.
        let _ = append.reply.ticket.send(Err(error));
    }
}
