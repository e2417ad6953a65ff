//! DescribeCluster (60), versions 0 to 2: returns the brokers and the cluster id (KIP-700).

use ottla_protocol::{
    ErrorCode,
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

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: &DescribeClusterRequest,
) -> Result<Reply, RequestError> {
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

fn refused(error_code: ErrorCode, why: &str) -> DescribeClusterResponse {
    DescribeClusterResponse {
        error_code,
        error_message: Some(why.into()),
        ..DescribeClusterResponse::default()
    }
}
