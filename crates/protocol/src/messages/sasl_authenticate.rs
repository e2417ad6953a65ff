//! SaslAuthenticate (key 36), versions 0 to 2 (KIP-152).
//!
//! A client and the broker exchange the messages of a mechanism.
//!
//! * 1: how long the session lasts (KIP-368).
//! * 2: flexible.

use std::fmt;

use bytes::Bytes;
use ottla_protocol::{ErrorCode, Message, Str, TaggedFields};

/// A message of the client.
#[derive(Clone, PartialEq, Message)]
#[kafka(request = SASL_AUTHENTICATE, response = SaslAuthenticateResponse, versions = "0-2")]
pub struct SaslAuthenticateRequest {
    /// The message of the mechanism.
    pub auth_bytes: Bytes,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}

/// Leaves out the message, which may contain a password or a token.
impl fmt::Debug for SaslAuthenticateRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaslAuthenticateRequest").finish_non_exhaustive()
    }
}

/// The answer of the broker.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(response_to = SaslAuthenticateRequest)]
pub struct SaslAuthenticateResponse {
    /// The error, or `NONE`.
    pub error_code: ErrorCode,
    /// A readable error message; null if there is none. The default is an empty string.
    #[kafka(default = Some(Str::EMPTY))]
    pub error_message: Option<Str>,
    /// The message of the mechanism.
    pub auth_bytes: Bytes,
    /// The time after which the client must authenticate again, in milliseconds; 0 if it need not. Ignorable.
    #[kafka(versions = "1+", ignorable)]
    pub session_lifetime_ms: i64,
    /// Tagged fields that this code does not know.
    pub unknown_tagged_fields: TaggedFields,
}
