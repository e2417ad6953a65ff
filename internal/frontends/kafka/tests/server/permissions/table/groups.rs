//! The permissions for the requests about groups and their offsets.

use ottla_engine::rules::{
    Operation::{ClusterAction, Delete, Describe, Read},
    ResourceKind::{Cluster, Group, Topic, TransactionalId},
};
use ottla_protocol::{
    ApiKey, Str,
    messages::{
        consumer_group_describe::ConsumerGroupDescribeRequest,
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
        delete_groups::DeleteGroupsRequest,
        describe_groups::DescribeGroupsRequest,
        find_coordinator::FindCoordinatorRequest,
        heartbeat::HeartbeatRequest,
        join_group::JoinGroupRequest,
        leave_group::{LeaveGroupRequest, MemberIdentity},
        list_groups::ListGroupsRequest,
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_delete::{OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
        offset_fetch::{
            OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
        },
        streams_group_describe::StreamsGroupDescribeRequest,
        sync_group::SyncGroupRequest,
    },
};

use super::{LEFT_OUT, NO_CLUSTER_PERMISSION, NO_GROUP_PERMISSION, NO_ID_PERMISSION, NO_TOPIC_PERMISSION};
use crate::{
    permissions::{Answer, Asking, CLUSTER, Entry, GROUP, TOPIC},
    streams_groups,
};

pub(super) const ENTRIES: &[Entry] = &[
    Entry {
        api: ApiKey::OFFSET_COMMIT,
        from: 0,
        needs: &[((Read, Group, GROUP), NO_GROUP_PERMISSION), ((Read, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| {
            let (name, topic_id) = it.topic_from(10);
            let partitions = vec![OffsetCommitRequestPartition::default()];
            let topic = OffsetCommitRequestTopic {
                name,
                topic_id,
                partitions,
                ..OffsetCommitRequestTopic::default()
            };
            let group_id = it.group.into();
            let request =
                OffsetCommitRequest { group_id, topics: vec![topic], ..OffsetCommitRequest::default() };
            Some(it.call(&request).topics[0].partitions[0].error_code)
        },
    },
    Entry {
        api: ApiKey::OFFSET_FETCH,
        from: 0,
        needs: &[
            ((Describe, Group, GROUP), NO_GROUP_PERMISSION),
            ((Describe, Topic, TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| fetch_offsets(it, true),
    },
    Entry {
        api: ApiKey::OFFSET_FETCH,
        from: 2,
        needs: &[((Describe, Group, GROUP), NO_GROUP_PERMISSION), ((Describe, Topic, TOPIC), LEFT_OUT)],
        ask: |it| fetch_offsets(it, false),
    },
    Entry {
        api: ApiKey::FIND_COORDINATOR,
        from: 0,
        needs: &[((Describe, Group, GROUP), NO_GROUP_PERMISSION)],
        ask: |it| find_coordinator(it, 0, it.group.into()),
    },
    Entry {
        api: ApiKey::FIND_COORDINATOR,
        from: 1,
        needs: &[((Describe, TransactionalId, "tx"), NO_ID_PERMISSION)],
        ask: |it| find_coordinator(it, 1, "tx".into()),
    },
    Entry {
        api: ApiKey::FIND_COORDINATOR,
        from: 6,
        needs: &[((ClusterAction, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| find_coordinator(it, 2, "group:id:0".into()),
    },
    Entry {
        api: ApiKey::JOIN_GROUP,
        from: 0,
        needs: &[((Read, Group, GROUP), NO_GROUP_PERMISSION)],
        ask: |it| {
            // A valid request would wait for other members.
            let group_id = it.group.into();
            let session_timeout_ms = -1;
            let request = JoinGroupRequest { group_id, session_timeout_ms, ..JoinGroupRequest::default() };
            Some(it.call(&request).error_code)
        },
    },
    Entry {
        api: ApiKey::HEARTBEAT,
        from: 0,
        needs: &[((Read, Group, GROUP), NO_GROUP_PERMISSION)],
        ask: |it| {
            let group_id = it.group.into();
            Some(it.call(&HeartbeatRequest { group_id, ..HeartbeatRequest::default() }).error_code)
        },
    },
    Entry {
        api: ApiKey::LEAVE_GROUP,
        from: 0,
        needs: &[((Read, Group, GROUP), NO_GROUP_PERMISSION)],
        ask: |it| {
            let members = (it.version >= 3).then(MemberIdentity::default);
            let group_id = it.group.into();
            let members = members.into_iter().collect();
            let request = LeaveGroupRequest { group_id, members, ..LeaveGroupRequest::default() };
            Some(it.call(&request).error_code)
        },
    },
    Entry {
        api: ApiKey::SYNC_GROUP,
        from: 0,
        needs: &[((Read, Group, GROUP), NO_GROUP_PERMISSION)],
        ask: |it| {
            let request = SyncGroupRequest {
                group_id: it.group.into(),
                protocol_type: Some("consumer".into()),
                protocol_name: Some("range".into()),
                ..SyncGroupRequest::default()
            };
            Some(it.call(&request).error_code)
        },
    },
    Entry {
        api: ApiKey::DESCRIBE_GROUPS,
        from: 0,
        needs: &[((Describe, Group, GROUP), NO_GROUP_PERMISSION)],
        ask: |it| {
            let groups = vec![it.group.into()];
            let request = DescribeGroupsRequest { groups, ..DescribeGroupsRequest::default() };
            Some(it.call(&request).groups[0].error_code)
        },
    },
    Entry {
        api: ApiKey::LIST_GROUPS,
        from: 0,
        needs: &[((Describe, Group, GROUP), LEFT_OUT)],
        ask: list_groups,
    },
    Entry {
        api: ApiKey::LIST_GROUPS,
        from: 0,
        needs: &[((Describe, Cluster, CLUSTER), LEFT_OUT)],
        ask: list_groups,
    },
    Entry {
        api: ApiKey::DELETE_GROUPS,
        from: 0,
        needs: &[((Delete, Group, GROUP), NO_GROUP_PERMISSION)],
        ask: |it| {
            let groups_names = vec![it.group.into()];
            let request = DeleteGroupsRequest { groups_names, ..DeleteGroupsRequest::default() };
            Some(it.call(&request).results[0].error_code)
        },
    },
    Entry {
        api: ApiKey::OFFSET_DELETE,
        from: 0,
        needs: &[((Delete, Group, GROUP), NO_GROUP_PERMISSION), ((Read, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| {
            let partitions = vec![OffsetDeleteRequestPartition::default()];
            let topic = OffsetDeleteRequestTopic {
                name: it.topic(),
                partitions,
                ..OffsetDeleteRequestTopic::default()
            };
            let group_id = it.group.into();
            let request =
                OffsetDeleteRequest { group_id, topics: vec![topic], ..OffsetDeleteRequest::default() };
            let response = it.call(&request);
            let of_topic = response.topics.first().map(|topic| topic.partitions[0].error_code);
            Some(of_topic.unwrap_or(response.error_code))
        },
    },
    Entry {
        api: ApiKey::CONSUMER_GROUP_HEARTBEAT,
        from: 0,
        needs: &[
            ((Read, Group, "heartbeats"), NO_GROUP_PERMISSION),
            ((Describe, Topic, TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            let request = ConsumerGroupHeartbeatRequest {
                group_id: "heartbeats".into(),
                member_id: "member".into(),
                rebalance_timeout_ms: 1000,
                subscribed_topic_names: Some(vec![it.topic()]),
                topic_partitions: Some(Vec::new()),
                ..ConsumerGroupHeartbeatRequest::default()
            };
            Some(it.call(&request).error_code)
        },
    },
    Entry {
        api: ApiKey::STREAMS_GROUP_HEARTBEAT,
        from: 0,
        needs: &[
            ((Read, Group, "app"), NO_GROUP_PERMISSION),
            ((Describe, Topic, TOPIC), NO_TOPIC_PERMISSION),
            ((Describe, Topic, streams_groups::CHANGELOG), NO_TOPIC_PERMISSION),
        ],
        ask: |it| Some(it.call(&streams_groups::joining("m", it.topic.name)).error_code),
    },
    Entry {
        api: ApiKey::STREAMS_GROUP_DESCRIBE,
        from: 0,
        // The previous entry has created the group.
        needs: &[
            ((Describe, Group, "app"), NO_GROUP_PERMISSION),
            ((Describe, Topic, TOPIC), NO_TOPIC_PERMISSION),
            ((Describe, Topic, streams_groups::CHANGELOG), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            let request = StreamsGroupDescribeRequest { group_ids: vec!["app".into()], ..Default::default() };
            Some(it.call(&request).groups[0].error_code)
        },
    },
    Entry {
        api: ApiKey::CONSUMER_GROUP_DESCRIBE,
        from: 0,
        needs: &[((Describe, Group, GROUP), NO_GROUP_PERMISSION)],
        ask: |it| {
            let group_ids = vec![it.group.into()];
            let request =
                ConsumerGroupDescribeRequest { group_ids, ..ConsumerGroupDescribeRequest::default() };
            Some(it.call(&request).groups[0].error_code)
        },
    },
];

fn fetch_offsets(it: &mut Asking<'_>, names_topic: bool) -> Answer {
    let partition_indexes = vec![0];
    if it.version < 8 {
        let topic = OffsetFetchRequestTopic { name: it.topic(), partition_indexes, ..Default::default() };
        let request = OffsetFetchRequest {
            group_id: it.group.into(),
            topics: names_topic.then(|| vec![topic]),
            ..OffsetFetchRequest::default()
        };
        let response = it.call(&request);
        if !response.error_code.is_none() {
            return Some(response.error_code);
        }
        return response.topics.first().map(|topic| topic.partitions[0].error_code);
    }
    let (name, topic_id) = if names_topic { it.topic_from(10) } else { Default::default() };
    let topic = OffsetFetchRequestTopics { name, topic_id, partition_indexes, ..Default::default() };
    let group = OffsetFetchRequestGroup {
        group_id: it.group.into(),
        topics: names_topic.then(|| vec![topic]),
        ..OffsetFetchRequestGroup::default()
    };
    let response = it.call(&OffsetFetchRequest { groups: vec![group], ..OffsetFetchRequest::default() });
    let group = &response.groups[0];
    if !group.error_code.is_none() {
        return Some(group.error_code);
    }
    group.topics.first().map(|topic| topic.partitions[0].error_code)
}

fn find_coordinator(it: &mut Asking<'_>, key_type: i8, key: Str) -> Answer {
    if it.version < 4 {
        return Some(it.call(&FindCoordinatorRequest { key, key_type, ..Default::default() }).error_code);
    }
    let request = FindCoordinatorRequest { coordinator_keys: vec![key], key_type, ..Default::default() };
    Some(it.call(&request).coordinators[0].error_code)
}

fn list_groups(it: &mut Asking<'_>) -> Answer {
    let response = it.call(&ListGroupsRequest::default());
    response.groups.iter().any(|group| *group.group_id == *GROUP).then_some(response.error_code)
}
