//! CreateTopics (19), versions 0 to 7. Clients can write to a topic as soon as its creation is acknowledged.
//! The response contains the replication factor that Metadata will show.

use ottla_engine::{
    CreateError, TOPICS_PER_BATCH, TopicRequest,
    rules::{Operation, ResourceKind},
    settings::{TopicSettings, describe_topic, letter_group, schedule_target},
};
use ottla_protocol::{
    EncodeError, ErrorCode, Str, Uuid,
    messages::create_topics::{
        CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest,
        CreateTopicsResponse,
    },
};

use super::{count, describe_configs::source_id, durable, topic_batch::audited};
use crate::{
    context::{Call, Context},
    errors,
    permissions::{CLUSTER, DENIED, MAY_NOT_CLAIM, MAY_NOT_SCHEDULE},
    reply::{Frame, Reply, frame},
    throttle::QUOTA_EXCEEDED,
};

/// The maximum number of partitions that one request may create, as in Kafka.
pub(crate) const REQUEST_PARTITIONS_MAX: u64 = 10_000;
pub(crate) const TOO_MANY_PARTITIONS: &str =
    "a request can create at most 10000 partitions: send several requests";

pub(crate) fn handle(context: &Context, call: Call, request: CreateTopicsRequest) -> Reply {
    let context = context.clone();
    Reply::Later(Box::pin(answer(context, call, request)))
}

async fn answer(context: Context, call: Call, request: CreateTopicsRequest) -> Result<Frame, EncodeError> {
    let mut topics = create(&context, &request).await;
    if !request.validate_only {
        durable::confirm(&context, topics.iter_mut().map(|it| (&mut it.error_code, &mut it.error_message)))
            .await;
    }
    let response = CreateTopicsResponse { topics, ..CreateTopicsResponse::default() };
    frame(call.correlation_id, call.version, &response)
}

/// Creates the topics that the client may create, and returns the result for each name.
pub(super) async fn create(context: &Context, request: &CreateTopicsRequest) -> Vec<CreatableTopicResult> {
    let mut times = count(request.topics.iter().map(|topic| topic.name.clone()));
    let too_many = partitions(context, request) > REQUEST_PARTITIONS_MAX;
    let creates_any = context.allows_silently(Operation::Create, ResourceKind::Cluster, CLUSTER);
    let may_create = |name: &str| creates_any || context.allows(Operation::Create, ResourceKind::Topic, name);
    let mut topics: Vec<CreatableTopicResult> = Vec::with_capacity(times.len());
    let mut validate = context.broker().catalog().creation_checker();
    for batch in request.topics.chunks(TOPICS_PER_BATCH) {
        // The admitted topics, and the positions of their results.
        let mut admitted = Vec::new();
        let mut positions = Vec::new();
        for topic in batch {
            // A name that is listed several times gets one result.
            let checked = match times.remove(&topic.name).unwrap_or_default() {
                0 => continue,
                1 if !may_create(&topic.name) => Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, DENIED)),
                _ if too_many => Err((ErrorCode::POLICY_VIOLATION, TOO_MANY_PARTITIONS)),
                1 => domain_request(context, topic),
                _ => Err((ErrorCode::INVALID_REQUEST, "the topic is named more than once")),
            };
            topics.push(match checked {
                Err((code, why)) => failed(topic, code, why),
                Ok(new) if !new.view_name().is_none_or(may_create) => failed(
                    topic,
                    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                    "authorization failed: the client may not create the view",
                ),
                Ok(new) if !context.may_schedule(&new.name, schedule_target(&new.settings)) => {
                    failed(topic, ErrorCode::TOPIC_AUTHORIZATION_FAILED, MAY_NOT_SCHEDULE)
                }
                Ok(new) if !context.may_claim_letters(&new.name, letter_group(&new.settings)) => {
                    failed(topic, ErrorCode::TOPIC_AUTHORIZATION_FAILED, MAY_NOT_CLAIM)
                }
                Ok(new) if request.validate_only => {
                    let checked =
                        validate(&new).map(|(count, given)| (Uuid::default(), count as usize, given));
                    result(context, topic, checked)
                }
                Ok(new) if !is_in_quota(context, &new) => {
                    failed(topic, ErrorCode::THROTTLING_QUOTA_EXCEEDED, QUOTA_EXCEEDED)
                }
                Ok(new) => {
                    admitted.push(new);
                    positions.push((topics.len(), topic));
                    CreatableTopicResult::default()
                }
            });
        }
        if admitted.is_empty() {
            continue;
        }
        let begun = context.broker().controller().begin_creating_as(context.route_owner(), admitted).await;
        let outcomes = audited(context, "created a topic", begun).await;
        for ((position, topic), created) in positions.into_iter().zip(outcomes) {
            let created = created.map(|it| (it.id.0.into(), it.partitions.len(), it.given.clone()));
            topics[position] = result(context, topic, created);
        }
    }
    topics
}

