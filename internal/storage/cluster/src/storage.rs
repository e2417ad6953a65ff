//! The storage traits over a cluster's database and bucket.

use std::{
    fmt, io,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_budget::RecordWorkers;
use ottla_lean::boxed;
use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset};
use ottla_storage::{
    Admission, AppendError, Appender, BoxFuture, BucketMetrics, Capabilities, CleanerPace, Cluster,
    ClusterCall, ClusterView, DataDir, DeliveryReceiver, Following, GroupStore, Log, LogProducers,
    LogSettings, PeerCall, PeerError, PeerService, PendingOffsets, Produced, ProducerEntry, Relaying,
    SchemaStore, SecurityStore, SettingStore, Shard, StateStoreError, Storage, StorageError, StorageMemory,
    StorageMetrics, Tenure, Ticket, TimeJudge, TopicStore, Versions, conditions::Conditions,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{sleep, timeout},
};

use crate::{
    content::{Opened, RUN_BYTES},
    incarnation::Incarnation,
    log::{ClusterLog, follow},
    membership::{self, JoinError},
    meta::{Condition, Lost},
    options::{Environment, Options, StateStores},
    shared::{Shared, StopPhase},
    upkeep, write,
};

/// How long a start waits for the broker's shards. Clients can come earlier, and are told to wait.
const SETTLE_MAX: Duration = Duration::from_secs(5);
/// How long a broker tries to hand over its shards before it stops, and how long it then waits for their new owners.
const HANDOVER_MAX: Duration = Duration::from_secs(10);
const SUCCESSORS_MAX: Duration = Duration::from_secs(1);

/// One broker's [`Storage`] in a cluster.
pub struct ClusterStorage {
    shared: Arc<Shared>,
}

impl ClusterStorage {
    /// Joins the cluster, and waits a moment for this broker's shards.
    #[boxed]
    pub async fn open(
        environment: Environment,
        stores: Box<dyn StateStores>,
        options: Options,
    ) -> Result<Self, JoinError> {
        let shared = Arc::new(Shared::new(environment, stores, options));
        (shared.environment.spawn)(Box::pin(write::serve_relays(shared.clone())));
        (shared.environment.spawn)(Box::pin(follow::run(shared.clone())));
        let (started, outcome) = oneshot::channel();
        (shared.environment.spawn)(Box::pin(membership::live(shared.clone(), started)));
        outcome.await.unwrap_or_else(|_| Err(Lost("the storage's task has ended".into()).into()))?;
        let is_settled = |shared: &Shared| {
            shared.has_its_shards() || (shared.is_unreachable() && !shared.view().nodes.is_empty())
        };
        let _ = timeout(SETTLE_MAX, shared.poll_until(is_settled)).await;
        Ok(Self { shared })
    }
}

