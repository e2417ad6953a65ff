//! Answers the calls of `ottla storage undelete`. They do what no request of Kafka can, such as changing a group that has members.
//! `docs/internals/mirror.md` explains the command.

use std::{fmt::Display, sync::Arc};

use ottla_coordinator::classic::Refusal;
use ottla_operator::{OperatorError, UndeleteCall};
use ottla_records::{LeaderEpoch, Offset, TopicId};
use ottla_storage::{OffsetRow, ShareKey};
use serde_json::{Value, json};

use crate::{
    Broker, Topic,
    groups::{GroupError, Groups},
    metadata::internal_topics::RESEND_GROUP_PREFIX,
    topics::losses,
};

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
        UndeleteCall::AllowCopies { topic } => {
            let id = find(topic)?.id;
            let topics = broker.topics();
            let mut undeleting = broker.writer().undeleting.lock();
            undeleting.retain(|it| *it != id && topics.with_id(*it).is_some());
            undeleting.push(id);
        }
        UndeleteCall::SchedulePositions { topic } => {
            let positions = broker.delivery().schedule_positions(&*find(topic)?).await?;
            return Ok(json!(positions));
        }
        UndeleteCall::BeginSchedule { topic, positions } => {
            broker.delivery().begin_schedule(&*find(topic)?, &positions).await?;
        }
        UndeleteCall::WaitingPage { topic, after } => {
            let page = broker.delivery().waiting_page(&*find(topic)?, after).await?;
            return Ok(json!(page));
        }
        UndeleteCall::RestoreWaiting { topic, piece } => {
            broker.delivery().restore_waiting(&*find(topic)?, &piece).await?;
        }
        UndeleteCall::Complete { topic, ends, restored } => {
            let topics = broker.topics();
            let restored = find(restored)?;
            broker.writer().undeleting.lock().retain(|it| *it != restored.id);
            // The copied batches have made it a target, but no mirror will continue there.
            broker.controller().take_over_from_mirror(restored.id).await.map_err(unavailable)?;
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
