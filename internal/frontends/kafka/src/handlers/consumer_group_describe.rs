//! ConsumerGroupDescribe (69), versions 0 and 1: the state and members of KIP-848 groups. DescribeGroups does
//! this for classic groups. From version 1 on, the response includes the protocol of each member (KIP-1099).
//! A group that is listed several times is described once.

use std::collections::BTreeSet;

use ottla_engine::{
    coordinator::{
        InstanceId,
        consumer::{self, DescribedTopic, MemberDescription},
    },
    groups::GroupDescription,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    EncodeError, ErrorCode, Str,
    messages::consumer_group_describe::{
        Assignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup, Member,
        TopicPartitions,
    },
};

use super::groups::{code, each_once, reason, text};
use crate::{
    context::{Call, Context},
    permissions::DENIED,
    reply::{Frame, Reply, frame},
};

/// Kafka's number for a member that uses the protocol of KIP-848.
const CONSUMER: i8 = 1;
/// A member that uses the classic protocol.
const CLASSIC: i8 = 0;

pub(crate) fn handle(context: &Context, call: Call, request: ConsumerGroupDescribeRequest) -> Reply {
    let context = context.clone();
    Reply::Later(Box::pin(answer(context, call, request)))
}

async fn answer(
    context: Context,
    call: Call,
    request: ConsumerGroupDescribeRequest,
) -> Result<Frame, EncodeError> {
    let mut groups = Vec::new();
    for group_id in each_once(request.group_ids) {
        let described = match find(&context, &group_id).await {
            Ok(group) => {
                let asked = request.include_authorized_operations;
                describe(group, context.operations(asked, ResourceKind::Group, &group_id))
            }
            Err((error_code, why)) => {
                DescribedGroup { error_code, error_message: reason(&why), ..DescribedGroup::default() }
            }
        };
        groups.push(DescribedGroup { group_id, ..described });
    }
    let response = ConsumerGroupDescribeResponse { groups, ..ConsumerGroupDescribeResponse::default() };
    frame(call.correlation_id, call.version, &response)
}

async fn find(context: &Context, group_id: &str) -> Result<consumer::GroupDescription, (ErrorCode, String)> {
    let check = |kind, name: &str| {
        let allowed = context.check(Operation::Describe, kind, name);
        allowed.map_err(|code| (code, DENIED.to_owned()))
    };
    check(ResourceKind::Group, group_id)?;
    if group_id.is_empty() {
        return Err((ErrorCode::INVALID_GROUP_ID, "the group id must not be empty".into()));
    }
    let missing = |why: &str| Err((ErrorCode::GROUP_ID_NOT_FOUND, why.to_owned()));
    match context.groups.describe(group_id).await {
        Ok(Some(GroupDescription::Consumer(group))) => {
            let assigned =
                group.members.iter().flat_map(|member| member.assignment.iter().chain(&member.target));
            for topic in assigned.map(|topic| &*topic.name).collect::<BTreeSet<_>>() {
                check(ResourceKind::Topic, topic)?;
            }
            Ok(group)
        }
        Ok(Some(
            GroupDescription::Classic(_) | GroupDescription::Share(_) | GroupDescription::Streams(_),
        )) => missing(&format!("group {group_id} is not a consumer group")),
        Ok(None) => missing(&format!("there is no group {group_id}")),
        Err(error) => Err((code(context.broker(), "describing a group", &error), error.to_string())),
    }
}

fn describe(group: consumer::GroupDescription, authorized_operations: i32) -> DescribedGroup {
    DescribedGroup {
        group_state: Str::from_static(group.state.name()),
        group_epoch: group.group_epoch.0,
        assignment_epoch: group.assignment_epoch.0,
        assignor_name: Str::from_static(group.assignor.name()),
        members: group.members.into_iter().map(member).collect(),
        authorized_operations,
        ..DescribedGroup::default()
    }
}

fn member(member: MemberDescription) -> Member {
    Member {
        member_id: member.member_id.as_str().into(),
        instance_id: text(member.instance_id.as_ref().map(InstanceId::as_str)),
        rack_id: text(member.rack),
        member_epoch: member.member_epoch.0,
        client_id: Str::from(&*member.client_id),
        client_host: Str::from(&*member.client_host),
        subscribed_topic_names: member.topics.iter().map(|name| Str::from(&**name)).collect(),
        subscribed_topic_regex: text(member.pattern),
        assignment: assignment(member.assignment),
        target_assignment: assignment(member.target),
        member_type: if member.is_classic { CLASSIC } else { CONSUMER },
        ..Member::default()
    }
}

fn assignment(topics: Vec<DescribedTopic>) -> Assignment {
    let topic = |topic: DescribedTopic| TopicPartitions {
        topic_id: topic.id.0.into(),
        topic_name: Str::from(&*topic.name),
        partitions: topic.partitions.into_iter().map(|partition| partition.0).collect(),
        ..TopicPartitions::default()
    };
    Assignment { topic_partitions: topics.into_iter().map(topic).collect(), ..Assignment::default() }
}
