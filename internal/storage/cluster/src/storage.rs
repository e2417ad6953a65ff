//! The storage traits over a cluster's database and bucket.

use std::{fmt, io, sync::Arc, time::Duration};

use async_trait::async_trait;
use ottla_budget::RecordWorkers;
use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::{
    AppendError, Appender, BackupError, BoxFuture, BucketMetrics, Capabilities, CleanerPace, Cluster,
    DataDir, DeliveryReceiver, GroupStore, Log, LogSettings, Produced, ProducerEntry, Relaying, SchemaStore,
    SecurityStore, SettingStore, Storage, StorageError, StorageMemory, StorageMetrics, Ticket, TimeJudge,
    TopicStore, conditions::Conditions,
};
use tokio::time::timeout;

use crate::{
    cluster::HANDOVER_MAX,
    membership::{JoinError, back_up_access},
    meta::Lost,
    options::{Environment, Options, StateStores},
    parts::Parts,
    read::ClusterLog,
    runs::RUN_BYTES,
    state::Terms,
    status::StopPhase,
    upkeep::{self, Upkeep},
    write::Writer,
};

/// How long a start waits for the broker's shards. Clients can come earlier, and are told to wait.
const SETTLE_MAX: Duration = Duration::from_secs(5);

/// One broker's [`Storage`] in a cluster.
pub struct ClusterStorage {
    parts: Arc<Parts>,
}

impl ClusterStorage {
    /// Joins the cluster, and waits a moment for this broker's shards.
    pub async fn open(
        environment: Environment,
        stores: Box<dyn StateStores>,
        options: Options,
    ) -> Result<Self, JoinError> {
        let parts = Arc::new(Parts::new(environment, stores, options));
        parts.start().await.unwrap_or_else(|_| Err(Lost("the storage's task has ended".into()).into()))?;
        let is_settled =
            |it: &Parts| it.has_its_shards() || (it.is_unreachable() && !it.view().nodes.is_empty());
        let _ = timeout(SETTLE_MAX, parts.poll_until(is_settled)).await;
        Ok(Self { parts })
    }
}

#[async_trait]
impl Storage for ClusterStorage {
    fn topics(&self) -> &dyn TopicStore {
        &*self.parts.member.stores
    }

    fn groups(&self) -> &dyn GroupStore {
        &*self.parts.member.stores
    }

    fn settings(&self) -> &dyn SettingStore {
        &*self.parts.member.stores
    }

    fn schemas(&self) -> &dyn SchemaStore {
        &*self.parts.member.stores
    }

    fn security(&self) -> &dyn SecurityStore {
        &*self.parts.member.stores
    }

    async fn back_up_access(&self) -> Result<(), BackupError> {
        back_up_access(&self.parts.member).await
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
        Some(self.parts.member.time.clone())
    }

    fn workers(&self) -> Option<RecordWorkers> {
        Some(self.parts.reader.workers.clone())
    }

    fn conditions(&self) -> Option<Conditions> {
        Some(self.parts.member.conditions.clone())
    }

    fn cluster(&self) -> Option<&dyn Cluster> {
        Some(&*self.parts)
    }

