//! Refuses the requests that a broker of Kafka answers and that this broker does not serve. ApiVersions does not list them, but
//! some clients send them anyway, and would retry if the connection closed.

mod share_state;

use bytes::Bytes;
use ottla_protocol::{ApiKey, ErrorCode, Message, RequestFrame, Response, Str, TaggedFields};

use crate::{
    context::Call,
    reply::{Reply, RequestError, frame},
};

/// # Errors
/// For unknown requests and versions, and for requests that only Kafka's controllers accept. Kafka's brokers close the
/// connection in these cases too.
pub(crate) fn refuse(request: &RequestFrame, call: Call) -> Result<Reply, RequestError> {
    let Call { correlation_id: id, version } = call;
    let error_code = ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED;
    let explain = |why| {
        let refusal = Explained {
            error_code: ErrorCode::INVALID_REQUEST,
            error_message: Str::from_static(why),
            ..Default::default()
        };
        frame(id, version, &refusal)
    };
    Ok(Reply::Now(match (request.header.api_key, version) {
        (ApiKey::CREATE_DELEGATION_TOKEN, 0..=3) => {
            frame(id, version, &NoToken { error_code, ..Default::default() })?
        }
        (ApiKey::RENEW_DELEGATION_TOKEN | ApiKey::EXPIRE_DELEGATION_TOKEN, 0..=2) => {
            frame(id, version, &NoExpiry { error_code, ..Default::default() })?
        }
        (ApiKey::DESCRIBE_DELEGATION_TOKEN, 0..=3) => {
            frame(id, version, &NoTokens { error_code, ..Default::default() })?
        }
        (ApiKey::UNREGISTER_BROKER, 0) => explain("a broker leaves the cluster when it stops")?,
        (ApiKey::ADD_RAFT_VOTER, 0..=1) | (ApiKey::REMOVE_RAFT_VOTER | ApiKey::UNREGISTER_CONTROLLER, 0) => {
            explain("Ottla has no controllers")?
        }
        (ApiKey::STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE, 0) => {
            explain("Ottla stores no descriptions of topologies")?
        }
        (ApiKey::INITIALIZE_SHARE_GROUP_STATE, 0) => share_state::initialize::refuse(request, call)?,
        (ApiKey::READ_SHARE_GROUP_STATE, 0) => share_state::read::refuse(request, call)?,
        (ApiKey::WRITE_SHARE_GROUP_STATE, 0..=1) => share_state::write::refuse(request, call)?,
        (ApiKey::DELETE_SHARE_GROUP_STATE, 0) => share_state::delete::refuse(request, call)?,
        (ApiKey::READ_SHARE_GROUP_STATE_SUMMARY, 0..=1) => share_state::summary::refuse(request, call)?,
        _ => return Err(RequestError::UnknownApi),
    }))
}

/// Several APIs have this response, with the same header.
#[derive(Message)]
#[kafka(data, versions = "0-1", flexible = "0+")]
struct Explained {
    throttle_time_ms: i32,
    error_code: ErrorCode,
    error_message: Str,
    unknown_tagged_fields: TaggedFields,
}

impl Response for Explained {
    const API_KEY: ApiKey = ApiKey::UNREGISTER_BROKER;
}

#[derive(Message)]
#[kafka(data, versions = "0-3", flexible = "2+")]
struct NoToken {
    error_code: ErrorCode,
    principal_type: Str,
    principal_name: Str,
    #[kafka(versions = "3+")]
    requester_type: Str,
    #[kafka(versions = "3+")]
    requester_name: Str,
    issue_timestamp_ms: i64,
    expiry_timestamp_ms: i64,
    max_timestamp_ms: i64,
    token_id: Str,
    hmac: Bytes,
    throttle_time_ms: i32,
    unknown_tagged_fields: TaggedFields,
}

impl Response for NoToken {
    const API_KEY: ApiKey = ApiKey::CREATE_DELEGATION_TOKEN;
}

/// ExpireDelegationToken has the same response.
#[derive(Message)]
#[kafka(data, versions = "0-2", flexible = "2+")]
struct NoExpiry {
    error_code: ErrorCode,
    expiry_timestamp_ms: i64,
    throttle_time_ms: i32,
    unknown_tagged_fields: TaggedFields,
}

impl Response for NoExpiry {
    const API_KEY: ApiKey = ApiKey::RENEW_DELEGATION_TOKEN;
}

#[derive(Message)]
#[kafka(data, versions = "0-3", flexible = "2+")]
struct NoTokens {
    error_code: ErrorCode,
    /// Always empty, so the type of its elements does not matter.
    tokens: Vec<i32>,
    throttle_time_ms: i32,
    unknown_tagged_fields: TaggedFields,
}

impl Response for NoTokens {
    const API_KEY: ApiKey = ApiKey::DESCRIBE_DELEGATION_TOKEN;
}
