//! The partitions of brokers that were killed without takeover. Clients get Kafka's answers for a partition whose only replica is dead.
//!
//! The other brokers do take over, because a shard has groups and transactions too, and Kafka moves those. The relay hides the new leaders.

use std::{collections::HashMap, sync::Arc};

use ottla_protocol::{
    ApiKey, ErrorCode, Uuid,
    messages::{describe_topic_partitions::DescribeTopicPartitionsResponse, metadata::MetadataResponse},
};

/// The dead broker of each offline partition, by topic id and index. So a topic that is deleted and created again has leaders.
pub(crate) type DeadLeaders = HashMap<(Uuid, i32), i32>;

/// Finds the id and the partition count of a topic by its name.
pub(crate) type FindTopic = dyn Fn(&str) -> Option<([u8; 16], usize)> + Send + Sync;

/// The offline partitions at one moment.
#[derive(Clone)]
pub(crate) struct Offline {
    pub(crate) leaders: Arc<DeadLeaders>,
    pub(crate) find_topic: Arc<FindTopic>,
}

impl Offline {
    /// The requests that the other brokers refuse for an offline partition.
    pub(crate) const REFUSED: [ApiKey; 3] = [ApiKey::PRODUCE, ApiKey::FETCH, ApiKey::LIST_OFFSETS];

    /// The broker that led a partition, if the partition is offline. Older messages have only the topic's name.
    pub(crate) fn dead_leader(&self, (name, id): (&str, Uuid), partition: i32) -> Option<i32> {
        let id = if id.is_zero() { (self.find_topic)(name)?.0.into() } else { id };
        self.leaders.get(&(id, partition)).copied()
    }

    pub(crate) fn edit_metadata(&self, response: &mut MetadataResponse, version: i16) {
        for topic in &mut response.topics {
            let key = (topic.name.as_deref().unwrap_or_default(), topic.topic_id);
            for partition in &mut topic.partitions {
                let Some(dead) = self.dead_leader(key, partition.partition_index) else { continue };
                partition.error_code = ErrorCode::LEADER_NOT_AVAILABLE;
                partition.leader_id = -1;
                // Version 0 lists only live replicas.
                partition.replica_nodes = Vec::from_iter((version > 0).then_some(dead));
                partition.isr_nodes = Vec::new();
                partition.offline_replicas = vec![dead];
            }
        }
    }

    /// Kafka reports no error in this response.
    pub(crate) fn edit_description(&self, response: &mut DescribeTopicPartitionsResponse) {
        for topic in &mut response.topics {
            let key = (topic.name.as_deref().unwrap_or_default(), topic.topic_id);
            for partition in &mut topic.partitions {
                let Some(dead) = self.dead_leader(key, partition.partition_index) else { continue };
                partition.error_code = ErrorCode::NONE;
                partition.leader_id = -1;
                partition.replica_nodes = vec![dead];
                partition.isr_nodes = Vec::new();
                partition.eligible_leader_replicas = Some(vec![dead]);
                partition.last_known_elr = Some(vec![dead]);
                partition.offline_replicas = vec![dead];
            }
        }
    }
}
