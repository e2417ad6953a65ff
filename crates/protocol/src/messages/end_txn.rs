//! EndTxn (key 26), versions 0 to 5.
//!
//! A producer commits or aborts its transaction.
//!
//! * 2: PRODUCER_FENCED instead of INVALID_PRODUCER_EPOCH (KIP-588).
//! * 3: flexible.
//! * 4: the response may be TRANSACTION_ABORTABLE (KIP-890).
//! * 5: the end of a transaction raises the epoch (KIP-890). Only for `transaction.version` 2.

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields};

/// The transaction to end.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = END_TXN, response = EndTxnResponse, versions = "0-5")]
pub struct EndTxnRequest {
    /// The transactional id.
    pub transactional_id: Str,
    /// The producer id.
    pub producer_id: i64,
    /// The epoch of the producer id.
    pub producer_epoch: i16,
    /// True to commit, false to abort.
    pub committed: bool,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The result.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = EndTxnRequest)]
pub struct EndTxnResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// The producer id for the next transaction; -1 on an error. Ignorable.
    #[kafka(versions = "5+", ignorable, default = -1)]
    pub producer_id: i64,
    /// The epoch for the next transaction; -1 on an error. Ignorable.
    #[kafka(versions = "5+", ignorable, default = -1)]
    pub producer_epoch: i16,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
