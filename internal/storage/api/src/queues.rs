//! The store of queues: how far each share group has come in each partition, and the pending records that wait for a topic.
//!
//! The leader of a partition claims its rows by giving them a random version, and each of its changes needs the version before.
//! So after a failed change, a reset, or the claim of another broker, none of its later changes takes effect.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use ottla_records::{Offset, TimestampMs, TopicId};

use crate::{BoxFuture, OffsetKey, OffsetRow, StateStoreError};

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

/// The source and the destination of pending records.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Route {
    /// The share group, or the topic with the schedule. It need not exist any more.
    pub source: Arc<str>,
    pub destination: Destination,
}

/// Where pending records go. The topic need not exist, and the partition counts modulo its number of partitions.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Destination {
    DeadLetters {
        topic: Arc<str>,
        partition: i32,
    },
    Scheduled {
        topic: Arc<str>,
        partition: i32,
    },
    /// Scheduled records that get their partitions when the topic exists.
    Unpartitioned {
        topic: Arc<str>,
    },
    /// Scheduled records that only await their deletion.
    Cancelled,
    /// Parts of the state of a share group in one partition. They go to no topic.
    WindowPages {
        id: i64,
    },
}

/// A [`Route`] as the databases store and sort it. `docs/internals/formats/state.md` describes the columns.
#[derive(Clone, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct RouteRow {
    pub topic: Arc<str>,
    pub partition: i32,
    pub has_dead_letters: bool,
    pub source: Arc<str>,
}

impl RouteRow {
    pub fn is_cancelled(&self) -> bool {
        self.topic.is_empty()
    }
}

impl Route {
    /// `None` if the records go to no topic.
    pub fn topic(&self) -> Option<&Arc<str>> {
        match &self.destination {
            Destination::DeadLetters { topic, .. }
            | Destination::Scheduled { topic, .. }
            | Destination::Unpartitioned { topic } => Some(topic),
            Destination::Cancelled | Destination::WindowPages { .. } => None,
        }
    }

    pub fn has_dead_letters(&self) -> bool {
        matches!(self.destination, Destination::DeadLetters { .. })
    }

    pub fn to_row(&self) -> RouteRow {
        let (topic, partition, has_dead_letters) = match self.destination.clone() {
            Destination::DeadLetters { topic, partition } => (topic, partition, true),
            Destination::Scheduled { topic, partition } => (topic, partition, false),
            Destination::Unpartitioned { topic } => (topic, -1, false),
            Destination::Cancelled => (Arc::default(), -1, false),
            Destination::WindowPages { id } => (format!("#{id}").into(), -1, true),
        };
        RouteRow { topic, partition, has_dead_letters, source: self.source.clone() }
    }

    pub fn from_row(RouteRow { topic, partition, has_dead_letters, source }: RouteRow) -> Self {
        let destination = match (&*topic, partition, has_dead_letters) {
            (name, -1, true) if name.starts_with('#') => {
                Destination::WindowPages { id: name[1..].parse().unwrap_or(0) }
            }
            (_, _, true) => Destination::DeadLetters { topic, partition },
            ("", -1, false) => Destination::Cancelled,
            (_, -1, false) => Destination::Unpartitioned { topic },
            (_, _, false) => Destination::Scheduled { topic, partition },
        };
        Self { source, destination }
    }
}

/// A route that has records.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RouteSummary {
    pub route: Route,
    pub records: u64,
    /// The size of their batches.
    pub bytes: u64,
    pub first_due: TimestampMs,
}

impl RouteSummary {
    /// About what the records take on the disk, with their rows.
    pub fn disk_bytes(&self) -> u64 {
        self.bytes + 64 * self.records
    }
}

/// A scheduled record or a dead letter that has not reached its topic yet.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PendingRecord {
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
    Add(RouteRow, Vec<PendingRecord>),
    /// Deletes the records with these numbers, if they have this route.
    Remove(RouteRow, Vec<i64>),
    /// Like `Remove`, but the store refuses all changes of the call if one of the records is gone. It must be the call's first change.
    Take(RouteRow, Vec<i64>),
    /// Gives all records of the first route to the second, which must be empty. The time does not depend on their number.
    Rename(RouteRow, RouteRow),
    /// Refuses all changes of the call unless a consumer group has committed this offset with this metadata, or else has no offset
    /// there. It must be the call's first change.
    Expect(Arc<str>, OffsetKey, Option<(Offset, String)>),
    /// Commits an offset of a consumer group.
    Commit(Arc<str>, OffsetRow),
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

    /// The routes that have records, in the order of their rows.
    async fn routes(&self) -> Result<Vec<RouteSummary>, StateStoreError>;

    /// The records of a route that are due by `time`, with their numbers: by due time, and then in the order of their arrival. It
    /// returns at most [`PENDING_RECORDS_MAX`], and ends with the one that exceeds `bytes`.
    async fn pending_records(
        &self,
        route: &Route,
        time: TimestampMs,
        bytes: usize,
    ) -> Result<Vec<(i64, PendingRecord)>, StateStoreError>;

    /// The records of a route that follow this due time and number, in the order and with the limits of
    /// [`pending_records`](Self::pending_records).
    async fn pending_records_after(
        &self,
        route: &Route,
        after: (TimestampMs, i64),
        bytes: usize,
    ) -> Result<Vec<(i64, PendingRecord)>, StateStoreError>;
}

/// The most records that [`QueueStore::pending_records`] returns.
pub const PENDING_RECORDS_MAX: usize = 2000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_destination_keeps_its_stored_columns() {
        for (destination, topic, partition, has_dead_letters) in [
            (Destination::DeadLetters { topic: "t".into(), partition: 2 }, "t", 2, true),
            (Destination::Scheduled { topic: "t".into(), partition: 0 }, "t", 0, false),
            (Destination::Unpartitioned { topic: "t".into() }, "t", -1, false),
            (Destination::Cancelled, "", -1, false),
            (Destination::WindowPages { id: 7 }, "#7", -1, true),
        ] {
            let route = Route { source: "s".into(), destination };
            let row = RouteRow { topic: topic.into(), partition, has_dead_letters, source: "s".into() };
            assert_eq!(route.to_row(), row);
            assert_eq!(Route::from_row(row), route);
        }
    }
}
