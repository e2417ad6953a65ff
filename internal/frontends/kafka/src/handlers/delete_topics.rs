//! DeleteTopics (20), versions 0 to 6: deletes topics by name, or by id from version 6 on.

use ottla_engine::{
    DeleteError, TOPICS_PER_BATCH, Topics, begin_deleting_topics,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    EncodeError, ErrorCode, Str, Uuid,
    messages::delete_topics::{
        DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
    },
};
use ottla_records::TopicId;

use super::{count, durable, topic_batch::audited};
use crate::{
    context::{Call, Context},
    errors,
    permissions::{CLUSTER, DENIED},
    reply::{Frame, Reply, frame},
    throttle::QUOTA_EXCEEDED,
};

pub(crate) fn handle(context: &Context, call: Call, request: DeleteTopicsRequest) -> Reply {
    let context = context.clone();
    Reply::Later(Box::pin(answer(context, call, request)))
}

async fn answer(context: Context, call: Call, request: DeleteTopicsRequest) -> Result<Frame, EncodeError> {
    let by_name = |name: Str| DeleteTopicState { name: Some(name), ..DeleteTopicState::default() };
    let asked: Vec<_> =
        request.topics.into_iter().chain(request.topic_names.into_iter().map(by_name)).collect();
    let asked = without_repeats(&context, asked);
    let mut responses = Vec::with_capacity(asked.len());
    for batch in asked.chunks(TOPICS_PER_BATCH) {
        // The admitted topics, and the positions of their results.
        let mut admitted = Vec::new();
        let mut positions = Vec::new();
        for (topic, times) in batch {
            let checked = match times {
                1 => admit(&context, call, topic),
                _ => Err((ErrorCode::INVALID_REQUEST, "the topic is named more than once".into())),
            };
            responses.push(match checked {
                Err(refusal) => failed(topic, refusal),
                Ok(id) => {
                    admitted.push(id);
                    positions.push((responses.len(), topic));
                    DeletableTopicResult::default()
                }
            });
        }
        if admitted.is_empty() {
            continue;
        }
        let begun = begin_deleting_topics(context.broker().controller(), context.requester(), admitted).await;
        let outcomes = audited(&context, "deleted a topic", begun).await;
        for ((position, asked), deleted) in positions.into_iter().zip(outcomes) {
            responses[position] = match deleted {
                Ok(topic) => DeletableTopicResult {
                    name: Some((&*topic.name).into()),
                    topic_id: topic.id.0.into(),
                    ..DeletableTopicResult::default()
                },
                // Another client has just deleted the topic.
                Err(DeleteError::Unknown) => failed(asked, unknown(asked)),
                Err(error) => failed(asked, (errors::delete(&error), error.to_string())),
            };
        }
    }
    durable::confirm(&context, responses.iter_mut().map(|it| (&mut it.error_code, &mut it.error_message)))
        .await;
    let response = DeleteTopicsResponse { responses, ..DeleteTopicsResponse::default() };
    frame(call.correlation_id, call.version, &response)
}

/// Each requested topic once, with the number of times that it is listed.
fn without_repeats(context: &Context, asked: Vec<DeleteTopicState>) -> Vec<(DeleteTopicState, usize)> {
    let topics = context.broker().topics();
    let mut times = count(asked.iter().map(|topic| meant(context, &topics, topic)));
    let first = |topic| times.remove(&meant(context, &topics, &topic)).map(|times| (topic, times));
    asked.into_iter().filter_map(first).collect()
}

/// Identifies the requested topic. A name and an id may refer to the same topic, but only a client that may describe the
/// topic learns that.
fn meant(context: &Context, topics: &Topics, asked: &DeleteTopicState) -> (Option<Str>, Uuid) {
    let by_name = asked.name.as_ref().filter(|_| asked.topic_id.is_zero());
    let by_name = by_name
        .filter(|name| context.allows_silently(Operation::Describe, ResourceKind::Topic, name))
        .and_then(|name| topics.named(name));
    match by_name {
        Some(topic) => (None, topic.id.0.into()),
        None => (asked.name.clone(), asked.topic_id),
    }
}

/// Finds a topic, and checks the client's permission and quota to delete it.
fn admit(context: &Context, call: Call, asked: &DeleteTopicState) -> Result<TopicId, (ErrorCode, String)> {
    let broker = context.broker();
    if !broker.settings().delete_topics {
        let error = DeleteError::SwitchedOff;
        // Older clients do not know the specific error.
        let code = if call.version < 3 { ErrorCode::INVALID_REQUEST } else { errors::delete(&error) };
        return Err((code, error.to_string()));
    }
    let topics = broker.topics();
    let deletes_any = context.allows_silently(Operation::Delete, ResourceKind::Cluster, CLUSTER);
    let topic = match &asked.name {
        Some(_) if !asked.topic_id.is_zero() => {
            let why = "identify the topic by name or by id, not by both";
            return Err((ErrorCode::INVALID_REQUEST, why.into()));
        }
        Some(name) => {
            let operation = if deletes_any { None } else { Some(Operation::Describe) };
            if operation.is_some_and(|it| !context.allows(it, ResourceKind::Topic, name)) {
                return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, DENIED.into()));
            }
            topics.named(name)
        }
        None if asked.topic_id.is_zero() => {
            return Err((ErrorCode::INVALID_REQUEST, "neither a name nor an id is given".into()));
        }
        None => topics.with_id(TopicId(asked.topic_id.into())),
    };
    let topic = topic.ok_or_else(|| unknown(asked))?;
    if !deletes_any && !context.allows(Operation::Delete, ResourceKind::Topic, &topic.name) {
        let names_view = asked.name.is_some() && topic.given.view_name().is_some();
        let hint = if names_view { "; it needs Delete on the topic and on its view" } else { "" };
        return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, format!("{DENIED}{hint}")));
    }
    if !context.may_change_partitions(topic.partitions.len()) {
        return Err((ErrorCode::THROTTLING_QUOTA_EXCEEDED, QUOTA_EXCEEDED.into()));
    }
    Ok(topic.id)
}

fn unknown(asked: &DeleteTopicState) -> (ErrorCode, String) {
    let code = match asked.name {
        Some(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        None => ErrorCode::UNKNOWN_TOPIC_ID,
    };
    (code, DeleteError::Unknown.to_string())
}

fn failed(asked: &DeleteTopicState, (error_code, why): (ErrorCode, String)) -> DeletableTopicResult {
    DeletableTopicResult {
        name: asked.name.clone(),
        topic_id: asked.topic_id,
        error_code,
        error_message: Some(why.into()),
        ..DeletableTopicResult::default()
    }
}
