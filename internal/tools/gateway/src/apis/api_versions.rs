//! ApiVersions: the broker's versions, plus those that the gateway translates, minus those that it cannot pass on.

use std::sync::Arc;

use ottla_protocol::{
    ApiKey, ErrorCode, Message, RequestHeader,
    messages::{
        api_versions::{ApiVersion, ApiVersionsResponse},
        describe_cluster::DescribeClusterResponse,
        find_coordinator::FindCoordinatorResponse,
        metadata::MetadataResponse,
        produce::ProduceResponse,
    },
};

use super::{removed::oldest_in_kafka_4, starts_without_error};
use crate::{
    connection::{Call, Connection},
    error::Result,
    peer::Head,
    translation::Allowance,
};

/// In version 5, a client names the broker that it expects. The gateway does not check that.
const NEWEST: i16 = 4;

/// The newest version that the gateway accepts. Beyond it, the address of a broker could reach a client unnoticed.
pub(super) fn newest(key: ApiKey) -> Option<i16> {
    match key {
        ApiKey::API_VERSIONS => Some(NEWEST),
        ApiKey::PRODUCE => Some(*ProduceResponse::VERSIONS.end()),
        // The last one that is known to have the layout of `LAST_FETCH_WITHOUT`.
        ApiKey::FETCH => Some(18),
        ApiKey::METADATA => Some(*MetadataResponse::VERSIONS.end()),
        ApiKey::FIND_COORDINATOR => Some(*FindCoordinatorResponse::VERSIONS.end()),
        ApiKey::DESCRIBE_CLUSTER => Some(*DescribeClusterResponse::VERSIONS.end()),
        ApiKey::SHARE_GROUP_HEARTBEAT | ApiKey::SHARE_FETCH | ApiKey::SHARE_ACKNOWLEDGE => None,
        _ => key.name().map(|_| i16::MAX),
    }
}

pub(super) async fn serve(connection: &mut Connection, call: Call, head: Head) -> Result {
    if call.api_version > NEWEST {
        connection.request(&call, head).await?;
        // KIP-511: the refusal has version 0, and tells the client which version to try.
        let own = ApiVersion { api_key: call.api_key, max_version: NEWEST, ..Default::default() };
        let refusal = ApiVersionsResponse {
            error_code: ErrorCode::UNSUPPORTED_VERSION,
            api_keys: vec![own],
            ..Default::default()
        };
        let call = RequestHeader { api_version: 0, ..(*call).clone() };
        return connection.answer(0, Arc::new(move |allowance| allowance.for_client(&call, &refusal))).await;
    }
    connection.pass_request(head).await?;
    let frame = connection.response(&call).await?;
    if !starts_without_error(&frame) {
        return connection.client.send(frame).await;
    }
    let size = frame.bytes().len();
    let translation = move |allowance: &mut Allowance| {
        let mut response: ApiVersionsResponse = allowance.response(&frame, call.api_version)?;
        response.api_keys.retain_mut(|api| {
            if api.min_version <= oldest_in_kafka_4(api.api_key) {
                api.min_version = 0;
            }
            api.max_version = api.max_version.min(newest(api.api_key).unwrap_or(-1));
            api.min_version <= api.max_version
        });
        allowance.for_client(&call, &response)
    };
    connection.answer(size, Arc::new(translation)).await
}