impl Shared {
    async fn poll_until(&self, condition: impl Fn(&Self) -> bool) {
        while !condition(self) {
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Whether the broker serves its share, and its view shows that.
    fn has_its_shards(&self) -> bool {
        let (view, me) = (self.view.borrow().clone(), self.options.node.id);
        let Some(incarnation) = self.state.lock().incarnation.clone() else { return false };
        let roster = incarnation.roster.borrow().clone();
        let wanted = incarnation.wanted.lock().of(&roster, me);
        let served = self.state.lock().served;
        !wanted.is_empty()
            && wanted.iter().all(|shard| served.contains(shard) && view.leader(shard).node == Some(me))
    }

    /// Whether every shard has an owner, or no broker wants any.
    fn has_successors(&self) -> bool {
        let Some(incarnation) = self.state.lock().incarnation.clone() else { return true };
        let roster = incarnation.roster.borrow();
        roster.shards.iter().all(|(owner, _)| owner.is_some_and(|owner| owner != incarnation.id))
            || roster.brokers.iter().all(|row| row.condition == Condition::Stopping)
    }

    fn call<T: Send + 'static, C>(&self, call: impl FnOnce(Arc<Incarnation>) -> C) -> ClusterCall<T>
    where
        C: Future<Output = Result<T, StateStoreError>> + Send + 'static,
    {
        let incarnation = self.state.lock().incarnation.clone();
        match incarnation {
            Some(incarnation) => Box::pin(call(incarnation)),
            None => {
                Box::pin(async { Err(StateStoreError::Failed("the broker has no connection to it".into())) })
            }
        }
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("node", &self.options.node.id).finish_non_exhaustive()
    }
}

impl Cluster for Shared {
    fn view(&self) -> Arc<ClusterView> {
        self.view.borrow().clone()
    }

    fn changes(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.view.subscribe()
    }

    fn epoch(&self, shard: Shard) -> Option<LeaderEpoch> {
        self.state.lock().served(shard).map(|hold| hold.epoch)
    }

    fn epoch_of_log(&self, log: LogId) -> Option<LeaderEpoch> {
        self.state.lock().epoch(log)
    }

    fn tenure(&self, shard: Shard) -> Option<Tenure> {
        self.state.lock().served(shard)?.tenure.clone()
    }

    fn has_lease(&self) -> bool {
        self.lease.is_valid()
    }

    fn has_its_shards(&self) -> bool {
        Shared::has_its_shards(self)
    }

    fn is_unreachable(&self) -> bool {
        *self.is_unreachable.lock()
    }

    fn set_unreachable(&self, is_unreachable: bool) {
        *self.is_unreachable.lock() = is_unreachable;
        self.heartbeat_now.notify_one();
    }

    fn withdrawn_brokers(&self) -> Vec<i32> {
        let Some(incarnation) = self.state.lock().incarnation.clone() else { return Vec::new() };
        let roster = incarnation.roster.borrow();
        roster
            .brokers
            .iter()
            .filter(|row| row.condition == Condition::Withdrawn)
            .map(|row| row.node.id)
            .collect()
    }

    fn versions(&self) -> ClusterCall<Versions> {
        self.call(async |incarnation| {
            Ok(Versions {
                incarnation: incarnation.id.0.cast_unsigned(),
                ..incarnation.meta.versions().await?
            })
        })
    }

    fn offer_together(&self, shards: &[Shard]) {
        self.together.send_replace(shards.iter().copied().collect());
    }

    fn owner_of_together(&self) -> Option<i32> {
        let incarnation = self.state.lock().incarnation.clone()?;
        incarnation.roster.borrow().together().map(|(node, _)| node)
    }

    fn has_pending_markers(&self, transaction: &str) -> ClusterCall<bool> {
        let transaction = transaction.to_owned();
        // Some of them may be for this broker's logs.
        self.to_verify.notify_one();
        self.call(async move |incarnation| Ok(incarnation.meta.has_pending_markers(&transaction).await?))
    }

    fn add_pending_offsets(&self, offsets: PendingOffsets) -> ClusterCall<Admission> {
        self.call(|incarnation| incarnation.meta.add_pending_offsets(offsets))
    }

    fn batch_bytes_max(&self) -> usize {
        self.limits.pending
    }

    fn note_refused(&self, log: LogId, header: &BatchHeader) {
        self.state.lock().intake.refusals.note_early(log, header);
    }

    fn ask(
        &self,
        node: i32,
        service: PeerService,
        body: Bytes,
        patience: Duration,
    ) -> BoxFuture<Result<Bytes, PeerError>> {
        self.peers.ask(&self.cache, node, service, body, patience)
    }

    fn serve(&self, service: PeerService) -> mpsc::Receiver<PeerCall> {
        self.peers.serve(service)
    }

    fn are_all_upgraded(&self) -> bool {
        self.peers.are_all_upgraded()
    }

    fn answers_calls(&self, node: i32) -> bool {
        self.peers.answers_calls(node)
    }

    fn delete_records_at_leader(
        &self,
        log: LogId,
        before: Option<Offset>,
    ) -> BoxFuture<Result<Offset, AppendError>> {
        self.relay_deletion(log, before)
    }

    fn producers_at_leader(&self, log: LogId) -> BoxFuture<Result<LogProducers, AppendError>> {
        self.ask_for_producers(log)
    }

    fn follow(&self, log: LogId) -> ClusterCall<Following> {
        self.follow_log(log)
    }

    fn following(&self, log: LogId) -> Option<Following> {
        self.followed_log(log)
    }

    fn recall_readers_after(&self, follower: i32, log: LogId) -> bool {
        self.plan_recall(follower, log)
    }

    fn takes_readers(&self, node: i32) -> Pin<Box<dyn Future<Output = bool> + Send + '_>> {
        Box::pin(self.ask_for_consent(node))
    }

    fn set_deletion_delay(&self, delay: Duration) {
        self.state.lock().deletion_delay = delay;
    }

    fn fail(&self, reason: &str) {
        (self.environment.faults)(reason);
    }

    fn leave(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(async {
            if self.stop_phase.send_if_modified(|stop_phase| advance(stop_phase, StopPhase::Leaving)) {
                self.heartbeat_now.notify_one();
                // Clients with old metadata add batches until their connections close.
                let relayed = self.state.lock().intake.relay.next_number;
                let released = self.wait_for(|state| {
                    state.incarnation.is_none()
                        || (state.shards.iter().all(Option::is_none)
                            && state.intake.relay.unanswered.keys().all(|key| key.number >= relayed))
                });
                let _ = timeout(HANDOVER_MAX, released).await;
                let _ = timeout(SUCCESSORS_MAX, self.poll_until(Self::has_successors)).await;
            }
        })
    }
}

/// Moves the course forward. Returns whether it has changed.
fn advance(stop_phase: &mut StopPhase, to: StopPhase) -> bool {
    std::mem::replace(stop_phase, to.max(*stop_phase)) < to
}

#[async_trait]
impl Storage for ClusterStorage {
    fn topics(&self) -> &dyn TopicStore {
        &*self.shared.stores
    }

