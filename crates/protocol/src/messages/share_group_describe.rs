//! ShareGroupDescribe (key 77), version 1, flexible (KIP-932).
//!
//! Describes the state and the members of share groups.

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields, Uuid};

/// The groups to describe.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = SHARE_GROUP_DESCRIBE, response = ShareGroupDescribeResponse, versions = "1")]
pub struct ShareGroupDescribeRequest {
    /// The ids of the groups.
    pub group_ids: Vec<Str>,
    /// Whether to return the operations on each group that the client is authorized for.
    pub include_authorized_operations: bool,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The descriptions.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = ShareGroupDescribeRequest)]
pub struct ShareGroupDescribeResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The groups.
    pub groups: Vec<DescribedGroup>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One group.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribedGroup {
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none.
    pub error_message: Option<Str>,
    /// The group.
    pub group_id: Str,
    /// Its state, such as `Stable`.
    pub group_state: Str,
    /// It rises when members, subscriptions or topics change.
    pub group_epoch: i32,
    /// The group epoch of the assignment.
    pub assignment_epoch: i32,
    /// The name of the assignor.
    pub assignor_name: Str,
    /// Its members.
    pub members: Vec<Member>,
    /// The operations on it that the client is authorized for, one bit each; `i32::MIN` if not requested.
    #[kafka(default = i32::MIN)]
    pub authorized_operations: i32,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// A member.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct Member {
    /// The id that the member has chosen for its lifetime.
    pub member_id: Str,
    /// The member's rack, if it has one.
    pub rack_id: Option<Str>,
    /// The member's epoch. In a heartbeat, 0 joins and -1 leaves.
    pub member_epoch: i32,
    /// The client id.
    pub client_id: Str,
    /// The address that the client connects from.
    pub client_host: Str,
    /// The names of the subscribed topics. In a heartbeat, null means that they have not changed.
    pub subscribed_topic_names: Vec<Str>,
    /// The member's partitions. After a heartbeat, null means that they have not changed.
    pub assignment: Assignment,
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
    /// The topic's name.
    pub topic_name: Str,
    /// The partitions.
    pub partitions: Vec<i32>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
