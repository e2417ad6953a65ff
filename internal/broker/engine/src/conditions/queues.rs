//! Measures what holds up share groups, scheduled records and dead letters.

use std::{fmt::Display, sync::Arc};

use ottla_health::{
    catalogue::{
        DEAD_LETTERS_BLOCKED, QUEUE_DEAD_LETTERS, QUEUE_FAILING, QUEUE_OLD_LETTERS, QUEUE_OVERSIZED,
        QUEUE_PAUSED, QUEUE_SPACE, QUEUE_STALLED, ROUTE_WITHOUT_OWNER, SCHEDULE_BLOCKED,
    },
    queues::remedy,
};
use ottla_storage::{
    StateStoreError,
    conditions::{Case, CaseSize, CommandKind, Named},
};
use tokio::time::{Instant, timeout, timeout_at};

use super::{CHECK_TIMEOUT, ConditionChecks};
use crate::{
    diagnostics::suggested_commands,
    metadata::live_settings::RouteKey,
    queues::delivery::{Obstacle, Waiting, count_letters_of},
};

/// Dead letters are new for this long. A daily check still sees them.
const NEW_LETTER_MS: i64 = 25 * 3_600_000;

pub(super) fn measure(checks: &ConditionChecks) {
    let stalled = |(group, partitions): (Arc<str>, usize)| {
        let name = quoted_or_placeholder(&group);
        let words = format!("ottla config set --group={name} share.retry.backoff.ms=MILLISECONDS");
        Case::new(&group, &format_args!("stalled partitions: {partitions}"))
            .with_command(CommandKind::Client, words)
            .naming(Named::Group(group.to_string()))
    };
    checks
        .env
        .conditions
        .set(&QUEUE_STALLED, checks.queues.stalled_groups().into_iter().map(stalled).collect());
    let failing = checks.queues.failing_groups().into_iter();
    let failing =
        failing.map(|(group, partitions)| about(&group, &format_args!("failing partitions: {partitions}")));
    checks.env.conditions.set(&QUEUE_FAILING, failing.collect());
    let settings = &checks.env.live_settings;
    let ownership = &checks.env.ownership;
    let own = settings.groups_with_settings().into_iter().filter(|it| ownership.coordinates(it));
    let paused = own.filter(|it| settings.queue_settings(it).is_paused);
    checks.env.conditions.set(&QUEUE_PAUSED, paused.map(|it| about(&it, &"it delivers nothing")).collect());
    let oversized =
        |(topic, what): (Arc<str>, String)| Case::new(&topic, &what).naming(Named::Topic(topic.to_string()));
    checks
        .env
        .conditions
        .set(&QUEUE_OVERSIZED, checks.delivery.oversized_records().into_iter().map(oversized).collect());
    let unowned = checks.delivery.unowned_routes().into_iter().filter(|it| ownership.coordinates(&it.source));
    checks.env.conditions.set(&ROUTE_WITHOUT_OWNER, unowned.map(without_owner).collect());
}

fn quoted_or_placeholder(name: &str) -> String {
    if suggested_commands::is_safe(name) { suggested_commands::quoted(name) } else { "GROUP".into() }
}

fn without_owner(RouteKey { has_dead_letters, target, source }: RouteKey) -> Case {
    let (kind, setting, named) = match has_dead_letters {
        true => ("group", "errors.deadletterqueue.topic.name", Named::Group(source.to_string())),
        false => ("topic", "schedule.target", Named::Topic(source.to_string())),
    };
    let name = quoted_or_placeholder(&source);
    Case::new(&format!("{kind} {source}"), &format_args!("it writes to {target}"))
        .with_command(CommandKind::Client, format!("ottla config set --{kind}={name} {setting}={target}"))
        .naming(named)
        .naming(Named::Topic(target.to_string()))
}

