//! Lists, pauses, resumes, purges and deletes queues.

use std::collections::BTreeMap;

use hyper::StatusCode;
use ottla_engine::{
    admin::queues::{self, QueueAdminError},
    groups::GroupDescription,
    lag::{GroupLag, Total, UNKNOWN_STATE},
    queues::{Progress, delivery::count_open_letters, last_error},
    rules::{Operation, ResourceKind},
    settings::{DELIVERY_PAUSED, SettingChange, SettingChanges},
};
use ottla_health::queues::QueueObservation;
use ottla_monitor::{Missing, PEER_TIMEOUT, other_nodes};
use ottla_operator::{Bound, OpenLetters, PurgePlan, Purged};
use ottla_storage::GroupKind;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};

use super::{
    complete,
    deletion_plan::{self, Confirm},
    done,
    groups::check_coordinates,
    ranked, with_lag,
};
use crate::{
    forward,
    reply::{Answer, Error, Reply},
    request::{Request, parse_json},
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Deletion {
    /// The topics that may go with the queue.
    #[serde(default)]
    topics: Vec<String>,
    #[serde(default)]
    dry_run: bool,
    confirm: Option<Confirm>,
}

/// A body that asks for something else must not purge anything.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Purge {
    dry_run: bool,
    bounds: Option<Vec<Bound>>,
}

pub(crate) async fn list(request: Request) -> Answer {
    let broker = request.broker();
    let query = &request.query;
    let asking = forward::parts::<Vec<(String, OpenLetters)>>(&request);
    let mut letters = count_open_letters(broker.delivery(), Instant::now() + PEER_TIMEOUT / 2).await;
    letters.retain(|group, _| request.sees(ResourceKind::Group, group));
    if request.is_part() {
        return Reply::of(&Vec::from_iter(letters));
    }
    let (survey, others) = tokio::join!(request.services.monitor.survey(), asking);
    if let Some(error) = &survey.lag.error {
        return Err(error.clone().into());
    }
    let mut letters =
        BTreeMap::from_iter(letters.into_iter().map(|(group, count)| (group.to_string(), count)));
    for (group, count) in others.parts.into_iter().flat_map(|(_, part)| part) {
        letters.entry(group).or_default().add(count);
    }
    let open_letters = |it: &GroupLag| letters.get(&*it.overview.id)?.total();
    let total = |it: &GroupLag| Total::of_topics(&it.topics, &|name| request.sees(ResourceKind::Topic, name));
    let sort = query.choice("sort", &["id", "lag", "dead_letters"])?;
    let queues = survey.lag.groups.iter().enumerate().filter(|(_, GroupLag { overview: it, .. })| {
        it.kind == GroupKind::Share && query.finds(&it.id) && request.sees(ResourceKind::Group, &it.id)
    });
    let ranks = queues.map(|(at, queue)| match sort {
        "lag" => (total(queue).lag().unwrap_or(-1), "", at),
        "dead_letters" => (open_letters(queue).map_or(-1, |it| it as i64), "", at),
        _ => (0, "", at),
    });
    let mut listing = ranked(query, ranks.collect(), &|at| {
        let queue @ GroupLag { overview, .. } = &survey.lag.groups[at];
        let settings = broker.live_settings().queue_settings(&overview.id);
        let item = json!({
            "id": overview.id,
            "members": (overview.state != UNKNOWN_STATE).then_some(overview.members),
            "paused": settings.is_paused,
            "dead_letter_topic": broker.delivery().letter_topic(&overview.id).map(|it| it.name),
            "dead_letters": open_letters(queue),
        });
        with_lag(&total(queue), item)
    })?;
    let mut missing = survey.missing();
    missing.extend(&others.missing);
    if let Some(page) = listing["items"].as_array_mut() {
        let members = |it: &Value| it["members"].as_u64().map(|count| count as usize);
        let queues =
            Vec::from_iter(page.iter().map(|it| (it["id"].as_str().unwrap_or("").into(), members(it))));
        let answers = request.services.monitor.has_workers(&queues, &missing).await;
        let deadline = Instant::now() + PEER_TIMEOUT;
        for ((item, (id, _)), answer) in page.iter_mut().zip(&queues).zip(answers) {
            add_state(&request, item, id, answer, &missing, deadline).await;
        }
    }
    Ok(Reply::partial(&missing, listing))
}

pub(crate) fn pause(request: Request) -> impl Future<Output = Answer> {
    set_paused(request, SettingChange::Set("true".into()), "paused a queue")
}

pub(crate) fn resume(request: Request) -> impl Future<Output = Answer> {
    set_paused(request, SettingChange::Reset, "resumed a queue")
}

async fn set_paused(request: Request, change: SettingChange, words: &'static str) -> Answer {
    complete(Box::pin(async move {
        let queue = &request.names[0];
        request.check(Operation::AlterConfigs, ResourceKind::Group, queue)?;
        check_coordinates(&request, queue)?;
        if !matches!(request.services.groups.describe(queue).await?, Some(GroupDescription::Share(_))) {
            return Err(QueueAdminError::NotFound.into());
        }
        let changes = SettingChanges::Some(vec![(DELIVERY_PAUSED.into(), change)]);
        request.broker().controller().alter_group(queue, changes, false).await?;
        request.audit(words, queue);
        done()
    }))
    .await?
}

