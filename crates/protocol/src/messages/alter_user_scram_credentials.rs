//! AlterUserScramCredentials (key 51), version 0 (KIP-554).
//!
//! An admin client sets and removes the passwords of users.

use std::fmt;

use bytes::Bytes;
use ottla_protocol::{ErrorCode, Message, Str, TaggedFields};

/// The changes.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(request = ALTER_USER_SCRAM_CREDENTIALS, response = AlterUserScramCredentialsResponse, versions = "0")]
pub struct AlterUserScramCredentialsRequest {
    /// The passwords to remove.
    pub deletions: Vec<ScramCredentialDeletion>,
    /// The passwords to set.
    pub upsertions: Vec<ScramCredentialUpsertion>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// A password to remove.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct ScramCredentialDeletion {
    /// The user.
    pub name: Str,
    /// The mechanism: 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
    pub mechanism: i8,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// A password to set.
#[derive(Clone, PartialEq, Message)]
pub struct ScramCredentialUpsertion {
    /// The user.
    pub name: Str,
    /// The mechanism: 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
    pub mechanism: i8,
    /// The number of iterations.
    pub iterations: i32,
    /// The salt.
    pub salt: Bytes,
    /// The salted password.
    pub salted_password: Bytes,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// Leaves out the salted password, which suffices to authenticate.
impl fmt::Debug for ScramCredentialUpsertion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredentialUpsertion")
            .field("name", &self.name)
            .field("mechanism", &self.mechanism)
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// The outcomes.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = AlterUserScramCredentialsRequest)]
pub struct AlterUserScramCredentialsResponse {
    /// How long the request was throttled because of a quota, in milliseconds.
    pub throttle_time_ms: i32,
    /// The outcome for each user.
    pub results: Vec<AlterUserScramCredentialsResult>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// The outcome for a user.
#[derive(Clone, Debug, PartialEq, Message)]
pub struct AlterUserScramCredentialsResult {
    /// The user.
    pub user: Str,
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none. The default is an empty string.
    #[kafka(default = Some(Str::EMPTY))]
    pub error_message: Option<Str>,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
