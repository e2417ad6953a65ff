//! ShareGroupHeartbeat (key 76), version 1, flexible (KIP-932).
//!
//! A member of a share group joins, shows that it is alive, receives its partitions, or leaves.

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields, Uuid};

/// A heartbeat with the member's changes.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = SHARE_GROUP_HEARTBEAT, response = ShareGroupHeartbeatResponse, versions = "1")]
pub struct ShareGroupHeartbeatRequest {
    /// The group.
    pub group_id: Str,
    /// The id that the member has chosen for its lifetime.
    pub member_id: Str,
    /// The member's epoch. In a heartbeat, 0 joins and -1 leaves.
    pub member_epoch: i32,
    /// The member's rack, if it has one.
    pub rack_id: Option<Str>,
    /// The names of the subscribed topics. In a heartbeat, null means that they have not changed.
    pub subscribed_topic_names: Option<Vec<Str>>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The assignment of the member.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = ShareGroupHeartbeatRequest)]
pub struct ShareGroupHeartbeatResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none.
    pub error_message: Option<Str>,
    /// The id that the member has chosen for its lifetime.
    pub member_id: Option<Str>,
    /// The member's epoch. In a heartbeat, 0 joins and -1 leaves.
    pub member_epoch: i32,
    /// The time until the next expected heartbeat, in milliseconds.
    pub heartbeat_interval_ms: i32,
    /// The member's partitions. After a heartbeat, null means that they have not changed.
    pub assignment: Option<Assignment>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The partitions of a member.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct Assignment {
    /// The partitions, by topic.
    pub topic_partitions: Vec<TopicPartitions>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// Partitions of one topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TopicPartitions {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<i32>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
