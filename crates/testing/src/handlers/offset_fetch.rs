//! OffsetFetch (9), versions 1 to 9. Since version 8, a request can name several groups (KIP-709). Older requests are
//! converted to that form. A fault applies to the whole group, unless its filter names a topic or partition.

use std::collections::BTreeSet;

use ottla_protocol::{
    ErrorCode,
    messages::offset_fetch::{
        OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
        OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartition,
        OffsetFetchResponsePartitions, OffsetFetchResponseTopic, OffsetFetchResponseTopics,
    },
};

use super::{Call, Done, code, partitions};
use crate::{faults::Asked, groups::Committed, state::ClusterState};

pub(super) fn asked(request: &OffsetFetchRequest, _: &ClusterState) -> Vec<Asked> {
    let single = single_group(request);
    let topics = request.groups.iter().chain([&single]).flat_map(|group| group.topics.iter().flatten());
    partitions(topics.map(|it| (it.name.as_str(), it.partition_indexes.iter().copied())))
}

pub(super) fn handle(
    state: &mut ClusterState,
    call: &Call,
    request: OffsetFetchRequest,
) -> Done<OffsetFetchResponse> {
    if call.version >= 8 {
        // Repeating a name must not multiply the response.
        let mut seen = BTreeSet::new();
        let groups = request.groups.into_iter().filter(|it| seen.insert(it.group_id.clone()));
        let groups = groups.map(|group| fetch(state, call, group, request.require_stable)).collect();
        return Done::Answer(OffsetFetchResponse { groups, ..Default::default() });
    }
    let group = fetch(state, call, single_group(&request), request.require_stable);
    let partition = |it: OffsetFetchResponsePartitions| OffsetFetchResponsePartition {
        partition_index: it.partition_index,
        committed_offset: it.committed_offset,
        committed_leader_epoch: it.committed_leader_epoch,
        metadata: it.metadata,
        error_code: it.error_code,
        ..Default::default()
    };
    let topics = group.topics.into_iter().map(|it| OffsetFetchResponseTopic {
        name: it.name,
        partitions: it.partitions.into_iter().map(partition).collect(),
        ..Default::default()
    });
    Done::Answer(OffsetFetchResponse {
        error_code: group.error_code,
        topics: topics.collect(),
        ..Default::default()
    })
}

fn single_group(request: &OffsetFetchRequest) -> OffsetFetchRequestGroup {
    let topic = |it: &OffsetFetchRequestTopic| OffsetFetchRequestTopics {
        name: it.name.clone(),
        partition_indexes: it.partition_indexes.clone(),
        ..Default::default()
    };
    let topics = request.topics.as_ref().map(|all| all.iter().map(topic).collect());
    OffsetFetchRequestGroup { group_id: request.group_id.clone(), topics, ..Default::default() }
}

fn fetch(
    state: &mut ClusterState,
    call: &Call,
    request: OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let group_id = request.group_id;
    let checked = call.on_broker(|| {
        let group = &mut state.coordinated(call.node, &group_id)?.consumer;
        match request.member_id.filter(|_| request.member_epoch >= 0 && !group.is_empty()) {
            Some(id) => group.check_epoch(&id, request.member_epoch),
            None => Ok(()),
        }
    });
    // Version 1 has errors only at the partitions.
    if checked.is_err() && call.version > 1 {
        return OffsetFetchResponseGroup { group_id, error_code: code(checked), ..Default::default() };
    }
    let stored =
        |topic: &str, index| state.groups.get(&*group_id)?.offsets.get(&state.partition_id(topic, index)?);
    let all = state.topics.iter().map(|(name, topic)| OffsetFetchRequestTopics {
        name: name.as_str().into(),
        partition_indexes: (0..topic.partitions.len() as i32)
            .filter(|index| stored(name, *index).is_some())
            .collect(),
        ..Default::default()
    });
    let topics =
        request.topics.unwrap_or_else(|| all.filter(|it| !it.partition_indexes.is_empty()).collect());
    let mut seen = BTreeSet::new();
    let topics =
        topics.into_iter().map(|OffsetFetchRequestTopics { name, mut partition_indexes, .. }| {
            partition_indexes.retain(|index| seen.insert((name.clone(), *index)));
            let partitions = partition_indexes.into_iter().map(|partition_index| {
                let error = checked.err().or(call.partition_error(&name, partition_index));
                let is_unstable =
                    require_stable && state.is_offset_pending(&group_id, &name, partition_index);
                let error = error.or(is_unstable.then_some(ErrorCode::UNSTABLE_OFFSET_COMMIT));
                let found = stored(&name, partition_index)
                    .filter(|_| error.is_none())
                    .cloned()
                    .unwrap_or(Committed::NONE);
                OffsetFetchResponsePartitions {
                    partition_index,
                    committed_offset: found.offset,
                    committed_leader_epoch: found.leader_epoch,
                    metadata: Some(found.metadata),
                    error_code: error.unwrap_or(ErrorCode::NONE),
                    ..Default::default()
                }
            });
            OffsetFetchResponseTopics { partitions: partitions.collect(), name, ..Default::default() }
        });
    OffsetFetchResponseGroup { topics: topics.collect(), group_id, ..Default::default() }
}
