//! The quorum of controllers that stores the cluster's metadata (KIP-595).

use ottla_protocol::messages::describe_quorum::{
    DescribeQuorumRequest, DescribeQuorumResponse, PartitionRequest, ReplicaState, TopicRequest,
};

use super::{Admin, check, known, unanswered};
use crate::{error::Error, kafka::Whom};

/// The topic whose only partition is the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// The state of the metadata log.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct QuorumDescription {
    /// The id of the active controller.
    pub leader: i32,
    /// The epoch, which grows with each election.
    pub leader_epoch: i32,
    /// A majority of the voters has the log before this offset.
    pub high_watermark: i64,
    /// The controllers, sorted by id.
    pub voters: Vec<QuorumReplica>,
    /// The nodes that only read the log, sorted by id.
    pub observers: Vec<QuorumReplica>,
}

/// A node with a copy of the metadata log. Values that the leader does not know are `None`.
#[derive(Clone, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub struct QuorumReplica {
    /// The id of the node.
    pub id: i32,
    /// The end of its copy.
    pub log_end_offset: Option<i64>,
    /// When it last fetched, in milliseconds since 1970.
    pub last_fetch_timestamp: Option<i64>,
    /// When it last had the whole log, in milliseconds since 1970.
    pub last_caught_up_timestamp: Option<i64>,
}

impl Admin {
    /// Describes the quorum of controllers.
    ///
    /// # Errors
    /// No broker responds in time, or the request is refused. `UnsupportedVersion` with ZooKeeper.
    pub async fn describe_quorum(&self) -> Result<QuorumDescription, Error> {
        let topic = TopicRequest {
            topic_name: METADATA_TOPIC.into(),
            partitions: vec![PartitionRequest::default()],
            ..Default::default()
        };
        let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
        let judge = |told: &DescribeQuorumResponse| quorum(told).map(drop);
        quorum(&self.kafka.call(Whom::Any, 0, &request, self.kafka.deadline(), judge).await?)
    }
}

fn quorum(response: &DescribeQuorumResponse) -> Result<QuorumDescription, Error> {
    let doing = || "describing the quorum".into();
    check(response.error_code, response.error_message.as_deref(), doing)?;
    let told = response.topics.first().and_then(|topic| topic.partitions.first());
    let told = told.ok_or_else(|| unanswered("the metadata log"))?;
    check(told.error_code, told.error_message.as_deref(), doing)?;
    Ok(QuorumDescription {
        leader: told.leader_id,
        leader_epoch: told.leader_epoch,
        high_watermark: told.high_watermark,
        voters: replicas(&told.current_voters),
        observers: replicas(&told.observers),
    })
}

fn replicas(told: &[ReplicaState]) -> Vec<QuorumReplica> {
    let replica = |told: &ReplicaState| QuorumReplica {
        id: told.replica_id,
        log_end_offset: known(told.log_end_offset),
        last_fetch_timestamp: known(told.last_fetch_timestamp),
        last_caught_up_timestamp: known(told.last_caught_up_timestamp),
    };
    let mut replicas: Vec<_> = told.iter().map(replica).collect();
    replicas.sort_by_key(|it| it.id);
    replicas
}