    fn groups(&self) -> &dyn GroupStore {
        &*self.shared.stores
    }

    fn settings(&self) -> &dyn SettingStore {
        &*self.shared.stores
    }

    fn schemas(&self) -> &dyn SchemaStore {
        &*self.shared.stores
    }

    fn security(&self) -> &dyn SecurityStore {
        &*self.shared.stores
    }

    fn leader_epoch(&self) -> LeaderEpoch {
        LeaderEpoch(0)
    }

    fn capabilities(&self) -> &'static Capabilities {
        // Each read may cost a download.
        const CAPABILITIES: Capabilities = Capabilities {
            reads_at_once: 16,
            reads_time_max: Some(Duration::from_secs(1)),
            reread_bytes: 1 << 20,
            has_slow_appends: true,
            admits_transactions: true,
            moves_shards: true,
        };
        &CAPABILITIES
    }

    fn time(&self) -> Option<Arc<TimeJudge>> {
        Some(self.shared.time.clone())
    }

    fn workers(&self) -> Option<RecordWorkers> {
        Some(self.shared.workers.clone())
    }

    fn conditions(&self) -> Option<Conditions> {
        Some(self.shared.conditions.clone())
    }

    fn cluster(&self) -> Option<&dyn Cluster> {
        Some(&*self.shared)
    }

