//! The APIs of streams groups (KIP-1071), and the conversions that they share.

pub(crate) mod describe;
pub(crate) mod heartbeat;
mod internal_topics;
mod topology;

use ottla_engine::{
    coordinator::streams::{Endpoint, Role, Tasks, Topology},
    groups::GroupError,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    ErrorCode, Str,
    messages::streams_group_heartbeat::{self as wire, TaskIds},
};

use super::groups::{code, reason};
use crate::{context::Context, permissions::DENIED};

/// An error with its message.
type Refusal = (ErrorCode, Option<Str>);

fn refused_by_group(context: &Context, error: &GroupError) -> Refusal {
    match error {
        // The clients of these APIs do not know INCONSISTENT_GROUP_PROTOCOL.
        GroupError::OtherProtocol => (ErrorCode::GROUP_ID_NOT_FOUND, reason(error)),
        _ => (code(context.broker(), "a request to a streams group", error), reason(error)),
    }
}

fn denied(code: ErrorCode) -> Refusal {
    (code, reason(&DENIED))
}

fn may_describe(context: &Context, topology: &Topology) -> Result<(), Refusal> {
    topology
        .topics()
        .try_for_each(|name| context.check(Operation::Describe, ResourceKind::Topic, name))
        .map_err(denied)
}

fn task_ids(topology: &Topology, tasks: &Tasks, role: Role) -> Vec<TaskIds> {
    let tasks = Vec::from_iter(tasks.iter().filter(|(_, own)| **own == role).map(|(task, _)| *task));
    let ids = tasks.chunk_by(|one, next| one.subtopology == next.subtopology).filter_map(|tasks| {
        Some(TaskIds {
            subtopology_id: Str::from(&*topology.subtopology_of(*tasks.first()?)?.id),
            partitions: tasks.iter().map(|it| it.partition as i32).collect(),
            ..Default::default()
        })
    });
    ids.collect()
}

fn endpoint(endpoint: &Endpoint) -> wire::Endpoint {
    wire::Endpoint { host: Str::from(&*endpoint.host), port: endpoint.port, ..Default::default() }
}
