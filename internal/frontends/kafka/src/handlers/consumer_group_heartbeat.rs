//! ConsumerGroupHeartbeat (68), versions 0 and 1: the only request that members of a KIP-848 group send to
//! take part in it. In version 0, the broker chooses the id of a new member. From version 1 on, members
//! choose their own ids (KIP-1082) and may subscribe with a regular expression.

use std::{fmt, sync::Arc, time::Duration};

use ottla_engine::{
    coordinator::{
        InstanceId, MemberEpoch, MemberId,
        assignor::{self, TopicPartition},
        consumer::{Accepted, Heartbeat, Pattern},
    },
    groups::{GroupError, Subscriber},
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    EncodeError, ErrorCode, Str,
    messages::consumer_group_heartbeat::{
        Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, TopicPartitions,
    },
};
use ottla_records::{PartitionIndex, TopicId};

use super::groups::{client_host, code, reason, uuid};
use crate::{
    context::{Call, Context},
    permissions::DENIED,
    reply::{Frame, Reply, frame},
};

/// The first version in which members choose their own ids.
const OWN_IDS_FROM: i16 = 1;
/// librdkafka reads its member id from the response up to the next zero byte, which must be the first byte of the epoch. Our epochs
/// come from the clock. So from this epoch on, the response leaves out an id that the member has chosen itself.
pub(super) const HIGH_EPOCHS_FROM: i32 = 1 << 24;

pub(crate) fn handle(
    context: &Context,
    call: Call,
    client_id: Option<Str>,
    request: ConsumerGroupHeartbeatRequest,
) -> Reply {
    context.session.has_joined.set(true);
    let context = context.clone();
    Reply::Later(Box::pin(answer(context, call, client_id.unwrap_or_default(), request)))
}

async fn answer(
    context: Context,
    call: Call,
    client_id: Str,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<Frame, EncodeError> {
    let response = if let Err(error_code) = check(&context, &request) {
        refused(error_code, &DENIED)
    } else if request.group_id.is_empty() {
        refused(ErrorCode::INVALID_REQUEST, &"the group id must not be empty")
    } else {
        let is_checked = context.broker().security().checks_permissions();
        let sender = context.session.with_client(|client| is_checked.then(|| Subscriber::from(client)));
        let pattern = match &request.subscribed_topic_regex {
            Some(text) => Some(context.groups.resolve(sender.clone(), text).await),
            None => None,
        };
        let heartbeat = read(&context, call, &client_id, &request, pattern);
        match context.groups.consumer_heartbeat(&request.group_id, sender, heartbeat).await {
            Ok(accepted) => {
                let mut response = accept(&context, accepted);
                response
                    .member_id
                    .take_if(|_| call.version >= OWN_IDS_FROM && response.member_epoch >= HIGH_EPOCHS_FROM);
                response
            }
            // Kafka returns this error if members of the group cannot take part in a KIP-848 group.
            Err(error @ GroupError::OtherProtocol) => refused(ErrorCode::GROUP_ID_NOT_FOUND, &error),
            Err(error) => refused(code(context.broker(), "a group member's heartbeat", &error), &error),
        }
    };
    frame(call.correlation_id, call.version, &response)
}

/// Checks that the client may join the group, and see the topics that it names.
fn check(context: &Context, request: &ConsumerGroupHeartbeatRequest) -> Result<(), ErrorCode> {
    context.check(Operation::Read, ResourceKind::Group, &request.group_id)?;
    let mut topics = request.subscribed_topic_names.iter().flatten();
    topics.try_for_each(|name| context.check(Operation::Describe, ResourceKind::Topic, name))
}

fn read(
    context: &Context,
    call: Call,
    client_id: &str,
    request: &ConsumerGroupHeartbeatRequest,
    pattern: Option<Pattern>,
) -> Heartbeat {
    let names_itself = call.version >= OWN_IDS_FROM || !request.member_id.is_empty();
    let fresh_id = || MemberId::from(uuid(&**context.broker().random()).as_str());
    Heartbeat {
        member_id: MemberId::from(request.member_id.as_str()),
        fresh_member_id: (!names_itself).then(fresh_id),
        member_epoch: MemberEpoch(request.member_epoch),
        instance_id: request.instance_id.as_deref().map(InstanceId::from),
        rack: request.rack_id.as_deref().map(Arc::from),
        rebalance_timeout: u64::try_from(request.rebalance_timeout_ms).ok().map(Duration::from_millis),
        topics: request
            .subscribed_topic_names
            .as_ref()
            .map(|names| names.iter().map(|name| Arc::from(name.as_str())).collect()),
        pattern,
        assignor: request.server_assignor.as_deref().map(Arc::from),
        owned: request.topic_partitions.as_deref().map(owned),
        client_id: client_id.into(),
        client_host: client_host(context).into(),
        classic: None,
    }
}

fn owned(topics: &[TopicPartitions]) -> assignor::Assignment {
    let partitions = topics.iter().flat_map(|topic| {
        let id = TopicId(topic.topic_id.into());
        topic.partitions.iter().map(move |index| TopicPartition::new(id, PartitionIndex(*index)))
    });
    partitions.collect()
}

fn accept(context: &Context, accepted: Accepted) -> ConsumerGroupHeartbeatResponse {
    let topics = context.broker().topics();
    // Members with different permissions may share a regular expression.
    let is_visible = |id: TopicId| {
        topics.with_id(id).is_none_or(|topic| {
            context.allows_silently(Operation::Describe, ResourceKind::Topic, &topic.name)
        })
    };
    let topic_partitions = |assignment: assignor::Assignment| {
        let visible = assignment.by_topic().filter(|(id, _)| is_visible(*id));
        let topic = |(id, partitions): (TopicId, _)| topic(id, partitions);
        Assignment { topic_partitions: visible.map(topic).collect(), ..Assignment::default() }
    };
    ConsumerGroupHeartbeatResponse {
        member_id: Some(accepted.member_id.as_str().into()),
        member_epoch: accepted.member_epoch.0,
        heartbeat_interval_ms: i32::try_from(accepted.heartbeat_interval.as_millis()).unwrap_or(i32::MAX),
        assignment: accepted.assignment.map(topic_partitions),
        ..ConsumerGroupHeartbeatResponse::default()
    }
}

fn topic(id: TopicId, partitions: impl Iterator<Item = PartitionIndex>) -> TopicPartitions {
    TopicPartitions {
        topic_id: id.0.into(),
        partitions: partitions.map(|partition| partition.0).collect(),
        ..TopicPartitions::default()
    }
}

fn refused(error_code: ErrorCode, why: &dyn fmt::Display) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse {
        error_code,
        error_message: reason(why),
        ..ConsumerGroupHeartbeatResponse::default()
    }
}
