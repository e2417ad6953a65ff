//! OffsetCommit (8), versions 2 to 9. Offsets never expire.

use ottla_protocol::{
    ErrorCode,
    messages::offset_commit::{
        OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitResponse,
        OffsetCommitResponsePartition, OffsetCommitResponseTopic,
    },
};

use super::{Call, Done, code, partitions};
use crate::{
    faults::Asked,
    groups::{Committed, require},
    state::ClusterState,
};

/// Kafka's default for `offset.metadata.max.bytes`.
const METADATA_BYTES_MAX: usize = 4096;

pub(super) fn asked(request: &OffsetCommitRequest, _: &ClusterState) -> Vec<Asked> {
    partitions(
        request.topics.iter().map(|it| (it.name.as_str(), it.partitions.iter().map(|it| it.partition_index))),
    )
}

pub(super) fn handle(
    state: &mut ClusterState,
    call: &Call,
    request: OffsetCommitRequest,
) -> Done<OffsetCommitResponse> {
    let mut commit = |topic: &str, partition: &OffsetCommitRequestPartition| {
        let id = state
            .partition_id(topic, partition.partition_index)
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let group = state.coordinated(call.node, &request.group_id)?;
        group.check_commit(
            &request.member_id,
            request.group_instance_id.as_ref(),
            request.generation_id_or_member_epoch,
        )?;
        let metadata = partition.committed_metadata.as_deref().unwrap_or("");
        require(metadata.len() <= METADATA_BYTES_MAX, ErrorCode::OFFSET_METADATA_TOO_LARGE)?;
        let offset = partition.committed_offset;
        let leader_epoch = partition.committed_leader_epoch;
        group.offsets.insert(id, Committed { offset, leader_epoch, metadata: metadata.into() });
        Ok(())
    };
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| OffsetCommitResponsePartition {
            partition_index: it.partition_index,
            error_code: code(call.on_partition(&topic.name, it.partition_index, || commit(&topic.name, it))),
            ..Default::default()
        });
        OffsetCommitResponseTopic {
            name: topic.name.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    Done::Answer(OffsetCommitResponse { topics: topics.collect(), ..Default::default() })
}
