//! DescribeTopicPartitions (75), version 0: describes topics in pages, sorted by name.

use std::{collections::BTreeSet, ops::Range};

use ottla_engine::{
    Topic, Topics,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    EncodeError, ErrorCode,
    messages::describe_topic_partitions::{
        Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
        DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
    },
};

use crate::{
    context::{Call, Context},
    permissions::OPERATIONS_UNKNOWN,
    placement::Leadership,
    reply::{Frame, frame},
};

/// The most partitions in a page: Kafka's default of `max.request.partition.size.limit`.
const PAGE_MAX: i32 = 2000;

pub(crate) async fn answer(
    context: Context,
    call: Call,
    request: DescribeTopicPartitionsRequest,
) -> Result<Frame, EncodeError> {
    context.look_for_topics(request.topics.iter().map(|topic| &topic.name)).await;
    let topics = context.broker().topics();
    let response = page(&context, &topics, &request);
    frame(call.correlation_id, call.version, &response)
}

fn page(
    context: &Context,
    topics: &Topics,
    request: &DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let names: BTreeSet<&str> = if request.topics.is_empty() {
        let names = topics.listed().map(|topic| &*topic.name);
        names.filter(|name| context.allows_silently(Operation::Describe, ResourceKind::Topic, name)).collect()
    } else {
        request.topics.iter().map(|topic| &*topic.name).collect()
    };
    let (first, first_partition) =
        request.cursor.as_ref().map_or(("", 0), |cursor| (&*cursor.topic_name, cursor.partition_index));
    let mut response = DescribeTopicPartitionsResponse::default();
    if request.cursor.is_some()
        && (first_partition < 0 || !(request.topics.is_empty() || names.contains(first)))
    {
        response.topics =
            request.topics.iter().map(|topic| refused(&topic.name, ErrorCode::INVALID_REQUEST)).collect();
        return response;
    }
    let mut space = request.response_partition_limit.clamp(1, PAGE_MAX);
    for name in names.range(first..) {
        let next_page = |partition_index| {
            Some(Cursor { topic_name: (*name).into(), partition_index, ..Cursor::default() })
        };
        if space == 0 {
            response.next_cursor = next_page(0);
            break;
        }
        if let Err(denied) = context.check(Operation::Describe, ResourceKind::Topic, name) {
            response.topics.push(refused(name, denied));
            continue;
        }
        let Some(topic) = topics.named(name) else {
            let error_code = match ottla_engine::validate(name) {
                Ok(()) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                Err(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
            };
            response.topics.push(refused(name, error_code));
            continue;
        };
        let count = topic.partitions.len() as i32;
        let from = if *name == first { first_partition.min(count) } else { 0 };
        let until = count.min(from.saturating_add(space));
        response.topics.push(describe(context, topic, from..until));
        space -= until - from;
        if until < count {
            response.next_cursor = next_page(until);
            break;
        }
    }
    response
}

fn refused(name: &str, error_code: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code,
        name: Some(name.into()),
        topic_authorized_operations: OPERATIONS_UNKNOWN,
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

fn describe(
    context: &Context,
    topic: &Topic,
    partitions: Range<i32>,
) -> DescribeTopicPartitionsResponseTopic {
    let placement = context.placement();
    let leaderships =
        partitions.filter_map(|index| Some((index, placement.partition(topic, topic.partition(index)?))));
    let partition =
        |(partition_index, leadership): (i32, Leadership)| DescribeTopicPartitionsResponsePartition {
            error_code: leadership.error_code,
            partition_index,
            leader_id: leadership.leader,
            leader_epoch: leadership.epoch.0,
            replica_nodes: leadership.replicas.clone(),
            isr_nodes: leadership.replicas,
            // Java's admin client cannot read null here.
            eligible_leader_replicas: Some(Vec::new()),
            last_known_elr: Some(Vec::new()),
            ..DescribeTopicPartitionsResponsePartition::default()
        };
    DescribeTopicPartitionsResponseTopic {
        name: Some((&*topic.name).into()),
        topic_id: topic.id.0.into(),
        is_internal: topic.is_internal,
        partitions: leaderships.map(partition).collect(),
        topic_authorized_operations: context.operations(true, ResourceKind::Topic, &topic.name),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}
