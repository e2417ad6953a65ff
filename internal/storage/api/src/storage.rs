//! [`Storage`]: all logs and stores of a broker.

use std::{any::Any, io, path::PathBuf, sync::Arc, time::Duration};

use async_trait::async_trait;
use ottla_budget::RecordWorkers;
use ottla_records::{LeaderEpoch, LogId, Offset};
use thiserror::Error;

use crate::{
    BackupError, BackupStatus, Capabilities, CleanerPace, Cluster, DamageReport, GroupStore, ProducerEntry,
    SchemaStore, SecurityStore, SettingStore, SortingMetrics, StorageMetrics, TimeJudge, TopicStore,
    conditions::Conditions,
    log::{AppendError, Appender, BoxFuture, DeliveryReceiver, Log, LogSettings, Produced, Ticket},
};

/// The reasons why an operation of the store failed.
#[derive(Clone, Debug, Error)]
pub enum StorageError {
    #[error("the disk of the data directory is full")]
    DiskFull,
    #[error("storage has stopped: {0}")]
    Failed(Arc<str>),
}

/// The directory in which a storage keeps its data.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DataDir {
    /// Its absolute path.
    pub path: PathBuf,
    /// The free bytes on its file system.
    pub free_bytes: u64,
    /// The size of its file system in bytes.
    pub total_bytes: u64,
}

/// All logs of a broker, and the stores of topics and groups.
#[async_trait]
pub trait Storage: Any + Send + Sync {
    /// The store of topics and their settings.
    fn topics(&self) -> &dyn TopicStore;

    /// The store of groups, their members and committed offsets, and of the transactions that commit offsets.
    fn groups(&self) -> &dyn GroupStore;

    /// The store of the settings of brokers and groups.
    fn settings(&self) -> &dyn SettingStore;

    /// The store of users, permissions and quotas.
    fn security(&self) -> &dyn SecurityStore;

    /// The store of the schema registry.
    fn schemas(&self) -> &dyn SchemaStore;

    /// The leader epoch of this run of the broker. In a cluster, each shard has its own instead.
    fn leader_epoch(&self) -> LeaderEpoch;

