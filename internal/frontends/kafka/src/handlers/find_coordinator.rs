//! FindCoordinator (10), versions 0 to 6: finds the coordinator of a group or a transactional id. Every name has one, even
//! if it is not in use yet. From version 4 on, a request may have several keys (KIP-699);
//! repeated keys are answered once. Only Kafka's own brokers ask for the coordinator of a share group's state. They get
//! INVALID_REQUEST, which no client retries.

use ottla_engine::rules::{Operation, ResourceKind};
use ottla_protocol::{
    ErrorCode, Str,
    messages::find_coordinator::{Coordinator, FindCoordinatorRequest, FindCoordinatorResponse},
};

use super::groups::each_once;
use crate::{
    context::{Call, Context},
    permissions::DENIED,
    placement::Placement,
    reply::{Reply, RequestError, frame},
    zone::Reachable,
};

/// The first version with several keys.
const BATCHED_FROM: i16 = 4;
/// The first version that knows share groups.
const SHARE_FROM: i16 = 6;

/// Kafka's numbers for the types of keys.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: FindCoordinatorRequest,
) -> Result<Reply, RequestError> {
    let placement = &context.placement();
    let response = if call.version >= BATCHED_FROM {
        let keys = each_once(request.coordinator_keys);
        let coordinators = keys
            .map(|key| Coordinator {
                key: key.clone(),
                ..find(context, placement, call, request.key_type, &key)
            })
            .collect();
        FindCoordinatorResponse { coordinators, ..FindCoordinatorResponse::default() }
    } else {
        let Coordinator { node_id, host, port, error_code, error_message, .. } =
            find(context, placement, call, request.key_type, &request.key);
        FindCoordinatorResponse {
            error_code,
            error_message,
            node_id,
            host,
            port,
            ..FindCoordinatorResponse::default()
        }
    };
    Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?))
}

fn find(context: &Context, placement: &Placement, call: Call, key_type: i8, key: &str) -> Coordinator {
    let refused = |error_code, why| Coordinator {
        node_id: -1,
        port: -1,
        error_code,
        error_message: Some(Str::from_static(why)),
        ..Coordinator::default()
    };
    if !context.broker().ownership().is_in_touch() {
        return refused(ErrorCode::COORDINATOR_NOT_AVAILABLE, "this broker has lost its cluster's database");
    }
    let checked = match key_type {
        GROUP => context.check(Operation::Describe, ResourceKind::Group, key),
        TRANSACTION => context.check(Operation::Describe, ResourceKind::TransactionalId, key),
        SHARE if call.version >= SHARE_FROM => context.check_cluster(Operation::ClusterAction),
        _ => Ok(()),
    };
    if let Err(error_code) = checked {
        // librdkafka shows only the message.
        return refused(error_code, if key_type == GROUP { "group authorization failed" } else { DENIED });
    }
    if key_type == GROUP {
        context.note_coordinator_request(key);
    }
    let missing = match key_type {
        GROUP | TRANSACTION => {
            let Some(Reachable { node_id, host, port, .. }) = placement.coordinator(key).cloned() else {
                return refused(
                    ErrorCode::COORDINATOR_NOT_AVAILABLE,
                    "the coordinator is moving to another broker",
                );
            };
            return Coordinator { node_id, host, port, error_message: None, ..Coordinator::default() };
        }
        SHARE => {
            "the leader of each partition keeps the state of share groups, so there is no coordinator for it"
        }
        _ => "the key type is unknown: request the coordinator of a group (0) or a transaction (1)",
    };
    refused(ErrorCode::INVALID_REQUEST, missing)
}
