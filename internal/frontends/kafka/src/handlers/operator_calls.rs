//! Checks the permission for [an operator's call](ottla_operator), passes the call to the engine, and writes the audit log.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    time::Duration,
};

use ottla_engine::{
    admin::{
        queues::{self, QueueAdminError, prepare_letters},
        undelete,
    },
    queues::{
        Progress,
        delivery::{ResendError, count_open_letters, schedule_change},
        last_error,
    },
    rules::{Operation, ResourceKind},
};
use ottla_operator::{
    Bound, HandledLetters, LetterChoice, LetterList, OperatorCall, OperatorError, PAGE_ITEMS_MAX,
    QueueDescription, QueuePartition,
};
use ottla_protocol::ErrorCode;
use ottla_storage::{
    StateStoreError,
    gaps::{gaps_of, records_in},
};
use serde_json::{Value, json};
use tokio::{task::spawn_local, time::Instant};

use crate::context::Context;

/// How long a call counts dead letters.
const COUNT_PATIENCE: Duration = Duration::from_secs(2);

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

pub(super) async fn answer(context: &Context, json: &[u8]) -> Result<Value, CallError> {
    let call = serde_json::from_slice::<OperatorCall>(json).map_err(|_| {
        OperatorError::Invalid("the broker does not know this command; it may be older".into())
    })?;
    if let Some((operation, kind, name)) = call.permission() {
        let denied = |code| CallError::Denied(code, needs(operation, kind, name));
        context.check(operation, kind, name).map_err(denied)?;
    }
    let is_change = is_change(&call);
    let running = run(context.clone(), call);
    if !is_change {
        return running.await;
    }
    // A task completes and audits a change even if the connection closes.
    let answer = spawn_local(running).await.map_err(|error| unavailable(&error))?;
    let upload = context.broker().env().wait_until_durable();
    upload.await.map_err(|error| unavailable(&error.for_client()))?;
    answer
}

fn is_change(call: &OperatorCall) -> bool {
    use OperatorCall::*;
    matches!(call, Schedule(_) | Undelete(_) | ResendLetters(_) | HandleLetters(..))
        || matches!(call, PurgeQueue(_) | PurgePlanned(..) | DeleteQueue(..))
        || matches!(call, Kick(_) | DeleteSession(_) | RemoveRetained(_) | EndLogins(_) | RemoveUser(_))
}

async fn run(context: Context, call: OperatorCall) -> Result<Value, CallError> {
    let (context, broker, groups) = (&context, context.broker(), &context.groups);
    let check = checker(context);
    let sees = |kind, name: &str| context.allows_silently(Operation::Describe, kind, name);
    let sees_group = |id: &str| sees(ResourceKind::Group, id);
    let deadline = Instant::now() + COUNT_PATIENCE;
    match call {
        OperatorCall::Undelete(call) => {
            let change = call.change();
            let answer = undelete::answer(broker, groups, call).await?;
            change.inspect(|(change, name)| context.audit_change(change, name));
            Ok(answer)
        }
        OperatorCall::Schedule(call) => {
            let outcome = broker.delivery().answer_schedule_call(&call).await;
            schedule_change(&call, &outcome).inspect(|change| context.audit_change(change, &call.topic));
            Ok(outcome.map_err(OperatorError::from)?)
        }
        OperatorCall::DescribeQueue(group) => describe(context, &group).await,
        OperatorCall::ResendLetters(group) => handle_letters(context, group, LetterChoice::default()).await,
        OperatorCall::HandleLetters(group, choice) => handle_letters(context, group, choice).await,
        OperatorCall::PlanLetters(group, discards) => {
            let plan = queues::plan_letters(broker, groups, &group, &check, &sees_group, discards, deadline);
            Ok(json!(plan.await?))
        }
        OperatorCall::ListLetters(group, limit) => list_letters(context, &group, limit).await,
        OperatorCall::CountLetters => {
            let counts = count_open_letters(broker.delivery(), deadline).await;
            Ok(json!(Vec::from_iter(counts.iter().filter(|(group, _)| sees_group(group)))))
        }
        OperatorCall::BackUpTopics(topics) => Ok(json!(back_up_topics(context, &topics).await)),
        OperatorCall::OffsetGaps(topics) => Ok(offset_gaps(context, &topics)),
        OperatorCall::PurgeQueue(group) => purge(context, group, None).await,
        OperatorCall::PlanPurge(group) => Ok(json!(queues::plan_purge(broker, &group, &check).await?)),
        OperatorCall::PurgePlanned(group, bounds) => purge(context, group, Some(&bounds)).await,
        OperatorCall::DeleteQueue(group, _) if !broker.ownership().coordinates(&group) => Ok(Value::Null),
        OperatorCall::DeleteQueue(group, None) => {
            Ok(json!(queues::deletion_plan(broker, groups, &group, &check).await?))
        }
        OperatorCall::DeleteQueue(group, Some(agreed)) => {
            let audit = |change: &str, name: &str| context.audit_change(change, &name);
            let topics = queues::delete(broker, groups, &group, &agreed, &check, context.requester(), &audit);
            Ok(json!(topics.await?))
        }
        OperatorCall::Conditions => {
            broker.condition_checks().measure().await;
            Ok(json!(broker.condition_checks().health(&sees)))
        }
        call => {
            let caller = Some(context.session.connection.clone());
            let outcome = broker.operator().operate_for(caller, call.clone()).await;
            call.audit_line(&outcome).inspect(|(change, name)| context.audit_change(change, name));
            Ok(outcome?)
        }
    }
}

