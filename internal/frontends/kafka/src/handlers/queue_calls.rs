//! The calls of the command line about queues and offsets. They arrive in a tagged field of DescribeCluster, like
//! [an operator's calls](ottla_engine::broker::operator), but their permissions depend on the topics that they find.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    time::Duration,
};

use ottla_engine::{
    admin::{
        queues::{self, JobBound, QueueAdminError, prepare_letters},
        undelete::{self, UndeleteCall},
    },
    broker::operator::{OperatorError, PAGE_ITEMS_MAX},
    queues::{
        Progress,
        delivery::{LetterChoice, ResendError, ScheduleCall, count_open_letters, letter_json},
        named_outcomes,
    },
    rules::{CLUSTER, Operation, ResourceKind},
};
use ottla_protocol::ErrorCode;
use ottla_storage::{
    StateStoreError,
    gaps::{gaps_of, records_in},
};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{task::spawn_local, time::Instant};

use crate::context::Context;

/// How long a call counts dead letters.
const COUNT_PATIENCE: Duration = Duration::from_secs(2);

/// A call. Its JSON is a part of the protocol between the command line and the broker.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum QueueCall {
    /// Counts the jobs of a share group in each partition.
    DescribeQueue(String),
    /// Sends the dead letters of a share group again, in the partitions that this broker leads. The command of release 0.6 uses it.
    ResendLetters(String),
    /// The same for chosen letters, or to discard them.
    HandleLetters(String, LetterChoice),
    /// Tells what a retry would do there, or a discard if the flag is set.
    PlanLetters(String, bool),
    /// Lists up to this many open dead letters of a share group, in the partitions that this broker leads.
    ListLetters(String, usize),
    /// Counts those of all share groups.
    CountLetters,
    /// Skips the jobs of a share group, in the partitions that this broker leads.
    PurgeQueue(String),
    /// Counts the jobs there.
    PlanPurge(String),
    /// Skips only the jobs of such plans.
    PurgePlanned(String, Vec<JobBound>),
    /// Deletes a share group and these topics. Without a list, it only tells what it would do. Only the group's coordinator acts.
    DeleteQueue(String, Option<Vec<String>>),
    /// Lists or cancels scheduled records.
    Schedule(ScheduleCall),
    /// A step of `ottla storage undelete`.
    Undelete(UndeleteCall),
    /// Lists the gaps that restores have left in these topics.
    OffsetGaps(BTreeSet<String>),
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
            ResendError::NoTopic | ResendError::MissingTopic(_) | ResendError::NoLetters => {
                OperatorError::NotFound(error.to_string()).into()
            }
            ResendError::TooManyChosen => OperatorError::Invalid(error.to_string()).into(),
            _ => unavailable(&error),
        }
    }
}

