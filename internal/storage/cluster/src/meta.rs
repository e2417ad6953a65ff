//! The database as a trait: the rows of brokers, shards, logs and objects.

use std::{collections::BTreeMap, convert::Infallible, fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use ottla_records::{LeaderEpoch, LogId, Marker, Offset, ProducerInstance, TimestampMs};
use ottla_storage::{
    Admission, BoxFuture, ClusterCall, Node, PendingOffsets, SHARDS, Shard, StateStoreError, Versions,
};
use thiserror::Error;

use crate::objects::{IncarnationId, ObjectId};

/// A call to the database has failed. A change may have taken effect, so the incarnation must end.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("{0}")]
pub struct Lost(pub Arc<str>);

impl Lost {
    /// The broker's row is gone.
    pub fn fenced() -> Self {
        Self("another broker has declared this one dead".into())
    }

    /// A statement has found no space.
    pub fn disk_full() -> Self {
        Self("the disk of the database is full".into())
    }

    /// Commits cannot finish. `names` is the setting `synchronous_standby_names`.
    pub fn absent_standby(names: &str) -> Self {
        Self(
            format!("commits wait for the synchronous standby (synchronous_standby_names = '{names}')")
                .into(),
        )
    }

    /// No server is the primary.
    pub fn only_standbys() -> Self {
        Self("it does not allow writes".into())
    }
}

impl From<Lost> for StateStoreError {
    fn from(lost: Lost) -> Self {
        Self::Failed(lost.0)
    }
}

/// A set of shards. The highest bit of the first byte is shard 0, as in a bit string of Postgres.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ShardSet(pub [u8; SHARDS / 8]);

impl ShardSet {
    pub const EMPTY: Self = Self([0; SHARDS / 8]);

    /// The set of all shards.
    pub const ALL: Self = Self([u8::MAX; SHARDS / 8]);

    /// Adds a shard.
    pub fn insert(&mut self, shard: Shard) {
        self.0[shard.index() / 8] |= 0x80 >> (shard.index() % 8);
    }

    /// Whether it has this shard.
    pub fn contains(&self, shard: Shard) -> bool {
        self.0[shard.index() / 8] & (0x80 >> (shard.index() % 8)) != 0
    }

    /// Whether it has the shard of this log.
    pub fn has_log(&self, log: LogId) -> bool {
        self.contains(Shard::of_log(log))
    }

    /// Whether it has no shard.
    pub fn is_empty(&self) -> bool {
        *self == Self::EMPTY
    }

    /// Its shards, in order.
    pub fn iter(&self) -> impl Iterator<Item = Shard> {
        let bytes = (0_u64..).step_by(8).zip(self.0).filter(|(_, bits)| *bits != 0);
        bytes.flat_map(|(first, bits)| {
            (0..8)
                .filter(move |bit| bits & (0x80 >> bit) != 0)
                .map(move |bit| Shard::of_log(LogId(first + bit)))
        })
    }

    /// Its shards that the other set lacks.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at] & !other.0[at]))
    }
}

impl FromIterator<Shard> for ShardSet {
    fn from_iter<I: IntoIterator<Item = Shard>>(shards: I) -> Self {
        let mut set = Self::EMPTY;
        shards.into_iter().for_each(|shard| set.insert(shard));
        set
    }
}

/// The state that a broker reports to the others.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Condition {
    /// It has no reason to doubt the bucket.
    Normal,
    /// Its latest test of the bucket has succeeded.
    Proven,
    /// Its tests of the bucket fail.
    Failing,
    /// Its tests fail while those of others succeed, or its advertised address does not work. It wants no shards.
    Withdrawn,
    /// It is about to stop, and wants no shards.
    Stopping,
    /// It fences the clients after a restore. Its first heartbeat ends this condition.
    TakingOver,
}

impl Condition {
    /// All conditions.
    pub const ALL: [Self; 6] =
        [Self::Normal, Self::Proven, Self::Failing, Self::Withdrawn, Self::Stopping, Self::TakingOver];

