//! Queues that are at a limit or deliver nothing, and dead letters or scheduled records that cannot reach their topic.

use std::{collections::BTreeSet, sync::Arc};

use thiserror::Error;

const DEAD_LETTERS_ENABLE: &str = "errors.deadletterqueue.group.enable";

/// The consumer group with the marks of a queue's dead letters has this prefix before the queue's name.
pub const RESEND_GROUP_PREFIX: &str = "ottla-resend.";

/// The queue whose marks a consumer group has. A long list of marks continues in the groups `NAME (part N)`.
pub fn marked_queue(group: &str) -> Option<&str> {
    let name = group.strip_prefix(RESEND_GROUP_PREFIX)?;
    let part = name.strip_suffix(')').and_then(|it| it.rsplit_once(" (part "));
    Some(part.filter(|(_, number)| number.parse::<usize>().is_ok()).map_or(name, |(queue, _)| queue))
}

/// Whether the offsets of a group stand for a consumer. The marks of dead letters do not, so they count in no lag.
pub fn has_lag(group: &str) -> bool {
    !group.starts_with(RESEND_GROUP_PREFIX)
}

/// Why an operator cannot delete or reset a group with the marks of an existing queue.
pub const MARKS_IN_USE: &str = "the group is internal: it notes which dead letters of a queue were retried or discarded, \
    so it cannot be changed while that queue exists";

/// The observations that decide the state of a queue. `None` means unknown.
pub struct QueueObservation {
    pub has_topic: bool,
    /// Whether an operator has paused it.
    pub is_paused: bool,
    /// Whether the broker has paused its retries, because all recent jobs have failed.
    pub is_failing: Option<bool>,
    pub has_workers: Option<bool>,
}

impl QueueObservation {
    /// The state that all interfaces show. `None` if it is unknown.
    pub fn state(&self) -> Option<&'static str> {
        Some(match self {
            Self { has_topic: false, .. } => "no topic",
            Self { is_paused: true, .. } => "paused",
            Self { is_failing: Some(true), .. } => "failing",
            Self { has_workers: Some(false), .. } => "no workers",
            Self { is_failing: Some(false), has_workers: Some(true), .. } => "active",
            _ => return None,
        })
    }
}

/// Lists the other groups that a retry of dead letters reaches. `None` stands for groups whose names are unknown.
pub fn group_names(groups: &BTreeSet<Option<String>>) -> String {
    let unnamed = groups.contains(&None).then_some("groups that cannot be listed");
    Vec::from_iter(groups.iter().flatten().map(String::as_str).chain(unnamed)).join(", ")
}

/// Why a topic cannot take its pending records.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum Obstacle {
    #[error("the topic does not exist")]
    Missing,
    #[error("the topic lacks {DEAD_LETTERS_ENABLE}=true")]
    NotEnabled,
    #[error("the name of the topic must begin with {0} (errors.deadletterqueue.topic.name.prefix)")]
    WrongPrefix(Arc<str>),
    #[error("the topic has a schedule.target itself")]
    Scheduled,
    /// Nobody can write to the topic, or the owner of the route lacks a permission.
    #[error("{0}")]
    ReadOnly(String),
}

/// The observations of a topic that should take dead letters or scheduled records.
pub struct Target {
    /// Why nobody can write to it.
    pub refusal: Option<String>,
    pub has_schedule: bool,
    pub takes_dead_letters: bool,
}

/// `target` is `None` if the topic does not exist. The name of a dead-letter topic must begin with `prefix`.
pub fn obstacle(
    name: &str,
    target: Option<Target>,
    has_dead_letters: bool,
    prefix: &str,
) -> Option<Obstacle> {
    match target {
        _ if has_dead_letters && !name.starts_with(prefix) => Some(Obstacle::WrongPrefix(prefix.into())),
        None => Some(Obstacle::Missing),
        Some(Target { refusal: Some(why), .. }) => Some(Obstacle::ReadOnly(why)),
        Some(Target { has_schedule: true, .. }) => Some(Obstacle::Scheduled),
        Some(Target { takes_dead_letters: false, .. }) if has_dead_letters => Some(Obstacle::NotEnabled),
        Some(_) => None,
    }
}

/// The words after `ottla` that remove an obstacle. The name of a missing topic must follow them. `source` is the group or the topic
/// that the records come from. Both names must be safe for a shell.
pub fn remedy(obstacle: &Obstacle, has_dead_letters: bool, source: &str, target: &str) -> String {
    match (obstacle, has_dead_letters) {
        (Obstacle::Missing, true) => format!("topic create --set {DEAD_LETTERS_ENABLE}=true"),
        (Obstacle::Missing, false) => "topic create".into(),
        (Obstacle::NotEnabled, _) => format!("config set --topic={target} {DEAD_LETTERS_ENABLE}=true"),
        // Removing the target's own schedule would cancel the records that wait in it.
        (_, true) => format!("config set --group={source} errors.deadletterqueue.topic.name=TOPIC"),
        (_, false) => format!("config set --topic={source} schedule.target=TOPIC"),
    }
}
