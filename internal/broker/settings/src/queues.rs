//! The broker's limits for share groups, dead letters and schedules.

use std::sync::Arc;

use crate::value::{Value, Values};

/// The topic setting that lets a topic take dead letters.
pub const DEAD_LETTERS_ENABLE: &str = "errors.deadletterqueue.group.enable";
/// The group setting that names the topic for its dead letters.
pub const DEAD_LETTERS_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The topic setting that names the group for which the broker has created a dead-letter topic.
pub const LETTER_GROUP: &str = "errors.deadletterqueue.source.group";
/// The topic setting that lists the topics whose jobs are in such a topic.
pub const LETTER_SOURCES: &str = "errors.deadletterqueue.source.topics";
/// The broker setting that limits the number of such topics.
pub const LETTER_TOPICS_MAX: &str = "queue.max.dead.letter.topics";
/// The topic setting that makes a topic pass its records on when they are due.
pub const SCHEDULE_TARGET: &str = "schedule.target";
/// The topic setting that gives a scheduled record the same partition in the target.
pub const SCHEDULE_KEEP_PARTITION: &str = "schedule.keep.partition";
/// The topic setting that makes retention keep the records that a share group has not finished.
pub const WAIT_FOR_QUEUES: &str = "retention.wait.for.queues";
/// The topic setting that makes retention keep the records that the named groups have not read.
pub const WAIT_FOR_GROUPS: &str = "retention.wait.for.groups";
/// The setting of a share group that keeps all jobs from its workers.
pub const DELIVERY_PAUSED: &str = "share.delivery.paused";

/// The broker's settings for all queues.
#[derive(Clone, Debug, PartialEq)]
pub struct QueueLimits {
    pub sessions_max: usize,
    pub waiting_bytes_max: u64,
    pub dead_letter_prefix: Arc<str>,
    pub creates_dead_letter_topics: bool,
    pub letter_topics_max: usize,
}

impl QueueLimits {
    pub(crate) fn of(values: &impl Values) -> Self {
        Self {
            sessions_max: values.number("group.share.max.share.sessions"),
            waiting_bytes_max: values.number("queue.waiting.bytes"),
            dead_letter_prefix: text(values, "errors.deadletterqueue.topic.name.prefix").unwrap_or_default(),
            creates_dead_letter_topics: values.boolean("errors.deadletterqueue.auto.create.topics.enable"),
            letter_topics_max: values.number(LETTER_TOPICS_MAX),
        }
    }

    /// Whether the operator gets a warning. `waiting_bytes` is the total of all scheduled records and dead letters.
    pub fn is_space_almost_full(&self, waiting_bytes: u64) -> bool {
        waiting_bytes > self.waiting_bytes_max / 10 * 9
    }
}

/// `None` if it is empty.
pub(crate) fn text(values: &impl Values, name: &'static str) -> Option<Arc<str>> {
    match values.value(name) {
        Some(Value::Text(text)) if !text.is_empty() => Some(text.into()),
        _ => None,
    }
}
