//! The producers that the leader of a partition remembers (KIP-664).

use std::sync::Arc;

use ottla_protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, ProducerState, TopicRequest,
};

use super::{
    Admin, check, known,
    split_request::{Answers, Partition, SplitRequest, flatten, partition_name},
};
use crate::{coordinator::by_topic, error::Error, metadata::cluster::Cluster};

/// An idempotent or transactional producer of a partition.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct ProducerDescription {
    /// The producer id.
    pub id: i64,
    /// The producer epoch.
    pub epoch: i32,
    /// The sequence number of its last record.
    pub last_sequence: Option<i32>,
    /// The time of its last write, in milliseconds since 1970.
    pub last_timestamp: Option<i64>,
    /// The first offset of its open transaction, if it has one.
    pub transaction_start_offset: Option<i64>,
    /// The epoch of the coordinator that ended its last transaction in this partition.
    pub coordinator_epoch: Option<i32>,
}

impl Admin {
    /// Describes the producers of partitions, in the given order. Producers are sorted by id. Requires
    /// Kafka 2.8.
    ///
    /// # Errors
    /// No broker responds in time. Each partition has its own result.
    pub async fn describe_producers<N: Into<Arc<str>>>(
        &self,
        partitions: impl IntoIterator<Item = (N, i32)>,
    ) -> Result<Vec<(Arc<str>, i32, Result<Vec<ProducerDescription>, Error>)>, Error> {
        let asked: Vec<_> = partitions.into_iter().map(|(topic, index)| (topic.into(), index, ())).collect();
        self.ask_leaders::<DescribeProducers, Arc<str>>(asked).await
    }
}

struct DescribeProducers;

impl SplitRequest for DescribeProducers {
    type Key = Partition;
    type Question = ();
    type Request = DescribeProducersRequest;
    type Answer = Vec<ProducerDescription>;

    const VERSION_MIN: i16 = 0;

    fn name(key: &Partition) -> String {
        partition_name(key)
    }

    fn broker(cluster: &Cluster, (topic, partition): &Partition, _: u32) -> Result<i32, Error> {
        cluster.leader(topic, *partition)
    }

    fn request(part: &[(&Partition, &())]) -> DescribeProducersRequest {
        let topic =
            |(name, partition_indexes)| TopicRequest { name, partition_indexes, ..Default::default() };
        let topics = by_topic(part.iter().map(|&(key, ())| key.clone())).map(topic).collect();
        DescribeProducersRequest { topics, ..Default::default() }
    }

    fn answers(response: DescribeProducersResponse, _: &[(&Partition, &())]) -> Result<Answers<Self>, Error> {
        let producer = |told: ProducerState| ProducerDescription {
            id: told.producer_id,
            epoch: told.producer_epoch,
            last_sequence: known(told.last_sequence),
            last_timestamp: known(told.last_timestamp),
            transaction_start_offset: known(told.current_txn_start_offset),
            coordinator_epoch: known(told.coordinator_epoch),
        };
        let told = flatten(response.topics.into_iter().map(|it| (it.name, it.partitions)));
        let answers = told.map(|(topic, told)| {
            let key = (topic, told.partition_index);
            let doing = || format!("describing the producers of {}", partition_name(&key));
            let result = check(told.error_code, told.error_message.as_deref(), doing);
            let mut producers: Vec<_> = told.active_producers.into_iter().map(producer).collect();
            producers.sort_by_key(|it| it.id);
            (key, result.map(|()| producers))
        });
        Ok(answers.collect())
    }
}
