//! The settings of a broker's storage, and what it takes from outside.

use std::{fmt, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use ottla_storage::{Clock, Node, PRODUCER_ENTRY_BYTES, Random};

use crate::{content::RUN_BYTES, meta::Database, objects::Objects};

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
    pub faults: Arc<dyn Fn(&str) + Send + Sync>,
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
    /// How often the traffic is measured, and the balance is checked.
    pub balance_interval: Duration,
    /// How often old records are deleted.
    pub retention_interval: Duration,
    /// The initial expiration of idle producers. The first shards load before the engine sets its own value.
    pub producer_expiration: Duration,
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
            balance_interval: Duration::from_secs(60),
            retention_interval: Duration::from_secs(300),
            producer_expiration: Duration::from_secs(24 * 3600),
        }
    }

    /// The size of the largest batch that a storage with this memory takes.
    pub fn batch_bytes_max(memory_bytes: usize) -> usize {
        memory_bytes / 3
    }

    /// The limits that follow from the memory. It has three equal parts: for batches until they are acknowledged, for
    /// merging and compaction, and for reading. The index of runs and the producers take their memory from the cache.
    pub(crate) fn limits(&self) -> Limits {
        let third = self.memory_bytes / 3;
        let merged = self.segment_bytes.min(third);
        Limits {
            pending: Self::batch_bytes_max(self.memory_bytes),
            calls: (third / 2).max(MIB),
            upload: (third / 4).min(8 * MIB),
            inline: (third / 16).clamp(64 << 10, 4 * MIB),
            merging: third,
            merged,
            merges: (third / merged).clamp(1, 8),
            loading: third / 4,
            cache: third / 4 * 3,
            read_ahead: (third / 8).min(8 * MIB),
            runs: third / 4 / RUN_BYTES,
            producers: third / 4 / PRODUCER_ENTRY_BYTES,
        }
    }
}

/// Sizes in bytes, and counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// For batches until they are acknowledged. No batch is larger.
    pub(crate) pending: usize,
    /// For all waiting calls between brokers, and their replies. They take their memory from the cache.
    pub(crate) calls: usize,
    /// An object is uploaded when it has this size.
    pub(crate) upload: usize,
    /// For the small batches of one commit, and again for those that wait behind uploads.
    pub(crate) inline: usize,
    /// For merging and compaction together.
    pub(crate) merging: usize,
    /// The size of a segment, or of another merged object.
    pub(crate) merged: usize,
    /// How many merged objects are made at a time.
    pub(crate) merges: usize,
    /// For downloads under way.
    pub(crate) loading: usize,
    /// For the cache, the index of runs, and the producers.
    pub(crate) cache: usize,
    /// The largest download for a consumer.
    pub(crate) read_ahead: usize,
    /// At this number of runs, producers wait for merging.
    pub(crate) runs: usize,
    /// How many idempotent producers fit into their table.
    pub(crate) producers: usize,
}
