//! TxnOffsetCommit (key 28), versions 0 to 6.
//!
//! A producer sends offsets to the coordinator of a group. They take effect when its transaction commits.
//!
//! * 2: leader epochs (KIP-320).
//! * 3: flexible; members and generations (KIP-447).
//! * 4: the response may be TRANSACTION_ABORTABLE (KIP-890).
//! * 5: the request adds the group to the transaction (KIP-890). Only for `transaction.version` 2.
//! * 6: topic ids replace names; the response may be GROUP_ID_NOT_FOUND or STALE_MEMBER_EPOCH (KIP-1319).

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields, Uuid};

/// The offsets to commit with a transaction.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = TXN_OFFSET_COMMIT, response = TxnOffsetCommitResponse, versions = "0-6")]
pub struct TxnOffsetCommitRequest {
    /// The transactional id.
    pub transactional_id: Str,
    /// The group.
    pub group_id: Str,
    /// The producer id.
    pub producer_id: i64,
    /// The epoch of the producer id.
    pub producer_epoch: i16,
    /// The generation or member epoch of the consumer; -1 if it is not a member.
    #[kafka(versions = "3+", default = -1)]
    pub generation_id: i32,
    /// The member id of the consumer; empty if it is not a member.
    #[kafka(versions = "3+")]
    pub member_id: Str,
    /// The instance id of a static member; null for a dynamic member.
    #[kafka(versions = "3+")]
    pub group_instance_id: Option<Str>,
    /// The topics.
    pub topics: Vec<TxnOffsetCommitRequestTopic>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The offsets to commit for one topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TxnOffsetCommitRequestTopic {
    /// The topic's name. Ignorable.
    #[kafka(versions = "0-5", ignorable)]
    pub name: Str,
    /// The topic's id. Ignorable.
    #[kafka(versions = "6+", ignorable)]
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<TxnOffsetCommitRequestPartition>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The offset to commit for one partition.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TxnOffsetCommitRequestPartition {
    /// The partition's index.
    pub partition_index: i32,
    /// The offset of the next record to read.
    pub committed_offset: i64,
    /// The leader epoch of the last record that was read; -1 if unknown. Ignorable.
    #[kafka(versions = "2+", ignorable, default = -1)]
    pub committed_leader_epoch: i32,
    /// Any text to store with the offset; null if there is none. The empty string by default.
    #[kafka(default = Some(Str::EMPTY))]
    pub committed_metadata: Option<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The results.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = TxnOffsetCommitRequest)]
pub struct TxnOffsetCommitResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The topics.
    pub topics: Vec<TxnOffsetCommitResponseTopic>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The results for one topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TxnOffsetCommitResponseTopic {
    /// The topic's name. Ignorable.
    #[kafka(versions = "0-5", ignorable)]
    pub name: Str,
    /// The topic's id. Ignorable.
    #[kafka(versions = "6+", ignorable)]
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<TxnOffsetCommitResponsePartition>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The result for one partition.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TxnOffsetCommitResponsePartition {
    /// The partition's index.
    pub partition_index: i32,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