    fn data_dir(&self) -> io::Result<DataDir> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "a broker of a cluster has no data directory"))
    }

    fn metrics(&self) -> StorageMetrics {
        let cleaning = self.shared.cleaning.metrics();
        let (cached, state) = (self.shared.cache.bytes(), self.shared.state.lock());
        let bucket = BucketMetrics {
            is_failing: self.shared.bucket.is_failing(),
            calls: self.shared.bucket.calls.lock().clone(),
            inline_allowance: state.intake.allowance.per_second(self.shared.bucket.is_failing()),
            inline_backlog: state.inline_backlog(),
            runs: state.runs,
            runs_max: self.shared.limits.runs,
            cache_hits: self.shared.cache.hits.get(),
            cache_misses: self.shared.cache.misses.get(),
            cache_bytes: cached,
            ..state.metrics.clone()
        };
        StorageMetrics {
            bucket: Some(Box::new(bucket)),
            memory: StorageMemory {
                records: state.intake.memory() + cached + self.shared.peers.bytes() + state.runs * RUN_BYTES,
                producers: state.producers.bytes(),
                ..cleaning.memory
            },
            wal_commits: state.commit_times.clone(),
            forgotten_producers: state.forgotten_producers,
            long_memory_waits: self.shared.bucket.long_waits.get(),
            ..cleaning
        }
    }

    fn appender(&self) -> (Box<dyn Appender>, DeliveryReceiver) {
        let (number, deliveries) = self.shared.state.lock().outbox.add_appender();
        (Box::new(ClusterAppender { number, shared: self.shared.clone() }), deliveries)
    }

    fn append_marker(&self, log: Arc<dyn Log>, marker: Produced) -> Ticket {
        self.shared.append(None, &log.downcast::<ClusterLog>().opened, &marker)
    }

    fn open_log(&self, id: LogId, settings: LogSettings) -> Arc<dyn Log> {
        let opened = Arc::new(Opened {
            id,
            settings: settings.into(),
            traffic: Default::default(),
            watchers: 0.into(),
            is_deleted: false.into(),
        });
        self.shared.state.lock().opened.insert(id, opened.clone());
        Arc::new(ClusterLog { shared: self.shared.clone(), opened })
    }

    /// Every broker calls this when it learns of the deletion. The rows went when the topic was marked.
    fn delete_log(&self, log: &Arc<dyn Log>) -> BoxFuture<Result<(), StorageError>> {
        let log = log.clone().downcast::<ClusterLog>();
        let mut state = self.shared.state.lock();
        log.opened.is_deleted.store(true, Ordering::SeqCst);
        state.delete_log(log.id());
        state.outbox.send();
        self.shared.progress.notify_waiters();
        Box::pin(async { Ok(()) })
    }

    fn producers(&self, log: &Arc<dyn Log>) -> BoxFuture<Vec<ProducerEntry>> {
        Box::pin(std::future::ready(self.shared.state.lock().producers.entries(log.id(), None, usize::MAX)))
    }

    fn set_producer_expiration(&self, age: Duration) {
        self.shared.state.lock().producer_expiration = age;
    }

    fn set_cleaner_pace(&self, pace: CleanerPace) {
        self.shared.cleaning.set_pace(pace);
    }

    fn delete_records(&self, log: &Arc<dyn Log>, offset: Offset) -> BoxFuture<Result<Offset, AppendError>> {
        let log = log.clone().downcast::<ClusterLog>();
        let deleted = self.shared.spawn(async move {
            if log.is_deleted() {
                return Err(AppendError::Deleted);
            }
            upkeep::delete_records(&log.shared, log.id(), offset).await
        });
        Box::pin(async { deleted.await.unwrap_or(Err(AppendError::Moved)) })
    }

    async fn close(&self) -> Result<(), StorageError> {
        self.shared.leave().await;
        let _ = timeout(HANDOVER_MAX, self.shared.poll_until(|it| !it.moves.have_kept_batches())).await;
        self.shared.stop_phase.send_if_modified(|stop_phase| advance(stop_phase, StopPhase::Closing));
        let _ =
            self.shared.stop_phase.subscribe().wait_for(|stop_phase| *stop_phase == StopPhase::Closed).await;
        Ok(())
    }
}

impl Drop for ClusterStorage {
    fn drop(&mut self) {
        self.shared.stop_phase.send_if_modified(|stop_phase| advance(stop_phase, StopPhase::Closing));
    }
}

impl fmt::Debug for ClusterStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shared.fmt(f)
    }
}

/// The interface through which a thread appends to a [`ClusterStorage`].
#[derive(Debug)]
pub struct ClusterAppender {
    number: usize,
    shared: Arc<Shared>,
}

#[async_trait]
impl Appender for ClusterAppender {
    fn number(&self) -> usize {
        self.number
    }

    /// While the bucket fails, nobody waits: large batches are refused, and small ones need little memory.
    async fn ready(&self, bytes: usize) {
        let Shared { limits, bucket, .. } = &*self.shared;
        let has_space = |state: &crate::shared::StorageState| {
            (state.intake.has_space(bytes, limits.pending) && state.runs < limits.runs) || bucket.is_failing()
        };
        self.shared.wait_for(has_space).await;
    }

    fn append_across_moves(&self, log: Arc<dyn Log>, batch: Produced, relaying: Relaying) -> Ticket {
        self.shared.append_across_moves(self.number, &log.downcast::<ClusterLog>().opened, batch, relaying)
    }

    fn append_anywhere(&self, log: Arc<dyn Log>, batch: Produced) -> Ticket {
        self.shared.append_anywhere(self.number, &log.downcast::<ClusterLog>().opened, &batch)
    }

    fn append(&self, log: Arc<dyn Log>, batch: Produced) -> Ticket {
        self.shared.append(Some(self.number), &log.downcast::<ClusterLog>().opened, &batch)
    }
}
