//! The brokers of a cluster, and the share of the work that each one has.
//!
//! Each log, group and transactional id belongs to a [`Shard`]. At most one broker serves a shard at a time.

use std::{
    fmt,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset, ProducerInstance, crc::crc32c};
use tokio::sync::{mpsc, watch};

use crate::{
    Admission, AppendError, BoxFuture, OffsetKey, OffsetRow, OpenTransaction, PeerCall, PeerError,
    PeerService, ProducerEntry, StateStoreError,
};

/// The number of shards. Stored data depends on it.
pub const SHARDS: usize = 1024;

/// A fixed share of all logs, groups and transactional ids.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Shard(u16);

impl Shard {
    /// Among the brokers that [offer](Cluster::offer_together) to lead this shard, its owner is chosen.
    pub const ANCHOR: Self = Self(SHARDS as u16 - 1);

    /// All shards, in order.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..SHARDS as u16).map(Self)
    }

    /// The shard of a log. The store chooses the id of a new log, and so its shard.
    pub fn of_log(log: LogId) -> Self {
        Self((log.0 % SHARDS as u64) as u16)
    }

    /// The shard of a group or a transactional id.
    pub fn of_name(name: &str) -> Self {
        // A CRC alone would put names that differ in one digit into few shards.
        Self((crc32c(name.as_bytes()).wrapping_mul(0x9e37_79b1) >> 22) as u16)
    }

    /// Its number, below [`SHARDS`].
    pub fn index(self) -> usize {
        self.0.into()
    }
}

/// The address under which clients reach one listener of a broker.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Endpoint {
    /// The name of the listener.
    pub listener: String,
    /// The host name or IP address.
    pub host: String,
    pub port: u16,
}

/// A broker of a cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Node {
    /// Its `node.id`.
    pub id: i32,
    /// Its zone, which clients see as its rack.
    pub zone: Option<String>,
    /// Its listeners. Empty for a broker that runs alone, whose address depends on the connection.
    pub endpoints: Vec<Endpoint>,
}

/// The broker that leads the logs of a shard, and coordinates its groups and transactions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Leader {
    /// Its node id. `None` while the shard has no owner.
    pub node: Option<i32>,
    /// Rises with each new owner.
    pub epoch: LeaderEpoch,
}

/// The versions of the state that all brokers keep in memory. Each change raises one.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Versions {
    /// Changes when the broker joins the cluster again. It may have missed changes then.
    pub incarnation: u64,
    pub topics: u64,
    /// Of the other settings.
    pub settings: u64,
    /// Of users, permissions and quotas.
    pub security: u64,
    /// The highest revision in the [`SchemaStore`](crate::SchemaStore).
    pub schemas: u64,
}

/// The cluster as this broker saw it last.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ClusterView {
    /// The running brokers, sorted by id.
    pub nodes: Vec<Node>,
    /// The leader of each shard. Empty before the broker has joined.
    pub leaders: Vec<Leader>,
    /// The versions of the shared state.
    pub versions: Versions,
    /// Whether the broker has lost touch with the cluster. Clients should then ask another one.
    pub is_outdated: bool,
}

impl ClusterView {
    /// The most replicas that a partition shows.
    pub const REPLICAS_MAX: usize = 5;
    /// The number of replicas for a topic that was created without a replication factor. With fewer, tools warn of data loss.
    const REPLICAS_USUAL: usize = 3;

    /// The number of replicas that metadata and metrics show for a topic that was created with this replication factor.
    pub fn shown_replicas(asked: Option<i16>, brokers: usize) -> usize {
        let asked = asked.map_or(Self::REPLICAS_USUAL, |it| it.unsigned_abs().into());
        asked.min(brokers).clamp(1, Self::REPLICAS_MAX)
    }

    pub fn leader(&self, shard: Shard) -> Leader {
        self.leaders.get(shard.index()).copied().unwrap_or(Leader { node: None, epoch: LeaderEpoch::NONE })
    }

    /// The running broker with this id.
    pub fn node(&self, id: i32) -> Option<&Node> {
        self.nodes.binary_search_by_key(&id, |node| node.id).ok().map(|at| &self.nodes[at])
    }
}

