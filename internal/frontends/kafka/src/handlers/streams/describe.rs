//! StreamsGroupDescribe (89), versions 0 and 1: the topology, members and tasks of streams groups.

use std::{collections::BTreeMap, sync::Arc};

use ottla_engine::{
    coordinator::{
        consumer::MemberDescription,
        streams::{Description, InternalTopics, Member, Role, Task, Tasks, Topology},
    },
    groups::GroupDescription,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    ErrorCode, Str,
    messages::{
        streams_group_describe::{
            self as wire, DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
        },
        streams_group_heartbeat::{KeyValue, TaskOffset, TopicInfo},
    },
};

use super::{Refusal, denied, endpoint, may_describe, refused_by_group, task_ids};
use crate::{
    context::{Call, Context},
    handlers::groups::{each_once, reason, text},
};

/// The status of a group without a description of its processors (KIP-1331). This broker never asks members for one.
const NOT_STORED: i8 = 1;

pub(crate) async fn answer(
    context: Context,
    _: Call,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let mut groups = Vec::new();
    for group_id in each_once(request.group_ids) {
        groups.push(match find(&context, &group_id).await {
            Err((error_code, error_message)) => {
                DescribedGroup { group_id, error_code, error_message, ..Default::default() }
            }
            Ok(group) => DescribedGroup {
                group_state: Str::from_static(group.state.name()),
                group_epoch: group.epoch.0,
                assignment_epoch: group.assignment_epoch.0,
                topology: Some(topology(&group)),
                members: group
                    .members
                    .iter()
                    .zip(&group.details)
                    .map(|(it, details)| member(it, details, &group.topology))
                    .collect(),
                authorized_operations: context.operations(
                    request.include_authorized_operations,
                    ResourceKind::Group,
                    &group_id,
                ),
                topology_description_status: if request.include_topology_description {
                    NOT_STORED
                } else {
                    0
                },
                assignor_name: Some(Str::from_static("sticky")),
                group_id,
                ..Default::default()
            },
        });
    }
    StreamsGroupDescribeResponse { groups, ..Default::default() }
}

async fn find(context: &Context, id: &str) -> Result<Description, Refusal> {
    context.check(Operation::Describe, ResourceKind::Group, id).map_err(denied)?;
    match context.groups.describe(id).await.map_err(|error| refused_by_group(context, &error))? {
        Some(GroupDescription::Streams(group)) => may_describe(context, &group.topology).map(|()| group),
        Some(_) => {
            Err((ErrorCode::GROUP_ID_NOT_FOUND, reason(&format_args!("group {id} is not a streams group"))))
        }
        None => Err((ErrorCode::GROUP_ID_NOT_FOUND, reason(&format_args!("there is no group {id}")))),
    }
}

fn topology(group: &Description) -> wire::Topology {
    let internal = |topics: &InternalTopics| {
        Vec::from_iter(topics.iter().map(|(name, it)| TopicInfo {
            name: Str::from(&**name),
            partitions: group.partitions.get(name).copied().or(it.partitions).unwrap_or_default() as i32,
            replication_factor: it.replication_factor.unwrap_or_default(),
            topic_configs: pairs(&it.settings),
            ..Default::default()
        }))
    };
    let subtopologies = group.topology.subtopologies.iter().map(|it| wire::Subtopology {
        subtopology_id: Str::from(&*it.id),
        source_topics: it.sources.iter().map(|name| Str::from(&**name)).collect(),
        repartition_sink_topics: it.repartition_sinks.iter().map(|name| Str::from(&**name)).collect(),
        state_changelog_topics: internal(&it.changelogs),
        repartition_source_topics: internal(&it.repartition_sources),
        ..Default::default()
    });
    wire::Topology {
        epoch: group.topology.epoch,
        subtopologies: Some(subtopologies.collect()),
        ..Default::default()
    }
}

fn member(member: &MemberDescription, details: &Member, topology: &Topology) -> wire::Member {
    let assignment = |tasks: &Tasks| wire::Assignment {
        active_tasks: task_ids(topology, tasks, Role::Active),
        standby_tasks: task_ids(topology, tasks, Role::Standby),
        ..Default::default()
    };
    let offset = |(task, offset): (&Task, &i64)| {
        let subtopology_id = Str::from(&*topology.subtopology_of(*task)?.id);
        Some(TaskOffset {
            subtopology_id,
            partition: task.partition as i32,
            offset: *offset,
            ..Default::default()
        })
    };
    wire::Member {
        member_id: member.member_id.as_str().into(),
        member_epoch: member.member_epoch.0,
        instance_id: member.instance_id.as_ref().map(|it| it.as_str().into()),
        rack_id: text(member.rack.as_ref()),
        client_id: Str::from(&*member.client_id),
        client_host: Str::from(&*member.client_host),
        topology_epoch: topology.epoch,
        process_id: Str::from(&*details.row.process),
        user_endpoint: details.row.endpoint.as_ref().map(endpoint),
        client_tags: pairs(&details.row.tags),
        task_offsets: details.offsets.iter().filter_map(offset).collect(),
        task_end_offsets: details.end_offsets.iter().filter_map(offset).collect(),
        assignment: assignment(&details.row.assigned()),
        target_assignment: assignment(&details.row.target),
        ..Default::default()
    }
}

fn pairs(pairs: &BTreeMap<Arc<str>, Arc<str>>) -> Vec<KeyValue> {
    pairs
        .iter()
        .map(|(key, value)| KeyValue {
            key: Str::from(&**key),
            value: Str::from(&**value),
            ..Default::default()
        })
        .collect()
}
