//! OffsetForLeaderEpoch (23), versions 0 to 4: returns the end offset of a leader epoch (KIP-320).

use std::sync::Arc;

use ottla_engine::rules::{Operation, ResourceKind};
use ottla_protocol::{
    ErrorCode,
    messages::offset_for_leader_epoch::{
        EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
        OffsetForLeaderTopicResult,
    },
};
use ottla_records::LeaderEpoch;
use ottla_storage::Log;

use super::{following::FollowedLogs, leader_epochs::end_with_gap};
use crate::{
    context::{Call, Context},
    permissions::CLUSTER,
    reply::{Reply, RequestError, frame},
};

pub(crate) fn handle(
    context: &Context,
    call: Call,
    request: &OffsetForLeaderEpochRequest,
) -> Result<Reply, RequestError> {
    if !context.is_stand_in() {
        let response = answer(context, &FollowedLogs::default(), request);
        return Ok(Reply::Now(frame(call.correlation_id, call.version, &response)?));
    }
    let context = context.clone();
    let request = request.clone();
    Ok(Reply::Later(Box::pin(async move {
        let named = request
            .topics
            .iter()
            .flat_map(|asked| asked.partitions.iter().map(|it| (&*asked.topic, it.partition)));
        let followed = FollowedLogs::in_zone(&context, named).await;
        frame(call.correlation_id, call.version, &answer(&context, &followed, &request))
    })))
}

fn answer(
    context: &Context,
    followed: &FollowedLogs,
    request: &OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let topics = context.broker().topics();
    // Followers may see every topic.
    let is_broker = context.allows_silently(Operation::ClusterAction, ResourceKind::Cluster, CLUSTER);
    let topics = request.topics.iter().map(|asked| {
        let topic = match is_broker {
            true => Ok(()),
            false => context.check(Operation::Describe, ResourceKind::Topic, &asked.topic),
        }
        .and_then(|()| topics.named(&asked.topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        let partition = |asked: &OffsetForLeaderPartition| {
            let log = topic.and_then(|topic| {
                topic.partition(asked.partition).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
            });
            look_up(context, followed, log, asked)
        };
        OffsetForLeaderTopicResult {
            topic: asked.topic.clone(),
            partitions: asked.partitions.iter().map(partition).collect(),
            ..OffsetForLeaderTopicResult::default()
        }
    });
    OffsetForLeaderEpochResponse { topics: topics.collect(), ..OffsetForLeaderEpochResponse::default() }
}

fn look_up(
    context: &Context,
    followed: &FollowedLogs,
    log: Result<&Arc<dyn Log>, ErrorCode>,
    asked: &OffsetForLeaderPartition,
) -> EpochEndOffset {
    let answer = EpochEndOffset {
        partition: asked.partition,
        leader_epoch: -1,
        end_offset: -1,
        ..EpochEndOffset::default()
    };
    let end = log.and_then(|log| {
        let role = followed.role(context, log, asked.current_leader_epoch)?;
        let end = end_with_gap(log, role.epoch(), LeaderEpoch(asked.leader_epoch));
        role.check(context, log).map(|()| end)
    });
    match end {
        Ok(Some(end)) => EpochEndOffset { leader_epoch: end.epoch.0, end_offset: end.end_offset.0, ..answer },
        Ok(None) => answer,
        Err(error_code) => EpochEndOffset { error_code, ..answer },
    }
}