/// Measures the dead letters that nobody has handled. The cases have no reasons, because those can contain secrets.
pub(super) async fn measure_letters(checks: &ConditionChecks) {
    let groups = checks.delivery.groups_with_letter_topics();
    let counts = count_letters_of(&checks.delivery, groups, Instant::now() + CHECK_TIMEOUT).await;
    let deadline = Instant::now() + CHECK_TIMEOUT;
    let conditions = &checks.env.conditions;
    let now = checks.env.clock.wall();
    let (mut new, mut old, mut is_unknown) = (Vec::new(), Vec::new(), false);
    let before = conditions.cases(QUEUE_DEAD_LETTERS.code);
    for (group, count) in &counts {
        // The letters of a deleted group are ordinary records, which nobody can retry or discard.
        if count.newest.is_some()
            && matches!(timeout_at(deadline, is_deleted(checks, group)).await, Ok(Ok(true)))
        {
            continue;
        }
        let bound = if count.is_partial { "at least " } else { "" };
        let case =
            about(group, &format_args!("open letters: {bound}{}", count.letters)).with_size(count.letters);
        match count.newest {
            Some(time) if now.0.saturating_sub(time.0) < NEW_LETTER_MS => new.push(case),
            _ if count.is_partial => {
                is_unknown = true;
                new.extend(before.iter().find(|it| it.subject == case.subject).cloned());
            }
            Some(_) => old.push(case),
            None => {}
        }
    }
    conditions.set(&QUEUE_DEAD_LETTERS, new);
    conditions.set(&QUEUE_OLD_LETTERS, old);
    if is_unknown {
        conditions.set_unknown(&QUEUE_DEAD_LETTERS, &"the broker has not read all dead letters yet");
    }
}

async fn is_deleted(checks: &ConditionChecks, group: &str) -> Result<bool, StateStoreError> {
    let store = checks.env.storage.groups();
    Ok(store.load_group(group).await?.is_none() && store.shares(group, None).await?.is_empty())
}

/// A case about a group, whose name ends the command.
fn about(group: &str, detail: &dyn Display) -> Case {
    Case::new(group, detail).with_argument(group).naming(Named::Group(group.into()))
}

/// Reports the jobs that were deleted while no worker ran, and the records that retention keeps for a missing group.
pub(super) async fn measure_deleted(checks: &ConditionChecks) {
    // `measure_waiting` reports a store that fails or hangs, and the next measurement continues the work.
    let deleted = timeout(CHECK_TIMEOUT, checks.queues.count_deleted());
    let _ = tokio::join!(deleted, checks.queues.measure_awaited(CHECK_TIMEOUT));
}

/// Measures the records that wait in the store.
pub(super) async fn measure_waiting(checks: &ConditionChecks) {
    let why = match timeout(CHECK_TIMEOUT, checks.delivery.waiting()).await {
        Ok(Ok(waiting)) => {
            checks.set_case(&QUEUE_SPACE, little_space(checks, &waiting));
            checks.env.conditions.set(&DEAD_LETTERS_BLOCKED, blocked(checks, &waiting, true));
            return checks.env.conditions.set(&SCHEDULE_BLOCKED, blocked(checks, &waiting, false));
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "timed out".into(),
    };
    for cause in [&QUEUE_SPACE, &DEAD_LETTERS_BLOCKED, &SCHEDULE_BLOCKED] {
        checks.env.conditions.set_unknown(cause, &format_args!("cannot read the database: {why}"));
    }
}

fn little_space(checks: &ConditionChecks, waiting: &[Waiting]) -> Option<Case> {
    let bytes = waiting.iter().map(|it| it.bytes).sum();
    let settings = checks.env.settings();
    settings.queues.is_space_almost_full(bytes).then(|| {
        let words = format!("ottla config set --broker {} queue.waiting.bytes=SIZE", settings.node_id);
        Case::of_broker(&format_args!(
            "they take {} of {} KiB",
            bytes >> 10,
            settings.queues.waiting_bytes_max >> 10
        ))
        .with_command(CommandKind::Client, words)
    })
}

/// One case for each topic that cannot take its records. In a cluster, one broker reports each topic.
fn blocked(checks: &ConditionChecks, waiting: &[Waiting], has_dead_letters: bool) -> Vec<Case> {
    let creates_topics = has_dead_letters && checks.env.settings().queues.creates_dead_letter_topics;
    let case = |Waiting { topic, records, obstacle, has_default_copies, .. }: &Waiting| {
        let obstacle = obstacle.as_ref().filter(|it| !(creates_topics && **it == Obstacle::Missing))?;
        let detail = format!("{obstacle}; records that wait: {records}");
        let mut case = Case::new(topic, &detail).naming(Named::Topic(topic.to_string()));
        case.argument = (*obstacle == Obstacle::Missing).then(|| topic.to_string());
        let mut words =
            remedy(obstacle, has_dead_letters, if has_dead_letters { "GROUP" } else { "SOURCE" }, topic);
        if *has_default_copies && !matches!(obstacle, Obstacle::Missing | Obstacle::NotEnabled) {
            words += " errors.deadletterqueue.copy.record.enable=true";
        }
        Some(case.with_command(CommandKind::Client, format!("ottla {words}")))
    };
    let own = waiting.iter().filter(|it| checks.env.ownership.coordinates(&it.topic));
    own.filter(|it| it.has_dead_letters == has_dead_letters).filter_map(case).collect()
}
