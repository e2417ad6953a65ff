//! ShareGroupHeartbeat (76) and ShareGroupDescribe (77), version 1: the members of share groups.

use std::{collections::BTreeSet, sync::Arc};

use ottla_engine::{
    coordinator::{MemberEpoch, consumer::MemberDescription, share::Heartbeat},
    groups::{GroupDescription, GroupError},
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    ErrorCode, Str,
    messages::{
        share_group_describe::{
            self as describe, DescribedGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
        },
        share_group_heartbeat::{
            Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
        },
    },
};

use super::{Refusal, refusal};
use crate::{
    context::{Call, Context},
    handlers::{
        consumer_group_heartbeat::HIGH_EPOCHS_FROM,
        groups::{client_host, code, each_once, text},
    },
};

pub(super) fn refused_by_group(context: &Context, error: &GroupError) -> Refusal {
    let code = code(context.broker(), "a request to a share group", error);
    match error {
        // A consumer group of this name may exist, with nothing but committed offsets.
        GroupError::NotFound => refusal(code, "there is no such share group"),
        _ => refusal(code, error),
    }
}

pub(crate) async fn heartbeat(
    context: Context,
    _: Call,
    (client_id, request): (Str, ShareGroupHeartbeatRequest),
) -> ShareGroupHeartbeatResponse {
    let answered = try_heartbeat(&context, &client_id, &request).await;
    answered.unwrap_or_else(|(error_code, error_message)| ShareGroupHeartbeatResponse {
        error_code,
        error_message,
        ..Default::default()
    })
}

async fn try_heartbeat(
    context: &Context,
    client_id: &str,
    request: &ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, Refusal> {
    context.check_for_share(Operation::Read, ResourceKind::Group, &request.group_id)?;
    let names = request.subscribed_topic_names.as_ref();
    names
        .into_iter()
        .flatten()
        .try_for_each(|name| context.check_for_share(Operation::Describe, ResourceKind::Topic, name))?;
    if request.group_id.is_empty() {
        return Err(refusal(ErrorCode::INVALID_REQUEST, "the group id must not be empty"));
    }
    // Clients report the message of this error to their users, unlike that of a fetch. A member may still leave.
    if request.member_epoch >= 0 {
        context.check_finds_leaders()?;
    }
    let heartbeat = Heartbeat {
        member_id: request.member_id.as_str().into(),
        member_epoch: MemberEpoch(request.member_epoch),
        rack: request.rack_id.as_deref().map(Arc::from),
        topics: names.map(|names| names.iter().map(|name| name.as_str().into()).collect()),
        client_id: client_id.into(),
        client_host: client_host(context).into(),
    };
    let accepted =
        context.groups.share_heartbeat(&request.group_id, heartbeat).await.map_err(|error| match error {
            // The group of this member was deleted, and it must join again.
            GroupError::NotFound => refusal(ErrorCode::UNKNOWN_MEMBER_ID, error),
            error => refused_by_group(context, &error),
        })?;
    let settings = context.broker().live_settings().queue_settings(&request.group_id);
    if settings.is_work_queue {
        // Two heartbeats may be lost.
        let silence_max = settings.rules.lock.max(accepted.heartbeat_interval * 3);
        context.share_sessions.note_heartbeat(&request.group_id, &request.member_id, silence_max);
    }
    let assignment = accepted.assignment.map(|assignment| {
        let topics = assignment.by_topic().map(|(id, partitions)| TopicPartitions {
            topic_id: id.0.into(),
            partitions: partitions.map(|it| it.0).collect(),
            ..Default::default()
        });
        Assignment { topic_partitions: topics.collect(), ..Default::default() }
    });
    Ok(ShareGroupHeartbeatResponse {
        member_id: (accepted.member_epoch.0 < HIGH_EPOCHS_FROM).then(|| request.member_id.clone()),
        member_epoch: accepted.member_epoch.0,
        heartbeat_interval_ms: accepted.heartbeat_interval.as_millis() as i32,
        assignment,
        ..Default::default()
    })
}

pub(crate) async fn describe(
    context: Context,
    _: Call,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let mut groups = Vec::new();
    for group_id in each_once(request.group_ids) {
        let described = describe_one(&context, &group_id, request.include_authorized_operations).await;
        let refused =
            |(error_code, error_message)| DescribedGroup { error_code, error_message, ..Default::default() };
        groups.push(DescribedGroup { group_id, ..described.unwrap_or_else(refused) });
    }
    ShareGroupDescribeResponse { groups, ..Default::default() }
}

async fn describe_one(context: &Context, id: &str, has_operations: bool) -> Result<DescribedGroup, Refusal> {
    context.check_for_share(Operation::Describe, ResourceKind::Group, id)?;
    let group = match context.groups.describe(id).await.map_err(|error| refused_by_group(context, &error))? {
        Some(GroupDescription::Share(group)) => group,
        Some(_) => {
            return Err(refusal(
                ErrorCode::GROUP_ID_NOT_FOUND,
                format_args!("group {id} is not a share group"),
            ));
        }
        None => return Err(refusal(ErrorCode::GROUP_ID_NOT_FOUND, format_args!("there is no group {id}"))),
    };
    let topics = BTreeSet::from_iter(group.members.iter().flat_map(|it| &it.assignment).map(|it| &*it.name));
    topics
        .into_iter()
        .try_for_each(|name| context.check_for_share(Operation::Describe, ResourceKind::Topic, name))?;
    Ok(DescribedGroup {
        group_state: Str::from_static(group.state.name()),
        group_epoch: group.epoch.0,
        assignment_epoch: group.epoch.0,
        assignor_name: Str::from_static("simple"),
        members: group.members.into_iter().map(member).collect(),
        authorized_operations: context.operations(has_operations, ResourceKind::Group, id),
        ..Default::default()
    })
}

fn member(member: MemberDescription) -> describe::Member {
    let topics = member.assignment.into_iter().map(|topic| describe::TopicPartitions {
        topic_id: topic.id.0.into(),
        topic_name: Str::from(&*topic.name),
        partitions: topic.partitions.into_iter().map(|it| it.0).collect(),
        ..Default::default()
    });
    describe::Member {
        member_id: member.member_id.as_str().into(),
        rack_id: text(member.rack),
        member_epoch: member.member_epoch.0,
        client_id: Str::from(&*member.client_id),
        client_host: Str::from(&*member.client_host),
        subscribed_topic_names: member.topics.iter().map(|name| Str::from(&**name)).collect(),
        assignment: describe::Assignment { topic_partitions: topics.collect(), ..Default::default() },
        ..Default::default()
    }
}
