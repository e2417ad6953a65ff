//! DeleteShareGroupOffsets (key 92), version 0, flexible (KIP-932).
//!
//! Makes a share group without members forget topics.

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields, Uuid};

/// The topics.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = DELETE_SHARE_GROUP_OFFSETS, response = DeleteShareGroupOffsetsResponse, versions = "0")]
pub struct DeleteShareGroupOffsetsRequest {
    /// The group.
    pub group_id: Str,
    /// The topics.
    pub topics: Vec<DeleteShareGroupOffsetsRequestTopic>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct DeleteShareGroupOffsetsRequestTopic {
    /// The topic's name.
    pub topic_name: Str,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The result for each topic.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = DeleteShareGroupOffsetsRequest)]
pub struct DeleteShareGroupOffsetsResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none.
    pub error_message: Option<Str>,
    /// The results, by topic.
    pub responses: Vec<DeleteShareGroupOffsetsResponseTopic>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// One topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct DeleteShareGroupOffsetsResponseTopic {
    /// The topic's name.
    pub topic_name: Str,
    /// The topic's id.
    pub topic_id: Uuid,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none.
    pub error_message: Option<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