impl From<QueueAdminError> for CallError {
    fn from(error: QueueAdminError) -> Self {
        match error {
            QueueAdminError::Denied(why) => Self::Denied(ErrorCode::GROUP_AUTHORIZATION_FAILED, why),
            QueueAdminError::NotFound => OperatorError::NotFound(error.to_string()).into(),
            QueueAdminError::Refused(_) | QueueAdminError::Unavailable(_) => unavailable(&error),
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
        QueueCall::ResendLetters(group) => {
            complete(handle_letters(context.clone(), group, LetterChoice::default())).await
        }
        QueueCall::HandleLetters(group, choice) => {
            complete(handle_letters(context.clone(), group, choice)).await
        }
        QueueCall::PlanLetters(group, discards) => plan_letters(context, &group, discards).await,
        QueueCall::ListLetters(group, limit) => list_letters(context, &group, limit).await,
        QueueCall::CountLetters => {
            let mut counts =
                count_open_letters(context.broker().delivery(), Instant::now() + COUNT_PATIENCE).await;
            counts
                .retain(|group, _| context.allows_silently(Operation::Describe, ResourceKind::Group, group));
            Ok(json!(Vec::from_iter(counts)))
        }
        QueueCall::Undelete(call) => complete(answer_undelete(context.clone(), call)).await,
        QueueCall::OffsetGaps(topics) => Ok(offset_gaps(context, &topics)),
        QueueCall::PurgeQueue(group) => complete(purge(context.clone(), group, None)).await,
        QueueCall::PlanPurge(group) => {
            Ok(json!(queues::plan_purge(context.broker(), &group, &checker(context)).await?))
        }
        QueueCall::PurgePlanned(group, bounds) => complete(purge(context.clone(), group, Some(bounds))).await,
        QueueCall::DeleteQueue(group, topics) => complete(delete(context.clone(), group, topics)).await,
    }
}

/// Runs a change as a task, so that it is completed and audited even if the connection closes.
async fn complete(
    change: impl Future<Output = Result<Value, CallError>> + 'static,
) -> Result<Value, CallError> {
    spawn_local(change).await.map_err(|error| unavailable(&error))?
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

/// The topic, the partition and the gaps, for each partition that the user may describe.
fn offset_gaps(context: &Context, names: &BTreeSet<String>) -> Value {
    let topics = context.broker().topics();
    let visible =
        names.iter().filter(|it| context.allows_silently(Operation::Describe, ResourceKind::Topic, it));
    let mut answer = Vec::new();
    for topic in visible.filter_map(|name| topics.named(name)) {
        let partitions = topic.partitions.iter().map(|log| gaps_of(&**log)).enumerate();
        answer.extend(partitions.map(|(partition, gaps)| json!([&*topic.name, partition, gaps.ranges()])));
    }
    answer.into()
}

async fn describe(context: &Context, group: &str) -> Result<Value, CallError> {
    require(context, Operation::Describe, ResourceKind::Group, group)?;
    let sees = |topic: &str| context.allows_silently(Operation::Describe, ResourceKind::Topic, topic);
    let progress = context.broker().queues().progress_from_leaders(group).await?;
    let mut topics = BTreeMap::new();
    let mut partitions = Vec::new();
    let mut is_complete = true;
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
    let settings = context.broker().live_settings().queue_settings(group);
    Ok(json!({
        "partitions": partitions,
        "is_complete": is_complete,
        "is_paused": progress.iter().any(Progress::is_failing),
        "has_http_workers": has_http_workers,
        "is_paused_by_operator": settings.is_paused,
        "dead_letter_topic": context.broker().delivery().letter_topic(group).map(|it| it.name),
        "named_letter_topic": settings.dead_letters,
        "default_letter_topic": context.broker().delivery().default_topic(group).topic.map(|it| it.name.clone()),
    }))
}

async fn purge(context: Context, group: String, bounds: Option<Vec<JobBound>>) -> Result<Value, CallError> {
    let outcome =
        queues::purge(context.broker(), context.requester(), &group, bounds.as_deref(), &checker(&context))
            .await;
    match &outcome {
        Ok(purged) if purged.purged_partitions > 0 => context.audit_change("purged a queue", &group),
        Err(QueueAdminError::Unavailable(_)) => context.audit_change("may have purged a queue", &group),
        _ => {}
    }
    Ok(json!(outcome?))
}

async fn delete(context: Context, group: String, agreed: Option<Vec<String>>) -> Result<Value, CallError> {
    let broker = context.broker();
    let check = checker(&context);
    if !broker.ownership().coordinates(&group) {
        return Ok(Value::Null);
    }
    let Some(agreed) = agreed else {
        return Ok(json!(queues::deletion_plan(broker, &context.groups, &group, &check).await?));
    };
    let audit = |change: &str, name: &str| context.audit_change(change, &name);
    Ok(json!(
        queues::delete(broker, &context.groups, &group, &agreed, &check, context.requester(), &audit).await?
    ))
}

async fn answer_undelete(context: Context, call: UndeleteCall) -> Result<Value, CallError> {
    require(&context, Operation::Alter, ResourceKind::Cluster, CLUSTER)?;
    let change = call.change();
    let answer = undelete::answer(context.broker(), &context.groups, call).await?;
    change.iter().for_each(|(change, name)| context.audit_change(change, name));
    Ok(answer)
}

async fn list_letters(context: &Context, group: &str, limit: usize) -> Result<Value, CallError> {
    require(context, Operation::Describe, ResourceKind::Group, group)?;
    let broker = context.broker();
    let check = |operation, name: &str| checker(context)(operation, ResourceKind::Topic, name);
    let topic = match broker.delivery().readable_letter_topic(group, &check).await {
        Err(ResendError::NoLetters) => {
            return Ok(json!({ "partitions": 0, "led": 0, "letters": [], "more": false }));
        }
        topic => topic?,
    };
    let led = topic
        .partitions
        .iter()
        .filter(|log| log.bounds().high_watermark.0 >= 0 && broker.ownership().leads(log))
        .count();
    let (letters, next) =
        broker.delivery().list_letters(group, &topic, (0, 0), limit.min(PAGE_ITEMS_MAX)).await?;
    let letters = Vec::from_iter(letters.iter().map(letter_json));
    Ok(
        json!({ "partitions": topic.partitions.len(), "led": led, "letters": letters, "more": next.is_some() }),
    )
}

async fn plan_letters(context: &Context, group: &str, discards: bool) -> Result<Value, CallError> {
    let (operation, _) = LetterChoice::permission_and_change(discards);
    require(context, operation, ResourceKind::Group, group)?;
    let check = checker(context);
    let sees = |id: &str| context.allows_silently(Operation::Describe, ResourceKind::Group, id);
    let deadline = Instant::now() + COUNT_PATIENCE;
    let plan =
        queues::plan_letters(context.broker(), &context.groups, group, &check, &sees, discards, deadline);
    Ok(json!(plan.await?))
}

async fn handle_letters(context: Context, group: String, choice: LetterChoice) -> Result<Value, CallError> {
    let (operation, change) = LetterChoice::permission_and_change(choice.discards);
    require(&context, operation, ResourceKind::Group, &group)?;
    let broker = context.broker();
    let check = |operation, name: &str| checker(&context)(operation, ResourceKind::Topic, name);
    let sees = |id: &str| context.allows_silently(Operation::Describe, ResourceKind::Group, id);
    let mut resend = prepare_letters(broker, &context.groups, &group, &check, &sees, choice).await?;
    let topic = resend.topic.clone();
    let mut led = Vec::new();
    let mut records = 0;
    for (partition, log) in topic.partitions.iter().enumerate() {
        let bounds = log.bounds();
        if bounds.high_watermark.0 >= 0 && broker.ownership().leads(log) {
            led.push(partition);
            records += records_in(&**log, bounds.log_start..bounds.high_watermark);
        }
    }
    let outcome = resend.run(context.broker_handle.appender()).await;
    if resend.handled() > 0 {
        context.audit_change(change, &group);
    } else if let Err(denied @ ResendError::Denied(_)) = outcome {
        return Err(denied.into());
    }
    Ok(json!({
        "partitions": topic.partitions.len(),
        "led": led,
        "records": records,
        "sent": resend.sent,
        "discarded": resend.discarded,
        "skipped": resend.skipped,
        "more": matches!(outcome, Ok(true)),
        "is_unconfirmed": matches!(outcome, Err(ResendError::Unconfirmed(_))),
        "error": outcome.err().map(|it| it.to_string()),
    }))
}

fn checker(context: &Context) -> impl Fn(Operation, ResourceKind, &str) -> Result<(), String> {
    |operation, kind, name| context.check(operation, kind, name).map_err(|_| needs(operation, kind, name))
}

fn needs(operation: Operation, kind: ResourceKind, name: &str) -> String {
    format!("this needs {} on {} {name}", operation.name(), kind.name())
}

pub(super) fn unavailable(error: &dyn Display) -> CallError {
    OperatorError::Unavailable(error.to_string()).into()
}
