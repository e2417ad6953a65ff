//! Requests that are refused as a whole. The broker does not get them.

use ottla_protocol::{
    ErrorCode, RequestFrame,
    messages::{
        add_offsets_to_txn::AddOffsetsToTxnResponse,
        consumer_group_heartbeat::ConsumerGroupHeartbeatResponse,
        delete_topics::{DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse},
        end_txn::EndTxnResponse,
        find_coordinator::{Coordinator, FindCoordinatorRequest, FindCoordinatorResponse},
        heartbeat::HeartbeatResponse,
        init_producer_id::InitProducerIdResponse,
        join_group::{JoinGroupRequest, JoinGroupResponse},
        leave_group::LeaveGroupResponse,
        offset_fetch::{
            OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchResponse,
            OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
        },
        sync_group::SyncGroupResponse,
    },
};

use crate::plan::{Plan, Unreadable};

type Planned = Result<Plan, Unreadable>;

pub(super) fn offset_fetch(frame: &RequestFrame, error_code: ErrorCode) -> Planned {
    let request = frame.request::<OffsetFetchRequest>()?;
    let partition = |partition_index| OffsetFetchResponsePartition {
        partition_index,
        committed_offset: -1,
        error_code,
        ..Default::default()
    };
    let topic = |asked: OffsetFetchRequestTopic| OffsetFetchResponseTopic {
        name: asked.name,
        partitions: asked.partition_indexes.into_iter().map(partition).collect(),
        ..Default::default()
    };
    let group = |asked: OffsetFetchRequestGroup| OffsetFetchResponseGroup {
        group_id: asked.group_id,
        error_code,
        ..Default::default()
    };
    let mut response = OffsetFetchResponse::default();
    match frame.header.api_version {
        ..2 => response.topics = request.topics.into_iter().flatten().map(topic).collect(),
        2..8 => response.error_code = error_code,
        8.. => response.groups = request.groups.into_iter().map(group).collect(),
    }
    Plan::respond(&frame.header, &response)
}

pub(super) fn find_coordinator(frame: &RequestFrame, error_code: ErrorCode) -> Planned {
    let keys = frame.request::<FindCoordinatorRequest>()?.coordinator_keys;
    let coordinator = |key| Coordinator { key, node_id: -1, port: -1, error_code, ..Default::default() };
    let response = if frame.header.api_version < 4 {
        FindCoordinatorResponse { error_code, node_id: -1, port: -1, ..Default::default() }
    } else {
        FindCoordinatorResponse {
            coordinators: keys.into_iter().map(coordinator).collect(),
            ..Default::default()
        }
    };
    Plan::respond(&frame.header, &response)
}

pub(super) fn join_group(frame: &RequestFrame, error_code: ErrorCode) -> Planned {
    let member_id = frame.request::<JoinGroupRequest>()?.member_id;
    Plan::respond(&frame.header, &JoinGroupResponse { error_code, member_id, ..Default::default() })
}

pub(super) fn sync_group(frame: &RequestFrame, error_code: ErrorCode) -> Planned {
    Plan::respond(&frame.header, &SyncGroupResponse { error_code, ..Default::default() })
}

pub(super) fn heartbeat(frame: &RequestFrame, error_code: ErrorCode) -> Planned {
    Plan::respond(&frame.header, &HeartbeatResponse { error_code, ..Default::default() })
}

pub(super) fn leave_group(frame: &RequestFrame, error_code: ErrorCode) -> Planned {
    Plan::respond(&frame.header, &LeaveGroupResponse { error_code, ..Default::default() })
}

pub(super) fn consumer_group_heartbeat(frame: &RequestFrame, error_code: ErrorCode) -> Planned {
    Plan::respond(&frame.header, &ConsumerGroupHeartbeatResponse { error_code, ..Default::default() })
}

pub(super) fn init_producer_id(frame: &RequestFrame, error_code: ErrorCode) -> Planned {
    Plan::respond(
        &frame.header,
        &InitProducerIdResponse { error_code, producer_epoch: -1, ..Default::default() },
    )
}

pub(super) fn add_offsets_to_txn(frame: &RequestFrame, error_code: ErrorCode) -> Planned {
    Plan::respond(&frame.header, &AddOffsetsToTxnResponse { error_code, ..Default::default() })
}

pub(super) fn end_txn(frame: &RequestFrame, error_code: ErrorCode) -> Planned {
    Plan::respond(&frame.header, &EndTxnResponse { error_code, ..Default::default() })
}

pub(super) fn delete_topics(frame: &RequestFrame, error_code: ErrorCode) -> Planned {
    let request = frame.request::<DeleteTopicsRequest>()?;
    let named = request.topic_names.into_iter().map(|name| (Some(name), Default::default()));
    let topics = named.chain(request.topics.into_iter().map(|topic| (topic.name, topic.topic_id)));
    let result = |(name, topic_id)| DeletableTopicResult { name, topic_id, error_code, ..Default::default() };
    Plan::respond(
        &frame.header,
        &DeleteTopicsResponse { responses: topics.map(result).collect(), ..Default::default() },
    )
}