/// The total number of partitions that a request would create. Each topic counts as at least one.
fn partitions(context: &Context, request: &CreateTopicsRequest) -> u64 {
    let default = context.broker().settings().num_partitions;
    let of = |topic: &CreatableTopic| match topic.num_partitions {
        _ if !topic.assignments.is_empty() => topic.assignments.len() as u64,
        -1 => default.into(),
        given => u64::try_from(given).unwrap_or(0).max(1),
    };
    request.topics.iter().map(of).sum()
}

/// The result for a topic. `created` has its id, the number of its partitions, and its settings.
fn result(
    context: &Context,
    topic: &CreatableTopic,
    created: Result<(Uuid, usize, TopicSettings), CreateError>,
) -> CreatableTopicResult {
    let broker = context.broker();
    match created {
        // The client may create the topic, but not learn its settings.
        Ok((topic_id, ..))
            if !context.allows_silently(Operation::DescribeConfigs, ResourceKind::Topic, &topic.name) =>
        {
            CreatableTopicResult {
                name: topic.name.clone(),
                topic_id,
                error_message: None,
                topic_config_error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
                ..CreatableTopicResult::default()
            }
        }
        Ok((topic_id, partitions, settings)) => CreatableTopicResult {
            name: topic.name.clone(),
            topic_id,
            num_partitions: partitions as i32,
            replication_factor: context
                .placement()
                .replication_factor(broker.catalog().chosen_replicas(replicas(topic)))
                as i16,
            error_message: None,
            configs: Some(
                describe_topic(&settings, &broker.settings())
                    .map(|described| CreatableTopicConfigs {
                        name: described.name.into(),
                        value: described.value.map(Str::from),
                        read_only: described.read_only,
                        config_source: source_id(described.source),
                        is_sensitive: described.sensitive,
                        ..CreatableTopicConfigs::default()
                    })
                    .collect(),
            ),
            ..CreatableTopicResult::default()
        },
        Err(CreateError::Collision(_, other))
            if !context.allows_silently(Operation::Describe, ResourceKind::Topic, &other) =>
        {
            let why = "the name collides with another topic's: '.' and '_' are treated as equal";
            failed(topic, ErrorCode::INVALID_TOPIC_EXCEPTION, why)
        }
        Err(error) => failed(topic, errors::create(&error), &error.to_string()),
    }
}

/// Counts the partitions of a new topic. Returns `false` if the client's quota does not allow them now. A topic that cannot
/// be created does not count.
fn is_in_quota(context: &Context, request: &TopicRequest) -> bool {
    !context.has_quota()
        || context
            .broker()
            .catalog()
            .check_create(request)
            .map_or(true, |(partitions, _)| context.may_change_partitions(partitions as usize))
}

fn domain_request(
    context: &Context,
    topic: &CreatableTopic,
) -> Result<TopicRequest, (ErrorCode, &'static str)> {
    let settings = topic
        .configs
        .iter()
        .map(|config| (config.name.to_string(), config.value.as_ref().map(ToString::to_string)))
        .collect();
    let name = topic.name.to_string();
    if !topic.assignments.is_empty() {
        if topic.num_partitions != -1 || topic.replication_factor != -1 {
            let why =
                "with a replica assignment, the number of partitions and the replication factor must be -1";
            return Err((ErrorCode::INVALID_REQUEST, why));
        }
        let mut indexes: Vec<i32> = topic.assignments.iter().map(|a| a.partition_index).collect();
        indexes.sort();
        let dense = indexes.iter().enumerate().all(|(i, index)| i as i32 == *index);
        let placement = context.placement();
        let ours = topic.assignments.iter().all(|it| placement.accepts(&it.broker_ids));
        if !dense || !ours {
            let why = "a replica assignment must list each partition once, starting with 0, and only running brokers";
            return Err((ErrorCode::INVALID_REPLICA_ASSIGNMENT, why));
        }
        if topic.assignments.iter().any(|it| it.broker_ids.len() != topic.assignments[0].broker_ids.len()) {
            let why = "a replica assignment must give each partition the same number of replicas";
            return Err((ErrorCode::INVALID_REPLICA_ASSIGNMENT, why));
        }
        let partitions = i32::try_from(indexes.len()).ok();
        return Ok(TopicRequest { name, partitions, replication_factor: replicas(topic), settings });
    }
    let partitions = (topic.num_partitions != -1).then_some(topic.num_partitions);
    Ok(TopicRequest { name, partitions, replication_factor: replicas(topic), settings })
}

/// The replication factor that the client asks for, as a number or with an assignment.
fn replicas(topic: &CreatableTopic) -> Option<i16> {
    match topic.assignments.first() {
        Some(assignment) => i16::try_from(assignment.broker_ids.len()).ok(),
        None => (topic.replication_factor != -1).then_some(topic.replication_factor),
    }
}

fn failed(topic: &CreatableTopic, error_code: ErrorCode, why: &str) -> CreatableTopicResult {
    CreatableTopicResult {
        name: topic.name.clone(),
        error_code,
        error_message: Some(why.into()),
        ..CreatableTopicResult::default()
    }
}
