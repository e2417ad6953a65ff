//! StreamsGroupHeartbeat (88), versions 0 and 1: a thread of Kafka Streams joins its group, gets its tasks, or leaves.

use std::{collections::BTreeMap, sync::Arc};

use ottla_budget::RAISE_BUDGET;
use ottla_engine::{
    coordinator::{
        MemberEpoch,
        streams::{self, Accepted, Client, Endpoint, Heartbeat, NamedTask, OwnedTasks, Role, Status},
    },
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    Str,
    messages::streams_group_heartbeat::{
        self as wire, EndpointToPartitions, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
        TaskOffset, TopicPartition,
    },
};

use super::{Refusal, denied, endpoint, internal_topics, may_describe, refused_by_group, task_ids, topology};
use crate::{
    context::{Call, Context},
    handlers::groups::{client_host, reason},
};

/// How often members report their positions in the changelogs. This is Kafka's default.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
/// Kafka's default. Members use it only for warm-up tasks, and this broker assigns none.
const ACCEPTABLE_RECOVERY_LAG: i64 = 10_000;

pub(crate) async fn answer(
    context: Context,
    _: Call,
    (client_id, request): (Str, StreamsGroupHeartbeatRequest),
) -> StreamsGroupHeartbeatResponse {
    let accepted = match run(&context, &client_id, &request).await {
        Ok(accepted) => accepted,
        Err((error_code, error_message)) => {
            return StreamsGroupHeartbeatResponse { error_code, error_message, ..Default::default() };
        }
    };
    let mut statuses = Vec::new();
    for it in accepted.statuses {
        statuses.push(status(&context, it).await);
    }
    let tasks = |role| accepted.assignment.as_ref().map(|tasks| task_ids(&accepted.topology, tasks, role));
    let endpoints = accepted.endpoints.map(|all| {
        Vec::from_iter(all.into_iter().map(|(address, it)| EndpointToPartitions {
            user_endpoint: endpoint(&address),
            active_partitions: partitions(it.active),
            standby_partitions: partitions(it.standby),
            ..Default::default()
        }))
    });
    StreamsGroupHeartbeatResponse {
        member_id: request.member_id,
        member_epoch: accepted.member_epoch.0,
        heartbeat_interval_ms: accepted.heartbeat_interval.as_millis() as i32,
        task_offset_interval_ms: TASK_OFFSET_INTERVAL_MS,
        acceptable_recovery_lag: ACCEPTABLE_RECOVERY_LAG,
        status: Some(statuses),
        active_tasks: tasks(Role::Active),
        standby_tasks: tasks(Role::Standby),
        warmup_tasks: accepted.assignment.is_some().then(Vec::new),
        endpoint_information_epoch: accepted.endpoints_version,
        partitions_by_user_endpoint: endpoints,
        ..Default::default()
    }
}

async fn run(
    context: &Context,
    client_id: &str,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<Accepted, Refusal> {
    context.check(Operation::Read, ResourceKind::Group, &request.group_id).map_err(denied)?;
    let heartbeat = read(context, client_id, request).map_err(|it| refused_by_group(context, &it.into()))?;
    if let (Some(topology), Some(sent)) = (&heartbeat.topology, &request.topology) {
        may_describe(context, topology)?;
        // Another broker may just have created a source. An application stops if it hears that one is missing.
        context.look_for_topics(sent.subtopologies.iter().flat_map(|it| &it.source_topics)).await;
    }
    context
        .groups
        .streams_heartbeat(&request.group_id, heartbeat)
        .await
        .map_err(|it| refused_by_group(context, &it))
}

fn read(
    context: &Context,
    client_id: &str,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<Heartbeat, streams::Refusal> {
    if request.group_id.is_empty() {
        return Err(streams::Refusal::Invalid("the group id must not be empty"));
    }
    Ok(Heartbeat {
        member_id: request.member_id.as_str().into(),
        member_epoch: MemberEpoch(request.member_epoch),
        client: Client {
            instance_id: request.instance_id.as_deref().map(Into::into),
            id: client_id.into(),
            host: client_host(context).into(),
        },
        rack: request.rack_id.as_deref().map(Arc::from),
        rebalance_timeout_ms: request.rebalance_timeout_ms.try_into().ok(),
        topology: request.topology.as_ref().map(topology::read).transpose()?,
        owned: owned(request)?,
        process: request.process_id.as_deref().map(Arc::from),
        endpoint: request
            .user_endpoint
            .as_ref()
            .map(|it| Endpoint { host: it.host.as_str().into(), port: it.port }),
        endpoints_version: request.endpoint_information_epoch,
        tags: request.client_tags.as_deref().map(topology::read_pairs),
        offsets: request.task_offsets.as_deref().map(offsets),
        end_offsets: request.task_end_offsets.as_deref().map(offsets),
        shuts_down: request.shutdown_application,
    })
}

fn owned(request: &StreamsGroupHeartbeatRequest) -> Result<Option<Vec<OwnedTasks>>, streams::Refusal> {
    match (&request.active_tasks, &request.standby_tasks, &request.warmup_tasks) {
        (None, None, None) => Ok(None),
        (Some(active), Some(standby), Some(warmup)) => {
            let all = standby
                .iter()
                .chain(warmup)
                .map(|it| (it, Role::Standby))
                .chain(active.iter().map(|it| (it, Role::Active)));
            Ok(Some(
                all.map(|(it, role)| (it.subtopology_id.as_str().into(), role, it.partitions.clone()))
                    .collect(),
            ))
        }
        _ => Err(streams::Refusal::Invalid("a member must send all three lists of tasks, or none")),
    }
}

fn offsets(sent: &[TaskOffset]) -> Vec<(NamedTask, i64)> {
    sent.iter().map(|it| ((it.subtopology_id.as_str().into(), it.partition), it.offset)).collect()
}

fn partitions(topics: BTreeMap<Arc<str>, Vec<i32>>) -> Vec<TopicPartition> {
    topics
        .into_iter()
        .map(|(name, partitions)| TopicPartition {
            topic: Str::from(&*name),
            partitions,
            ..Default::default()
        })
        .collect()
}

async fn status(context: &Context, status: Status) -> wire::Status {
    let (status_code, detail) = match status {
        Status::MissingSources(names) => (1, format!("source topics are missing: {}", names.join(", "))),
        Status::WronglyPartitioned(detail) => (2, detail),
        Status::MissingInternal(topics) => (3, internal_topics::create(context, &topics).await),
        Status::Shutdown(member) => (4, format!("member {member} has asked the application to shut down")),
        Status::NoMemory => (5, format!("the broker has no memory for further tasks: {RAISE_BUDGET}")),
        Status::Delayed => (5, "the broker waits for more members before it assigns tasks".into()),
    };
    wire::Status { status_code, status_detail: reason(&detail).unwrap_or_default(), ..Default::default() }
}