pub(crate) async fn purge(request: Request) -> Answer {
    complete(Box::pin(async move {
        let queue = &request.names[0];
        let Purge { dry_run, bounds } =
            if request.body.is_empty() { Purge::default() } else { parse_json(&request.body)? };
        if dry_run {
            return plan_purge(&request).await;
        }
        let (broker, check) = (request.broker(), checker(&request));
        let audit = |change: &str| request.audit(change, queue);
        let mut purged =
            queues::purge(broker, request.requester(), queue, bounds.as_deref(), &check, &audit).await?;
        if request.is_part() {
            return Reply::of(&purged);
        }
        let others =
            forward::parts_of::<Purged>(&request, &other_nodes(broker), forward::WORK_PATIENCE).await;
        for (_, part) in others.parts {
            purged.jobs = purged.jobs.saturating_add(part.jobs);
            purged.purged_partitions = purged.purged_partitions.saturating_add(part.purged_partitions);
        }
        request.services.renew_groups().await;
        let left = purged.partitions.saturating_sub(purged.purged_partitions);
        let mut answer = json!({ "purged": purged.jobs, "other_partitions": left });
        if left == 0 {
            return Ok(Reply::partial(&others.missing, answer));
        }
        let why = "a partition has no leader, or is not in the plan";
        answer["error"] = format!("{why}; jobs skipped so far: {}; try again", purged.jobs).into();
        Ok(Reply::partial(&others.missing, answer).with_status(StatusCode::SERVICE_UNAVAILABLE))
    }))
    .await?
}

/// Joins the plans of all brokers.
async fn plan_purge(request: &Request) -> Answer {
    let mut plan = queues::plan_purge(request.broker(), &request.names[0], &checker(request)).await?;
    if request.is_part() {
        return Reply::of(&plan);
    }
    let others = forward::parts_of::<PurgePlan>(request, &other_nodes(request.broker()), PEER_TIMEOUT).await;
    for (_, part) in others.parts {
        plan.jobs = plan.jobs.saturating_add(part.jobs);
        plan.bounds.extend(part.bounds);
    }
    let left = plan.partitions.saturating_sub(plan.bounds.len());
    let answer = json!({ "count": plan.jobs, "bounds": plan.bounds, "other_partitions": left });
    Ok(Reply::partial(&others.missing, answer))
}

pub(crate) async fn delete(request: Request) -> Answer {
    complete(Box::pin(async move {
        let broker = request.broker();
        let groups = &request.services.groups;
        let queue = &request.names[0];
        let Deletion { topics, dry_run, confirm } = parse_json(&request.body)?;
        let check = checker(&request);
        check_coordinates(&request, queue)?;
        let confirm = confirm.unwrap_or(Confirm::Implied);
        if dry_run || confirm.needs_plan() {
            let parts = queues::deletion_plan(broker, groups, queue, &check).await?;
            let is_named = |name: &str| dry_run || topics.iter().any(|it| it == name);
            let going = parts.iter().filter(|it| it.kept_because.is_none() && is_named(&it.topic));
            let going = Vec::from_iter(going.filter_map(|it| broker.topics().named(&it.topic).cloned()));
            let plan = deletion_plan::of_topics(&request, &going).await;
            if dry_run {
                let mut answer = deletion_plan::to_json(&plan);
                answer["topics"] = json!(parts);
                return Ok(Reply::json(&answer));
            } else if let Some(refusal) = confirm.refusal(plan) {
                return Ok(refusal);
            }
        }
        let audit = |change: &str, name: &str| request.audit(change, &name);
        let requester = confirm.requester(&request);
        let parts = queues::delete(broker, groups, queue, &topics, &check, requester, &audit).await;
        request.services.renew_groups().await;
        Ok(Reply::json(&json!({ "topics": parts? })))
    }))
    .await?
}

fn checker(request: &Request) -> impl Fn(Operation, ResourceKind, &str) -> Result<(), String> {
    |operation, kind, name| request.check(operation, kind, name).map_err(|it| it.message)
}

impl From<QueueAdminError> for Error {
    fn from(error: QueueAdminError) -> Self {
        match error {
            QueueAdminError::Denied(_) => Self::forbidden(error),
            QueueAdminError::NotFound => Self::not_found(error),
            QueueAdminError::Refused(_) => Self::new(StatusCode::CONFLICT, error),
            QueueAdminError::Unavailable(_) => Self::unavailable(error),
        }
    }
}

/// Adds to the `item` of a queue whether it has workers, its state as `ottla queue list` shows it, and the error of one that fails.
///
/// It asks the other leaders only if no broker is in `missing`.
pub(super) async fn add_state(
    request: &Request,
    item: &mut Value,
    id: &str,
    has_workers: Option<bool>,
    missing: &Missing,
    deadline: Instant,
) {
    let broker = request.broker();
    let progress = match missing.is_empty() {
        true => timeout_at(deadline, broker.queues().progress_from_leaders(id)).await,
        false => timeout_at(deadline, broker.queues().progress(id)).await,
    };
    item["has_workers"] = has_workers.into();
    let Ok(Ok(progress)) = progress else {
        item["queue_state"] = Value::Null;
        return;
    };
    let is_failing = progress.iter().any(Progress::is_failing);
    // Only the leader of a partition knows its jobs in flight.
    let is_complete = progress.iter().all(|it| it.in_flight.is_some());
    let observation = QueueObservation {
        has_topic: !progress.is_empty(),
        is_paused: broker.live_settings().queue_settings(id).is_paused,
        is_failing: (is_failing || is_complete).then_some(is_failing),
        has_workers,
    };
    item["queue_state"] = observation.state().into();
    if let Some(error) = last_error(&progress, &|it| request.allows(Operation::Read, ResourceKind::Topic, it))
    {
        item["last_error"] = json!(error);
    }
}
