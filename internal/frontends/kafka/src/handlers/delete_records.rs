//! DeleteRecords (21), versions 0 to 2: deletes the oldest records of partitions (KIP-107).

use std::sync::Arc;

use ottla_engine::{
    Topic, Topics, Trim, TrimError, TrimFailure, delete_records,
    rules::{Operation, ResourceKind},
};
use ottla_protocol::{
    EncodeError, ErrorCode,
    messages::delete_records::{
        DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
        DeleteRecordsTopicResult,
    },
};
use ottla_records::Offset;

use super::count;
use crate::{
    context::{Call, Context},
    errors,
    reply::{Frame, Reply, frame},
};

/// Deletes everything up to the high watermark.
const HIGH_WATERMARK: i64 = -1;

pub(crate) fn handle(context: &Context, call: Call, request: DeleteRecordsRequest) -> Reply {
    let context = context.clone();
    Reply::Later(Box::pin(answer(context, call, request)))
}

async fn answer(context: Context, call: Call, request: DeleteRecordsRequest) -> Result<Frame, EncodeError> {
    // Another broker may just have protected a topic. Clients try again after this error.
    let caught_up =
        context.broker().controller().catch_up().await.map_err(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER);
    let topics = context.broker().topics();
    let times = count(request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| (&*topic.name, partition.partition_index))
    }));
    let mut checked = Vec::new();
    for asked in &request.topics {
        let topic = context
            .check(Operation::Delete, ResourceKind::Topic, &asked.name)
            .and(caught_up)
            .and_then(|()| topics.named(&asked.name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        for partition in &asked.partitions {
            let is_repeated = times.get(&(&*asked.name, partition.partition_index)).is_some_and(|it| *it > 1);
            checked.push(match topic {
                Ok(_) if is_repeated => Err(ErrorCode::INVALID_REQUEST),
                Ok(topic) => check(&context, &topics, topic, partition),
                Err(error) => Err(error),
            });
        }
    }
    let trims = Vec::from_iter(checked.iter().flatten().cloned());
    let mut deleted =
        delete_records(context.broker().controller(), &context.requester(), &trims).await.into_iter();
    let mut outcomes = checked.into_iter().map(|trim| {
        trim?;
        deleted.next().expect("each trim has a result").map_err(|failure| match failure {
            TrimFailure::StaysInView(_) | TrimFailure::NoRestorePoint(_) => ErrorCode::POLICY_VIOLATION,
            TrimFailure::Storage(error) => errors::append(&error),
        })
    });
    let mut answers = Vec::with_capacity(request.topics.len());
    for asked in &request.topics {
        let mut partitions = Vec::with_capacity(asked.partitions.len());
        for (partition, deleted) in asked.partitions.iter().zip(&mut outcomes) {
            partitions.push(DeleteRecordsPartitionResult {
                partition_index: partition.partition_index,
                low_watermark: deleted.map_or(-1, |Offset(log_start)| log_start),
                error_code: deleted.err().unwrap_or(ErrorCode::NONE),
                ..DeleteRecordsPartitionResult::default()
            });
        }
        if partitions.iter().any(|partition| partition.error_code.is_none()) {
            context.audit_change("deleted records of a topic", &asked.name);
        }
        answers.push(DeleteRecordsTopicResult {
            name: asked.name.clone(),
            partitions,
            ..DeleteRecordsTopicResult::default()
        });
    }
    let response = DeleteRecordsResponse { topics: answers, ..DeleteRecordsResponse::default() };
    frame(call.correlation_id, call.version, &response)
}

/// Checks what a client wants to delete.
fn check(
    context: &Context,
    topics: &Topics,
    topic: &Arc<Topic>,
    asked: &DeleteRecordsPartition,
) -> Result<Trim, ErrorCode> {
    let log = topic.partition(asked.partition_index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    topics.check_trimmable(topic).map_err(|error| match error {
        TrimError::Internal => ErrorCode::INVALID_TOPIC_EXCEPTION,
        TrimError::OnlyCompacted | TrimError::Protected(_) => ErrorCode::POLICY_VIOLATION,
    })?;
    let broker = context.broker();
    let before = (asked.offset != HIGH_WATERMARK).then_some(Offset(asked.offset));
    // Otherwise, the leader checks the offset.
    if !context.stands_in(log) {
        let high_watermark = log.bounds().high_watermark;
        if high_watermark < Offset::ZERO || !broker.ownership().leads(log) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        } else if before.is_some_and(|it| !(Offset::ZERO..=high_watermark).contains(&it)) {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
    }
    Ok(Trim { topic: topic.clone(), log: log.clone(), before })
}
