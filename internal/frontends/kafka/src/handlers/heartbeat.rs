//! Heartbeat (12), versions 0 to 4: keeps a member of a classic group alive. From version 3 on, the member
//! may be static (KIP-345).

use std::sync::Arc;

use ottla_engine::{
    groups::Member,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    EncodeError, ErrorCode,
    messages::heartbeat::{HeartbeatRequest, HeartbeatResponse},
};

use super::groups::code;
use crate::{
    context::{Call, Context},
    reply::{Frame, Reply, frame},
};

pub(crate) fn handle(context: &Context, call: Call, request: HeartbeatRequest) -> Reply {
    let context = context.clone();
    Reply::Later(Box::pin(answer(context, call, request)))
}

async fn answer(context: Context, call: Call, request: HeartbeatRequest) -> Result<Frame, EncodeError> {
    let member = Member {
        member_id: request.member_id.as_str().into(),
        instance_id: request.group_instance_id.as_deref().map(Arc::from),
        generation: request.generation_id,
    };
    let error_code =
        if let Err(denied) = context.check(Operation::Read, ResourceKind::Group, &request.group_id) {
            denied
        } else if request.group_id.is_empty() {
            ErrorCode::INVALID_GROUP_ID
        } else {
            match context.groups.heartbeat(&request.group_id, member).await {
                Ok(()) => ErrorCode::NONE,
                Err(error) => code(context.broker(), "a group member's heartbeat", &error),
            }
        };
    let response = HeartbeatResponse { error_code, ..HeartbeatResponse::default() };
    frame(call.correlation_id, call.version, &response)
}
