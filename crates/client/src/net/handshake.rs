//! The steps from an open socket to a connection that is ready for requests.

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Message, PROCESS_ID,
    messages::api_versions::{ApiVersionsRequest, ApiVersionsResponse},
};

use super::{
    versions::Versions,
    wire::{Wire, read_answer},
};
use crate::error::{Error, ErrorKind};

/// The version of ApiVersions to try first. A broker that does not support it responds in version 0, with the
/// versions that it supports (KIP-511).
const FIRST_VERSION: i16 = 3;
/// The first version in which a request can name the broker that it expects (KIP-1242).
const EXPECTS_FROM: i16 = 5;
/// The position of the error code in the response, after the correlation id. It is the same in every version.
const ERROR_CODE_AT: usize = 4;

/// Asks the broker for its API versions.
///
/// # Errors
/// The connection ends, or the response is invalid.
pub(crate) async fn shake_hands(wire: &mut Wire, broker: &str) -> Result<Versions, Error> {
    Ok(shake_hands_and_identify(wire, broker, false).await?.0)
}

/// The same. With `asks_for_process`, this also returns the id of the broker's process, if the broker has one.
pub(super) async fn shake_hands_and_identify(
    wire: &mut Wire,
    broker: &str,
    asks_for_process: bool,
) -> Result<(Versions, Option<Bytes>), Error> {
    let mut first = request();
    if asks_for_process {
        first.unknown_tagged_fields.insert(PROCESS_ID, Bytes::new());
    }
    let frame = wire.ask(FIRST_VERSION, &first).await?;
    let response = if refuses_version(&frame) {
        let told = read_answer::<ApiVersionsRequest>(&frame, 0)?;
        let version = Versions::new(broker.to_owned(), &told.api_keys).newest::<ApiVersionsRequest>();
        // If the broker does not list this API, it supports at least version 0.
        wire.call(version.unwrap_or(0).min(FIRST_VERSION - 1), &request()).await?
    } else {
        read_answer::<ApiVersionsRequest>(&frame, FIRST_VERSION)?
    };
    Ok((understood(broker, &response)?, response.unknown_tagged_fields.get(PROCESS_ID).cloned()))
}

/// Asks a new connection whether it has reached this broker of this cluster. `None` if the broker is too old to tell.
pub(super) async fn is_broker(
    wire: &mut Wire,
    address: &str,
    cluster_id: &str,
    node_id: i32,
) -> Result<Option<bool>, Error> {
    let question = ApiVersionsRequest { cluster_id: Some(cluster_id.into()), node_id, ..request() };
    let frame = wire.ask(EXPECTS_FROM, &question).await?;
    if refuses_version(&frame) {
        return Ok(None);
    }
    let response = read_answer::<ApiVersionsRequest>(&frame, EXPECTS_FROM)?;
    if response.error_code == ErrorCode::REBOOTSTRAP_REQUIRED {
        return Ok(Some(false));
    }
    understood(address, &response).map(|_| Some(true))
}

/// The request for API versions and features.
pub(crate) fn request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: "ottla-client".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..ApiVersionsRequest::default()
    }
}

fn refuses_version(frame: &[u8]) -> bool {
    let code = frame.get(ERROR_CODE_AT..ERROR_CODE_AT + 2).map(|code| i16::from_be_bytes([code[0], code[1]]));
    code == Some(ErrorCode::UNSUPPORTED_VERSION.0)
}

fn understood(broker: &str, response: &ApiVersionsResponse) -> Result<Versions, Error> {
    if !response.error_code.is_none() {
        let what = format!("{broker} rejected the request for its API versions: {}", response.error_code);
        return Err(Error::new(ErrorKind::Broker, what));
    }
    Ok(Versions::new(broker.to_owned(), &response.api_keys))
}

const _: () = assert!(*ApiVersionsRequest::VERSIONS.end() >= EXPECTS_FROM);