/// The right to keep a shard's state in memory, and to change its rows. The default never ends.
///
/// A broker gives up a shard only after all clones are dropped and the changes begun until then are stored. If it is
/// fenced instead, its changes fail until all clones are dropped. So a holder never overwrites another broker's change.
#[derive(Clone, Debug, Default)]
pub struct Tenure(Option<Arc<AtomicBool>>);

impl Tenure {
    /// A tenure that can end.
    pub fn new() -> Self {
        Self(Some(Arc::default()))
    }

    /// Whether the holder must drop it, together with its state.
    pub fn is_over(&self) -> bool {
        self.0.as_ref().is_some_and(|is_over| is_over.load(Ordering::Acquire))
    }

    pub fn end(&self) {
        self.0.iter().for_each(|is_over| is_over.store(true, Ordering::Release));
    }

    /// Whether other clones exist.
    pub fn is_held(&self) -> bool {
        self.0.as_ref().is_some_and(|shared| Arc::strong_count(shared) > 1)
    }
}

/// Keeps a log readable on this broker, although another one may lead it.
#[derive(Clone, Debug)]
pub struct Following {
    /// The leader's epoch.
    pub epoch: LeaderEpoch,
    /// The length of the log's records when this value was made.
    pub size: u64,
    tenure: Tenure,
}

impl Following {
    /// The storage follows the log while the tenure has clones, and ends the tenure when it cannot.
    pub fn new(epoch: LeaderEpoch, size: u64, tenure: Tenure) -> Self {
        Self { epoch, size, tenure }
    }

    /// Whether the other broker has stopped leading or answering.
    pub fn is_over(&self) -> bool {
        self.tenure.is_over()
    }
}

/// Offsets for a transaction that another broker may coordinate.
#[derive(Clone, Debug)]
pub struct PendingOffsets {
    /// The transactional id.
    pub transaction: Arc<str>,
    /// The producer that sends them.
    pub sender: ProducerInstance,
    /// The partition that the transaction must have. It stands for offsets.
    pub requires: OffsetKey,
    pub group: Arc<str>,
    pub rows: Vec<OffsetRow>,
}

/// The idempotent producers of a log, and its open transactions.
pub type LogProducers = (Vec<ProducerEntry>, Vec<OpenTransaction>);

/// The future result of a call to a [`Cluster`].
pub type ClusterCall<T> = Pin<Box<dyn Future<Output = Result<T, StateStoreError>> + Send>>;

