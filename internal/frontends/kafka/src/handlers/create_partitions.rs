//! CreatePartitions (37), versions 0 to 3: adds partitions to topics.

use ottla_engine::rules::{Operation, ResourceKind};
use ottla_protocol::{
    EncodeError, ErrorCode,
    messages::create_partitions::{
        CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic, CreatePartitionsTopicResult,
    },
};

use super::{
    count,
    create_topics::{REQUEST_PARTITIONS_MAX, TOO_MANY_PARTITIONS},
};
use crate::{
    context::{Call, Context},
    errors,
    permissions::DENIED,
    reply::{Frame, Reply, frame},
    throttle::QUOTA_EXCEEDED,
};

pub(crate) fn handle(context: &Context, call: Call, request: CreatePartitionsRequest) -> Reply {
    let context = context.clone();
    Reply::Later(Box::pin(answer(context, call, request)))
}

async fn answer(
    context: Context,
    call: Call,
    request: CreatePartitionsRequest,
) -> Result<Frame, EncodeError> {
    let mut times = count(request.topics.iter().map(|topic| topic.name.clone()));
    let too_many = added(&context, &request) > REQUEST_PARTITIONS_MAX;
    let mut results = Vec::with_capacity(times.len());
    for topic in &request.topics {
        // A name that is listed several times gets one result.
        let added = match times.remove(&topic.name).unwrap_or_default() {
            0 => continue,
            1 if !context.allows(Operation::Alter, ResourceKind::Topic, &topic.name) => {
                Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, DENIED.into()))
            }
            _ if too_many => Err((ErrorCode::POLICY_VIOLATION, TOO_MANY_PARTITIONS.into())),
            1 => add(&context, topic, request.validate_only).await,
            _ => Err((ErrorCode::INVALID_REQUEST, "the topic is named more than once".into())),
        };
        let (error_code, error_message) = match added {
            Ok(()) => (ErrorCode::NONE, None),
            Err((code, why)) => (code, Some(why.into())),
        };
        results.push(CreatePartitionsTopicResult {
            name: topic.name.clone(),
            error_code,
            error_message,
            ..CreatePartitionsTopicResult::default()
        });
    }
    let response = CreatePartitionsResponse { results, ..CreatePartitionsResponse::default() };
    frame(call.correlation_id, call.version, &response)
}

/// How many partitions a request would add to topics that the client may alter.
fn added(context: &Context, request: &CreatePartitionsRequest) -> u64 {
    let topics = context.broker().topics();
    let of = |topic: &CreatePartitionsTopic| {
        let present = topics.named(&topic.name).map_or(0, |topic| topic.partitions.len());
        u64::try_from(topic.count).unwrap_or(0).saturating_sub(present as u64)
    };
    let topics = request.topics.iter();
    topics
        .filter(|topic| context.allows_silently(Operation::Alter, ResourceKind::Topic, &topic.name))
        .map(of)
        .sum()
}

async fn add(
    context: &Context,
    topic: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), (ErrorCode, String)> {
    let broker = context.broker();
    if let (Some(assignments), Some(present)) = (&topic.assignments, broker.topics().named(&topic.name)) {
        let added = i64::from(topic.count) - present.partitions.len() as i64;
        let placement = context.placement();
        let ours = assignments.iter().all(|it| placement.accepts(&it.broker_ids));
        if added > 0 && (assignments.len() as i64 != added || !ours) {
            let why = "a replica assignment must list each new partition, and only running brokers";
            return Err((ErrorCode::INVALID_REPLICA_ASSIGNMENT, why.into()));
        }
    }
    if context.has_quota() && !validate_only {
        let checked = broker.controller().add_partitions(&topic.name, topic.count, true).await;
        checked.map_err(|error| (errors::add_partitions(&error), error.to_string()))?;
        let present = broker.topics().named(&topic.name).map_or(0, |topic| topic.partitions.len());
        let added = usize::try_from(topic.count).unwrap_or(0).saturating_sub(present);
        if !context.may_change_partitions(added) {
            return Err((ErrorCode::THROTTLING_QUOTA_EXCEEDED, QUOTA_EXCEEDED.into()));
        }
    }
    let added = broker.controller().add_partitions(&topic.name, topic.count, validate_only).await;
    added.map_err(|error| (errors::add_partitions(&error), error.to_string()))?;
    if !validate_only {
        context.audit_change("added partitions to a topic", &topic.name);
    }
    Ok(())
}
