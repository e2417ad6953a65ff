//! SyncGroup (14), versions 0 to 5: a member requests its assignment, and the leader sends the assignments of
//! all members. Responses are sent when the leader's assignments have arrived. From version 5 on, the member
//! also sends the protocol type and protocol that it expects the group to have (KIP-559).

use std::sync::Arc;

use bytes::Bytes;
use ottla_engine::{
    coordinator::MemberId,
    groups::{GroupError, Member, SyncRequest},
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    ErrorCode,
    messages::sync_group::{SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse},
};

use super::groups::{code, hold, text, unless_stopping};
use crate::{
    context::{Call, Context},
    reply::{Reply, RequestError, frame},
};

/// The first version in which the protocol type and the protocol are required (KIP-559).
const PROTOCOL_FROM: i16 = 5;

/// The error while memory is short. It is the only error of SyncGroup that Java's consumer retries here.
const TRY_AGAIN: ErrorCode = ErrorCode::COORDINATOR_NOT_AVAILABLE;

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: &SyncGroupRequest,
) -> Result<Reply, RequestError> {
    let admitted =
        check(context, call, request).and_then(|()| hold(context, bytes(request)).ok_or(TRY_AGAIN));
    let held = match admitted {
        Ok(held) => held,
        Err(error_code) => {
            let response = refused(error_code);
            return Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?));
        }
    };
    let broker = context.broker().clone();
    let groups = context.groups.clone();
    let stopping = context.stopping.clone();
    let group_id = request.group_id.detached();
    let syncing = read(request);
    Ok(Reply::Detached(Box::pin(async move {
        let _held = held;
        let response = match unless_stopping(stopping, groups.sync(&group_id, syncing)).await {
            Ok(synced) => SyncGroupResponse {
                protocol_type: text(synced.protocol_type),
                protocol_name: text(synced.protocol),
                assignment: synced.assignment,
                ..SyncGroupResponse::default()
            },
            Err(GroupError::Busy) => refused(TRY_AGAIN),
            Err(error) => refused(code(&broker, "returning a member's assignment", &error)),
        };
        frame(call.correlation_id, call.version, &response)
    })))
}

fn check(context: &Context, call: Call, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
    let names_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    if call.version >= PROTOCOL_FROM && !names_protocol {
        return Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    }
    context.check(Operation::Read, ResourceKind::Group, &request.group_id)?;
    if request.group_id.is_empty() { Err(ErrorCode::INVALID_GROUP_ID) } else { Ok(()) }
}

/// Copies the request, so that it does not keep the frame's memory alive.
fn read(request: &SyncGroupRequest) -> SyncRequest {
    let assignment = |it: &SyncGroupRequestAssignment| {
        (MemberId::from(it.member_id.as_str()), Bytes::copy_from_slice(&it.assignment))
    };
    SyncRequest {
        member: Member {
            member_id: request.member_id.as_str().into(),
            instance_id: request.group_instance_id.as_deref().map(Arc::from),
            generation: request.generation_id,
        },
        protocol_type: request.protocol_type.as_deref().map(Arc::from),
        protocol: request.protocol_name.as_deref().map(Arc::from),
        assignments: request.assignments.iter().map(assignment).collect(),
    }
}

/// The memory that a sync uses while it waits.
fn bytes(request: &SyncGroupRequest) -> usize {
    let assignment = |it: &SyncGroupRequestAssignment| {
        size_of::<(MemberId, Bytes)>() + it.member_id.len() + it.assignment.len()
    };
    size_of::<SyncRequest>() + request.assignments.iter().map(assignment).sum::<usize>()
}

fn refused(error_code: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse { error_code, ..SyncGroupResponse::default() }
}
