//! Decides what happens to each request. Frames that need no change are copied piece by piece.
//!
//! Translations use fixed versions that every Kafka from 2.1 to 4.3 has. So they work while a cluster upgrades.

mod addresses;
mod api_versions;
mod fetch;
mod fetched_records;
mod group_offsets;
mod list_offsets;
mod partition_map;
mod produce;
mod removed;
mod sasl;

use std::sync::Arc;

use bytes::Bytes;
use ottla_client::link::ReachedBy;
use ottla_protocol::{ApiKey, ErrorCode, RequestFrame, RequestHeader};

use crate::{
    connection::{Call, Connection},
    error::{Error, Result},
    memory::{Frame, LENGTH_BYTES},
    peer::Head,
};

/// The requests that any broker can answer in place of another.
const FOR_ANY_BROKER: [ApiKey; 6] = [
    ApiKey::API_VERSIONS,
    ApiKey::SASL_HANDSHAKE,
    ApiKey::SASL_AUTHENTICATE,
    ApiKey::METADATA,
    ApiKey::FIND_COORDINATOR,
    ApiKey::DESCRIBE_CLUSTER,
];
/// The requests that a broker takes before a login.
const BEFORE_LOGIN: [ApiKey; 3] = [ApiKey::API_VERSIONS, ApiKey::SASL_HANDSHAKE, ApiKey::SASL_AUTHENTICATE];
/// The newest error code of Kafka 0.10.
const NEWEST_OLD_ERROR: ErrorCode = ErrorCode::POLICY_VIOLATION;

/// Serves the request that begins with `head`. Returns the start of the next one.
pub(crate) async fn serve(connection: &mut Connection, mut head: Head) -> Result<Head> {
    let (call, has_response) = parse(&head)?;
    let key = call.api_key;
    let version = call.api_version;
    if version < 0 || (key != ApiKey::API_VERSIONS && Some(version) > api_versions::newest(key)) {
        return Err(Error::Unsupported(key, version));
    }
    if !FOR_ANY_BROKER.contains(&key) && !connection.has_right_broker() {
        return Err(Error::Ended);
    }
    if connection.broker.reached_by() != ReachedBy::FixedIdentity && !BEFORE_LOGIN.contains(&key) {
        connection.check_admitted(&call).await?;
    }
    let is_removed = version < removed::oldest_in_kafka_4(key);
    if is_removed && !connection.is_old {
        connection.is_old = true;
        connection.shared.notices.old_client(connection.client_address, &call);
    }
    match (key, version) {
        (ApiKey::SASL_HANDSHAKE | ApiKey::SASL_AUTHENTICATE, _) => {
            return sasl::serve(connection, &call, head).await;
        }
        (ApiKey::API_VERSIONS, _) => api_versions::serve(connection, call, head).await?,
        (ApiKey::PRODUCE, ..produce::VERSION) => produce::serve(connection, call, head, has_response).await?,
        (ApiKey::FETCH, ..fetch::VERSION) => fetch::serve(connection, call, head).await?,
        (ApiKey::LIST_OFFSETS, 0) => list_offsets::serve(connection, call, head).await?,
        (ApiKey::OFFSET_COMMIT | ApiKey::OFFSET_FETCH, 0) => {
            group_offsets::serve(connection, call, head).await?
        }
        _ if is_removed => removed::serve(connection, call, head).await?,
        _ => {
            if key == ApiKey::FETCH {
                set_version(&mut head, version.min(addresses::LAST_FETCH_WITHOUT));
            }
            connection.pass_request(head).await?;
            if has_response {
                addresses::pass_response(connection, call).await?;
            }
        }
    }
    connection.is_new &= key == ApiKey::API_VERSIONS;
    connection.next_head().await
}

/// The header of a request, and whether the client expects a response.
fn parse(head: &Head) -> Result<(Call, bool)> {
    let RequestFrame { header, body, .. } = RequestFrame::decode(&Bytes::copy_from_slice(head.content()))?;
    let has_response = header.api_key != ApiKey::PRODUCE || produce::has_response(&body, header.api_version)?;
    // The header outlives the copy of the frame.
    let client_id = header.client_id.as_ref().map(|id| id.detached());
    Ok((
        Arc::new(RequestHeader { client_id, unknown_tagged_fields: Default::default(), ..header }),
        has_response,
    ))
}

/// Changes the version of a request whose header is valid.
fn set_version(head: &mut Head, version: i16) {
    head.bytes[LENGTH_BYTES + 2..][..2].copy_from_slice(&version.to_be_bytes());
}

/// A partition's error for a client that knows the codes up to `newest`. Clients do not retry after an unknown code.
fn known_error(code: ErrorCode, newest: ErrorCode) -> ErrorCode {
    match code {
        _ if code.0 <= newest.0 => code,
        _ if code.is_retriable() => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        _ => code,
    }
}

/// For responses that have an error code directly after the correlation id.
fn starts_without_error(response: &Frame) -> bool {
    response.content().get(4..6) == Some(&[0, 0])
}