/// The cluster of a storage that several brokers share.
///
/// In a cluster, the storage writes the markers of a transaction by itself when the decision is stored. It also checks
/// each transactional batch against the stored partitions of its transaction.
pub trait Cluster: fmt::Debug + Send + Sync + 'static {
    /// The latest view.
    fn view(&self) -> Arc<ClusterView>;

    /// Notifies the receiver when the view changes, and when a tenure begins or ends.
    fn changes(&self) -> watch::Receiver<Arc<ClusterView>>;

    /// The leader epoch of a shard, if this broker serves it now.
    fn epoch(&self, shard: Shard) -> Option<LeaderEpoch>;

    /// The epoch of a log's shard, unless damage keeps this broker from serving the log.
    fn epoch_of_log(&self, log: LogId) -> Option<LeaderEpoch> {
        self.epoch(Shard::of_log(log))
    }

    /// The tenure of a shard, if this broker serves it now.
    fn tenure(&self, shard: Shard) -> Option<Tenure>;

    /// Whether the last heartbeat is so recent that no other broker can have fenced this one for its silence. Otherwise the
    /// state in memory may be outdated, although [`epoch`](Self::epoch) does not show that yet.
    fn has_lease(&self) -> bool {
        true
    }

    /// Whether this broker serves all shards that it should have, and its view shows that.
    fn has_its_shards(&self) -> bool;

    /// Whether this broker leaves the shards to the others, because its advertised address does not work.
    fn is_unreachable(&self) -> bool {
        false
    }

    /// Sets [`is_unreachable`](Self::is_unreachable).
    fn set_unreachable(&self, _is_unreachable: bool) {}

    /// The brokers that want no shards, because their advertised address or their way to the bucket does not work.
    fn withdrawn_brokers(&self) -> Vec<i32> {
        Vec::new()
    }

    /// Reads the current versions. They include every change that any broker has completed before this call.
    fn versions(&self) -> ClusterCall<Versions>;

    /// Whether markers of this transactional id are still to be written.
    fn has_pending_markers(&self, transaction: &str) -> ClusterCall<bool>;

    /// Stores offsets in an open transaction, if it admits them. Takes effect in order, like a commit of offsets.
    fn add_pending_offsets(&self, offsets: PendingOffsets) -> ClusterCall<Admission>;

    /// The size of the largest batch that this broker's storage takes. A batch shares it with its view batch.
    fn batch_bytes_max(&self) -> usize;

    /// Records that the broker has refused a batch before it reached its log. The batches behind it cannot overtake it then.
    fn note_refused(&self, log: LogId, header: &BatchHeader);

    /// Calls a service of a broker. The call is queued at once, and is sent even if the future is dropped. It fails when
    /// the incarnation of either broker ends.
    fn ask(
        &self,
        node: i32,
        service: PeerService,
        body: Bytes,
        patience: Duration,
    ) -> BoxFuture<Result<Bytes, PeerError>>;

    /// The calls to a service of this broker, until the storage closes. Without a receiver, they are refused.
    fn serve(&self, service: PeerService) -> mpsc::Receiver<PeerCall>;

    /// Whether a broker is a member. It is `false` for every broker while this one is not a member.
    fn is_member(&self, node: i32) -> bool;

    /// Whether a broker is a member, and its release can stand in for all leaders for a client without a zone. Release 0.6 cannot.
    fn stands_in_without_zone(&self, _node: i32) -> bool {
        false
    }

    /// Asks the leader of a log to delete its records before an offset, or all. Returns the new log start. An offset
    /// beyond the end is [`AppendError::Misplaced`].
    fn delete_records_at_leader(
        &self,
        log: LogId,
        before: Option<Offset>,
    ) -> BoxFuture<Result<Offset, AppendError>>;

    /// Asks the leader of a log for its producers.
    fn producers_at_leader(&self, log: LogId) -> BoxFuture<Result<LogProducers, AppendError>>;

    /// Asks the leader for the current state of a log. While the result is held and not over, this broker's
    /// [`Log`](crate::Log) has bounds, and serves reads, searches and watches. Its size stays 0.
    ///
    /// The question is queued at once, and shares a call with those about other logs.
    fn follow(&self, log: LogId) -> ClusterCall<Following>;

    /// The same without a call, if this broker already follows the log. It may be a moment behind the leader.
    fn following(&self, log: LogId) -> Option<Following>;

    /// Asks another broker whether it can serve the readers of this broker's logs now.
    fn takes_readers(&self, node: i32) -> Pin<Box<dyn Future<Output = bool> + Send + '_>>;

    /// Has this broker's log begin a new leader epoch when the follower leaves the cluster, which brings its readers back.
    /// Returns false if it has left already.
    fn recall_readers_after(&self, follower: i32, log: LogId) -> bool;

    /// Offers to lead all logs of these shards, and replaces the earlier offer. The cluster accepts the offer of one broker.
    fn offer_together(&self, shards: &[Shard]);

    /// Whether this broker has an offer that the cluster could accept.
    fn offers_together(&self, node: i32) -> bool;

    /// The broker whose offer is accepted. The shards may still be moving to it.
    fn owner_of_together(&self) -> Option<i32>;

    /// Sets how long an object stays after the last row has stopped naming it.
    fn set_deletion_delay(&self, delay: Duration);

    /// Sets the code with which the operator confirms that this database replaces its original.
    fn set_takeover_code(&self, code: Option<&str>);

    /// Stops the broker, because it cannot follow the others.
    fn fail(&self, reason: &str);

    /// Hands all shards to other brokers, before this one stops.
    fn leave(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn the_shards_of_names_never_change_and_spread() {
        assert_eq!(
            Shard::of_name("123456789").index(),
            (0xe306_9283_u32.wrapping_mul(0x9e37_79b1) >> 22) as usize
        );
        let shards: HashSet<_> = (0..1000).map(|number| Shard::of_name(&format!("group-{number}"))).collect();
        assert!(shards.len() > 580, "{}", shards.len());
    }
}
