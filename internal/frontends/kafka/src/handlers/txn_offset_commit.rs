//! TxnOffsetCommit (28), versions 0 to 6: stores offsets that count when their transaction commits.
//!
//! From version 3 on, the group checks the consumer (KIP-447). Version 5 needs no AddOffsetsToTxn (KIP-890).

use ottla_engine::{
    Topic,
    coordinator::consumer::CommitVia,
    groups::CommitClaim,
    rules::{Operation, ResourceKind},
    transactions::TransactionalOffsets,
};
use ottla_protocol::{
    ErrorCode,
    messages::txn_offset_commit::{
        TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitResponse,
        TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
    },
};
use ottla_records::{LeaderEpoch, Offset, PartitionIndex, ProducerInstance};
use ottla_storage::{OffsetKey, OffsetRow};

use super::{
    offset_commit::{find, fits},
    transactions::Codes,
};
use crate::context::{Call, Context, lacks_partitions};

const CODES: Codes = Codes { fenced_from: i16::MAX, abortable_from: 4 };
/// The first version whose clients retry COORDINATOR_LOAD_IN_PROGRESS (KAFKA-7296).
const LOADING_FROM: i16 = 2;
/// The first version that joins the transaction by itself.
const JOINS_FROM: i16 = 5;
/// The first version that identifies topics by id, and whose clients know the errors of member epochs (KIP-1319).
const BY_ID_FROM: i16 = 6;

pub(crate) async fn answer(
    context: Context,
    call: Call,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let has_unknown = |topics: &_| {
        request.topics.iter().any(|asked| {
            let id = (call.version >= BY_ID_FROM).then_some(asked.topic_id);
            lacks_partitions(topics, &asked.name, id, asked.partitions.iter().map(|it| it.partition_index))
        })
    };
    context.broker().controller().look_for_topics(has_unknown).await;
    let (rows, mut topics) = accept(&context, call, &request);
    if !rows.is_empty()
        && let Err(code) = commit(&context, call, &request, rows).await
    {
        let accepted = topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
            .filter(|it| it.error_code == ErrorCode::NONE);
        accepted.for_each(|partition| partition.error_code = code);
    }
    TxnOffsetCommitResponse { topics, ..Default::default() }
}

/// The offsets that can be committed, and a response with the errors of the others.
fn accept(
    context: &Context,
    call: Call,
    request: &TxnOffsetCommitRequest,
) -> (Vec<OffsetRow>, Vec<TxnOffsetCommitResponseTopic>) {
    let allowed = context
        .check(Operation::Write, ResourceKind::TransactionalId, &request.transactional_id)
        .and_then(|()| context.check(Operation::Read, ResourceKind::Group, &request.group_id));
    let known = context.broker().topics();
    let mut rows = Vec::new();
    let mut topics = Vec::new();
    for asked in &request.topics {
        let topic = allowed.and_then(|()| {
            find(context, &known, &asked.name, (call.version >= BY_ID_FROM).then_some(asked.topic_id))
        });
        let partitions = asked.partitions.iter().map(|partition| {
            let error =
                topic.and_then(|topic| row(context, topic, partition)).map(|row| rows.push(row)).err();
            TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: error.unwrap_or_default(),
                ..Default::default()
            }
        });
        topics.push(TxnOffsetCommitResponseTopic {
            name: asked.name.clone(),
            topic_id: asked.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        });
    }
    (rows, topics)
}

fn row(
    context: &Context,
    topic: &Topic,
    asked: &TxnOffsetCommitRequestPartition,
) -> Result<OffsetRow, ErrorCode> {
    topic.partition(asked.partition_index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let metadata = asked.committed_metadata.as_deref().unwrap_or_default();
    if !fits(metadata, context.broker().settings().offset_metadata_max_bytes as usize) {
        return Err(ErrorCode::OFFSET_METADATA_TOO_LARGE);
    }
    Ok(OffsetRow {
        key: OffsetKey { topic: topic.id, partition: PartitionIndex(asked.partition_index) },
        topic_name: topic.name.clone(),
        offset: Offset(asked.committed_offset),
        leader_epoch: LeaderEpoch(asked.committed_leader_epoch).max(LeaderEpoch::NONE),
        metadata: metadata.to_owned(),
        committed_at: context.broker().clock().wall(),
        expires_at: None,
    })
}

async fn commit(
    context: &Context,
    call: Call,
    request: &TxnOffsetCommitRequest,
    rows: Vec<OffsetRow>,
) -> Result<(), ErrorCode> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::INVALID_GROUP_ID);
    }
    let claim = CommitClaim {
        member_id: request.member_id.as_str().into(),
        instance_id: request.group_instance_id.as_deref().map(Into::into),
        epoch: request.generation_id,
        via: CommitVia::Transaction,
    };
    let offsets = TransactionalOffsets {
        group: request.group_id.as_str().into(),
        claim,
        rows,
        joins: call.version >= JOINS_FROM,
    };
    let groups = (*context.groups).clone();
    let sender = ProducerInstance::new(request.producer_id, request.producer_epoch);
    let committed = context
        .broker()
        .transactions()
        .commit_in_transaction(groups, &request.transactional_id, sender, offsets)
        .await;
    // Producers know fewer codes for this request than consumers know for theirs.
    committed.map_err(|error| match CODES.of(call, error) {
        ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::STALE_MEMBER_EPOCH if call.version < BY_ID_FROM => {
            ErrorCode::ILLEGAL_GENERATION
        }
        ErrorCode::CONCURRENT_TRANSACTIONS => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS if call.version < LOADING_FROM => {
            ErrorCode::COORDINATOR_NOT_AVAILABLE
        }
        code => code,
    })
}
