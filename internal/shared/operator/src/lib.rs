//! The calls of an operator that Kafka's protocol has no request for, and their answers. This crate does no I/O.
//!
//! The commands and the mirror send a call as JSON, in a tagged field of DescribeCluster. `handlers/operator_calls.rs` of `ottla-kafka`
//! checks its permission, and passes it to the engine. HTTP calls the engine with the same types.
//! The JSON of a call and of its `Result` passes between releases, so it must stay compatible.

mod answers;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use ottla_records::TopicId;
use ottla_security::{CLUSTER, Operation, ResourceKind};
use serde::{Deserialize, Serialize};
use thiserror::Error;

pub use self::answers::*;

/// The most items in the answer to a call.
pub const PAGE_ITEMS_MAX: usize = 1000;
/// The topic with the sessions and retained messages of MQTT.
pub const MQTT_STATE_TOPIC: &str = "__mqtt_state";

/// A call. If its answer has a type of its own, the variant names that type.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OperatorCall {
    /// Ends the connections of a user to the broker that gets the call, and counts them. The call then fails if the cluster
    /// has recently lost a broker, because the user may still be connected there. Answer: [`Disconnected`].
    DisconnectUser(String),
    /// Ends the connections of a user to all brokers. A broker that is out of touch does so when it
    /// returns. Answer: [`EndedLogins`].
    EndLogins(String),
    /// Removes a user with its passwords, Allows, connections and MQTT sessions.
    RemoveUser(String),
    /// Tells whether a first password for this name would take over the Allows of a token or a certificate.
    WouldTakeOver(String),
    /// Ends the MQTT sessions of the removed users.
    EndRemovedSessions,
    /// Lists MQTT sessions. Answer: a [`Page`] of [`MqttSession`].
    Sessions(SessionQuery, Paging),
    /// Describes an MQTT session, with a page of its subscriptions. Answer: a [`Page`] of [`MqttSubscription`].
    Session(SessionName, Paging),
    /// Ends the connection of an MQTT session.
    Kick(SessionName),
    /// Ends an MQTT session, and its connection.
    DeleteSession(SessionName),
    /// Lists the retained messages that match a filter. `#` also matches the topics that begin with `$`.
    /// Answer: a [`Page`] of [`RetainedMessage`].
    Retained(String, Paging),
    /// Removes a retained message, by publishing an empty one.
    RemoveRetained(RetainedName),
    /// Describes the MQTT routes of the broker that gets the call, whether or not it is the active one.
    MqttRoutes,
    /// Lists the conditions of the broker that gets the call.
    Conditions,
    /// Lists the partition and the first offset of each hanging transaction of a topic, where the broker that gets the call leads.
    HangingTransactions(String),
    /// Tells the first offset of each partition of a topic after a retention check, or null where the broker that gets the call does
    /// not lead. The check deletes the records that are older than `kept_since`, or that lie before their partition's offset in `by_size`.
    StartsAfterCheck { topic: String, kept_since: Option<i64>, by_size: Vec<i64> },
    /// Makes the broker that gets the call send an alert, and call its heartbeat's URL. Answer: a list of [`AlertTest`].
    TestAlerts,
    /// Counts the jobs of a share group in each partition. Answer: [`QueueDescription`].
    DescribeQueue(String),
    /// Sends the dead letters of a share group again, in the partitions that this broker leads. The command of release 0.6 uses it.
    /// Answer: [`HandledLetters`].
    ResendLetters(String),
    /// The same for chosen letters, or to discard them. Answer: [`HandledLetters`].
    HandleLetters(String, LetterChoice),
    /// Plans a retry of a share group's dead letters, in the partitions that this broker leads. If the flag is set, it plans a discard.
    /// Answer: [`LetterPlan`].
    PlanLetters(String, bool),
    /// Lists up to this many open dead letters of a share group, in the partitions that this broker leads. Answer: [`LetterList`].
    ListLetters(String, usize),
    /// Counts those of all share groups. Answer: each name with its [`OpenLetters`].
    CountLetters,
    /// Skips the jobs of a share group, in the partitions that this broker leads. Answer: [`Purged`].
    PurgeQueue(String),
    /// Counts the jobs there. Answer: [`PurgePlan`].
    PlanPurge(String),
    /// Skips only the jobs of such plans. Answer: [`Purged`].
    PurgePlanned(String, Vec<Bound>),
    /// Deletes a share group and these topics. Without a list, it only tells what it would do.
    /// Only the group's coordinator acts. Answer: a list of [`QueueTopic`], or null.
    DeleteQueue(String, Option<Vec<String>>),
    /// Lists or cancels scheduled records. Answer: [`ScheduledPage`] or [`Cancelled`].
    Schedule(ScheduleCall),
    /// A step of `ottla storage undelete`.
    Undelete(UndeleteCall),
    /// Lists the gaps that restores have left in these topics.
    OffsetGaps(BTreeSet<String>),
    /// Has the continuous backup copy the records of these topics, for the plan of a deletion. The answer tells whether it has them.
    BackUpTopics(BTreeSet<String>),
    /// Has it copy the changes that have revoked access. The answer is a warning if a restore would undo one, and otherwise null.
    BackUpRevocations,
}

