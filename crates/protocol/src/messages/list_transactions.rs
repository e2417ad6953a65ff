//! ListTransactions (key 66), versions 0 to 2.
//!
//! An admin client requests the transactional ids of a coordinator (KIP-664).
//!
//! * 1: a filter by duration (KIP-994).
//! * 2: a filter by transactional id (KIP-1152).

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields};

/// The transactional ids to list.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = LIST_TRANSACTIONS, response = ListTransactionsResponse, versions = "0-2")]
pub struct ListTransactionsRequest {
    /// The states to list, such as `Ongoing`; empty for all.
    pub state_filters: Vec<Str>,
    /// The producer ids to list; empty for all.
    pub producer_id_filters: Vec<i64>,
    /// Lists only transactions that began more than this many milliseconds ago; negative for all.
    #[kafka(versions = "1+", default = -1)]
    pub duration_filter: i64,
    /// A regular expression that the transactional id must match; null or empty for all.
    #[kafka(versions = "2+")]
    pub transactional_id_pattern: Option<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The transactional ids.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = ListTransactionsRequest)]
pub struct ListTransactionsResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// The states in the request that the coordinator does not know.
    pub unknown_state_filters: Vec<Str>,
    /// One entry for each transactional id.
    pub transaction_states: Vec<TransactionState>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The state of one transactional id.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct TransactionState {
    /// The transactional id.
    pub transactional_id: Str,
    /// The producer id.
    pub producer_id: i64,
    /// The state, such as `Ongoing`.
    pub transaction_state: Str,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
