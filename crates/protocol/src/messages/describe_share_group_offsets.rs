//! DescribeShareGroupOffsets (key 90), versions 0 to 1, flexible (KIP-932).
//!
//! Tells how far share groups have come.
//!
//! * 1: the lag (KIP-1226).

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields, Uuid};

/// The groups and their partitions.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = DESCRIBE_SHARE_GROUP_OFFSETS, response = DescribeShareGroupOffsetsResponse, versions = "0-1")]
pub struct DescribeShareGroupOffsetsRequest {
    /// The groups.
    pub groups: Vec<DescribeShareGroupOffsetsRequestGroup>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One group.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsRequestGroup {
    /// The group.
    pub group_id: Str,
    /// The topics. Null means all. Empty by default.
    #[kafka(default = Some(Vec::new()))]
    pub topics: Option<Vec<DescribeShareGroupOffsetsRequestTopic>>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsRequestTopic {
    /// The topic's name.
    pub topic_name: Str,
    /// The partitions.
    pub partitions: Vec<i32>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The start offsets.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = DescribeShareGroupOffsetsRequest)]
pub struct DescribeShareGroupOffsetsResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The groups.
    pub groups: Vec<DescribeShareGroupOffsetsResponseGroup>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One group.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsResponseGroup {
    /// The group.
    pub group_id: Str,
    /// The topics.
    pub topics: Vec<DescribeShareGroupOffsetsResponseTopic>,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none.
    pub error_message: Option<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsResponseTopic {
    /// The topic's name.
    pub topic_name: Str,
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<DescribeShareGroupOffsetsResponsePartition>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct DescribeShareGroupOffsetsResponsePartition {
    /// The partition's index.
    pub partition_index: i32,
    /// The offset before which the group has finished all records; -1 if it has not begun.
    pub start_offset: i64,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// How many records the group has yet to finish; -1 if unknown. Ignorable.
    #[kafka(versions = "1+", ignorable, default = -1)]
    pub lag: i64,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none.
    pub error_message: Option<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
