//! The calls of `ottla storage undelete`. They change groups that have members, which no request of Kafka can do.
//! `docs/internals/mirror.md` explains the command.

use std::{fmt::Display, sync::Arc};

use ottla_coordinator::classic::Refusal;
use ottla_records::{LeaderEpoch, Offset, TopicId};
use ottla_storage::{OffsetRow, ShareKey};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    Broker, Topic,
    broker::operator::OperatorError,
    groups::{GroupError, Groups},
    metadata::internal_topics::RESEND_GROUP_PREFIX,
    topics::losses,
};

/// A call. Its JSON is a part of the protocol between the command line and the broker. Each call can be repeated.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UndeleteCall {
    /// Lists the ids of the deleted topics of this name, each with whether it is restored. The latest comes first.
    Deletions(String),
    /// Moves a consumer group back to the first records of a topic. The answer tells whether its members had to join again.
    /// It is null for a group of the broker, which stays where it is.
    RestartGroup { group: String, topic: [u8; 16] },
    /// Lets a consumer group begin at the first record of these partitions, unless it has a valid offset there.
    BeginGroup { group: String, topic: [u8; 16], partitions: Vec<i32> },
    /// The same for a share group. It creates a missing one.
    BeginQueue { group: String, topic: [u8; 16], partitions: Vec<i32> },
    /// Lists the next ranges of offsets that a share group has finished.
    FinishedJobs { group: String, topic: [u8; 16], partition: i32, from: i64 },
    /// Finishes ranges of offsets. The answer tells whether the queue had space for all.
    FinishJobs { group: String, topic: [u8; 16], partition: i32, ranges: Vec<(i64, i64)> },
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
            Self::Deletions(_) | Self::FinishedJobs { .. } => None,
        }
    }
}

/// The caller must check that the user may alter the cluster.
pub async fn answer(broker: &Broker, groups: &Groups, call: UndeleteCall) -> Result<Value, OperatorError> {
    if broker.capabilities().moves_shards {
        return Err(OperatorError::Invalid("only a single broker knows this command".into()));
    }
    let find = |id| {
        let topic = broker.topics().with_id(TopicId(id)).filter(|it| !it.is_internal).cloned();
        topic.ok_or_else(|| OperatorError::NotFound("the topic is deleted".into()))
    };
    match call {
        UndeleteCall::Deletions(name) => {
            let contents = broker.env().consumer_history.contents();
            let namesakes = contents.deleted_topics.iter().rev().filter(|it| it.name == name);
            return Ok(json!(Vec::from_iter(namesakes.map(|it| (it.id, it.is_restored)))));
        }
        // These offsets mark the dead letters that are handled. A letter that lost its mark would be retried twice.
        UndeleteCall::RestartGroup { group, .. } if group.starts_with(RESEND_GROUP_PREFIX) => {}
        UndeleteCall::RestartGroup { group, topic } => {
            let topic = find(topic)?;
            let rows = (0..)
                .zip(&topic.partitions)
                .map(|(number, log)| row(broker, &topic, number, log.bounds().log_start));
            let had_members = groups.restart_at(&group, rows.collect()).await;
            return Ok(json!(had_members.map_err(unavailable)?));
        }
        UndeleteCall::BeginGroup { group, topic, partitions } => {
            begin_group(broker, groups, &group, &*find(topic)?, &partitions).await.map_err(unavailable)?;
        }
        UndeleteCall::BeginQueue { group, topic, partitions } => {
            let topic = find(topic)?;
            let group = Arc::<str>::from(group);
            match groups.reset_share_offsets(&group, Vec::new()).await {
                Ok(()) | Err(GroupError::Classic(Refusal::NonEmptyGroup)) => {}
                Err(error) => return Err(unavailable(error)),
            }
            for partition in partitions {
                broker.queues().begin_at_start(&group, &topic, partition).await.map_err(unavailable)?;
            }
        }
        UndeleteCall::FinishedJobs { group, topic, partition, from } => {
            let key = ShareKey { group: group.into(), partition: find(topic)?.offset_key(partition) };
            let ranges = broker.queues().finished_jobs(&key, from).await.map_err(unavailable)?;
            return Ok(json!(Vec::from_iter(ranges.into_iter().map(|it| (it.start, it.end)))));
        }
        UndeleteCall::FinishJobs { group, topic, partition, ranges } => {
            let topic = find(topic)?;
            let group = Arc::<str>::from(group);
            let finished = broker.queues().finish_jobs(&group, &topic, partition, &ranges).await;
            return Ok(json!(finished.map_err(unavailable)?));
        }
        UndeleteCall::Complete { topic, ends, restored } => {
            let topics = broker.topics();
            let restored = find(restored)?;
            let lost = losses::note_restored(broker.env(), &topics, (TopicId(topic), ends), &restored).await;
            return Ok(json!(lost.map_err(unavailable)?));
        }
    }
    Ok(Value::Null)
}

/// A member may commit between the read and the write. Its group then reads some records again, and skips none.
async fn begin_group(
    broker: &Broker,
    groups: &Groups,
    group: &str,
    topic: &Topic,
    partitions: &[i32],
) -> Result<(), GroupError> {
    let mut rows = Vec::new();
    for &partition in partitions {
        let Some(log) = topic.partition(partition) else { continue };
        let key = topic.offset_key(partition);
        let present = groups.fetch_offsets(group, None, vec![key]).await?.pop();
        let bounds = log.bounds();
        // A member can commit the position that it had in the deleted topic.
        if present.is_none_or(|it| it.offset > bounds.high_watermark || it.offset.0 < 0) {
            rows.push(row(broker, topic, partition, bounds.log_start));
        }
    }
    if rows.is_empty() { Ok(()) } else { groups.commit_despite_members(group, rows).await }
}

fn row(broker: &Broker, topic: &Topic, partition: i32, offset: Offset) -> OffsetRow {
    OffsetRow {
        key: topic.offset_key(partition),
        topic_name: topic.name.clone(),
        offset,
        leader_epoch: LeaderEpoch::NONE,
        metadata: String::new(),
        committed_at: broker.clock().wall(),
        expires_at: None,
    }
}

fn unavailable(error: impl Display) -> OperatorError {
    OperatorError::Unavailable(error.to_string())
}
