//! DescribeGroups (15), versions 0 to 6: the state and members of classic groups. ConsumerGroupDescribe does
//! this for KIP-848 groups. A group that does not exist has the state `Dead`; from version 6 on,
//! GROUP_ID_NOT_FOUND and a message are added (KIP-1043). A group that is listed several times is described
//! once.

use std::fmt;

use ottla_engine::{
    coordinator::{
        InstanceId,
        classic::{DescribedMember, Description, GroupState},
    },
    groups::GroupDescription,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    EncodeError, ErrorCode, Str,
    messages::describe_groups::{
        DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
    },
};

use super::groups::{code, each_once, reason, text};
use crate::{
    context::{Call, Context},
    permissions::DENIED,
    reply::{Frame, Reply, frame},
};

/// The first version in which a group that does not exist is an error.
const NOT_FOUND_FROM: i16 = 6;

pub(crate) fn handle(context: &Context, call: Call, request: DescribeGroupsRequest) -> Reply {
    let context = context.clone();
    Reply::Later(Box::pin(answer(context, call, request)))
}

async fn answer(context: Context, call: Call, request: DescribeGroupsRequest) -> Result<Frame, EncodeError> {
    let mut groups = Vec::new();
    for group_id in each_once(request.groups) {
        if let Err(error_code) = context.check(Operation::Describe, ResourceKind::Group, &group_id) {
            let error_message = reason(&DENIED).filter(|_| call.version >= NOT_FOUND_FROM);
            groups.push(DescribedGroup { group_id, error_code, error_message, ..DescribedGroup::default() });
            continue;
        }
        let operations =
            context.operations(request.include_authorized_operations, ResourceKind::Group, &group_id);
        let described = match context.groups.describe(&group_id).await {
            Ok(Some(GroupDescription::Classic(group))) => describe(group, operations),
            Ok(Some(
                GroupDescription::Consumer(_) | GroupDescription::Share(_) | GroupDescription::Streams(_),
            )) => missing(call, &format_args!("group {group_id} is not a classic group"), operations),
            Ok(None) => missing(call, &format_args!("there is no group {group_id}"), operations),
            Err(error) => DescribedGroup {
                error_code: code(context.broker(), "describing a group", &error),
                error_message: reason(&error).filter(|_| call.version >= NOT_FOUND_FROM),
                ..DescribedGroup::default()
            },
        };
        groups.push(DescribedGroup { group_id, ..described });
    }
    let response = DescribeGroupsResponse { groups, ..DescribeGroupsResponse::default() };
    frame(call.correlation_id, call.version, &response)
}

fn describe(group: Description, authorized_operations: i32) -> DescribedGroup {
    let member = |member: DescribedMember| DescribedGroupMember {
        member_id: member.member_id.as_str().into(),
        group_instance_id: text(member.instance_id.as_ref().map(InstanceId::as_str)),
        client_id: Str::from(&*member.client_id),
        client_host: Str::from(&*member.client_host),
        member_metadata: member.metadata,
        member_assignment: member.assignment,
        ..DescribedGroupMember::default()
    };
    DescribedGroup {
        group_state: Str::from_static(group.state.as_str()),
        protocol_type: text(group.protocol_type).unwrap_or_default(),
        protocol_data: text(group.protocol).unwrap_or_default(),
        members: group.members.into_iter().map(member).collect(),
        authorized_operations,
        ..DescribedGroup::default()
    }
}

fn missing(call: Call, why: &dyn fmt::Display, operations: i32) -> DescribedGroup {
    let group_state = Str::from_static(GroupState::Dead.as_str());
    if call.version < NOT_FOUND_FROM {
        return DescribedGroup {
            group_state,
            authorized_operations: operations,
            ..DescribedGroup::default()
        };
    }
    DescribedGroup {
        error_code: ErrorCode::GROUP_ID_NOT_FOUND,
        error_message: reason(why),
        group_state,
        ..DescribedGroup::default()
    }
}
