//! The calls of the command line about queues. They arrive in a tagged field of DescribeCluster, like
//! [an operator's calls](ottla_engine::operator), but their permissions depend on the topics that they find.

use std::fmt::Display;

use ottla_engine::{
    delivery::{ResendError, ScheduleCall},
    operator::OperatorError,
    queues::named_outcomes,
    rules::{Operation, ResourceKind},
};
use ottla_lean::{SortedMap, task::spawn_local};
use ottla_protocol::ErrorCode;
use ottla_storage::StateStoreError;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::Context;

/// A call. Its JSON is a part of the protocol between the command line and the broker.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum QueueCall {
    /// Counts the jobs of a share group in each partition.
    DescribeQueue(String),
    /// Sends the dead letters of a share group again, in the partitions that this broker leads.
    ResendLetters(String),
    /// Lists or cancels scheduled records.
    Schedule(ScheduleCall),
}

pub(super) enum CallError {
    Denied(ErrorCode, String),
    Failed(OperatorError),
}

impl From<OperatorError> for CallError {
    fn from(error: OperatorError) -> Self {
        Self::Failed(error)
    }
}

impl From<StateStoreError> for CallError {
    fn from(error: StateStoreError) -> Self {
        unavailable(&error)
    }
}

impl From<ResendError> for CallError {
    fn from(error: ResendError) -> Self {
        match error {
            ResendError::Denied(why) => Self::Denied(ErrorCode::TOPIC_AUTHORIZATION_FAILED, why),
            ResendError::NoTopic | ResendError::MissingTopic(_) => {
                OperatorError::NotFound(error.to_string()).into()
            }
            _ => unavailable(&error),
        }
    }
}

pub(super) async fn answer(context: &Context, call: QueueCall) -> Result<Value, CallError> {
    match call {
        QueueCall::DescribeQueue(group) => describe(context, &group).await,
        QueueCall::Schedule(call) => {
            require(context, call.operation(), ResourceKind::Topic, &call.topic)?;
            let context = context.clone();
            let task = spawn_local(async move {
                let outcome = context.broker().delivery().answer_schedule_call(&call).await;
                call.change(&outcome).iter().for_each(|change| context.audit_change(change, &call.topic));
                outcome
            });
            Ok(task.await.map_err(|error| unavailable(&error))?.map_err(OperatorError::from)?)
        }
        // A task finishes the step even if the connection closes. Otherwise the next call would repeat its jobs.
        QueueCall::ResendLetters(group) => {
            spawn_local(resend(context.clone(), group)).await.map_err(|error| unavailable(&error))?
        }
    }
}

/// Checks a permission. The error names it.
pub(super) fn require(
    context: &Context,
    operation: Operation,
    kind: ResourceKind,
    name: &str,
) -> Result<(), CallError> {
    context.check(operation, kind, name).map_err(|code| CallError::Denied(code, needs(operation, kind, name)))
}

async fn describe(context: &Context, group: &str) -> Result<Value, CallError> {
    require(context, Operation::Describe, ResourceKind::Group, group)?;
    let sees = |topic: &str| context.allows_silently(Operation::Describe, ResourceKind::Topic, topic);
    let (progress, mut topics) =
        (context.broker().queues().progress_from_leaders(group).await?, SortedMap::new());
    let (mut partitions, mut is_complete) = (Vec::new(), true);
    for it in &progress {
        if !sees(&it.topic.name) {
            is_complete = false;
            continue;
        }
        topics.insert(&*it.topic.name, it.topic.partitions.len());
        let mut partition = json!({
            "topic": &*it.topic.name,
            "partition": it.partition,
            "unfinished": it.lag,
            "running": it.in_flight,
            "in_backoff": it.in_backoff,
        });
        for (name, count) in it.outcomes.into_iter().flat_map(named_outcomes) {
            partition[name] = count.into();
        }
        partitions.push(partition);
    }
    is_complete &= partitions.len() == topics.values().sum::<usize>();
    let has_http_workers = progress.iter().any(|it| it.has_http_workers);
    let letters = context.broker().live_settings().queue_settings(group).dead_letters;
    Ok(json!({
        "partitions": partitions,
        "is_complete": is_complete,
        "is_paused": progress.iter().any(|it| it.is_paused && it.lag != Some(0)),
        "has_http_workers": has_http_workers,
        "dead_letter_topic": letters.as_deref(),
    }))
}

async fn resend(context: Context, group: String) -> Result<Value, CallError> {
    require(&context, Operation::Describe, ResourceKind::Group, &group)?;
    let broker = context.broker();
    let check = |operation, name: &str| {
        let kind = ResourceKind::Topic;
        context.check(operation, kind, name).map_err(|_| needs(operation, kind, name))
    };
    let mut resend = broker.delivery().prepare_resend(&group, &check).await?;
    let topic = resend.topic.clone();
    let (mut led, mut records) = (Vec::new(), 0);
    for (partition, log) in topic.partitions.iter().enumerate() {
        let bounds = log.bounds();
        if bounds.high_watermark.0 >= 0 && broker.ownership().leads(log) {
            led.push(partition);
            records += bounds.high_watermark.0 - bounds.log_start.0;
        }
    }
    let outcome = resend.run(context.broker_handle.appender()).await;
    if resend.sent > 0 || resend.skipped > 0 {
        context.audit_change("sent the dead letters of a group again", &group);
    } else if let Err(denied @ ResendError::Denied(_)) = outcome {
        return Err(denied.into());
    }
    Ok(json!({
        "partitions": topic.partitions.len(),
        "led": led,
        "records": records,
        "sent": resend.sent,
        "skipped": resend.skipped,
        "more": matches!(outcome, Ok(true)),
        "error": outcome.err().map(|it| it.to_string()),
    }))
}

fn needs(operation: Operation, kind: ResourceKind, name: &str) -> String {
    format!("this needs {} on {} {name}", operation.name(), kind.name())
}

pub(super) fn unavailable(error: &dyn Display) -> CallError {
    OperatorError::Unavailable(error.to_string()).into()
}