    /// Its name in the table `broker`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Normal => "normal",
            Self::Proven => "proven",
            Self::Failing => "failing",
            Self::Withdrawn => "withdrawn",
            Self::Stopping => "stopping",
            Self::TakingOver => "taking over",
        }
    }
}

/// A living broker.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct BrokerRow {
    pub incarnation: IncarnationId,
    /// Its id and addresses.
    pub node: Node,
    /// Rises with each of its heartbeats.
    pub heartbeat: i64,
    pub condition: Condition,
    /// Whether it has a connection to the database. If it has none, its incarnation is over.
    pub is_connected: bool,
    /// Whether its release can stand in for all leaders for a client without a zone.
    pub stands_in_without_zone: bool,
    /// The shards that it offers to own together.
    pub together: ShardSet,
}

/// All brokers and shards at one moment.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Roster {
    /// The brokers, sorted by node id.
    pub brokers: Vec<BrokerRow>,
    /// The owner and the epoch of each shard.
    pub shards: Vec<(Option<IncarnationId>, LeaderEpoch)>,
    /// The versions of the shared state.
    pub versions: Versions,
    pub plan: StoredPlan,
}

/// The plan of the cluster's balance.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct StoredPlan {
    /// Rises with each change.
    pub version: i64,
    /// Empty if there is no plan.
    pub bytes: Bytes,
}

/// An object with runs that are not in segments yet.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ObjectRow {
    pub id: ObjectId,
    /// 0 for a fresh object; one more than its sources for a merged one.
    pub level: u8,
    /// The length of its batches.
    pub size: u32,
    /// When its oldest batch was written.
    pub written_at: TimestampMs,
    /// The shards that still need it. Without any, the row is deleted.
    pub shards: ShardSet,
    /// The length of its directory, which follows the batches.
    pub directory_len: u32,
    /// A copy of the directory. In old rows of fresh objects, it is missing if it is long.
    pub directory: Option<Bytes>,
    /// The batches, if the object is not in the bucket. [`Meta::objects`] returns them empty.
    pub body: Option<Bytes>,
}

impl ObjectRow {
    /// Whether it may have needed runs of a log. `last_log` is the result of [`Meta::last_log_in`].
    pub(crate) fn may_have(&self, log: LogId, last_log: Option<LogId>) -> bool {
        self.shards.has_log(log) && last_log.is_none_or(|last| log <= last)
    }
}

/// An object with consecutive batches of one log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SegmentRow {
    pub log: LogId,
    /// Its first offset.
    pub base: Offset,
    /// The offset after its last one.
    pub end: Offset,
    pub object: ObjectId,
    /// The length of its batches.
    pub size: u32,
    /// The length of its directory, which follows the batches.
    pub directory_len: u32,
    /// Its greatest timestamp, or -1.
    pub max_time: TimestampMs,
    /// When it was written. Compaction keeps the time of the segments that it replaces. If it removes all records, it
    /// lowers the time to their greatest timestamp.
    pub written_at: TimestampMs,
    /// Whether it has the marker of an aborted transaction.
    pub has_aborted: bool,
    /// When its oldest batch was written, or earlier.
    pub oldest_at: TimestampMs,
    /// Set if compaction wrote it. Its records before this offset have removed the earlier ones with their keys.
    pub clean_end: Option<Offset>,
    /// When the first of its tombstones or markers may go.
    pub horizon: Option<TimestampMs>,
}

/// Selects segments of a log.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SegmentQuery {
    pub log: LogId,
    /// Only segments that end after this offset.
    pub after: Offset,
    /// Only segments whose greatest timestamp is at least this.
    pub time: TimestampMs,
    /// Only segments with the marker of an aborted transaction.
    pub with_aborted: bool,
}

impl SegmentQuery {
    /// All segments that end after this offset.
    pub fn after(log: LogId, after: Offset) -> Self {
        Self { log, after, time: TimestampMs(i64::MIN), with_aborted: false }
    }
}

