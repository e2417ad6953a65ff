//! AddPartitionsToTxn (key 24), versions 0 to 5.
//!
//! A producer tells its coordinator which partitions the transaction writes to, before it writes to them.
//!
//! * 2: PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH (KIP-588).
//! * 3: flexible. This is the last version for clients.
//! * 4: for brokers only: several transactions, which can also just be verified (KIP-890).
//! * 5: the response may be TRANSACTION_ABORTABLE (KIP-890).

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields};

/// The partitions to add.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = ADD_PARTITIONS_TO_TXN, response = AddPartitionsToTxnResponse, versions = "0-5")]
pub struct AddPartitionsToTxnRequest {
    /// The transactions.
    #[kafka(versions = "4+")]
    pub transactions: Vec<AddPartitionsToTxnTransaction>,
    /// The transactional id.
    #[kafka(versions = "0-3")]
    pub v3_and_below_transactional_id: Str,
    /// The producer id.
    #[kafka(versions = "0-3")]
    pub v3_and_below_producer_id: i64,
    /// The epoch of the producer id.
    #[kafka(versions = "0-3")]
    pub v3_and_below_producer_epoch: i16,
    /// The topics.
    #[kafka(versions = "0-3")]
    pub v3_and_below_topics: Vec<AddPartitionsToTxnTopic>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The partitions to add to one transaction.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct AddPartitionsToTxnTransaction {
    /// The transactional id.
    pub transactional_id: Str,
    /// The producer id.
    pub producer_id: i64,
    /// The epoch of the producer id.
    pub producer_epoch: i16,
    /// Whether to add nothing, and only check that the transaction has the partitions.
    pub verify_only: bool,
    /// The topics.
    pub topics: Vec<AddPartitionsToTxnTopic>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The partitions of one topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct AddPartitionsToTxnTopic {
    /// The topic's name.
    pub name: Str,
    /// The indexes of the partitions.
    pub partitions: Vec<i32>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The results.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = AddPartitionsToTxnRequest)]
pub struct AddPartitionsToTxnResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error of the whole request, or `NONE`. Ignorable.
    #[kafka(versions = "4+", ignorable)]
    pub error_code: ErrorCode,
    /// The transactions.
    #[kafka(versions = "4+")]
    pub results_by_transaction: Vec<AddPartitionsToTxnResult>,
    /// The topics.
    #[kafka(versions = "0-3")]
    pub results_by_topic_v3_and_below: Vec<AddPartitionsToTxnTopicResult>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The results for one transaction.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct AddPartitionsToTxnResult {
    /// The transactional id.
    pub transactional_id: Str,
    /// The topics.
    pub topic_results: Vec<AddPartitionsToTxnTopicResult>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The results for one topic.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct AddPartitionsToTxnTopicResult {
    /// The topic's name.
    pub name: Str,
    /// The partitions.
    pub results_by_partition: Vec<AddPartitionsToTxnPartitionResult>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The result for one partition.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct AddPartitionsToTxnPartitionResult {
    /// The partition's index.
    pub partition_index: i32,
    /// The error, or `NONE`.
    pub partition_error_code: ErrorCode,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
