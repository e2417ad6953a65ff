//! ListPartitionReassignments (46), version 0: with one broker, no partition is moving.

use ottla_engine::rules::Operation;
use ottla_protocol::{ErrorCode, messages::list_partition_reassignments::ListPartitionReassignmentsResponse};

use crate::{
    context::{Call, Context},
    permissions::DENIED,
    reply::{Reply, RequestError, frame},
};

pub(crate) fn handle(context: &Context, call: Call) -> Result<Reply, RequestError> {
    let denied = context.check_cluster(Operation::Describe).err();
    let response = ListPartitionReassignmentsResponse {
        error_code: denied.unwrap_or(ErrorCode::NONE),
        error_message: denied.map(|_| DENIED.into()),
        ..ListPartitionReassignmentsResponse::default()
    };
    Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?))
}
