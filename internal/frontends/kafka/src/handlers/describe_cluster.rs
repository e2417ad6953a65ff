//! DescribeCluster (60), versions 0 to 2: returns the brokers and the cluster id (KIP-700).
//!
//! Ottla's command line also sends [its own calls](ottla_operator) in a tagged field of this request. The field can
//! instead have `registry METHOD TARGET`, a line feed and a body. The schema registry answers with a status, a line feed and a body.

use bytes::Bytes;
use ottla_engine::{records::schemas::RegistryUser, registry};
use ottla_protocol::{
    ErrorCode, OPERATOR_CALL,
    messages::describe_cluster::{DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse},
};

use super::operator_calls::{self, CallError};
use crate::{
    context::{Call, Context},
    reply::{Reply, RequestError, frame},
    zone::Reachable,
};

/// Kafka's numbers for the kinds of endpoint (KIP-919).
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
/// Longer calls are invalid.
const CALL_BYTES_MAX: usize = 64 << 10;
const REGISTRY_CALL_BYTES_MAX: usize = 4 << 20;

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
    if let Some(call) = registry_call(&json) {
        return answered(ask_registry(context, call).await.into());
    }
    let answer = match operator_calls::answer(context, &json[..json.len().min(CALL_BYTES_MAX)]).await {
        Ok(answer) => Ok(answer),
        Err(CallError::Failed(error)) => Err(error),
        Err(CallError::Denied(code, why)) => return refused(code, &why),
    };
    answered(serde_json::to_vec(&answer).unwrap_or_default().into())
}

fn registry_call(field: &Bytes) -> Option<registry::Call> {
    let end = field.iter().take(CALL_BYTES_MAX).position(|byte| *byte == b'\n')?;
    let (method, target) = str::from_utf8(&field[..end]).ok()?.strip_prefix("registry ")?.split_once(' ')?;
    Some(registry::Call { method: method.into(), target: target.into(), body: field.slice(end + 1..) })
}

async fn ask_registry(context: &Context, call: registry::Call) -> String {
    let user = context
        .session
        .with_client(|client| RegistryUser::new(context.broker().security(), client, context.peer));
    let answer = match call.body.len() {
        ..=REGISTRY_CALL_BYTES_MAX => context.broker().registry().answer(call, user).await,
        _ => Err(registry::Error::new(
            413,
            &format!("the body may have at most {REGISTRY_CALL_BYTES_MAX} bytes"),
        )),
    };
    answer.map_or_else(
        |error| format!("{}\n{}", error.status(), error.to_json()),
        |body| format!("200\n{body}"),
    )
}

fn answered(field: Bytes) -> DescribeClusterResponse {
    let mut response = DescribeClusterResponse::default();
    response.unknown_tagged_fields.insert(OPERATOR_CALL, field);
    response
}

fn refused(error_code: ErrorCode, why: &str) -> DescribeClusterResponse {
    DescribeClusterResponse {
        error_code,
        error_message: Some(why.into()),
        ..DescribeClusterResponse::default()
    }
}
