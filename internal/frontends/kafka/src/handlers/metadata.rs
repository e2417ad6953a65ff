//! Metadata (3), versions 0 to 13: returns the brokers and the topics. Topics can be requested by id from
//! version 12 on. Versions 10 and 11 have the field for the id too, but Kafka rejects its use. If this
//! request creates a topic, the topic is ready when the response arrives.

use std::{collections::HashSet, sync::Arc, time::Duration};

use ottla_engine::{
    Broker, CreateError, Topic, Topics,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    EncodeError, ErrorCode, Str,
    messages::metadata::{
        MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
        MetadataResponsePartition, MetadataResponseTopic,
    },
};
use ottla_records::TopicId;
use ottla_storage::{ClusterView, Log, Shard, conditions::Named};
use tokio::time::timeout;

use crate::{
    context::{Call, Context},
    errors,
    memory::ResponseMemory,
    permissions::{CLUSTER, OPERATIONS_UNKNOWN},
    placement::{Leadership, Placement},
    reply::{Frame, Reply, RequestError, frame},
    zone::Reachable,
};

/// The first version in which topics can be requested by id.
const BY_ID_FROM: i16 = 12;
/// The memory of a topic and of a partition while the response is built and encoded, in bytes.
const TOPIC_BYTES: usize = 300;
const PARTITION_BYTES: usize = 200;
/// How long a response waits for the next leader of a moving partition.
const MOVE_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long it waits for the first test of the other brokers, after the database is lost.
const TEST_WAIT_MAX: Duration = Duration::from_secs(3);

pub(crate) fn handle(context: &Context, call: Call, request: MetadataRequest) -> Result<Reply, RequestError> {
    // In version 0, an empty list requests all topics.
    let all = request.topics.as_ref().is_none_or(|topics| call.version == 0 && topics.is_empty());
    // The response could not say that the list may be outdated.
    if all && !context.broker().ownership().is_in_touch() {
        return Err(RequestError::OutOfTouch);
    }
    Ok(Reply::Later(Box::pin(answer(context.clone(), call, request, all))))
}

async fn answer(
    context: Context,
    call: Call,
    request: MetadataRequest,
    all: bool,
) -> Result<Frame, EncodeError> {
    let operations = request.include_topic_authorized_operations;
    let is_in_touch = context.broker().ownership().is_in_touch();
    let is_unknown = |topics: &Topics, asked: &MetadataRequestTopic| match &asked.name {
        Some(name) if asked.topic_id.is_zero() => topics.named(name).is_none(),
        _ => topics.with_id(TopicId(asked.topic_id.into())).is_none(),
    };
    context
        .broker()
        .controller()
        .look_for_topics(|topics| request.topics.iter().flatten().any(|it| is_unknown(topics, it)))
        .await;
    let mut found_topics = Vec::new();
    if all {
        let known = context.broker().topics();
        let visible = known
            .listed()
            .filter(|topic| context.allows_silently(Operation::Describe, ResourceKind::Topic, &topic.name));
        found_topics.extend(visible.map(|topic| Ok(topic.clone())));
    }
    // A topic that is listed several times is described once, because a description is far longer than its
    // request.
    let mut named = HashSet::new();
    for asked in request.topics.unwrap_or_default() {
        if !named.insert((asked.name.clone(), asked.topic_id)) {
            continue;
        }
        let found = if call.version < BY_ID_FROM && (asked.name.is_none() || !asked.topic_id.is_zero()) {
            Err(ErrorCode::INVALID_REQUEST)
        } else if is_in_touch {
            find(&context, &asked, request.allow_auto_topic_creation).await
        } else {
            // The topic or the permission may exist by now.
            find(&context, &asked, false).await.or(Err(ErrorCode::LEADER_NOT_AVAILABLE))
        };
        found_topics.push(found.map_err(|error_code| {
            Box::new(MetadataResponseTopic {
                error_code,
                // In these versions, the name cannot be null in the response either.
                name: if call.version < BY_ID_FROM { asked.name.or(Some(Str::EMPTY)) } else { asked.name },
                topic_id: asked.topic_id,
                topic_authorized_operations: OPERATIONS_UNKNOWN,
                ..MetadataResponseTopic::default()
            })
        }));
    }
    if context.broker().capabilities().moves_shards {
        await_leaders(context.broker(), &Vec::from_iter(found_topics.iter().flatten())).await;
    }
    let partitions: usize = found_topics.iter().flatten().map(|topic| topic.partitions.len()).sum();
    let space = ResponseMemory::wait(
        context.broker(),
        &context.memory,
        found_topics.len() * TOPIC_BYTES + partitions * PARTITION_BYTES,
    )
    .await;
    let placement = if context.needs_one_leader(call.version) {
        context.placement_with_one_leader()
    } else {
        context.placement()
    };
    let topics = found_topics.into_iter().map(|found| match found {
        Ok(topic) => describe(&context, &placement, &topic, operations),
        Err(refusal) => *refusal,
    });
    let topics = topics.collect();
    let broker = |Reachable { node_id, host, port, rack, .. }| MetadataResponseBroker {
        node_id,
        host,
        port,
        rack,
        ..MetadataResponseBroker::default()
    };
    let response = MetadataResponse {
        controller_id: placement.controller(),
        brokers: placement.brokers.into_iter().map(broker).collect(),
        cluster_id: Some(context.broker().cluster_id().into()),
        topics,
        cluster_authorized_operations: context
            .cluster_operations(request.include_cluster_authorized_operations),
        ..MetadataResponse::default()
    };
    Ok(space.attach(frame(call.correlation_id, call.version, &response)?))
}

