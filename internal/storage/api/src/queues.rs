//! The store of queues: how far each share group has come in each partition, and the records that wait to be forwarded to a topic.
//!
//! The leader of a partition claims its rows by giving them a random version, and each of its changes needs the version before.
//! So after a failed change, a reset, or the claim of another broker, none of its later changes takes effect.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use ottla_records::{Offset, TimestampMs, TopicId};

use crate::{BoxFuture, OffsetKey, StateStoreError};

/// A share group in a partition. The empty group stands for the broker's own reader of a topic with schedules.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ShareKey {
    pub group: Arc<str>,
    pub partition: OffsetKey,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ShareRow {
    pub key: ShareKey,
    pub version: i64,
    /// All records before this offset are finished.
    pub start: Offset,
    /// The number of finished offsets behind the start.
    pub finished: i64,
    /// The offsets of the log, as its leader has noted them last. Other brokers know them only from here.
    pub log: (Offset, Offset),
    /// All other data, encoded by the caller.
    pub state: Bytes,
}

/// The records that one source has for one partition. The topic need not exist.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Lane {
    /// Empty if the records are cancelled.
    pub topic: Arc<str>,
    /// It counts modulo the topic's number of partitions. It is -1 for scheduled records whose topic did not exist yet.
    pub partition: i32,
    /// Otherwise they are scheduled records.
    pub has_dead_letters: bool,
    /// The share group, or the topic with the schedule. It need not exist any more.
    pub source: Arc<str>,
}

impl Lane {
    /// Whether its records only await their deletion.
    pub fn is_cancelled(&self) -> bool {
        self.topic.is_empty()
    }
}

/// A lane that has records.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LaneSummary {
    pub lane: Lane,
    pub records: u64,
    /// The size of their batches.
    pub bytes: u64,
    pub first_due: TimestampMs,
}

impl LaneSummary {
    /// About what the records take on the disk, with their rows.
    pub fn disk_bytes(&self) -> u64 {
        self.bytes + 64 * self.records
    }
}

/// A record that waits in a lane.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Forward {
    pub due: TimestampMs,
    /// An uncompressed batch with this record alone.
    pub batch: Bytes,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum QueueChange {
    /// Writes a row, whatever was there.
    Reset(ShareRow),
    /// Replaces a row whose version is one less. Otherwise the store refuses all changes of the call.
    Advance(ShareRow),
    /// Deletes the rows of a group, of a topic, or of a group in a topic.
    Forget {
        group: Option<Arc<str>>,
        topic: Option<TopicId>,
    },
    /// Sets [`ShareRow::log`] in all rows of a partition.
    NoteLog(OffsetKey, (Offset, Offset)),
    Add(Lane, Vec<Forward>),
    /// Deletes the records with these numbers, if they are in this lane.
    Remove(Lane, Vec<i64>),
    /// Like `Remove`, but the store refuses all changes of the call if one of the records is gone. It must be the call's first change.
    Take(Lane, Vec<i64>),
    /// Gives all records of the first lane to the second, which must be empty. The time does not depend on their number.
    Rename(Lane, Lane),
}

/// The store of queues. Every change is durable when its call returns. Changes and claims take effect in the order of the calls, also
/// among the changes of groups, and even if their futures are dropped.
#[async_trait]
pub trait QueueStore: Send + Sync + 'static {
    /// Makes these changes in order, either all or none.
    fn change_queues(&self, changes: Vec<QueueChange>) -> BoxFuture<Result<(), StateStoreError>>;

    /// Gives a row a version, and returns it. A missing row becomes `new`, if that is given and its group is empty or a share group.
    fn claim_share(
        &self,
        key: ShareKey,
        version: i64,
        new: Option<ShareRow>,
    ) -> BoxFuture<Result<Option<ShareRow>, StateStoreError>>;

    /// The rows of a group, sorted. With `partition`, only that one.
    async fn shares(
        &self,
        group: &str,
        partition: Option<OffsetKey>,
    ) -> Result<Vec<ShareRow>, StateStoreError>;

    /// The topics that have rows, sorted.
    async fn shared_topics(&self) -> Result<Vec<TopicId>, StateStoreError>;

    /// The lanes that have records, sorted.
    async fn lanes(&self) -> Result<Vec<LaneSummary>, StateStoreError>;

    /// The records of a lane that are due by `time`, with their numbers: by due time, and then in the order of their arrival. It
    /// returns at most [`FORWARDS_MAX`], and ends with the one that exceeds `bytes`.
    async fn forwards(
        &self,
        lane: &Lane,
        time: TimestampMs,
        bytes: usize,
    ) -> Result<Vec<(i64, Forward)>, StateStoreError>;
}

/// The most records that [`QueueStore::forwards`] returns.
pub const FORWARDS_MAX: usize = 2000;
