//! Measures what holds up share groups, scheduled records and dead letters.

use std::sync::Arc;

use ottla_lean::SortedMap;
use ottla_storage::conditions::{Case, CommandKind, Named};
use tokio::time::timeout;

use super::{
    PATIENCE,
    causes::{DEAD_LETTERS_BLOCKED, QUEUE_OVERSIZED, QUEUE_SPACE, QUEUE_STALLED, SCHEDULE_BLOCKED},
};
use crate::{
    Broker,
    queues::{LaneStatus, Obstacle},
    settings::{DEAD_LETTERS_ENABLE, SCHEDULE_TARGET},
    shell,
};

pub(super) fn measure(broker: &Broker) {
    let stalled = |(group, partitions): (Arc<str>, usize)| {
        let name = if shell::is_safe(&group) { shell::quoted(&group) } else { "GROUP".into() };
        let words = format!("ottla config set --group={name} share.retry.backoff.ms=MILLISECONDS");
        Case::new(&group, &format_args!("stalled partitions: {partitions}"))
            .with_command(CommandKind::Client, words)
            .naming(Named::Group(group.to_string()))
    };
    broker.conditions().set(&QUEUE_STALLED, broker.stalled_groups().into_iter().map(stalled).collect());
    let oversized =
        |(topic, what): (Arc<str>, String)| Case::new(&topic, &what).naming(Named::Topic(topic.to_string()));
    broker
        .conditions()
        .set(&QUEUE_OVERSIZED, broker.oversized_records().into_iter().map(oversized).collect());
}

/// Measures the records that wait in the store.
pub(super) async fn measure_waiting(broker: &Broker) {
    let why = match timeout(PATIENCE, broker.lanes()).await {
        Ok(Ok(lanes)) => {
            broker.set_case(&QUEUE_SPACE, little_space(broker, &lanes));
            broker.conditions().set(&DEAD_LETTERS_BLOCKED, blocked(broker, &lanes, true));
            return broker.conditions().set(&SCHEDULE_BLOCKED, blocked(broker, &lanes, false));
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => "timed out".into(),
    };
    for cause in [&QUEUE_SPACE, &DEAD_LETTERS_BLOCKED, &SCHEDULE_BLOCKED] {
        broker.conditions().set_unknown(cause, &format_args!("cannot read the database: {why}"));
    }
}

fn little_space(broker: &Broker, lanes: &[LaneStatus]) -> Option<Case> {
    let (bytes, settings) = (lanes.iter().map(|it| it.summary.disk_bytes()).sum(), broker.settings());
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
fn blocked(broker: &Broker, lanes: &[LaneStatus], has_dead_letters: bool) -> Vec<Case> {
    let creates_topics = has_dead_letters && broker.settings().queues.creates_dead_letter_topics;
    let mut topics = SortedMap::new();
    for LaneStatus { summary, obstacle } in lanes {
        if let Some(obstacle) = obstacle
            && summary.lane.has_dead_letters == has_dead_letters
            && !(creates_topics && *obstacle == Obstacle::Missing)
            && broker.coordinates(&summary.lane.topic)
        {
            topics.entry(&*summary.lane.topic).or_insert((obstacle, 0)).1 += summary.records;
        }
    }
    let case = |(topic, (obstacle, records)): (&str, (&Obstacle, u64))| {
        let detail = format!("{obstacle}; records that wait: {records}");
        Case { argument: (*obstacle == Obstacle::Missing).then(|| topic.into()), ..Case::new(topic, &detail) }
            .with_command(CommandKind::Client, remedy(obstacle, topic, has_dead_letters))
            .naming(Named::Topic(topic.into()))
    };
    topics.into_iter().map(case).collect()
}

fn remedy(obstacle: &Obstacle, topic: &str, has_dead_letters: bool) -> String {
    match (obstacle, has_dead_letters) {
        (Obstacle::Missing, true) => format!("ottla topic create --set {DEAD_LETTERS_ENABLE}=true"),
        (Obstacle::Missing, false) => "ottla topic create".into(),
        (Obstacle::NotEnabled, _) => format!("ottla config set --topic={topic} {DEAD_LETTERS_ENABLE}=true"),
        (Obstacle::Scheduled, _) => format!("ottla config unset --topic={topic} {SCHEDULE_TARGET}"),
        (_, true) => "ottla config set --group=GROUP errors.deadletterqueue.topic.name=TOPIC".into(),
        (_, false) => format!("ottla config set --topic=SOURCE {SCHEDULE_TARGET}=TOPIC"),
    }
}