/// Hides the moment between two leaders. Kafka has none in a planned move, and pykafka's producer does not recover from it.
async fn await_leaders(broker: &Broker, topics: &[&Arc<Topic>]) {
    let is_settled = |view: &Arc<ClusterView>| {
        let mut logs = topics.iter().flat_map(|topic| topic.partitions.iter());
        view.is_outdated || logs.all(|log| view.leader(Shard::of_log(log.id())).node.is_some())
    };
    let mut views = broker.ownership().peers().changes();
    let _ = timeout(MOVE_WAIT_MAX, views.wait_for(is_settled)).await;
    if broker.ownership().view().is_outdated {
        // A client that learns of a dead broker sends its next request there, and waits for its time-outs.
        let _ = timeout(TEST_WAIT_MAX, broker.ownership().vanished_brokers().wait_for(Option::is_some)).await;
    }
}

async fn find(
    context: &Context,
    asked: &MetadataRequestTopic,
    may_create: bool,
) -> Result<Arc<Topic>, ErrorCode> {
    let broker = context.broker();
    let name = match &asked.name {
        Some(name) if asked.topic_id.is_zero() => name,
        _ => {
            let id = TopicId(asked.topic_id.into());
            let topic = broker.topics().with_id(id).cloned().ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
            context.check(Operation::Describe, ResourceKind::Topic, &topic.name)?;
            return Ok(topic);
        }
    };
    context.check(Operation::Describe, ResourceKind::Topic, name)?;
    if let Some(topic) = broker.topics().named(name) {
        return Ok(topic.clone());
    }
    context.note_missing_topic(name, may_create);
    if !may_create || !broker.settings().auto_create_topics {
        return Err(match ottla_engine::validate(name) {
            Ok(()) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Err(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
        });
    }
    if !context.allows_silently(Operation::Create, ResourceKind::Cluster, CLUSTER) {
        context.check(Operation::Create, ResourceKind::Topic, name)?;
    }
    let created = broker.controller().get_or_create(name).await;
    if let Ok(topic) = &created {
        context.audit_change("created a topic by asking for it", name);
        // The client may have to wait, but is not refused.
        context.may_change_partitions(topic.partitions.len());
    }
    created.map_err(|error| {
        report_not_created(broker, name, &error);
        match error {
            // On INVALID_TOPIC_EXCEPTION, Java's consumer throws, even if its other topics are fine. Kafka
            // creates topics after it has responded, and only reports that the topic does not exist.
            CreateError::Collision(..) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            error => errors::create_by_metadata(&error),
        }
    })
}

/// The error code tells the client that a name is invalid. The response has no field for other reasons.
fn report_not_created(broker: &Broker, name: &str, error: &CreateError) {
    let what = "creating a topic on request";
    let mut names = vec![Named::Topic(name.into())];
    match error {
        CreateError::Name(_) | CreateError::Exists(_) => return,
        CreateError::Store(_) => return broker.failures().failed(what, error),
        CreateError::Collision(_, other) => names.push(Named::Topic(other.clone())),
        _ => {}
    }
    broker.failures().refused_request_for(names, what, &format_args!("{name}: {error}"));
}

/// Describes a topic, with what the client may do with it if `operations` is set.
fn describe(
    context: &Context,
    placement: &Placement,
    topic: &Topic,
    operations: bool,
) -> MetadataResponseTopic {
    let partition = |(partition_index, log): (i32, &Arc<dyn Log>)| {
        let Leadership { error_code, leader, epoch, replicas } = placement.partition(topic, log);
        MetadataResponsePartition {
            error_code,
            partition_index,
            leader_id: leader,
            leader_epoch: epoch.0,
            replica_nodes: replicas.clone(),
            isr_nodes: replicas,
            ..MetadataResponsePartition::default()
        }
    };
    MetadataResponseTopic {
        name: Some(Str::from(&*topic.name)),
        topic_id: topic.id.0.into(),
        is_internal: topic.is_internal,
        partitions: (0..).zip(&topic.partitions).map(partition).collect(),
        topic_authorized_operations: context.operations(operations, ResourceKind::Topic, &topic.name),
        ..MetadataResponseTopic::default()
    }
}
