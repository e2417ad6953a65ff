//! DescribeTransactions (key 65), version 0.
//!
//! An admin client asks a coordinator for the state of transactional ids (KIP-664).

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields};

/// The transactional ids that the client asks about.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = DESCRIBE_TRANSACTIONS, response = DescribeTransactionsResponse, versions = "0")]
pub struct DescribeTransactionsRequest {
    /// The ids.
    pub transactional_ids: Vec<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The states.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = DescribeTransactionsRequest)]
pub struct DescribeTransactionsResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// One entry for each transactional id.
    pub transaction_states: Vec<TransactionState>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The state of one transactional id.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TransactionState {
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// The transactional id.
    pub transactional_id: Str,
    /// The state, such as `Ongoing`.
    pub transaction_state: Str,
    /// The maximum duration of a transaction in milliseconds.
    pub transaction_timeout_ms: i32,
    /// When the transaction began, in milliseconds since the Unix epoch; -1 if there is none.
    pub transaction_start_time_ms: i64,
    /// The producer id.
    pub producer_id: i64,
    /// The epoch of the producer id.
    pub producer_epoch: i16,
    /// The partitions of the transaction. While it ends, only those that still lack their marker.
    pub topics: Vec<TopicData>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The partitions of one topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TopicData {
    /// The topic's name.
    pub topic: Str,
    /// The indexes of the partitions.
    pub partitions: Vec<i32>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
