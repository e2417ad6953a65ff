//! AddOffsetsToTxn (key 25), versions 0 to 4.
//!
//! A producer tells its coordinator that the transaction will commit offsets of a group.
//!
//! * 2: PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH (KIP-588).
//! * 3: flexible.
//! * 4: the response may be TRANSACTION_ABORTABLE (KIP-890).

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields};

/// The group to add.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = ADD_OFFSETS_TO_TXN, response = AddOffsetsToTxnResponse, versions = "0-4")]
pub struct AddOffsetsToTxnRequest {
    /// The transactional id.
    pub transactional_id: Str,
    /// The producer id.
    pub producer_id: i64,
    /// The epoch of the producer id.
    pub producer_epoch: i16,
    /// The group.
    pub group_id: Str,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The result.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = AddOffsetsToTxnRequest)]
pub struct AddOffsetsToTxnResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
