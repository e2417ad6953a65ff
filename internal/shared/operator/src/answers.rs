//! The answers to the calls. Each [`OperatorCall`](crate::OperatorCall) names its own.

use std::{collections::BTreeSet, sync::Arc};

use ottla_coordinator::share::Counts;
use ottla_records::{TimestampMs, TopicId};
use serde::{Deserialize, Serialize};

use crate::Bound;

#[derive(Deserialize, Serialize)]
pub struct Disconnected {
    pub connections: usize,
}

#[derive(Deserialize, Serialize)]
pub struct EndedLogins {
    /// A broker that needs [`DisconnectUser`](crate::OperatorCall::DisconnectUser) instead.
    pub older_broker: Option<i32>,
}

/// The outcome for one URL.
#[derive(Deserialize, Serialize)]
pub struct AlertTest {
    pub setting: String,
    pub error: Option<String>,
    /// About the other settings of alerts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Deserialize, Serialize)]
pub struct Page<T> {
    pub items: Vec<T>,
    pub next: Option<String>,
}

#[derive(Deserialize, Serialize)]
pub struct MqttSession {
    pub client_id: String,
    pub user: String,
    pub connected: bool,
    pub since: Option<i64>,
    pub address: Option<String>,
    pub version: Option<String>,
    pub subscriptions: usize,
    pub backlog: u64,
    pub expires: Option<i64>,
}

#[derive(Deserialize, Serialize)]
pub struct MqttSubscription {
    pub filter: String,
    pub qos: u8,
    pub no_local: bool,
    pub retain_as_published: bool,
    pub identifier: Option<u32>,
}

#[derive(Deserialize, Serialize)]
pub struct RetainedMessage {
    pub topic: String,
    pub qos: u8,
    pub bytes: usize,
    pub expires: Option<i64>,
    pub encoding: String,
    pub payload: String,
    pub published: Option<i64>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub struct QueueDescription {
    pub partitions: Vec<QueuePartition>,
    pub is_complete: bool,
    /// Whether the broker has paused the retries.
    pub is_paused: bool,
    /// Only while the retries are paused, and only for a user who may read the job's topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<LastError>,
    pub is_paused_by_operator: bool,
    pub has_http_workers: bool,
    pub dead_letter_topic: Option<Arc<str>>,
    /// The dead-letter topic that the group's settings name.
    pub named_letter_topic: Option<Arc<str>>,
    /// The dead-letter topic that the broker has created for the group.
    pub default_letter_topic: Option<Arc<str>>,
}

/// The last error that a worker has reported for a job of a queue.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct LastError {
    pub time: i64,
    pub error: String,
}

#[derive(Deserialize, Serialize)]
pub struct QueuePartition {
    pub topic: Arc<str>,
    pub partition: i32,
    pub unfinished: Option<i64>,
    pub running: Option<i64>,
    pub in_backoff: Option<i64>,
    #[serde(flatten)]
    pub outcomes: Option<Counts>,
}

/// The open letters of a queue in some partitions of its dead-letter topic.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub struct OpenLetters {
    pub letters: u64,
    /// How many partitions are counted to their end, and how many there are.
    pub counted_partitions: usize,
    pub partitions: usize,
    /// The time of the newest letter.
    #[serde(skip)]
    pub newest: Option<TimestampMs>,
    /// Whether a partition of this broker is not counted to its end.
    #[serde(skip)]
    pub is_partial: bool,
}

impl OpenLetters {
    /// Adds the part of another broker.
    pub fn add(&mut self, other: Self) {
        self.letters = self.letters.saturating_add(other.letters);
        self.counted_partitions = self.counted_partitions.saturating_add(other.counted_partitions);
        self.partitions = self.partitions.max(other.partitions);
    }

    /// `None` unless all partitions are counted.
    pub fn total(&self) -> Option<u64> {
        (self.counted_partitions == self.partitions).then_some(self.letters)
    }
}

/// The plan that the operator confirms before a retry or a discard, for the partitions that this broker leads.
#[derive(Deserialize, Serialize)]
pub struct LetterPlan {
    /// The open letters within the bounds.
    pub open: OpenLetters,
    /// Whether the deadline has ended the count.
    pub is_partial: bool,
    pub bounds: Vec<Bound>,
    /// The other groups that a retry reaches. `None` stands for groups that the plan cannot name.
    pub other_groups: BTreeSet<Option<String>>,
}

#[derive(Deserialize, Serialize)]
pub struct HandledLetters {
    /// The number of partitions of the dead-letter topic, those that the broker leads, and the records in them.
    pub partitions: usize,
    pub led: Vec<usize>,
    pub records: usize,
    pub sent: usize,
    pub discarded: usize,
    pub skipped: usize,
    pub more: bool,
    /// Whether the error names other groups that the call has not confirmed. Release 0.6 sends none.
    #[serde(default)]
    pub is_unconfirmed: bool,
    pub error: Option<String>,
}

#[derive(Default, Deserialize, Serialize)]
pub struct LetterList {
    /// The number of partitions of the dead-letter topic, and of those that the broker leads.
    pub partitions: usize,
    pub led: usize,
    pub letters: Vec<Letter>,
    pub more: bool,
}

/// A letter in a dead-letter topic.
#[derive(Deserialize, Serialize)]
pub struct Letter {
    pub partition: usize,
    pub offset: i64,
    pub time: i64,
    pub source: LetterSource,
    pub deliveries: Option<u16>,
    pub reason: Option<String>,
    pub error: Option<String>,
    pub output: Option<String>,
    /// Whether it has the key, the value and the headers of its job.
    pub has_copy: bool,
    pub preview: Option<String>,
    /// The bytes of the preview, if they are not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview_base64: Option<String>,
    /// The id of the job's topic, and the job's timestamp. They identify the job of a letter without a copy.
    #[serde(skip)]
    pub source_id: Option<TopicId>,
    #[serde(skip)]
    pub job_time: Option<TimestampMs>,
}

#[derive(Deserialize, Serialize)]
pub struct LetterSource {
    pub topic: String,
    pub partition: usize,
    pub offset: i64,
}

/// The jobs in the partitions of one broker, or of several.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct PurgePlan {
    /// The unfinished jobs within the bounds, or an upper limit.
    pub jobs: u64,
    pub bounds: Vec<Bound>,
    /// How many partitions the queue has.
    pub partitions: usize,
}

/// The result of one broker, or of several.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Purged {
    pub jobs: u64,
    /// How many partitions are purged, and how many the queue has.
    pub purged_partitions: usize,
    pub partitions: usize,
}

/// A topic of a queue.
#[derive(Debug, Deserialize, Serialize)]
pub struct QueueTopic {
    pub topic: Arc<str>,
    /// Why the topic stays. `None` if it goes with the queue.
    pub kept_because: Option<String>,
}

#[derive(Deserialize, Serialize)]
pub struct ScheduledPage {
    pub items: Vec<ScheduledRecord>,
    pub waiting: u64,
    pub incomplete: Option<String>,
    pub next: Option<String>,
}

#[derive(Deserialize, Serialize)]
pub struct ScheduledRecord {
    pub due: i64,
    pub target: Option<Arc<str>>,
    pub partition: Option<i32>,
    pub key: Option<String>,
    pub key_base64: Option<String>,
    pub preview: Option<String>,
}

#[derive(Deserialize, Serialize)]
pub struct Cancelled {
    pub cancelled: u64,
    pub next: Option<String>,
}
