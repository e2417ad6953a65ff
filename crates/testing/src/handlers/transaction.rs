//! AddPartitionsToTxn (24), AddOffsetsToTxn (25), EndTxn (26) and TxnOffsetCommit (28), in the versions that clients
//! use with `transaction.version` 1. A fault applies to the whole request.

use ottla_protocol::{
    ErrorCode,
    messages::{
        add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse},
        add_partitions_to_txn::{
            AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
            AddPartitionsToTxnTopicResult,
        },
        end_txn::{EndTxnRequest, EndTxnResponse},
        txn_offset_commit::{
            TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitResponse,
            TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
        },
    },
};

use super::{Call, Done, code};
use crate::{
    groups::{Committed, require},
    state::ClusterState,
};

/// The maximum number of groups in a transaction.
const GROUPS_MAX: usize = 100;

/// Processes a request to the transaction coordinator.
pub(super) fn on_coordinator<T>(
    state: &mut ClusterState,
    call: &Call,
    act: impl FnOnce(&mut ClusterState) -> Result<T, ErrorCode>,
) -> Result<T, ErrorCode> {
    require(state.controller() == Some(call.node), ErrorCode::NOT_COORDINATOR)?;
    call.on_broker(|| act(state))
}

pub(super) fn add_partitions(
    state: &mut ClusterState,
    call: &Call,
    request: AddPartitionsToTxnRequest,
) -> Done<AddPartitionsToTxnResponse> {
    let producer = (request.v3_and_below_producer_id, request.v3_and_below_producer_epoch);
    let mut add = |topic: &str, index| {
        on_coordinator(state, call, |state| {
            let id = state.partition_id(topic, index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
            state.transaction(&request.v3_and_below_transactional_id, producer)?.partitions.insert(id);
            Ok(())
        })
    };
    let topics = request.v3_and_below_topics.into_iter().map(|topic| {
        let partitions =
            topic.partitions.into_iter().map(|partition_index| AddPartitionsToTxnPartitionResult {
                partition_index,
                partition_error_code: code(add(&topic.name, partition_index)),
                ..Default::default()
            });
        AddPartitionsToTxnTopicResult {
            results_by_partition: partitions.collect(),
            name: topic.name,
            ..Default::default()
        }
    });
    Done::Answer(AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: topics.collect(),
        ..Default::default()
    })
}

pub(super) fn add_offsets(
    state: &mut ClusterState,
    call: &Call,
    request: AddOffsetsToTxnRequest,
) -> Done<AddOffsetsToTxnResponse> {
    let added = on_coordinator(state, call, |state| {
        let transaction =
            state.transaction(&request.transactional_id, (request.producer_id, request.producer_epoch))?;
        require(transaction.offsets.len() < GROUPS_MAX, ErrorCode::INVALID_REQUEST)?;
        transaction.offsets.entry(request.group_id.into()).or_default();
        Ok(())
    });
    Done::Answer(AddOffsetsToTxnResponse { error_code: code(added), ..Default::default() })
}

pub(super) fn end(state: &mut ClusterState, call: &Call, request: EndTxnRequest) -> Done<EndTxnResponse> {
    let ended = on_coordinator(state, call, |state| {
        let transaction =
            state.transaction(&request.transactional_id, (request.producer_id, request.producer_epoch))?;
        require(transaction.can_end(request.committed), ErrorCode::INVALID_TXN_STATE)?;
        state.end_transaction(&request.transactional_id, request.committed);
        Ok(())
    });
    Done::Answer(EndTxnResponse { error_code: code(ended), ..Default::default() })
}

pub(super) fn commit_offsets(
    state: &mut ClusterState,
    call: &Call,
    request: TxnOffsetCommitRequest,
) -> Done<TxnOffsetCommitResponse> {
    let mut commit = |topic: &str, partition: &TxnOffsetCommitRequestPartition| {
        let id = state
            .partition_id(topic, partition.partition_index)
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let group = state.coordinated(call.node, &request.group_id)?;
        // Unlike other commits, this one needs no member (KIP-447).
        if request.generation_id >= 0 || !request.member_id.is_empty() {
            group.check_commit(
                &request.member_id,
                request.group_instance_id.as_ref(),
                request.generation_id,
            )?;
        }
        let transaction =
            state.transaction(&request.transactional_id, (request.producer_id, request.producer_epoch))?;
        let pending = transaction.offsets.get_mut(&*request.group_id).ok_or(ErrorCode::INVALID_TXN_STATE)?;
        let offset = partition.committed_offset;
        let leader_epoch = partition.committed_leader_epoch;
        let metadata = partition.committed_metadata.as_deref().unwrap_or("").into();
        pending.insert(id, Committed { offset, leader_epoch, metadata });
        Ok(())
    };
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| TxnOffsetCommitResponsePartition {
            partition_index: it.partition_index,
            error_code: code(call.on_broker(|| commit(&topic.name, it))),
            ..Default::default()
        });
        TxnOffsetCommitResponseTopic {
            name: topic.name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    Done::Answer(TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() })
}
