//! Moving replicas between brokers (KIP-455).

use std::sync::Arc;

use ottla_protocol::messages::{
    alter_partition_reassignments::{
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartition,
        ReassignableTopic,
    },
    list_partition_reassignments::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse},
};

use super::{
    Admin, BROKER_TIMEOUT_MS, check,
    split_request::{Answers, Partition, SplitRequest, ask_all, flatten, partition_name, spread},
};
use crate::{coordinator::by_topic, error::Error, kafka::Whom, metadata::cluster::Cluster};

/// A partition whose replicas are moving.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct Reassignment {
    /// The topic.
    pub topic: Arc<str>,
    /// The number of the partition.
    pub partition: i32,
    /// All brokers with a replica, including those in `adding` and `removing`.
    pub replicas: Vec<i32>,
    /// The brokers that gain a replica.
    pub adding: Vec<i32>,
    /// The brokers that lose their replica.
    pub removing: Vec<i32>,
}

impl Admin {
    /// Lists the reassignments in progress, sorted by topic and partition. Requires Kafka 2.4.
    ///
    /// # Errors
    /// The controller does not respond in time, or refuses the request.
    pub async fn list_reassignments(&self) -> Result<Vec<Reassignment>, Error> {
        let request =
            ListPartitionReassignmentsRequest { timeout_ms: BROKER_TIMEOUT_MS, ..Default::default() };
        let judge = |told: &ListPartitionReassignmentsResponse| {
            check(told.error_code, told.error_message.as_deref(), || "listing reassignments".into())
        };
        let told = self.kafka.call(Whom::Controller, 0, &request, self.kafka.deadline(), judge).await?;
        let mut all: Vec<_> = flatten(told.topics.into_iter().map(|it| (it.name, it.partitions)))
            .map(|(topic, it)| Reassignment {
                topic,
                partition: it.partition_index,
                replicas: it.replicas,
                adding: it.adding_replicas,
                removing: it.removing_replicas,
            })
            .collect();
        all.sort_by_key(|it| (it.topic.clone(), it.partition));
        Ok(all)
    }

    /// Starts moving partitions to the given brokers. The first broker of each list becomes the preferred
    /// leader. Returns the results in the given order, without waiting for the data. Requires Kafka 2.4.
    ///
    /// # Errors
    /// No broker responds in time. Each partition has its own result: `UnknownTopic`, or `Broker` with
    /// INVALID_REPLICA_ASSIGNMENT.
    pub async fn alter_reassignments<N: Into<Arc<str>>>(
        &self,
        targets: impl IntoIterator<Item = (N, i32, Vec<i32>)>,
    ) -> Result<Vec<(Arc<str>, i32, Result<(), Error>)>, Error> {
        let asked = targets.into_iter().map(|(topic, index, to)| ((topic.into(), index), Some(to))).collect();
        ask_all::<AlterPartitionReassignments>(&self.kafka, &[], asked).await.map(spread)
    }

    /// Returns moving partitions to their former brokers. Returns the results in the given order. Requires
    /// Kafka 2.4.
    ///
    /// # Errors
    /// No broker responds in time. Each partition has its own result: `UnknownTopic`, or `Broker` with
    /// NO_REASSIGNMENT_IN_PROGRESS.
    pub async fn cancel_reassignments<N: Into<Arc<str>>>(
        &self,
        partitions: impl IntoIterator<Item = (N, i32)>,
    ) -> Result<Vec<(Arc<str>, i32, Result<(), Error>)>, Error> {
        let asked = partitions.into_iter().map(|(topic, index)| ((topic.into(), index), None)).collect();
        ask_all::<AlterPartitionReassignments>(&self.kafka, &[], asked).await.map(spread)
    }
}

struct AlterPartitionReassignments;

impl SplitRequest for AlterPartitionReassignments {
    type Key = Partition;
    type Question = Option<Vec<i32>>;
    type Request = AlterPartitionReassignmentsRequest;
    type Answer = ();

    const VERSION_MIN: i16 = 0;

    fn name(key: &Partition) -> String {
        partition_name(key)
    }

    fn broker(cluster: &Cluster, _: &Partition, failures: u32) -> Result<i32, Error> {
        Whom::Controller.find(cluster, failures)
    }

    fn request(part: &[(&Partition, &Option<Vec<i32>>)]) -> AlterPartitionReassignmentsRequest {
        let partitions = part.iter().map(|&((topic, index), replicas)| {
            let partition_index = *index;
            let replicas = replicas.clone();
            (topic.clone(), ReassignablePartition { partition_index, replicas, ..Default::default() })
        });
        let topic = |(name, partitions)| ReassignableTopic { name, partitions, ..Default::default() };
        AlterPartitionReassignmentsRequest {
            timeout_ms: BROKER_TIMEOUT_MS,
            topics: by_topic(partitions).map(topic).collect(),
            ..Default::default()
        }
    }

    fn answers(
        response: AlterPartitionReassignmentsResponse,
        _: &[(&Partition, &Option<Vec<i32>>)],
    ) -> Result<Answers<Self>, Error> {
        check(response.error_code, response.error_message.as_deref(), || "changing reassignments".into())?;
        let told = flatten(response.responses.into_iter().map(|it| (it.name, it.partitions)));
        let answers = told.map(|(topic, told)| {
            let key = (topic, told.partition_index);
            let doing = || format!("changing the reassignment of {}", partition_name(&key));
            let result = check(told.error_code, told.error_message.as_deref(), doing);
            (key, result)
        });
        Ok(answers.collect())
    }
}
