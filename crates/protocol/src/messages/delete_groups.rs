//! DeleteGroups (key 42), versions 0 to 3 (KIP-229).
//!
//! An admin client deletes groups that have no members, with their offsets.
//!
//! * 2: flexible.
//! * 3: each result has a message.

use ottla_protocol::{ErrorCode, Message, Str, TaggedFields};

/// The groups to delete.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = DELETE_GROUPS, response = DeleteGroupsResponse, versions = "0-3")]
pub struct DeleteGroupsRequest {
    /// The ids of the groups.
    pub groups_names: Vec<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The results.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = DeleteGroupsRequest)]
pub struct DeleteGroupsResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The groups.
    pub results: Vec<DeletableGroupResult>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The result for one group.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct DeletableGroupResult {
    /// Its id.
    pub group_id: Str,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none. Ignorable.
    #[kafka(versions = "3+", ignorable)]
    pub error_message: Option<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
