//! Adding partitions to topics.

use std::collections::BTreeSet;

use ottla_protocol::messages::create_partitions::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult,
};

use super::{Admin, BROKER_TIMEOUT_MS, topics::by_controller};
use crate::error::Error;

/// More partitions for a topic.
#[derive(Clone, Debug)]
#[must_use = "pass it to Admin::create_partitions"]
pub struct NewPartitions {
    topic: String,
    count: i32,
    assignments: Option<Vec<Vec<i32>>>,
}

impl NewPartitions {
    /// Increases the number of partitions to `count`, including the existing ones. The cluster chooses the
    /// replicas.
    pub fn increase_to(topic: impl Into<String>, count: i32) -> Self {
        Self { topic: topic.into(), count, assignments: None }
    }

    /// Chooses the brokers for the replicas of each new partition. The first broker of each list is the
    /// preferred leader. Each list must be as long as the replication factor of the topic.
    pub fn assignments(mut self, assignments: impl IntoIterator<Item = Vec<i32>>) -> Self {
        self.assignments = Some(assignments.into_iter().collect());
        self
    }

    fn request(&self) -> CreatePartitionsTopic {
        let assignment = |broker_ids: &Vec<i32>| CreatePartitionsAssignment {
            broker_ids: broker_ids.clone(),
            ..CreatePartitionsAssignment::default()
        };
        CreatePartitionsTopic {
            name: self.topic.as_str().into(),
            count: self.count,
            assignments: self.assignments.as_ref().map(|all| all.iter().map(assignment).collect()),
            ..CreatePartitionsTopic::default()
        }
    }
}

impl Admin {
    /// Adds partitions to topics (KIP-195). Returns the results in the given order. The number of partitions
    /// can never be reduced. Records with a key may go to a different partition afterwards.
    ///
    /// If a response is lost, the client sends the request again. The controller may then refuse it with
    /// INVALID_PARTITIONS, because the topic already has the requested number.
    ///
    /// Dropping the future does not undo anything: the partitions may still be created.
    ///
    /// # Errors
    /// The controller does not respond in time. Each topic has its own result, so one failure does not affect
    /// the others.
    pub async fn create_partitions(
        &self,
        topics: impl IntoIterator<Item = NewPartitions>,
    ) -> Result<Vec<(String, Result<(), Error>)>, Error> {
        let topics: Vec<NewPartitions> = topics.into_iter().collect();
        let request = CreatePartitionsRequest {
            topics: topics.iter().map(NewPartitions::request).collect(),
            timeout_ms: BROKER_TIMEOUT_MS,
            ..CreatePartitionsRequest::default()
        };
        let names = topics.into_iter().map(|topic| topic.topic).collect();
        let request = |_, left: &BTreeSet<&str>| {
            let topics =
                request.topics.iter().filter(|topic| left.contains(&&*topic.name)).cloned().collect();
            CreatePartitionsRequest { topics, ..request.clone() }
        };
        let told = |answer: &CreatePartitionsResponse| {
            let told = |topic: &CreatePartitionsTopicResult| {
                (
                    topic.name.to_string(),
                    topic.error_code,
                    topic.error_message.as_ref().map(ToString::to_string),
                )
            };
            answer.results.iter().map(told).collect()
        };
        by_controller(&self.kafka, 0, names, "creating partitions of", request, told).await
    }
}
