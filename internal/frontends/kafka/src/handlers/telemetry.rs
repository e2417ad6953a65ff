//! GetTelemetrySubscriptions (71) and PushTelemetry (72), version 0 (KIP-714): tells clients that this broker wants none
//! of their metrics, and checks what they send anyway. Clients get their instance id from here.

use ottla_protocol::{
    ErrorCode, Uuid,
    messages::{
        get_telemetry_subscriptions::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse},
        push_telemetry::{PushTelemetryRequest, PushTelemetryResponse},
    },
};

use crate::{
    context::{Call, Context},
    reply::{Reply, RequestError, frame},
};

/// Identifies the empty set of metrics.
const SUBSCRIPTION: i32 = 0;
/// How often clients ask again, in milliseconds. This is Kafka's default.
const INTERVAL_MS: i32 = 300_000;
/// The maximum size of metrics, in bytes. This is Kafka's default.
const METRICS_BYTES_MAX: usize = 1 << 20;
/// The codecs by their numbers, in Kafka's order: zstd, lz4, gzip, snappy.
const CODECS: [i8; 4] = [4, 3, 1, 2];

pub(crate) fn subscriptions(
    context: &Context,
    call: Call,
    request: &GetTelemetrySubscriptionsRequest,
) -> Result<Reply, RequestError> {
    let client_instance_id = match request.client_instance_id {
        Uuid::ZERO => new_id(context),
        known => known,
    };
    let response = GetTelemetrySubscriptionsResponse {
        client_instance_id,
        subscription_id: SUBSCRIPTION,
        accepted_compression_types: CODECS.into(),
        push_interval_ms: INTERVAL_MS,
        telemetry_max_bytes: METRICS_BYTES_MAX as i32,
        delta_temporality: true,
        ..GetTelemetrySubscriptionsResponse::default()
    };
    Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?))
}

pub(crate) fn push(call: Call, request: &PushTelemetryRequest) -> Result<Reply, RequestError> {
    let error_code = if request.client_instance_id == Uuid::ZERO {
        ErrorCode::INVALID_REQUEST
    } else if request.subscription_id != SUBSCRIPTION {
        ErrorCode::UNKNOWN_SUBSCRIPTION_ID
    } else if request.compression_type != 0 && !CODECS.contains(&request.compression_type) {
        ErrorCode::UNSUPPORTED_COMPRESSION_TYPE
    } else if request.metrics.len() > METRICS_BYTES_MAX {
        ErrorCode::TELEMETRY_TOO_LARGE
    } else {
        ErrorCode::NONE
    };
    let response = PushTelemetryResponse { error_code, ..PushTelemetryResponse::default() };
    Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?))
}

/// A random id, which is not one of Kafka's two reserved ones.
fn new_id(context: &Context) -> Uuid {
    let mut bytes = context.broker().random().next_16();
    // Version 4 and variant 1 of RFC 9562.
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    Uuid::from_bytes(bytes)
}