impl OperatorCall {
    /// The permission that it needs first. `None` if its permissions depend on the topics and groups that it finds.
    pub fn permission(&self) -> Option<(Operation, ResourceKind, &str)> {
        let on_cluster = |operation| (operation, ResourceKind::Cluster, CLUSTER);
        let for_letters = |discards| LetterChoice::permission_and_change(discards).0;
        Some(match self {
            Self::Sessions(..) | Self::Session(..) | Self::Conditions => on_cluster(Operation::Describe),
            Self::DisconnectUser(_)
            | Self::EndLogins(_)
            | Self::RemoveUser(_)
            | Self::WouldTakeOver(_)
            | Self::EndRemovedSessions
            | Self::Kick(_)
            | Self::DeleteSession(_)
            | Self::RemoveRetained(_)
            | Self::TestAlerts
            | Self::Undelete(_) => on_cluster(Operation::Alter),
            Self::HangingTransactions(topic) => (Operation::Read, ResourceKind::Topic, topic),
            Self::StartsAfterCheck { topic, .. } => (Operation::Describe, ResourceKind::Topic, topic),
            Self::MqttRoutes => on_cluster(Operation::DescribeConfigs),
            Self::Retained(..) => (Operation::Read, ResourceKind::Topic, MQTT_STATE_TOPIC),
            Self::DescribeQueue(id) | Self::ListLetters(id, _) => {
                (Operation::Describe, ResourceKind::Group, id)
            }
            Self::ResendLetters(id) => (for_letters(false), ResourceKind::Group, id),
            Self::HandleLetters(id, choice) => (for_letters(choice.discards), ResourceKind::Group, id),
            Self::PlanLetters(id, discards) => (for_letters(*discards), ResourceKind::Group, id),
            Self::Schedule(call) => (call.operation(), ResourceKind::Topic, &call.topic),
            Self::CountLetters | Self::OffsetGaps(_) | Self::DeleteQueue(..) => return None,
            // The caller may just have revoked its own permissions.
            Self::BackUpRevocations => return None,
            Self::BackUpTopics(_) => return None,
            Self::PurgeQueue(_) | Self::PlanPurge(_) | Self::PurgePlanned(..) => return None,
        })
    }