/// A log of a live topic.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LogRow {
    pub id: LogId,
    /// Its first readable offset. It never goes back.
    pub start: Offset,
    /// Segments have the offsets before this one. It never goes back.
    pub cut: Offset,
    /// The length of its segments. The database computes it.
    pub segment_bytes: u64,
    /// The end of the log when `state` was taken. An older state never replaces a newer one.
    pub state_end: Offset,
    /// An encoded [`LogState`](crate::format::LogState), or nothing before the first merge.
    pub state: Bytes,
}

/// Changes of rows that take effect together. Parts that concern deleted logs are left out.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// New values for logs. Segments that end at or before a log's start are deleted.
    pub logs: Vec<LogRow>,
    /// A new merged object.
    pub object: Option<ObjectRow>,
    /// New segments of the `logs`. Each replaces those that end within it.
    pub segments: Vec<SegmentRow>,
}

/// A marker that the leader of its log must write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct MarkerRow {
    /// Identifies the row. It is never used again.
    pub number: i64,
    pub log: LogId,
    /// If the log's topic is ordered, the log that gets the marker's view batch.
    pub order_view: Option<LogId>,
    pub marker: Marker,
}

/// Calls and answers that one incarnation has sent to another together.
#[derive(Clone, Debug)]
pub struct Parcel {
    pub sender: IncarnationId,
    /// The sender's node id.
    pub node: i32,
    pub bytes: Vec<u8>,
}

/// A named text in the database.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Fact {
    /// See [`Meta::bucket_token`].
    BucketToken,
    /// The last code with which the operator has accepted a bucket without that token.
    UsedBucketCode,
    /// The [identity](Meta::identity) of the database that may delete objects.
    Identity,
    /// See [`Meta::begin_hold`]. Each hold has another text, and an empty text ends it.
    Hold,
    /// See [`Meta::note_location`].
    Location,
    /// When a cluster without a bucket last took over a restored database, in milliseconds since 1970.
    TakenOverAt,
    /// The identity of the database on which a broker has seen a synchronous standby.
    HadStandby,
    /// The last incarnation with this node id, and the ids of its bucket keys.
    KeyIds(i32),
}

impl Fact {
    /// Its name in the table `fact`.
    pub fn name(self) -> String {
        match self {
            Self::BucketToken => "bucket_token".into(),
            Self::UsedBucketCode => "used_bucket_code".into(),
            Self::Identity => "identity".into(),
            Self::Hold => "hold".into(),
            Self::Location => "location".into(),
            Self::TakenOverAt => "taken_over_at".into(),
            Self::HadStandby => "had_standby".into(),
            Self::KeyIds(node) => format!("keys:{node}"),
        }
    }
}

/// A database that a broker can join.
#[async_trait]
pub trait Database: fmt::Debug + Send + Sync + 'static {
    /// How many servers may be the primary.
    fn servers(&self) -> usize;

    /// Where the tables are, for each server. They are known after the first connection.
    fn addresses(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether it keeps the cluster's objects, and has no space for more records.
    fn is_full(&self) -> bool {
        false
    }

    /// Whether its provider or its operator has forbidden writes. Brokers then refuse records, and do all other work.
    fn is_read_only(&self) -> bool {
        false
    }

    /// Names the synchronous standby while commits keep waiting for it.
    fn absent_standby(&self) -> Option<Lost> {
        None
    }

    /// Whether its queue of notifications grows, because a listener does not read.
    fn has_long_queue(&self) -> bool {
        false
    }

    /// Sets space aside for the time when it [is full](Self::is_full). During that time, checks whether there is space again.
    async fn keep_reserve(&self) -> Result<(), Lost> {
        Ok(())
    }

    /// Opens the connections of a new incarnation, which is no member yet. `None` if this server is a standby.
    async fn connect_to(
        &self,
        server: usize,
        incarnation: IncarnationId,
    ) -> Result<Option<Arc<dyn Meta>>, Lost>;

    /// The same with the first server that takes writes. The default suits a single server.
    async fn connect(&self, incarnation: IncarnationId) -> Result<Arc<dyn Meta>, Lost> {
        self.connect_to(0, incarnation).await?.ok_or_else(Lost::only_standbys)
    }
}

