//! FindCoordinator (10), versions 0 to 6. Since version 4, a request can name several groups or
//! transactional ids (KIP-699). Other kinds of coordinators return INVALID_REQUEST.

use ottla_protocol::{
    ErrorCode, Str,
    messages::find_coordinator::{Coordinator, FindCoordinatorRequest, FindCoordinatorResponse},
};

use super::{Call, Done};
use crate::state::ClusterState;

pub(super) fn handle(
    state: &mut ClusterState,
    call: &Call,
    request: FindCoordinatorRequest,
) -> Done<FindCoordinatorResponse> {
    let find = |key: Str| {
        let node = call.on_broker(|| {
            let node = match request.key_type {
                0 => state.coordinator(&key),
                1 => state.controller(),
                _ => return Err(ErrorCode::INVALID_REQUEST),
            };
            node.and_then(|id| state.node(id)).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)
        });
        match node.map(|node| (node.id, node.endpoint())) {
            Ok((node_id, (host, port))) => Coordinator { key, node_id, host, port, ..Default::default() },
            Err(error_code) => Coordinator { key, error_code, node_id: -1, port: -1, ..Default::default() },
        }
    };
    Done::Answer(if call.version < 4 {
        let Coordinator { error_code, node_id, host, port, .. } = find(request.key);
        FindCoordinatorResponse { error_code, node_id, host, port, ..Default::default() }
    } else {
        FindCoordinatorResponse {
            coordinators: request.coordinator_keys.into_iter().map(find).collect(),
            ..Default::default()
        }
    })
}
