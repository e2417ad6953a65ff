//! Finding offsets in partitions, and deleting records before an offset.

use std::sync::Arc;

use ottla_protocol::messages::{
    delete_records::{
        DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
    },
    list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic},
};

use super::{
    Admin, BROKER_TIMEOUT_MS, check, known,
    split_request::{
        Answers, Partition, SplitRequest, ask_all, by_topic, flatten, partition_name, spread, topics_of,
    },
};
use crate::{config::IsolationLevel, error::Error, metadata::cluster::Cluster};

/// The first version of ListOffsets that returns a single offset (KIP-79). Older ones return a list.
const ONE_OFFSET_FROM: i16 = 1;
/// The first version with isolation levels (KIP-98).
const ISOLATION_FROM: i16 = 2;
/// The first version that finds the largest timestamp (KIP-734). An older broker would return the first record.
const MAX_TIMESTAMP_FROM: i16 = 7;
/// The replica id that clients use.
const CLIENT: i32 = -1;
/// The protocol's number for the end of a partition.
const LATEST: i64 = -1;
/// The protocol's number for the beginning of a partition.
const EARLIEST: i64 = -2;
/// The protocol's number for the record with the largest timestamp.
const MAX_TIMESTAMP: i64 = -3;
/// The protocol's number for the high watermark when deleting records.
const HIGH_WATERMARK: i64 = -1;

/// A position in a partition.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum OffsetSpec {
    /// The first record that still exists: the log start offset.
    Earliest,
    /// The offset after the last readable record: the high watermark.
    Latest,
    /// The first record with this timestamp or a later one. In milliseconds since 1970.
    Timestamp(i64),
    /// The record with the largest timestamp. Requires Kafka 3.0.
    MaxTimestamp,
}

impl OffsetSpec {
    fn number(self) -> i64 {
        match self {
            Self::Earliest => EARLIEST,
            Self::Latest => LATEST,
            Self::MaxTimestamp => MAX_TIMESTAMP,
            // Negative numbers have other meanings in the protocol.
            Self::Timestamp(timestamp) => timestamp.max(0),
        }
    }
}

/// The offset of a position in a partition.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct ListedOffset {
    /// The offset. `None` if there is no record with such a late timestamp.
    pub offset: Option<i64>,
    /// The timestamp of the record, if the request was for a timestamp.
    pub timestamp: Option<i64>,
}

/// Which records of a partition to delete.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum RecordsToDelete {
    /// Records before this offset, which must not exceed the high watermark. With 0 or less, nothing is
    /// deleted.
    Before(i64),
    /// All readable records: those before the high watermark at the time of deletion.
    All,
}

impl RecordsToDelete {
    fn first_kept(self) -> i64 {
        match self {
            // Negative numbers have other meanings in the protocol. In particular, -1 would delete all
            // records.
            Self::Before(offset) => offset.max(0),
            Self::All => HIGH_WATERMARK,
        }
    }
}

/// The result of deleting records.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct DeletedRecords {
    /// No replica has records before this offset any more.
    pub low_watermark: i64,
}

impl Admin {
    /// Finds the offsets of positions in partitions, in the given order. If a partition is named more than
    /// once, the last position counts.
    ///
    /// # Errors
    /// No broker responds in time. Each partition has its own result, so one failure does not affect the
    /// others.
    pub async fn list_offsets<N: Into<Arc<str>>>(
        &self,
        queries: impl IntoIterator<Item = (N, i32, OffsetSpec)>,
    ) -> Result<Vec<(Arc<str>, i32, Result<ListedOffset, Error>)>, Error> {
        self.list_offsets_with(IsolationLevel::ReadUncommitted, queries).await
    }

    /// Like [`list_offsets`](Self::list_offsets), as a consumer with this level sees the partitions. With
    /// `ReadCommitted`, a partition ends where its oldest open transaction begins.
    ///
    /// # Errors
    /// The same as [`list_offsets`](Self::list_offsets).
    pub async fn list_offsets_with<N: Into<Arc<str>>>(
        &self,
        level: IsolationLevel,
        queries: impl IntoIterator<Item = (N, i32, OffsetSpec)>,
    ) -> Result<Vec<(Arc<str>, i32, Result<ListedOffset, Error>)>, Error> {
        let queries: Vec<(Arc<str>, _, _)> = queries
            .into_iter()
            .map(|(topic, partition, spec)| (topic.into(), partition, (spec, level)))
            .collect();
        let has_max_timestamp = queries.iter().any(|(.., (spec, _))| *spec == OffsetSpec::MaxTimestamp);
        match level {
            _ if has_max_timestamp => self.ask_leaders::<ListOffsets<MAX_TIMESTAMP_FROM>, _>(queries).await,
            IsolationLevel::ReadUncommitted => {
                self.ask_leaders::<ListOffsets<ONE_OFFSET_FROM>, _>(queries).await
            }
            IsolationLevel::ReadCommitted => {
                self.ask_leaders::<ListOffsets<ISOLATION_FROM>, _>(queries).await
            }
        }
    }

