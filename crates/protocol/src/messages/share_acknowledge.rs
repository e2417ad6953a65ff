//! ShareAcknowledge (key 79), versions 1 to 2, flexible (KIP-932).
//!
//! A member of a share group acknowledges records within its session.
//!
//! * 2: the renewal of locks (KIP-1222).

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields, Uuid};

/// The acknowledgements.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = SHARE_ACKNOWLEDGE, response = ShareAcknowledgeResponse, versions = "1-2")]
pub struct ShareAcknowledgeRequest {
    /// The group.
    pub group_id: Option<Str>,
    /// The id that the member has chosen for its lifetime. Empty by default.
    #[kafka(default = Some(Str::EMPTY))]
    pub member_id: Option<Str>,
    /// It rises by one with each request. A fetch with 0 opens the session, and -1 closes it.
    pub share_session_epoch: i32,
    /// Whether the acknowledgements renew locks.
    #[kafka(versions = "2+")]
    pub is_renew_ack: bool,
    /// The topics.
    pub topics: Vec<AcknowledgeTopic>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct AcknowledgeTopic {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<AcknowledgePartition>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct AcknowledgePartition {
    /// The partition's index.
    pub partition_index: i32,
    /// The acknowledgements, in the order of their offsets.
    pub acknowledgement_batches: Vec<AcknowledgementBatch>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The outcomes of consecutive offsets.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct AcknowledgementBatch {
    /// The first offset.
    pub first_offset: i64,
    /// The last offset, inclusive.
    pub last_offset: i64,
    /// One for all offsets, or one for each: 0 gap, 1 accept, 2 release, 3 reject, 4 renew.
    pub acknowledge_types: Vec<i8>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// Their results.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = ShareAcknowledgeRequest)]
pub struct ShareAcknowledgeResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none.
    pub error_message: Option<Str>,
    /// How long the member may keep acquired records, in milliseconds. Ignorable.
    #[kafka(versions = "2+", ignorable)]
    pub acquisition_lock_timeout_ms: i32,
    /// The results, by topic.
    pub responses: Vec<ShareAcknowledgeTopicResponse>,
    /// The addresses of the leaders that the response names.
    pub node_endpoints: Vec<NodeEndpoint>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct ShareAcknowledgeTopicResponse {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<PartitionData>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct PartitionData {
    /// The partition's index.
    pub partition_index: i32,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none.
    pub error_message: Option<Str>,
    /// The leader, if the client has asked another broker.
    pub current_leader: LeaderIdAndEpoch,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The leader of a partition.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct LeaderIdAndEpoch {
    /// The leader's broker id.
    pub leader_id: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The address of a broker.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct NodeEndpoint {
    /// The broker's id.
    pub node_id: i32,
    /// Its host.
    pub host: Str,
    /// Its port.
    pub port: i32,
    /// Its rack, if it has one.
    pub rack: Option<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