/// A restore point costs requests to the bucket. So only the topics count whose records the user could delete.
async fn back_up_topics(context: &Context, names: &BTreeSet<String>) -> bool {
    let may_delete = |kind, name: &str| {
        [Operation::Delete, Operation::AlterConfigs]
            .into_iter()
            .any(|it| context.allows_silently(it, kind, name))
    };
    let may_delete_all = may_delete(ResourceKind::Cluster, ottla_engine::rules::CLUSTER);
    let names = names.iter().map(String::as_str);
    let names = Vec::from_iter(names.filter(|name| may_delete_all || may_delete(ResourceKind::Topic, name)));
    ottla_engine::back_up_topics(context.broker().controller(), &names).await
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
        partitions.push(QueuePartition {
            topic: it.topic.name.clone(),
            partition: it.partition,
            unfinished: it.lag,
            running: it.in_flight,
            in_backoff: it.in_backoff,
            outcomes: it.outcomes,
        });
    }
    is_complete &= partitions.len() == topics.values().sum::<usize>();
    let has_http_workers = progress.iter().any(|it| it.has_http_workers);
    let delivery = context.broker().delivery();
    let settings = context.broker().live_settings().queue_settings(group);
    Ok(json!(QueueDescription {
        partitions,
        is_complete,
        is_paused: progress.iter().any(Progress::is_failing),
        last_error: last_error(&progress, &|it| context.allows_silently(
            Operation::Read,
            ResourceKind::Topic,
            it
        )),
        has_http_workers,
        is_paused_by_operator: settings.is_paused,
        dead_letter_topic: delivery.letter_topic(group).map(|it| it.name),
        named_letter_topic: settings.dead_letters,
        default_letter_topic: delivery.default_topic(group).topic.map(|it| it.name.clone()),
    }))
}

async fn purge(context: &Context, group: String, bounds: Option<&[Bound]>) -> Result<Value, CallError> {
    let audit = |change: &str| context.audit_change(change, &group);
    let check = checker(context);
    Ok(json!(queues::purge(context.broker(), context.requester(), &group, bounds, &check, &audit).await?))
}

async fn list_letters(context: &Context, group: &str, limit: usize) -> Result<Value, CallError> {
    let broker = context.broker();
    let check = |operation, name: &str| checker(context)(operation, ResourceKind::Topic, name);
    let topic = match broker.delivery().readable_letter_topic(group, &check).await {
        Err(ResendError::NoLetters) => return Ok(json!(LetterList::default())),
        topic => topic?,
    };
    let logs = topic.partitions.iter();
    let led = logs.filter(|log| log.bounds().high_watermark.0 >= 0 && broker.ownership().leads(log)).count();
    let (letters, next) =
        broker.delivery().list_letters(group, &topic, (0, 0), limit.min(PAGE_ITEMS_MAX)).await?;
    Ok(json!(LetterList { partitions: topic.partitions.len(), led, letters, more: next.is_some() }))
}

async fn handle_letters(context: &Context, group: String, choice: LetterChoice) -> Result<Value, CallError> {
    let (_, change) = LetterChoice::permission_and_change(choice.discards);
    let broker = context.broker();
    let check = |operation, name: &str| checker(context)(operation, ResourceKind::Topic, name);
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
    Ok(json!(HandledLetters {
        partitions: topic.partitions.len(),
        led,
        records: usize::try_from(records).unwrap_or(0),
        sent: resend.sent,
        discarded: resend.discarded,
        skipped: resend.skipped,
        more: matches!(outcome, Ok(true)),
        is_unconfirmed: matches!(outcome, Err(ResendError::Unconfirmed(_))),
        error: outcome.err().map(|it| it.to_string()),
    }))
}

fn checker(context: &Context) -> impl Fn(Operation, ResourceKind, &str) -> Result<(), String> {
    |operation, kind, name| context.check(operation, kind, name).map_err(|_| needs(operation, kind, name))
}

fn needs(operation: Operation, kind: ResourceKind, name: &str) -> String {
    format!("this needs {} on {} {name}", operation.name(), kind.name())
}

fn unavailable(error: &dyn Display) -> CallError {
    OperatorError::Unavailable(error.to_string()).into()
}
