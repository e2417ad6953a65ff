//! ApiVersions (18), versions 0 to 5: lists the supported APIs. A request in an unsupported version is
//! answered in version 0 (KIP-511), which librdkafka relies on.
//!
//! From version 3 on, clients send the name and version of their software, in characters that are safe in
//! logs and metrics. The response then lists features (KIP-584).
//! Clients before version 4 cannot parse a supported feature whose minimum level is 0 (KAFKA-17492). So they
//! only see that the feature is in use.

use bytes::Bytes;
use ottla_engine::diagnostics::metrics::ClientNames;
use ottla_protocol::{
    ApiKey, ErrorCode, KEEP_OFFSETS, PROCESS_ID,
    messages::api_versions::{
        ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
    },
};

use super::features::{Feature, features};
use crate::{
    context::{Call, Context},
    reply::{Reply, RequestError, frame},
};

/// The first version in which the minimum level of a supported feature may be 0.
const LEVEL_0_FROM: i16 = 4;

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: &ApiVersionsRequest,
    apis: impl Iterator<Item = ApiVersion>,
) -> Result<Reply, RequestError> {
    let mut response = ApiVersionsResponse::default();
    let names = [&request.client_software_name, &request.client_software_version];
    if call.version >= 3 && !names.into_iter().all(|name| is_software_name(name)) {
        response.error_code = ErrorCode::INVALID_REQUEST;
    } else if expects_other_broker(context, request) {
        response.error_code = ErrorCode::REBOOTSTRAP_REQUIRED;
    } else {
        response.api_keys = apis.collect();
        add_features(context, call, &mut response);
        if request.unknown_tagged_fields.get(KEEP_OFFSETS).is_some() {
            response.unknown_tagged_fields.insert(KEEP_OFFSETS, Bytes::new());
        }
        if let Some((id, _)) = context.identity.process_id.zip(request.unknown_tagged_fields.get(PROCESS_ID))
        {
            response.unknown_tagged_fields.insert(PROCESS_ID, Bytes::copy_from_slice(&id.to_be_bytes()));
        }
        let client = &mut *context.session.connection.names.lock();
        [client.software, client.version] = names.map(|name| ClientNames::cut(name));
    }
    Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?))
}

/// From version 5 on, a client learns here that an address now belongs to another broker or cluster (KIP-1242).
fn expects_other_broker(context: &Context, request: &ApiVersionsRequest) -> bool {
    request.cluster_id.as_deref().is_some_and(|id| id != context.broker().cluster_id())
        || (request.node_id >= 0 && request.node_id != context.identity.node_id)
}

fn add_features(context: &Context, call: Call, response: &mut ApiVersionsResponse) {
    // The features in use never change, so this stays the first epoch.
    response.finalized_features_epoch = 0;
    for Feature { name, min, level } in features(context) {
        if min > 0 || call.version >= LEVEL_0_FROM {
            response.supported_features.push(SupportedFeatureKey {
                name: name.clone(),
                min_version: min,
                max_version: level,
                ..SupportedFeatureKey::default()
            });
        }
        response.finalized_features.push(FinalizedFeatureKey {
            name,
            max_version_level: level,
            min_version_level: level,
            ..FinalizedFeatureKey::default()
        });
    }
}

/// Answers a request in an unsupported version.
pub(crate) fn refuse(call: Call, apis: impl Iterator<Item = ApiVersion>) -> Result<Reply, RequestError> {
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION,
        api_keys: apis.filter(|api| api.api_key == ApiKey::API_VERSIONS).collect(),
        ..ApiVersionsResponse::default()
    };
    Ok(Reply::Now(frame(call.correlation_id, 0, &response)?))
}

/// Whether a name or version consists of ASCII letters and digits, with `-` and `.` only between them.
fn is_software_name(name: &str) -> bool {
    let ends = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.ends_with(|c: char| c.is_ascii_alphanumeric());
    ends && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'))
}