    /// Its line in the audit log, and its object. `None` if it only reads, or was refused.
    /// The calls about queues and undeletes have none here, because their handlers write the lines.
    pub fn audit_line<T>(&self, outcome: &Result<T, OperatorError>) -> Option<(String, Vec<String>)> {
        let parts = |name: &SessionName| vec![name.user.clone(), name.client_id.clone()];
        let (change, name) = match self {
            Self::DisconnectUser(user) => ("disconnected a user", vec![user.clone()]),
            Self::EndLogins(user) => ("ended the logins of a user", vec![user.clone()]),
            Self::RemoveUser(user) => ("removed a user", vec![user.clone()]),
            Self::EndRemovedSessions => ("deleted the MQTT sessions of removed users", Vec::new()),
            Self::Kick(name) => ("disconnected an MQTT client", parts(name)),
            Self::DeleteSession(name) => ("deleted an MQTT session", parts(name)),
            Self::RemoveRetained(name) => ("removed a retained message", vec![name.topic.clone()]),
            Self::TestAlerts => ("tested the alerts", Vec::new()),
            _ => return None,
        };
        match outcome {
            Ok(_) => Some((change.into(), name)),
            Err(OperatorError::Unavailable(_)) => Some((format!("may have {change}"), name)),
            Err(OperatorError::Invalid(_) | OperatorError::Refused(_) | OperatorError::NotFound(_)) => None,
        }
    }
}

/// A step of `ottla storage undelete`. The engine answers it in `admin/undelete.rs`. Each call can be repeated.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum UndeleteCall {
    /// Lists the ids of the deleted topics of this name, each with whether it is restored. The latest comes first.
    Deletions(String),
    /// Moves a consumer group back to the first records of a topic. The answer tells whether its members had to join again.
    /// It is null for the broker's own groups that resend dead letters.
    /// The call does not move them.
    RestartGroup { group: String, topic: [u8; 16] },
    /// Lets a consumer group begin at the first record of these partitions, unless it has a valid offset there.
    BeginGroup { group: String, topic: [u8; 16], partitions: Vec<i32> },
    /// The same for a share group. It creates a missing one.
    BeginQueue { group: String, topic: [u8; 16], partitions: Vec<i32> },
    /// Lists the next ranges of offsets that a share group has finished.
    FinishedJobs { group: String, topic: [u8; 16], partition: i32, from: i64 },
    /// Finishes ranges of offsets. The answer tells whether the queue had space for all.
    FinishJobs { group: String, topic: [u8; 16], partition: i32, ranges: Vec<(i64, i64)> },
    /// Lets an ordered topic or a view take copied batches, until the undelete is complete or the broker stops.
    AllowCopies { topic: [u8; 16] },
    /// Lists for each partition the first offset that its schedule has not read.
    SchedulePositions { topic: [u8; 16] },
    /// Gives partitions the offsets at which their schedule will begin.
    BeginSchedule { topic: [u8; 16], positions: Vec<(i32, i64)> },
    /// Reads the next [`WaitingPage`] of a schedule. The answer is null at the end.
    WaitingPage { topic: [u8; 16], after: Option<WaitingCursor> },
    /// Lets the records of a page wait again.
    RestoreWaiting { topic: [u8; 16], piece: WaitingPiece },
    /// Notes that a deleted topic is restored as another. `ends` is the sum of its end offsets at the restore point. The answer is
    /// the number of later offsets.
    Complete { topic: [u8; 16], ends: u64, restored: [u8; 16] },
}

impl UndeleteCall {
    /// The change that it requests, and its object. `None` if it only reads.
    pub fn change(&self) -> Option<(&'static str, String)> {
        match self {
            Self::RestartGroup { group, .. }
            | Self::BeginGroup { group, .. }
            | Self::BeginQueue { group, .. } => Some(("prepared a group for an undelete", group.clone())),
            Self::FinishJobs { group, .. } => Some(("finished restored jobs", group.clone())),
            Self::Complete { topic, .. } => Some(("completed an undelete", TopicId(*topic).to_string())),
            Self::AllowCopies { topic } | Self::BeginSchedule { topic, .. } => {
                Some(("prepared a topic for an undelete", TopicId(*topic).to_string()))
            }
            Self::RestoreWaiting { topic, piece } => {
                piece.is_last.then(|| ("restored scheduled records", TopicId(*topic).to_string()))
            }
            Self::Deletions(_)
            | Self::FinishedJobs { .. }
            | Self::SchedulePositions { .. }
            | Self::WaitingPage { .. } => None,
        }
    }
}