    /// Deletes records from the beginning of partitions up to an offset (KIP-107). Returns the results in the
    /// given order. If a partition is named more than once, the last entry counts.
    ///
    /// If a response is lost, the client sends the request again. With [`RecordsToDelete::All`], this also
    /// deletes records that were written in between.
    ///
    /// Dropping the future does not undo anything: the records may still be deleted.
    ///
    /// # Errors
    /// No broker responds in time. Each partition has its own result, so one failure does not affect the
    /// others:
    ///
    /// - `OffsetOutOfRange`: the offset is after the high watermark.
    /// - `Broker` with POLICY_VIOLATION: the topic is compacted and never deletes records, or is protected against deletion.
    pub async fn delete_records<N: Into<Arc<str>>>(
        &self,
        records: impl IntoIterator<Item = (N, i32, RecordsToDelete)>,
    ) -> Result<Vec<(Arc<str>, i32, Result<DeletedRecords, Error>)>, Error> {
        self.ask_leaders::<DeleteRecords, N>(records).await
    }

    pub(super) async fn ask_leaders<S: SplitRequest<Key = Partition>, N: Into<Arc<str>>>(
        &self,
        asked: impl IntoIterator<Item = (N, i32, S::Question)>,
    ) -> Result<Vec<(Arc<str>, i32, Result<S::Answer, Error>)>, Error> {
        let asked: Vec<(Partition, S::Question)> =
            asked.into_iter().map(|(topic, partition, what)| ((topic.into(), partition), what)).collect();
        let topics = topics_of(asked.iter().map(|(partition, _)| partition));
        ask_all::<S>(&self.kafka, &topics, asked).await.map(spread)
    }
}

struct ListOffsets<const VERSION_MIN: i16>;

impl<const VERSION_MIN: i16> SplitRequest for ListOffsets<VERSION_MIN> {
    type Key = Partition;
    type Question = (OffsetSpec, IsolationLevel);
    type Request = ListOffsetsRequest;
    type Answer = ListedOffset;

    const VERSION_MIN: i16 = VERSION_MIN;

    fn broker(cluster: &Cluster, (topic, partition): &Partition, _: u32) -> Result<i32, Error> {
        cluster.leader(topic, *partition)
    }

    fn request(part: &[(&Partition, &Self::Question)]) -> ListOffsetsRequest {
        let partition = |(partition_index, (query, _)): (i32, &Self::Question)| ListOffsetsPartition {
            partition_index,
            current_leader_epoch: -1,
            timestamp: query.number(),
            ..ListOffsetsPartition::default()
        };
        let topic = |(name, partitions): (&Arc<str>, Vec<_>)| ListOffsetsTopic {
            name: (&**name).into(),
            partitions: partitions.into_iter().map(partition).collect(),
            ..ListOffsetsTopic::default()
        };
        ListOffsetsRequest {
            replica_id: CLIENT,
            isolation_level: part
                .iter()
                .any(|(_, (_, level))| *level == IsolationLevel::ReadCommitted)
                .into(),
            topics: by_topic(part).into_iter().map(topic).collect(),
            ..ListOffsetsRequest::default()
        }
    }

    fn name(key: &Partition) -> String {
        partition_name(key)
    }

    fn answers(
        response: ListOffsetsResponse,
        _: &[(&Partition, &Self::Question)],
    ) -> Result<Answers<Self>, Error> {
        let told = flatten(response.topics.into_iter().map(|it| (it.name, it.partitions)));
        let answers = told.map(|(topic, told)| {
            let key = (topic, told.partition_index);
            let result =
                check(told.error_code, None, || format!("listing offsets of {}", partition_name(&key)));
            (
                key,
                result
                    .map(|()| ListedOffset { offset: known(told.offset), timestamp: known(told.timestamp) }),
            )
        });
        Ok(answers.collect())
    }
}

struct DeleteRecords;

impl SplitRequest for DeleteRecords {
    type Key = Partition;
    type Question = RecordsToDelete;
    type Request = DeleteRecordsRequest;
    type Answer = DeletedRecords;

    const VERSION_MIN: i16 = 0;

    fn broker(cluster: &Cluster, (topic, partition): &Partition, _: u32) -> Result<i32, Error> {
        cluster.leader(topic, *partition)
    }

    fn request(part: &[(&Partition, &RecordsToDelete)]) -> DeleteRecordsRequest {
        let partition = |(partition_index, records): (i32, &RecordsToDelete)| DeleteRecordsPartition {
            partition_index,
            offset: records.first_kept(),
            ..DeleteRecordsPartition::default()
        };
        let topic = |(name, partitions): (&Arc<str>, Vec<_>)| DeleteRecordsTopic {
            name: (&**name).into(),
            partitions: partitions.into_iter().map(partition).collect(),
            ..DeleteRecordsTopic::default()
        };
        DeleteRecordsRequest {
            topics: by_topic(part).into_iter().map(topic).collect(),
            timeout_ms: BROKER_TIMEOUT_MS,
            ..DeleteRecordsRequest::default()
        }
    }

    fn name(key: &Partition) -> String {
        partition_name(key)
    }

    fn answers(
        response: DeleteRecordsResponse,
        _: &[(&Partition, &RecordsToDelete)],
    ) -> Result<Answers<Self>, Error> {
        let told = flatten(response.topics.into_iter().map(|it| (it.name, it.partitions)));
        let answers = told.map(|(topic, told)| {
            let key = (topic, told.partition_index);
            let result =
                check(told.error_code, None, || format!("deleting records of {}", partition_name(&key)));
            (key, result.map(|()| DeletedRecords { low_watermark: told.low_watermark }))
        });
        Ok(answers.collect())
    }
}