    fn capabilities(&self) -> &'static Capabilities {
        &Capabilities::LOCAL
    }

    /// The table in which this storage raises its conditions. The broker adds its own to it.
    fn conditions(&self) -> Option<Conditions> {
        None
    }

    /// Updates the conditions that no work can raise, because it hangs. This does no I/O.
    fn measure_conditions(&self) {}

    /// The workers that open batches for this storage. The broker shares them.
    fn workers(&self) -> Option<RecordWorkers> {
        None
    }

    /// The judge of the time, if this storage keeps the last known time.
    fn time(&self) -> Option<Arc<TimeJudge>> {
        None
    }

    /// The cluster, if several brokers can share this storage.
    fn cluster(&self) -> Option<&dyn Cluster> {
        None
    }

    /// The directory that contains the data.
    ///
    /// # Errors
    /// If the file system does not tell its size.
    fn data_dir(&self) -> io::Result<DataDir>;

    /// The number of free inodes, and of all inodes, on the file system of the logs. `None` if it reports no such limit.
    fn inodes(&self) -> Option<(u64, u64)> {
        None
    }

    /// Its state and its counters. This does not wait for the disk.
    fn metrics(&self) -> StorageMetrics;

    /// How much it has yet to sort into segments. `None` if it never postpones that. This does not wait for the disk.
    fn sorting_metrics(&self) -> Option<SortingMetrics> {
        None
    }

    /// The status of its continuous backup. `None` without one. This waits neither for the disk nor for the bucket.
    fn backup(&self) -> Option<BackupStatus> {
        None
    }

    /// Waits until no restore would bring back access that was revoked before the call.
    ///
    /// # Errors
    /// As for [`back_up_now`](Self::back_up_now). The revocation stays in effect.
    async fn back_up_access(&self) -> Result<(), BackupError> {
        self.back_up_now().await
    }

    /// Whether a continuous backup lacks records of this log before this offset. This does no I/O.
    fn backup_lacks(&self, _log: LogId, _before: Offset) -> bool {
        false
    }

    /// Has the continuous backup make a restore point with all changes so far, and waits a few seconds for it. It fails at once while
    /// the backup fails.
    async fn back_up_now(&self) -> Result<(), BackupError> {
        Ok(())
    }

    /// Whether the storage has `durability = "bucket"`. Its logs then show only the records that the bucket has.
    fn waits_for_bucket(&self) -> bool {
        false
    }

    /// If the storage [waits for its bucket](Self::waits_for_bucket), this ends when a restore would have all changes from before the call.
    /// Call it before a client learns of a change, even of one that an earlier request has made. The upload begins with the call.
    fn wait_until_durable(&self) -> BoxFuture<Result<(), BackupError>> {
        Box::pin(async { Ok(()) })
    }

    /// Whether the storage waits for its bucket, and a restore could let this group skip records. This does no I/O.
    fn backup_lacks_commit(&self, _group: &str) -> bool {
        false
    }

    /// Whether the storage waits for its bucket, and a restore could abort a transaction that has committed offsets of this group.
    fn backup_lacks_transaction_of(&self, _group: &str) -> bool {
        false
    }

    /// Whether a single broker must acknowledge no record, because another machine may have taken its place. This does no I/O.
    fn lacks_lease(&self) -> bool {
        false
    }

    /// Sets how long the continuous backup keeps earlier moments.
    fn set_backup_history(&self, _history: Duration) {}

    /// The damage that it knows of. `None` if it does not look for any. This does not wait for the disk.
    fn damage(&self) -> Option<DamageReport> {
        None
    }

    /// Behaves as if its disk were full, for the faults of a temporary server. [`metrics`](Self::metrics) tells when that has ended.
    /// A storage without a disk does nothing.
    fn simulate_full_disk(&self, _is_full: bool) {}

    /// Whether the store of queues can take this many bytes of dead letters now. A full disk may release a part of its reserve for
    /// them, because retention cannot pass a job that waits for its letter.
    async fn make_space_for_letters(&self, _bytes: usize) -> bool {
        true
    }

    /// Creates an appender for the calling thread, with the receiver of its results. There can be at most 63.
    fn appender(&self) -> (Box<dyn Appender>, DeliveryReceiver);

    /// Appends the marker of a transaction. It follows every batch that any appender has accepted before this call.
    /// On a full disk, a log may skip a producer's marker that ends nothing. The engine also appends [gaps](crate::gaps) with it.
    /// Their batches have no producer, and a cluster relays them to the log's leader.
    fn append_marker(&self, log: Arc<dyn Log>, marker: Produced) -> Ticket;

    /// Opens the log with this id: a recovered one, or a new empty one. Each id is opened only once.
    fn open_log(&self, id: LogId, settings: LogSettings) -> Arc<dyn Log>;

    /// Deletes a log. Its topic must already be marked as deleted ([`TopicStore::mark_deleting`]), so that the
    /// records stay deleted after a restart. Appends and reads fail from now on.
    fn delete_log(&self, log: &Arc<dyn Log>) -> BoxFuture<Result<(), StorageError>>;

    /// The idempotent producers that the log remembers, sorted by id.
    fn producers(&self, log: &Arc<dyn Log>) -> BoxFuture<Vec<ProducerEntry>>;

    /// Changes how long a log remembers an idempotent producer that has stopped writing.
    fn set_producer_expiration(&self, age: Duration);

    /// Sets how often and how fast compacted logs are cleaned. None is cleaned before the first call.
    fn set_cleaner_pace(&self, pace: CleanerPace);

    /// Deletes the records before `offset`, or all records if it is beyond the high watermark. Returns the new
    /// log start, which is later if these records were deleted before. When this returns, the records are gone
    /// even after a restart. Once it was called, the deletion completes even if the future is dropped.
    fn delete_records(&self, log: &Arc<dyn Log>, offset: Offset) -> BoxFuture<Result<Offset, AppendError>>;

    /// Makes all data durable, writes the data needed for a fast start, and stops. Appends fail from now on.
    async fn close(&self) -> Result<(), StorageError>;
}
