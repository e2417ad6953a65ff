//! DescribeCluster (60), versions 0 to 2: returns the brokers and the cluster id (KIP-700).
//!
//! Ottla's command line also sends [its own calls](ottla_engine::operator) in a tagged field of this request.

use bytes::Bytes;
use ottla_engine::operator::{OperatorCall, OperatorError};
use ottla_protocol::{
    ErrorCode, OPERATOR_CALL,
    messages::describe_cluster::{DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse},
};

use crate::{
    context::{Call, Context},
    placement::Reachable,
    reply::{Reply, RequestError, frame},
};

/// Kafka's numbers for the kinds of endpoint (KIP-919).
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
/// Longer calls are invalid.
const CALL_BYTES_MAX: usize = 64 << 10;

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: &DescribeClusterRequest,
) -> Result<Reply, RequestError> {
    if let Some(json) = request.unknown_tagged_fields.get(OPERATOR_CALL).cloned() {
        let context = context.clone();
        return Ok(Reply::Later(Box::pin(async move {
            frame(call.correlation_id, call.version, &operate(&context, json).await)
        })));
    }
    let response = match request.endpoint_type {
        BROKERS => describe(context, request),
        CONTROLLERS => refused(
            ErrorCode::MISMATCHED_ENDPOINT_TYPE,
            "this endpoint serves brokers, and no endpoint serves controllers: request brokers (1)",
        ),
        _ => {
            refused(ErrorCode::UNSUPPORTED_ENDPOINT_TYPE, "the endpoint type is unknown: request brokers (1)")
        }
    };
    Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?))
}

fn describe(context: &Context, request: &DescribeClusterRequest) -> DescribeClusterResponse {
    let placement = context.placement();
    let broker = |Reachable { node_id, host, port, rack, .. }| DescribeClusterBroker {
        broker_id: node_id,
        host,
        port,
        rack,
        ..DescribeClusterBroker::default()
    };
    DescribeClusterResponse {
        cluster_id: context.broker().cluster_id().into(),
        controller_id: placement.controller(),
        brokers: placement.brokers.into_iter().map(broker).collect(),
        cluster_authorized_operations: context
            .cluster_operations(request.include_cluster_authorized_operations),
        ..DescribeClusterResponse::default()
    }
}

async fn operate(context: &Context, json: Bytes) -> DescribeClusterResponse {
    let answer = match serde_json::from_slice::<OperatorCall>(&json[..json.len().min(CALL_BYTES_MAX)]) {
        Ok(call) => {
            let ((operation, kind, name), change) = (call.permission(), call.change());
            if let Err(code) = context.check(operation, kind, name) {
                return refused(code, &format!("this needs {} on {} {name}", operation.name(), kind.name()));
            }
            change.iter().for_each(|(change, name)| context.audit_change(change, name));
            context.broker().operate(call).await
        }
        Err(_) => {
            Err(OperatorError::Invalid("the broker does not know this command; it may be older".into()))
        }
    };
    let mut response = DescribeClusterResponse::default();
    response
        .unknown_tagged_fields
        .insert(OPERATOR_CALL, serde_json::to_vec(&answer).unwrap_or_default().into());
    response
}

fn refused(error_code: ErrorCode, why: &str) -> DescribeClusterResponse {
    DescribeClusterResponse {
        error_code,
        error_message: Some(why.into()),
        ..DescribeClusterResponse::default()
    }
}