    fn data_dir(&self) -> io::Result<DataDir> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "a broker of a cluster has no data directory"))
    }

    fn metrics(&self) -> StorageMetrics {
        let Upkeep { cleaning, bucket, cache, limits, .. } = &self.parts.upkeep;
        let cleaning = cleaning.metrics();
        let counters = &self.parts.state.counters;
        let cached = cache.bytes();
        let state = self.parts.state.read();
        let runs = state.logs.objects().runs();
        let metrics = BucketMetrics {
            is_failing: bucket.is_failing(),
            calls: bucket.calls.lock().clone(),
            inline_bytes: counters.inline_bytes.get(),
            uploaded_bytes: counters.uploaded_bytes.get(),
            inline_allowance: state.pending.allowance(bucket.is_failing()),
            inline_backlog: state.logs.objects().inline_backlog(),
            merged_bytes: counters.merged_bytes.get(),
            failed_merges: counters.failed_merges.get(),
            runs,
            runs_max: limits.runs,
            deleted_objects: counters.deleted_objects.get(),
            cache_hits: cache.hits.get(),
            cache_misses: cache.misses.get(),
            cache_bytes: cached,
        };
        StorageMetrics {
            bucket: Some(Box::new(metrics)),
            memory: StorageMemory {
                records: state.pending.memory() + cached + self.parts.member.peers.bytes() + runs * RUN_BYTES,
                producers: state.logs.producers().bytes(),
                ..cleaning.memory
            },
            wal_commits: counters.commit_times.lock().clone(),
            forgotten_producers: counters.forgotten_producers.get(),
            long_memory_waits: bucket.long_waits.get(),
            ..cleaning
        }
    }

    fn appender(&self) -> (Box<dyn Appender>, DeliveryReceiver) {
        let (number, deliveries) = self.parts.state.add_appender();
        (Box::new(ClusterAppender { number, writer: self.parts.writer.clone() }), deliveries)
    }

    fn append_marker(&self, log: Arc<dyn Log>, marker: Produced) -> Ticket {
        let log = log.downcast::<ClusterLog>();
        if marker.header.has_producer_id() {
            self.parts.writer.append(None, &log.opened, &marker, Terms::default())
        } else {
            self.parts.writer.append_anywhere(None, &log.opened, &marker)
        }
    }

    fn open_log(&self, id: LogId, settings: LogSettings) -> Arc<dyn Log> {
        Arc::new(ClusterLog {
            reader: self.parts.reader.clone(),
            opened: self.parts.state.open_log(id, settings),
        })
    }

    /// Every broker calls this when it learns of the deletion. The rows went when the topic was marked.
    fn delete_log(&self, log: &Arc<dyn Log>) -> BoxFuture<Result<(), StorageError>> {
        self.parts.state.delete_log(log.id(), Some(&log.clone().downcast::<ClusterLog>().opened));
        Box::pin(async { Ok(()) })
    }

    fn producers(&self, log: &Arc<dyn Log>) -> BoxFuture<Vec<ProducerEntry>> {
        Box::pin(std::future::ready(self.parts.state.read().logs.producers().entries(
            log.id(),
            None,
            usize::MAX,
        )))
    }

    fn set_producer_expiration(&self, age: Duration) {
        self.parts.state.set_producer_expiration(age);
    }

    fn set_cleaner_pace(&self, pace: CleanerPace) {
        self.parts.upkeep.cleaning.set_pace(pace);
    }

    fn delete_records(&self, log: &Arc<dyn Log>, offset: Offset) -> BoxFuture<Result<Offset, AppendError>> {
        let log = log.clone().downcast::<ClusterLog>();
        let deleted = self.parts.tasks.run(async move {
            if log.is_deleted() {
                return Err(AppendError::Deleted);
            }
            upkeep::delete_records(&log.reader.state, &log.reader.cache, log.id(), offset).await
        });
        Box::pin(async { deleted.await.unwrap_or(Err(AppendError::Moved)) })
    }

    async fn close(&self) -> Result<(), StorageError> {
        self.parts.leave().await;
        let _ = timeout(HANDOVER_MAX, self.parts.poll_until(|it| !it.writer.moves.have_kept_batches())).await;
        self.parts.status.advance(StopPhase::Closing);
        self.parts.status.reached(StopPhase::Closed).await;
        Ok(())
    }
}

impl Drop for ClusterStorage {
    fn drop(&mut self) {
        self.parts.status.advance(StopPhase::Closing);
    }
}

impl fmt::Debug for ClusterStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parts.fmt(f)
    }
}

/// The interface through which a thread appends to a [`ClusterStorage`].
pub struct ClusterAppender {
    number: usize,
    writer: Arc<Writer>,
}

impl fmt::Debug for ClusterAppender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClusterAppender").field(&self.number).finish()
    }
}

#[async_trait]
impl Appender for ClusterAppender {
    fn number(&self) -> usize {
        self.number
    }

    async fn ready(&self, bytes: usize) {
        self.writer.ready(bytes).await;
    }

    fn append_across_moves(&self, log: Arc<dyn Log>, batch: Produced, relaying: Relaying) -> Ticket {
        self.writer.append_across_moves(self.number, &log.downcast::<ClusterLog>().opened, batch, relaying)
    }

    fn append_anywhere(&self, log: Arc<dyn Log>, batch: Produced) -> Ticket {
        self.writer.append_anywhere(Some(self.number), &log.downcast::<ClusterLog>().opened, &batch)
    }

    fn append(&self, log: Arc<dyn Log>, batch: Produced) -> Ticket {
        self.writer.append(Some(self.number), &log.downcast::<ClusterLog>().opened, &batch, Terms::default())
    }
}