/// Waiting records of a schedule.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct WaitingPage {
    /// The records, as ASCII that only a broker reads.
    pub text: String,
    /// Their number.
    pub records: usize,
    /// The place of the last one.
    pub end: WaitingCursor,
}

/// The place of a record among the waiting records of a schedule.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct WaitingCursor {
    /// The index among the schedule's routes.
    pub route: usize,
    /// In milliseconds since 1970.
    pub due: i64,
    /// The record's number in the database.
    pub number: i64,
}

/// A part of the text of a [`WaitingPage`]. A page can be larger than a call.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct WaitingPiece {
    /// The number of earlier pages.
    pub page: i64,
    /// The number of bytes of the page before this piece.
    pub at: usize,
    pub text: String,
    /// Whether it ends the page.
    pub is_last: bool,
}

/// Selects MQTT sessions. The default selects all.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct SessionQuery {
    /// The exact user.
    pub user: Option<String>,
    /// The exact client id.
    pub client_id: Option<String>,
    /// A part of the client id or the user, in any case.
    pub search: Option<String>,
    /// Whether the client is connected.
    pub connected: Option<bool>,
}

/// The name of an MQTT session. Each user has its own client ids.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SessionName {
    pub user: String,
    pub client_id: String,
}

/// Selects a retained message.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RetainedName {
    pub topic: String,
    /// The field `published` of the message that the caller has seen. The call then refuses to remove another one.
    pub published: Option<i64>,
}

/// Selects a page of a list.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Paging {
    /// The field `next` of the page before.
    pub after: Option<String>,
    /// The most items.
    pub limit: usize,
}

/// A partition of the dead-letter topic, and an offset in it.
pub type LetterPlace = (usize, i64);

/// The id of a partition's log, and the offset after the jobs or letters that a plan covers there.
/// A topic that is created again has other ids.
pub type Bound = (u64, i64);

/// Says which letters a request handles, and how. The default sends all again.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct LetterChoice {
    pub discards: bool,
    /// The partitions and offsets in the dead-letter topic. `None` stands for all open letters.
    pub letters: Option<Vec<LetterPlace>>,
    /// Limits the request to the letters of a plan.
    pub bounds: Option<Vec<Bound>>,
    /// The other groups of a plan. The operator has confirmed that they get the jobs too.
    #[serde(default)]
    pub other_groups: BTreeSet<Option<String>>,
}

impl LetterChoice {
    /// The permission on the group that a retry or a discard needs, and the words for the audit log.
    pub fn permission_and_change(discards: bool) -> (Operation, &'static str) {
        match discards {
            true => (Operation::Delete, "discarded dead letters of a group"),
            false => (Operation::Describe, "sent the dead letters of a group again"),
        }
    }
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ScheduleCall {
    /// Otherwise it lists the records.
    pub cancels: bool,
    /// The topic with the schedule. It need not exist any more.
    pub topic: String,
    pub key: Option<String>,
    pub key_base64: Option<String>,
    /// A cancellation without a key needs this, so that a forgotten key cancels nothing.
    pub all: bool,
    /// The field `next` of the answer before.
    pub after: Option<String>,
    pub limit: Option<usize>,
}

impl ScheduleCall {
    /// The permission that it needs on the topic.
    pub fn operation(&self) -> Operation {
        if self.cancels { Operation::Delete } else { Operation::Read }
    }
}

/// The reasons why a call fails.
#[derive(Clone, Debug, Deserialize, Error, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OperatorError {
    /// The call is wrong, or the broker does not know it.
    #[error("{0}")]
    Invalid(String),
    /// The broker knows the call, but a rule forbids the change. The caller must not make it in another way.
    #[error("{0}")]
    Refused(String),
    /// The user or the session does not exist, or MQTT is off.
    #[error("{0}")]
    NotFound(String),
    /// The same call can succeed later.
    #[error("{0}")]
    Unavailable(String),
}
