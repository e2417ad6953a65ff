//! Builds the parts of one broker's storage, and starts their tasks. Each part gets only what it uses.

use std::sync::Arc;

use ottla_budget::{Budget, ClusterPlan, RecordWorkers, Untaken};
use ottla_storage::{FaultHandler, TimeJudge, conditions::Conditions};
use tokio::sync::{oneshot, watch};

use crate::{
    bucket::Bucket,
    cache::Cache,
    membership::{self, AccessWaiters, JoinError, Member},
    meta::ShardSet,
    options::{Environment, Options, StateStores},
    peers::Peers,
    read::{Reader, Suspects, follow},
    runs::RUN_BYTES,
    state::State,
    status::{Status, StopPhase},
    tasks::Tasks,
    upkeep::{Cleaning, Heads, LoadedFindings, Upkeep},
    write::{self, Writer},
};

pub(crate) struct Parts {
    pub(crate) state: Arc<State>,
    pub(crate) status: Arc<Status>,
    pub(crate) tasks: Tasks,
    /// Stops the broker for a fault outside the storage, which can still hand over its shards.
    pub(crate) stop_broker: FaultHandler,
    pub(crate) member: Member,
    pub(crate) writer: Arc<Writer>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) upkeep: Upkeep,
}

impl Parts {
    pub(crate) fn new(environment: Environment, stores: Box<dyn StateStores>, options: Options) -> Self {
        let Environment { database, objects, clock, random, spawn, faults } = environment;
        let limits = ClusterPlan::of(options.memory_bytes, options.segment_bytes, RUN_BYTES);
        let limits = if objects.is_encrypted() { limits.with_encryption() } else { limits };
        let node = options.node.id;
        let conditions = Conditions::new(clock.clone());
        let time = TimeJudge::new(clock, conditions.clone());
        let status = Arc::<Status>::default();
        status.set_unreachable(options.is_unreachable);
        let stopping = status.clone();
        let stop_broker = faults.clone();
        let faults: FaultHandler = Arc::new(move |why| {
            faults(why);
            stopping.advance(StopPhase::Closing);
        });
        let bucket = Arc::new(Bucket::new(objects, limits.loading).reporting_to(conditions.clone()));
        let cache = Arc::new(Cache::new(limits.cache));
        let peers = Arc::new(Peers::new(limits.calls));
        let state = Arc::new(State::new(&options, limits, status.clone(), cache.clone(), faults.clone()));
        let tasks = Tasks { spawn, faults };
        let reader = Arc::new(Reader {
            node,
            limits,
            state: state.clone(),
            status: status.clone(),
            bucket: bucket.clone(),
            cache: cache.clone(),
            peers: peers.clone(),
            time: time.clone(),
            tasks: tasks.clone(),
            follower: Arc::default(),
            workers: RecordWorkers::new(options.workers),
            collecting: Budget::new(limits.cache),
            untaken: Untaken::new(limits.loading),
            suspects: Suspects::default(),
        });
        let writer = Arc::new(Writer {
            started_at: time.now_for_numbers(),
            node,
            limits,
            upload_interval: options.upload_interval,
            state: state.clone(),
            status: status.clone(),
            bucket: bucket.clone(),
            cache: cache.clone(),
            peers: peers.clone(),
            time: time.clone(),
            tasks: tasks.clone(),
            database: database.clone(),
            conditions: conditions.clone(),
            moves: Arc::default(),
        });
        let upkeep = Upkeep {
            options: options.clone(),
            limits,
            state: state.clone(),
            bucket: bucket.clone(),
            cache,
            time: time.clone(),
            random: random.clone(),
            conditions: conditions.clone(),
            reader: reader.clone(),
            database: database.clone(),
            merging: Budget::new(limits.merging),
            cleaning: Cleaning::default(),
            findings: LoadedFindings::default(),
            takeover_code: parking_lot::Mutex::default(),
            heads: Heads::default(),
        };
        let member = Member {
            options,
            state: state.clone(),
            status: status.clone(),
            bucket,
            peers,
            time,
            database,
            random,
            conditions,
            moves: writer.moves.clone(),
            follower: reader.follower.clone(),
            stores,
            lease: Arc::default(),
            access_waiters: AccessWaiters::default(),
            together: watch::Sender::new(ShardSet::EMPTY),
        };
        Self { state, status, tasks, stop_broker, member, writer, reader, upkeep }
    }

    /// The result is the outcome of the first attempt to join.
    pub(crate) fn start(self: &Arc<Self>) -> oneshot::Receiver<Result<(), JoinError>> {
        self.tasks.spawn(write::serve_relays(self.writer.clone()));
        self.tasks.spawn(follow::run(self.reader.clone()));
        let (started, outcome) = oneshot::channel();
        let parts = self.clone();
        let lived = self
            .tasks
            .run(async move { membership::live(&parts.member, &parts.writer, &parts.upkeep, started).await });
        let parts = self.clone();
        // Nobody may wait for the membership's task after it has panicked.
        self.tasks.spawn(async move {
            let has_panicked = lived.await.is_none();
            parts.member.peers.close();
            parts.status.advance(StopPhase::Closed);
            if has_panicked {
                parts.state.end_incarnation(parts.reader.node);
            }
        });
        outcome
    }
}
