//! The settings of a broker's storage, and what it takes from outside.

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use ottla_budget::WorkerLimits;
use ottla_storage::{
    Clock, FaultHandler, GroupStore, Node, Random, SchemaStore, SecurityStore, SettingStore, TopicStore,
};

use crate::{meta::Database, objects::Objects};

const MIB: usize = 1 << 20;

/// Starts a task on some thread.
pub type Spawn = Arc<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>;

/// The storage's outside dependencies. A simulation replaces all of them.
#[derive(Clone)]
pub struct Environment {
    /// The database of the cluster.
    pub database: Arc<dyn Database>,
    /// The bucket of the cluster.
    pub objects: Arc<dyn Objects>,
    /// The wall clock. Waits use tokio's clock.
    pub clock: Arc<dyn Clock>,
    /// Chooses the numbers of incarnations, and the keys of hashes.
    pub random: Arc<dyn Random>,
    /// Starts a task. All I/O runs in such tasks.
    pub spawn: Spawn,
    /// Gets the reason if the broker must stop.
    pub faults: FaultHandler,
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment").finish_non_exhaustive()
    }
}

/// The settings of a broker's storage.
#[derive(Clone, Debug)]
pub struct Options {
    /// This broker.
    pub node: Node,
    /// The memory for records, producers and the index of runs.
    pub memory_bytes: usize,
    /// The memory for opening batches, which the broker shares.
    pub workers: WorkerLimits,
    /// How long large batches are gathered for one object.
    pub upload_interval: Duration,
    /// The most bytes of small batches that may go into Postgres each second.
    pub inline_bytes_per_second: usize,
    /// A log's runs become a segment when they reach this size, or a third of the memory.
    pub segment_bytes: usize,
    /// How many fresh objects are sorted into new ones at a time.
    pub merge_objects: usize,
    /// How long an object stays in the bucket after the last row has stopped naming it, until the engine sets its own value.
    pub deletion_delay: Duration,
    /// The first value of [`Cluster::is_unreachable`](ottla_storage::Cluster::is_unreachable).
    pub is_unreachable: bool,
    /// Whether shards also move while the brokers stay the same.
    pub balances: bool,
    /// How often the traffic is measured, and the balance is checked.
    pub balance_interval: Duration,
    /// How often old records are deleted.
    pub retention_interval: Duration,
    /// The time in which the scrub downloads all segments. With `None`, it only looks for missing ones.
    pub scrub_interval: Option<Duration>,
    /// The initial expiration of idle producers. The first shards load before the engine sets its own value.
    pub producer_expiration: Duration,
    /// The operator's permission to take the bucket from another copy of the database.
    pub takeover_code: Option<String>,
    /// Whether the broker starts on a database that has several hosts, but no synchronous standby.
    pub accepts_unclean_failover: bool,
    /// Where a broker without a bucket remembers its last commit for the next process. Only this user may write there.
    pub commit_directory: Option<PathBuf>,
    /// The ids of the bucket's keys, if it is encrypted. The first key encrypts.
    pub key_ids: Vec<String>,
    /// Whether the whole state is checked after each change. That is slow, and meant for the simulation.
    pub recounts: bool,
}

impl Options {
    /// The defaults for this broker.
    pub fn new(node: Node) -> Self {
        Self {
            node,
            memory_bytes: 96 * MIB,
            upload_interval: Duration::from_millis(250),
            inline_bytes_per_second: 32 * MIB,
            segment_bytes: 32 * MIB,
            merge_objects: 64,
            deletion_delay: Duration::from_secs(48 * 3600),
            is_unreachable: false,
            balances: true,
            balance_interval: Duration::from_secs(60),
            retention_interval: Duration::from_secs(300),
            scrub_interval: Some(Duration::from_secs(7 * 24 * 3600)),
            workers: WorkerLimits::default(),
            takeover_code: None,
            accepts_unclean_failover: false,
            commit_directory: None,
            key_ids: Vec::new(),
            recounts: false,
            producer_expiration: Duration::from_secs(24 * 3600),
        }
    }
}

/// The stores of everything but logs. All brokers of a cluster share them.
pub trait StateStores: TopicStore + GroupStore + SettingStore + SecurityStore + SchemaStore {}

impl<T: TopicStore + GroupStore + SettingStore + SecurityStore + SchemaStore> StateStores for T {}