/// The calls of one incarnation. After [`join`](Self::join), a change succeeds only while the incarnation has its row.
#[async_trait]
pub trait Meta: fmt::Debug + Send + Sync + 'static {
    /// Adds the broker's row, unless another incarnation has this node id. Returns whether it was added.
    async fn join(&self, node: &Node, condition: Condition) -> Result<bool, Lost>;

    /// Raises the broker's heartbeat.
    async fn heartbeat(&self, condition: Condition) -> Result<(), Lost>;

    /// Reads all brokers and shards.
    async fn roster(&self) -> Result<Roster, Lost>;

    /// Keeps [`Database::is_read_only`] and [`Database::absent_standby`] up to date. Fails if the server is read-only, but a
    /// new incarnation would find one that takes writes.
    async fn watch_server(&self) -> Result<Infallible, Lost> {
        std::future::pending().await
    }

    /// Sets [`BrokerRow::together`].
    async fn offer_together(&self, shards: ShardSet) -> Result<(), Lost>;

    /// Raises the broker's heartbeat, and changes nothing else. Fails if the broker is fenced.
    async fn keep_alive(&self) -> Result<(), Lost>;

    /// Starts a task that can call [`keep_alive`](Self::keep_alive) while the storage's thread is busy.
    fn spawn_on_heartbeat_thread(&self, task: BoxFuture<()>);

    /// Sends a parcel to each of these incarnations that is a member. A parcel may be lost, but never overtakes one whose
    /// sending had ended.
    async fn send_parcels(&self, parcels: BTreeMap<IncarnationId, Vec<u8>>) -> Result<(), Lost>;

    /// Waits for parcels. Dropping the future may lose some.
    async fn receive_parcels(&self) -> Result<Vec<Parcel>, Lost>;

    /// Waits for a hint that the roster has changed. Fails when a connection is lost.
    async fn hint(&self) -> Result<(), Lost>;

    /// Makes a change without effect, which waits for the synchronous standby. It waits for no lock of another incarnation.
    async fn reach_standby(&self) -> Result<(), Lost>;

    /// Deletes the row of an incarnation if its heartbeat is still this one, and frees its shards. This waits for its changes under
    /// way, and no later one succeeds. Returns whether the row was deleted.
    async fn fence(&self, incarnation: IncarnationId, heartbeat: i64) -> Result<bool, Lost>;

    /// How often an incarnation has called [`commit`](Self::commit) with success.
    async fn commits(&self, incarnation: IncarnationId) -> Result<i64, Lost>;

    /// Deletes the rows of all other incarnations, and keeps their objects from being listed. The database is older than the bucket,
    /// so another database may name objects of theirs.
    async fn forget_other_incarnations(&self) -> Result<(), Lost>;

    /// Makes [`dead_objects`](Self::dead_objects) leave out the objects of the incarnations that have ended or are unknown. Only the
    /// operator's confirmation ends the hold.
    async fn begin_hold(&self) -> Result<(), Lost>;

    /// Whether such a hold is in effect.
    async fn has_hold(&self) -> Result<bool, Lost>;

    /// Whether the server's settings make commits wait for a standby, which may be down.
    async fn has_synchronous_standby(&self) -> Result<bool, Lost> {
        Ok(true)
    }

    /// A text that no copy of these tables shares. It changes when the server restarts. After its first word, it has the first
    /// two words of the [`identity`](Self::identity).
    async fn instance(&self) -> Result<Option<String>, Lost> {
        Ok(None)
    }

    /// Words that a standby shares with its primary, but a restored dump does not. One that the server refuses to tell is `?`.
    async fn identity(&self) -> Result<String, Lost>;

    /// Reads a fact.
    async fn fact(&self, fact: Fact) -> Result<Option<String>, Lost>;

    /// Adds or replaces a fact. The incarnation need not be a member.
    async fn store_fact(&self, fact: Fact, value: &str) -> Result<(), Lost>;

    /// The same, but an existing fact stays.
    async fn add_fact(&self, fact: Fact, value: &str) -> Result<(), Lost>;

    /// Whether the tables are no longer where [`note_location`](Self::note_location) found them: they were restored from a dump,
    /// recovered to a point in time, or taken over by a standby. A copy of the server's files does not show.
    async fn has_moved(&self) -> Result<bool, Lost>;

    /// Stores what tells these tables from their copies.
    async fn note_location(&self) -> Result<(), Lost>;

    /// Stores, with the time, that the database has lost commits. The incarnation need not be a member.
    async fn note_loss(&self, _detail: &str) -> Result<(), Lost> {
        Ok(())
    }

    /// The last [`note_loss`](Self::note_loss) as a sentence, unless it is older than this.
    async fn recent_loss(&self, _age_max: Duration) -> Result<Option<String>, Lost> {
        Ok(None)
    }

    /// The database's time, and the bytes of the last [`store_time`](Self::store_time). `None` if it has no clock of its own.
    async fn time(&self) -> Result<Option<(TimestampMs, Vec<u8>)>, Lost> {
        Ok(None)
    }

    /// Stores the state of the judge of the time. Returns whether that has worked.
    async fn store_time(&self, _state: Vec<u8>) -> bool {
        false
    }

    /// Closes the connections. Calls fail from now on.
    fn close(&self);

    /// The token that identifies the cluster's bucket, and whether the bucket has it. The first call stores `proposed`.
    async fn bucket_token(&self, proposed: &str) -> Result<(String, bool), Lost>;

    /// Notes that the bucket has the token.
    async fn confirm_bucket(&self) -> Result<(), Lost>;

    /// Takes those of these shards that have no owner. Returns them with their new epochs, none of which is below `lowest`.
    async fn claim(&self, shards: ShardSet, lowest: LeaderEpoch) -> Result<Vec<(Shard, LeaderEpoch)>, Lost>;

    /// Frees shards, after all changes of groups and transactions that were begun before this call.
    async fn release(&self, shards: ShardSet) -> Result<(), Lost>;

    /// Replaces the plan if it still has this version. Returns whether it was replaced.
    async fn store_plan(&self, version: i64, plan: Bytes) -> Result<bool, Lost>;

    /// The number of logs in each shard.
    async fn partitions(&self) -> Result<Vec<u32>, Lost>;

    /// Replaces this broker's report of its traffic.
    async fn report_traffic(&self, report: Bytes) -> Result<(), Lost>;

    /// The latest reports of the living brokers.
    async fn traffic(&self) -> Result<Vec<Bytes>, Lost>;

    /// The next logs of these shards, in order. An empty result is the end.
    async fn logs(&self, shards: ShardSet, after: LogId) -> Result<Vec<LogRow>, Lost>;

    /// The next objects that any of these shards needs, in order. An empty result is the end.
    async fn objects(&self, shards: ShardSet, after: ObjectId) -> Result<Vec<ObjectRow>, Lost>;

    /// Notes that the logs created from now on are not in this object, whose directory is unreadable. Only the first call counts.
    async fn note_unreadable(&self, object: ObjectId) -> Result<(), Lost>;

    /// The greatest id of a log at the time of [`note_unreadable`](Self::note_unreadable).
    async fn last_log_in(&self, object: ObjectId) -> Result<Option<LogId>, Lost>;

    /// The batches in the row of an object. `None` if the row is gone.
    async fn body(&self, object: ObjectId) -> Result<Option<Bytes>, Lost>;

    /// The first `max` segments for each query, in the order of the queries and then by offset.
    async fn segments(&self, queries: &[SegmentQuery], max: usize) -> Result<Vec<SegmentRow>, Lost>;

    /// The next segments of the logs of these shards, in the order of their objects. An empty result is the end.
    async fn segments_by_object(&self, shards: ShardSet, after: ObjectId) -> Result<Vec<SegmentRow>, Lost>;

    /// The texts that describe the confirmed damage in these shards.
    async fn findings(&self, shards: ShardSet) -> Result<Vec<String>, Lost>;

    /// Replaces the texts of those of these shards that the incarnation owns. While a text has `origin=KEY@`,
    /// [`dead_objects`](Self::dead_objects) leaves that object out.
    async fn store_findings(&self, texts: Vec<(Shard, String)>) -> Result<(), Lost>;

    /// Adds fresh objects, if any, and counts the call. This is the acknowledgement of their batches. Returns the version of topics.
    async fn commit(&self, objects: &[ObjectRow]) -> Result<u64, Lost>;

    /// Returns the given logs that no longer have a row.
    async fn missing_logs(&self, logs: &[LogId]) -> Result<Vec<LogId>, Lost>;

    /// Makes a change. Returns the logs that still exist, with the length of their segments.
    async fn change(&self, change: Change) -> Result<Vec<(LogId, u64)>, Lost>;

    /// Notes that these shards no longer need these objects.
    async fn drop_objects(&self, objects: Vec<ObjectId>, shards: ShardSet) -> Result<(), Lost>;

    /// Marks those of these objects as dead that no row names.
    async fn mark_dead(&self, objects: Vec<ObjectId>) -> Result<(), Lost>;

    /// Those of these objects that no row names or can still name, and that no sweep will find: their incarnation is unknown, or
    /// counts as listed. The caller need not be a member.
    async fn stranded(&self, objects: Vec<ObjectId>) -> Result<Vec<ObjectId>, Lost>;

    /// Marks those of these objects as dead that are [stranded](Self::stranded). The caller need not be a member.
    async fn free_stranded(&self, objects: Vec<ObjectId>) -> Result<(), Lost>;

    /// Some objects that have been dead for this long, the oldest first. It leaves out the first `skip`.
    async fn dead_objects(&self, age: Duration, skip: usize) -> Result<Vec<ObjectId>, Lost>;

    /// Forgets dead objects that were deleted.
    async fn forget_objects(&self, objects: Vec<ObjectId>) -> Result<(), Lost>;

    /// The next incarnation that has been over for this long, and whose objects were not listed yet.
    async fn unswept_incarnation(
        &self,
        age: Duration,
        after: Option<IncarnationId>,
    ) -> Result<Option<IncarnationId>, Lost>;

    /// Notes that the objects of an incarnation were listed.
    async fn mark_swept(&self, incarnation: IncarnationId) -> Result<(), Lost>;

    /// Deletes some rows that deleted topics have left. Returns whether more may remain.
    async fn purge(&self) -> Result<bool, Lost>;

    /// Some markers for the logs of these shards, the oldest first.
    async fn markers(&self, shards: ShardSet) -> Result<Vec<MarkerRow>, Lost>;

    /// Deletes the rows of markers that were written.
    async fn markers_written(&self, numbers: Vec<i64>) -> Result<(), Lost>;

    /// Whether each producer may write transactional batches to its log. It may not while a marker for it is pending there.
    async fn admissions(&self, writers: &[(LogId, ProducerInstance)]) -> Result<Vec<Admission>, Lost>;

    /// See [`Cluster::has_pending_markers`](ottla_storage::Cluster::has_pending_markers).
    async fn has_pending_markers(&self, transaction: &str) -> Result<bool, Lost>;

    /// See [`Cluster::add_pending_offsets`](ottla_storage::Cluster::add_pending_offsets).
    fn add_pending_offsets(&self, offsets: PendingOffsets) -> ClusterCall<Admission>;

    /// The current versions of the shared state.
    async fn versions(&self) -> Result<Versions, Lost>;
}
