//! The table of requests and the permissions that they need, by Apache Kafka's documentation and behaviour.

use ottla_engine::rules::{
    Operation::{
        All, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
        Read, Write,
    },
    ResourceKind::{Cluster, Group, Topic, TransactionalId},
};
use ottla_protocol::{
    ApiKey, ErrorCode, KEEP_OFFSETS, Str,
    messages::{
        alter_client_quotas::{self, AlterClientQuotasRequest},
        alter_configs::{self, AlterConfigsRequest},
        alter_partition_reassignments::{
            AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
        },
        alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest},
        alter_share_group_offsets::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestTopic},
        alter_user_scram_credentials::{AlterUserScramCredentialsRequest, ScramCredentialDeletion},
        consumer_group_describe::ConsumerGroupDescribeRequest,
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
        create_acls::{AclCreation, CreateAclsRequest},
        create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
        create_topics::CreateTopicsRequest,
        delete_acls::{DeleteAclsFilter, DeleteAclsRequest},
        delete_groups_v3::DeleteGroupsRequest,
        delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
        delete_share_group_offsets::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic},
        delete_topics::{DeleteTopicState, DeleteTopicsRequest},
        describe_acls::DescribeAclsRequest,
        describe_client_quotas::DescribeClientQuotasRequest,
        describe_cluster::DescribeClusterRequest,
        describe_configs::{DescribeConfigsRequest, DescribeConfigsResource},
        describe_groups::DescribeGroupsRequest,
        describe_log_dirs::DescribeLogDirsRequest,
        describe_producers::{self, DescribeProducersRequest},
        describe_quorum::DescribeQuorumRequest,
        describe_share_group_offsets::{
            DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
            DescribeShareGroupOffsetsRequestTopic,
        },
        describe_topic_partitions::{self, DescribeTopicPartitionsRequest},
        describe_transactions::DescribeTransactionsRequest,
        describe_user_scram_credentials::DescribeUserScramCredentialsRequest,
        elect_leaders::{ElectLeadersRequest, TopicPartitions},
        fetch::{FetchPartition, FetchRequest, FetchTopic, ReplicaState},
        find_coordinator::FindCoordinatorRequest,
        heartbeat::HeartbeatRequest,
        incremental_alter_configs::{self, IncrementalAlterConfigsRequest},
        init_producer_id::InitProducerIdRequest,
        join_group::JoinGroupRequest,
        leave_group::{LeaveGroupRequest, MemberIdentity},
        list_config_resources::ListConfigResourcesRequest,
        list_groups::ListGroupsRequest,
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        list_partition_reassignments::ListPartitionReassignmentsRequest,
        list_transactions::ListTransactionsRequest,
        metadata::{MetadataRequest, MetadataRequestTopic},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_delete::{OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
        offset_fetch::{
            OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
        },
        offset_for_leader_epoch::{
            OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
        },
        share_acknowledge::ShareAcknowledgeRequest,
        share_fetch::{self, ShareFetchRequest},
        share_group_describe::ShareGroupDescribeRequest,
        share_group_heartbeat::ShareGroupHeartbeatRequest,
        streams_group_describe::StreamsGroupDescribeRequest,
        sync_group::SyncGroupRequest,
        update_features::UpdateFeaturesRequest,
    },
};

use super::{Answer, Asking, CLUSTER, Entry, GROUP, NO_TOPIC, TOPIC};
use crate::{
    streams_groups,
    support::{batch, new_topic, produce_request},
    transactions::producer::{Producer, added},
};

const PRODUCER: Producer = Producer { name: "tx", id: 1, epoch: 0 };

/// The answers to a client that lacks a permission.
const NO_TOPIC_PERMISSION: Answer = Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
const NO_GROUP_PERMISSION: Answer = Some(ErrorCode::GROUP_AUTHORIZATION_FAILED);
const NO_CLUSTER_PERMISSION: Answer = Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
const NO_ID_PERMISSION: Answer = Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
const LEFT_OUT: Answer = None;
const SEEN: Answer = Some(ErrorCode::NONE);

/// The APIs that need no permission.
pub(super) const FREE: &[ApiKey] = &[
    ApiKey::API_VERSIONS,
    ApiKey::SASL_HANDSHAKE,
    ApiKey::SASL_AUTHENTICATE,
    ApiKey::GET_TELEMETRY_SUBSCRIPTIONS,
    ApiKey::PUSH_TELEMETRY,
];

pub(super) const ENTRIES: &[Entry] = &[
    Entry {
        api: ApiKey::PRODUCE,
        from: 0,
        needs: &[((Write, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| {
            it.topic_from(13);
            produce_to(it, None)
        },
    },
    Entry {
        api: ApiKey::PRODUCE,
        from: 3,
        needs: &[((Write, TransactionalId, "tx"), NO_ID_PERMISSION)],
        ask: |it| {
            it.topic_from(13);
            produce_to(it, Some("tx".into()))
        },
    },
    Entry {
        api: ApiKey::PRODUCE,
        from: 9,
        needs: &[
            ((Write, Topic, TOPIC), NO_TOPIC_PERMISSION),
            ((AlterConfigs, Topic, TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            it.topic_from(13);
            let mut request = produce_request(it.version, &it.topic, &[(0, batch(&["a"]))]);
            request.unknown_tagged_fields.insert(KEEP_OFFSETS, Default::default());
            Some(it.call(&request).responses[0].partition_responses[0].error_code)
        },
    },
    Entry {
        api: ApiKey::FETCH,
        from: 0,
        needs: &[((Read, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| fetch(it, -1),
    },
    Entry {
        api: ApiKey::FETCH,
        from: 0,
        needs: &[((ClusterAction, Cluster, CLUSTER), NO_TOPIC_PERMISSION)],
        ask: |it| fetch(it, 7),
    },
    Entry {
        api: ApiKey::LIST_OFFSETS,
        from: 0,
        needs: &[((Describe, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| {
            let partitions = vec![ListOffsetsPartition { timestamp: -1, ..ListOffsetsPartition::default() }];
            let topic = ListOffsetsTopic { name: it.topic(), partitions, ..ListOffsetsTopic::default() };
            let request =
                ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..ListOffsetsRequest::default() };
            Some(it.call(&request).topics[0].partitions[0].error_code)
        },
    },
    Entry {
        api: ApiKey::METADATA,
        from: 0,
        needs: &[((Describe, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| metadata(it, it.topic(), it.version < 4),
    },
    Entry {
        api: ApiKey::METADATA,
        from: 0,
        needs: &[((Describe, Topic, TOPIC), LEFT_OUT)],
        ask: |it| {
            let topics = (it.version == 0).then(Vec::new);
            let response = it.call(&MetadataRequest { topics, ..MetadataRequest::default() });
            response.topics.first().map(|topic| topic.error_code)
        },
    },
    // Without the topic, the request creates it.
    Entry {
        api: ApiKey::METADATA,
        from: 0,
        needs: &[
            ((Describe, Topic, NO_TOPIC), NO_TOPIC_PERMISSION),
            ((Create, Topic, NO_TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| metadata(it, NO_TOPIC.into(), true),
    },
    Entry {
        api: ApiKey::METADATA,
        from: 0,
        needs: &[
            ((Describe, Topic, NO_TOPIC), NO_TOPIC_PERMISSION),
            ((Create, Cluster, CLUSTER), NO_TOPIC_PERMISSION),
        ],
        ask: |it| metadata(it, NO_TOPIC.into(), true),
    },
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
            let (group_id, session_timeout_ms) = (it.group.into(), -1);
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
            let (group_id, members) = (it.group.into(), members.into_iter().collect());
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
        api: ApiKey::CREATE_TOPICS,
        from: 0,
        needs: &[((Create, Topic, NO_TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| create_topic(it).map(|(created, _)| created),
    },
    Entry {
        api: ApiKey::CREATE_TOPICS,
        from: 0,
        needs: &[((Create, Cluster, CLUSTER), NO_TOPIC_PERMISSION)],
        ask: |it| create_topic(it).map(|(created, _)| created),
    },
    // The response has the settings of the new topic.
    Entry {
        api: ApiKey::CREATE_TOPICS,
        from: 5,
        needs: &[
            ((Create, Topic, NO_TOPIC), NO_TOPIC_PERMISSION),
            ((DescribeConfigs, Topic, NO_TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            create_topic(it).map(|(created, settings)| if created.is_none() { settings } else { created })
        },
    },
    Entry {
        api: ApiKey::DELETE_TOPICS,
        from: 0,
        needs: &[((Delete, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| delete_topic(it, false),
    },
    Entry {
        api: ApiKey::DELETE_TOPICS,
        from: 6,
        needs: &[((Delete, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| delete_topic(it, true),
    },
    Entry {
        api: ApiKey::DELETE_TOPICS,
        from: 0,
        needs: &[((All, Cluster, CLUSTER), NO_TOPIC_PERMISSION)],
        ask: |it| delete_topic(it, false),
    },
    Entry {
        api: ApiKey::DELETE_RECORDS,
        from: 0,
        needs: &[((Delete, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| {
            let partitions = vec![DeleteRecordsPartition::default()];
            let topic = DeleteRecordsTopic { name: it.topic(), partitions, ..DeleteRecordsTopic::default() };
            let request = DeleteRecordsRequest { topics: vec![topic], ..DeleteRecordsRequest::default() };
            Some(it.call(&request).topics[0].partitions[0].error_code)
        },
    },
    Entry {
        api: ApiKey::INIT_PRODUCER_ID,
        from: 0,
        needs: &[((IdempotentWrite, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| init_producer_id(it, None),
    },
    Entry {
        api: ApiKey::INIT_PRODUCER_ID,
        from: 0,
        needs: &[((Write, Topic, "any"), NO_CLUSTER_PERMISSION)],
        ask: |it| init_producer_id(it, None),
    },
    Entry {
        api: ApiKey::INIT_PRODUCER_ID,
        from: 0,
        needs: &[((Write, TransactionalId, "tx"), NO_ID_PERMISSION)],
        ask: |it| init_producer_id(it, Some("tx".into())),
    },
    Entry {
        api: ApiKey::OFFSET_FOR_LEADER_EPOCH,
        from: 0,
        needs: &[((Describe, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: end_of_epoch,
    },
    Entry {
        api: ApiKey::OFFSET_FOR_LEADER_EPOCH,
        from: 0,
        needs: &[((ClusterAction, Cluster, CLUSTER), NO_TOPIC_PERMISSION)],
        ask: end_of_epoch,
    },
    Entry {
        api: ApiKey::ADD_PARTITIONS_TO_TXN,
        from: 0,
        needs: &[
            ((Write, TransactionalId, "tx"), NO_ID_PERMISSION),
            ((Write, Topic, TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            it.version = it.version.min(3);
            added(it.call(&PRODUCER.adding(it.version, it.topic.name, &[0]))).pop()
        },
    },
    Entry {
        api: ApiKey::ADD_PARTITIONS_TO_TXN,
        from: 4,
        needs: &[((ClusterAction, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| Some(it.call(&PRODUCER.adding(it.version, it.topic.name, &[0])).error_code),
    },
    Entry {
        api: ApiKey::ADD_OFFSETS_TO_TXN,
        from: 0,
        needs: &[
            ((Write, TransactionalId, "tx"), NO_ID_PERMISSION),
            ((Read, Group, GROUP), NO_GROUP_PERMISSION),
        ],
        ask: |it| Some(it.call(&PRODUCER.adding_offsets(it.group)).error_code),
    },
    Entry {
        api: ApiKey::END_TXN,
        from: 0,
        needs: &[((Write, TransactionalId, "tx"), NO_ID_PERMISSION)],
        ask: |it| Some(it.call(&PRODUCER.ending(true)).error_code),
    },
    Entry {
        api: ApiKey::WRITE_TXN_MARKERS,
        from: 0,
        needs: &[((Alter, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| {
            Some(
                it.call(&PRODUCER.marking(it.topic.name, false)).markers[0].topics[0].partitions[0]
                    .error_code,
            )
        },
    },
    Entry {
        api: ApiKey::WRITE_TXN_MARKERS,
        from: 0,
        needs: &[((ClusterAction, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| {
            Some(
                it.call(&PRODUCER.marking(it.topic.name, false)).markers[0].topics[0].partitions[0]
                    .error_code,
            )
        },
    },
    Entry {
        api: ApiKey::TXN_OFFSET_COMMIT,
        from: 0,
        needs: &[
            ((Write, TransactionalId, "tx"), NO_ID_PERMISSION),
            ((Read, Group, GROUP), NO_GROUP_PERMISSION),
            ((Read, Topic, TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            let mut request = PRODUCER.committing(it.group, "", 1);
            (request.topics[0].name, request.topics[0].topic_id) = it.topic_from(6);
            Some(it.call(&request).topics[0].partitions[0].error_code)
        },
    },
    Entry {
        api: ApiKey::DESCRIBE_TRANSACTIONS,
        from: 0,
        needs: &[((Describe, TransactionalId, "tx"), NO_ID_PERMISSION)],
        ask: |it| {
            let request =
                DescribeTransactionsRequest { transactional_ids: vec!["tx".into()], ..Default::default() };
            Some(it.call(&request).transaction_states[0].error_code)
        },
    },
    Entry {
        api: ApiKey::LIST_TRANSACTIONS,
        from: 0,
        needs: &[((Describe, TransactionalId, "tx"), LEFT_OUT)],
        ask: |it| it.call(&ListTransactionsRequest::default()).transaction_states.first().and(SEEN),
    },
    Entry {
        api: ApiKey::DESCRIBE_ACLS,
        from: 0,
        needs: &[((Describe, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| {
            let request = DescribeAclsRequest {
                resource_type_filter: 1,
                operation: 1,
                permission_type: 1,
                ..DescribeAclsRequest::default()
            };
            Some(it.call(&request).error_code)
        },
    },
    Entry {
        api: ApiKey::CREATE_ACLS,
        from: 0,
        needs: &[((Alter, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| {
            let creations = vec![AclCreation::default()];
            let request = CreateAclsRequest { creations, ..CreateAclsRequest::default() };
            Some(it.call(&request).results[0].error_code)
        },
    },
    Entry {
        api: ApiKey::DELETE_ACLS,
        from: 0,
        needs: &[((Alter, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| {
            let filters = vec![DeleteAclsFilter::default()];
            let request = DeleteAclsRequest { filters, ..DeleteAclsRequest::default() };
            Some(it.call(&request).filter_results[0].error_code)
        },
    },
    Entry {
        api: ApiKey::DESCRIBE_CONFIGS,
        from: 0,
        needs: &[((DescribeConfigs, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| describe_settings(it, 2, it.topic()),
    },
    Entry {
        api: ApiKey::DESCRIBE_CONFIGS,
        from: 0,
        needs: &[((DescribeConfigs, Group, GROUP), NO_GROUP_PERMISSION)],
        ask: |it| describe_settings(it, 32, it.group.into()),
    },
    Entry {
        api: ApiKey::DESCRIBE_CONFIGS,
        from: 0,
        needs: &[((DescribeConfigs, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| describe_settings(it, 4, Str::EMPTY),
    },
    Entry {
        api: ApiKey::DESCRIBE_CONFIGS,
        from: 0,
        needs: &[((DescribeConfigs, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| describe_settings(it, 8, "0".into()),
    },
    Entry {
        api: ApiKey::DESCRIBE_CONFIGS,
        from: 0,
        needs: &[((DescribeConfigs, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| describe_settings(it, 16, "metrics".into()),
    },
    Entry {
        api: ApiKey::ALTER_CONFIGS,
        from: 0,
        needs: &[((AlterConfigs, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| replace_settings(it, 2, it.topic()),
    },
    Entry {
        api: ApiKey::ALTER_CONFIGS,
        from: 0,
        needs: &[((AlterConfigs, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| replace_settings(it, 4, Str::EMPTY),
    },
    Entry {
        api: ApiKey::INCREMENTAL_ALTER_CONFIGS,
        from: 0,
        needs: &[((AlterConfigs, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| change_settings(it, 2, it.topic()),
    },
    Entry {
        api: ApiKey::INCREMENTAL_ALTER_CONFIGS,
        from: 0,
        needs: &[((AlterConfigs, Group, GROUP), NO_GROUP_PERMISSION)],
        ask: |it| change_settings(it, 32, it.group.into()),
    },
    Entry {
        api: ApiKey::INCREMENTAL_ALTER_CONFIGS,
        from: 0,
        needs: &[((AlterConfigs, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| change_settings(it, 8, "0".into()),
    },
    Entry {
        api: ApiKey::ALTER_REPLICA_LOG_DIRS,
        from: 0,
        needs: &[((Alter, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| {
            let topic = AlterReplicaLogDirTopic {
                name: it.topic(),
                partitions: vec![0],
                ..AlterReplicaLogDirTopic::default()
            };
            let dir = AlterReplicaLogDir { topics: vec![topic], ..AlterReplicaLogDir::default() };
            let request =
                AlterReplicaLogDirsRequest { dirs: vec![dir], ..AlterReplicaLogDirsRequest::default() };
            Some(it.call(&request).results[0].partitions[0].error_code)
        },
    },
    Entry {
        api: ApiKey::DESCRIBE_LOG_DIRS,
        from: 3,
        needs: &[((Describe, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| Some(it.call(&DescribeLogDirsRequest::default()).error_code),
    },
    // Older responses have no field for the error.
    Entry {
        api: ApiKey::DESCRIBE_LOG_DIRS,
        from: 0,
        needs: &[((Describe, Cluster, CLUSTER), LEFT_OUT)],
        ask: |it| it.call(&DescribeLogDirsRequest::default()).results.first().map(|dir| dir.error_code),
    },
    Entry {
        api: ApiKey::CREATE_PARTITIONS,
        from: 0,
        needs: &[((Alter, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| {
            // Without the permission, not even the limit of a request tells whether the topic exists.
            let topic =
                CreatePartitionsTopic { name: it.topic(), count: 10_001, ..CreatePartitionsTopic::default() };
            let request =
                CreatePartitionsRequest { topics: vec![topic], validate_only: true, ..Default::default() };
            Some(it.call(&request).results[0].error_code)
        },
    },
    Entry {
        api: ApiKey::ELECT_LEADERS,
        from: 0,
        needs: &[((Alter, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| {
            let topic =
                TopicPartitions { topic: it.topic(), partitions: vec![0], ..TopicPartitions::default() };
            let request =
                ElectLeadersRequest { topic_partitions: Some(vec![topic]), ..ElectLeadersRequest::default() };
            let response = it.call(&request);
            let of_partition = response.replica_election_results[0].partition_result[0].error_code;
            assert!(it.version == 0 || response.error_code.is_none() || response.error_code == of_partition);
            Some(of_partition)
        },
    },
    Entry {
        api: ApiKey::ALTER_PARTITION_REASSIGNMENTS,
        from: 0,
        needs: &[((Alter, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| {
            let partitions = vec![ReassignablePartition::default()];
            let topic = ReassignableTopic { name: it.topic(), partitions, ..ReassignableTopic::default() };
            let request = AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() };
            let response = it.call(&request);
            let of_partition = response.responses[0].partitions[0].error_code;
            assert!(response.error_code.is_none() || response.error_code == of_partition);
            Some(of_partition)
        },
    },
    Entry {
        api: ApiKey::LIST_PARTITION_REASSIGNMENTS,
        from: 0,
        needs: &[((Describe, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| Some(it.call(&ListPartitionReassignmentsRequest::default()).error_code),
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
        api: ApiKey::DESCRIBE_CLIENT_QUOTAS,
        from: 0,
        needs: &[((DescribeConfigs, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| Some(it.call(&DescribeClientQuotasRequest::default()).error_code),
    },
    Entry {
        api: ApiKey::ALTER_CLIENT_QUOTAS,
        from: 0,
        needs: &[((AlterConfigs, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| {
            let entries = vec![alter_client_quotas::EntryData::default()];
            let request = AlterClientQuotasRequest { entries, ..AlterClientQuotasRequest::default() };
            Some(it.call(&request).entries[0].error_code)
        },
    },
    Entry {
        api: ApiKey::DESCRIBE_USER_SCRAM_CREDENTIALS,
        from: 0,
        needs: &[((Describe, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| Some(it.call(&DescribeUserScramCredentialsRequest::default()).error_code),
    },
    Entry {
        api: ApiKey::ALTER_USER_SCRAM_CREDENTIALS,
        from: 0,
        needs: &[((Alter, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| {
            let name = "nobody".into();
            let deletion = ScramCredentialDeletion { name, mechanism: 1, ..Default::default() };
            let request =
                AlterUserScramCredentialsRequest { deletions: vec![deletion], ..Default::default() };
            Some(it.call(&request).results[0].error_code)
        },
    },
    Entry {
        api: ApiKey::DESCRIBE_QUORUM,
        from: 0,
        needs: &[((Describe, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| Some(it.call(&DescribeQuorumRequest::default()).error_code),
    },
    Entry {
        api: ApiKey::UPDATE_FEATURES,
        from: 0,
        needs: &[((Alter, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| Some(it.call(&UpdateFeaturesRequest::default()).error_code),
    },
    // Everybody may describe the cluster, but not learn the authorized operations.
    Entry {
        api: ApiKey::DESCRIBE_CLUSTER,
        from: 0,
        needs: &[((Describe, Cluster, CLUSTER), LEFT_OUT)],
        ask: |it| {
            let request = DescribeClusterRequest {
                include_cluster_authorized_operations: true,
                ..DescribeClusterRequest::default()
            };
            let response = it.call(&request);
            assert_eq!((response.error_code, response.brokers.len()), (ErrorCode::NONE, 1));
            if response.cluster_authorized_operations == 0 { LEFT_OUT } else { SEEN }
        },
    },
    Entry {
        api: ApiKey::DESCRIBE_PRODUCERS,
        from: 0,
        needs: &[((Read, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| {
            let (name, partition_indexes) = (it.topic(), vec![0]);
            let topic = describe_producers::TopicRequest { name, partition_indexes, ..Default::default() };
            let request =
                DescribeProducersRequest { topics: vec![topic], ..DescribeProducersRequest::default() };
            Some(it.call(&request).topics[0].partitions[0].error_code)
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
        api: ApiKey::SHARE_GROUP_HEARTBEAT,
        from: 1,
        needs: &[
            ((Read, Group, "queue"), NO_GROUP_PERMISSION),
            ((Describe, Topic, TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            let subscribed_topic_names = Some(vec![it.topic()]);
            let request = ShareGroupHeartbeatRequest {
                group_id: "queue".into(),
                member_id: "m".into(),
                subscribed_topic_names,
                ..Default::default()
            };
            let code = it.call(&request).error_code;
            it.call(&ShareGroupHeartbeatRequest { member_epoch: -1, ..request });
            Some(code)
        },
    },
    Entry {
        api: ApiKey::SHARE_GROUP_DESCRIBE,
        from: 1,
        needs: &[((Describe, Group, "queue"), NO_GROUP_PERMISSION)],
        ask: |it| {
            let request = ShareGroupDescribeRequest { group_ids: vec!["queue".into()], ..Default::default() };
            Some(it.call(&request).groups[0].error_code)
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
        api: ApiKey::SHARE_FETCH,
        from: 1,
        needs: &[((Read, Group, "queue"), NO_GROUP_PERMISSION), ((Read, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| {
            it.topic_from(0);
            let topics = vec![share_fetch::FetchTopic {
                topic_id: it.topic.id,
                partitions: vec![Default::default()],
                ..Default::default()
            }];
            let answer = it.call(&ShareFetchRequest {
                group_id: Some("queue".into()),
                member_id: Some("m".into()),
                topics,
                ..Default::default()
            });
            Some(answer.responses.first().map_or(answer.error_code, |it| it.partitions[0].error_code))
        },
    },
    Entry {
        api: ApiKey::SHARE_ACKNOWLEDGE,
        from: 1,
        needs: &[((Read, Group, "queue"), NO_GROUP_PERMISSION)],
        ask: |it| {
            Some(
                it.call(&ShareAcknowledgeRequest {
                    group_id: Some("queue".into()),
                    member_id: Some("m".into()),
                    share_session_epoch: 7,
                    ..Default::default()
                })
                .error_code,
            )
        },
    },
    Entry {
        api: ApiKey::DESCRIBE_SHARE_GROUP_OFFSETS,
        from: 0,
        needs: &[
            ((Describe, Group, "queue"), NO_GROUP_PERMISSION),
            ((Describe, Topic, TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            let topics = Some(vec![DescribeShareGroupOffsetsRequestTopic {
                topic_name: it.topic(),
                partitions: vec![0],
                ..Default::default()
            }]);
            let groups = vec![DescribeShareGroupOffsetsRequestGroup {
                group_id: "queue".into(),
                topics,
                ..Default::default()
            }];
            let group =
                it.call(&DescribeShareGroupOffsetsRequest { groups, ..Default::default() }).groups.remove(0);
            Some(group.topics.first().map_or(group.error_code, |it| it.partitions[0].error_code))
        },
    },
    Entry {
        api: ApiKey::ALTER_SHARE_GROUP_OFFSETS,
        from: 0,
        needs: &[((Read, Group, "queue"), NO_GROUP_PERMISSION), ((Read, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| {
            let topics = vec![AlterShareGroupOffsetsRequestTopic {
                topic_name: it.topic(),
                partitions: vec![Default::default()],
                ..Default::default()
            }];
            let answer = it.call(&AlterShareGroupOffsetsRequest {
                group_id: "queue".into(),
                topics,
                ..Default::default()
            });
            Some(answer.responses.first().map_or(answer.error_code, |it| it.partitions[0].error_code))
        },
    },
    Entry {
        api: ApiKey::DELETE_SHARE_GROUP_OFFSETS,
        from: 0,
        needs: &[
            ((Delete, Group, "queue"), NO_GROUP_PERMISSION),
            ((Read, Topic, TOPIC), NO_TOPIC_PERMISSION),
        ],
        ask: |it| {
            let topics =
                vec![DeleteShareGroupOffsetsRequestTopic { topic_name: it.topic(), ..Default::default() }];
            let answer = it.call(&DeleteShareGroupOffsetsRequest {
                group_id: "queue".into(),
                topics,
                ..Default::default()
            });
            Some(answer.responses.first().map_or(answer.error_code, |it| it.error_code))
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
    Entry {
        api: ApiKey::LIST_CONFIG_RESOURCES,
        from: 0,
        needs: &[((DescribeConfigs, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| Some(it.call(&ListConfigResourcesRequest::default()).error_code),
    },
    Entry {
        api: ApiKey::DESCRIBE_TOPIC_PARTITIONS,
        from: 0,
        needs: &[((Describe, Topic, TOPIC), NO_TOPIC_PERMISSION)],
        ask: |it| {
            let topic = describe_topic_partitions::TopicRequest { name: it.topic(), ..Default::default() };
            describe_partitions(it, vec![topic])
        },
    },
    Entry {
        api: ApiKey::DESCRIBE_TOPIC_PARTITIONS,
        from: 0,
        needs: &[((Describe, Topic, TOPIC), LEFT_OUT)],
        ask: |it| describe_partitions(it, Vec::new()),
    },
];

fn produce_to(it: &mut Asking<'_>, transactional_id: Option<Str>) -> Answer {
    let mut request = produce_request(
        it.version,
        &it.topic,
        &[(0, if transactional_id.is_some() { PRODUCER.batch(0) } else { batch(&["a"]) })],
    );
    request.transactional_id = transactional_id;
    Some(it.call(&request).responses[0].partition_responses[0].error_code)
}

fn fetch(it: &mut Asking<'_>, follower: i32) -> Answer {
    let (topic, topic_id) = it.topic_from(13);
    let partition = FetchPartition { partition_max_bytes: 1000, ..FetchPartition::default() };
    let topic = FetchTopic { topic, topic_id, partitions: vec![partition], ..FetchTopic::default() };
    let mut request = FetchRequest { topics: vec![topic], ..FetchRequest::default() };
    match it.version {
        15.. => request.replica_state = ReplicaState { replica_id: follower, ..ReplicaState::default() },
        _ => request.replica_id = follower,
    }
    Some(it.call(&request).responses[0].partitions[0].error_code)
}

fn metadata(it: &mut Asking<'_>, name: Str, allow_auto_topic_creation: bool) -> Answer {
    let topics = Some(vec![MetadataRequestTopic { name: Some(name), ..MetadataRequestTopic::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation, ..MetadataRequest::default() };
    Some(it.call(&request).topics[0].error_code)
}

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

/// Creates a topic. Returns the error, and that of its settings.
fn create_topic(it: &mut Asking<'_>) -> Option<(ErrorCode, ErrorCode)> {
    let topics = vec![new_topic(NO_TOPIC)];
    let response = it.call(&CreateTopicsRequest { topics, ..CreateTopicsRequest::default() });
    response.topics.first().map(|topic| (topic.error_code, topic.topic_config_error_code))
}

fn delete_topic(it: &mut Asking<'_>, by_id: bool) -> Answer {
    let mut request = DeleteTopicsRequest::default();
    if it.version < 6 {
        request.topic_names = vec![it.topic()];
    } else {
        let (name, topic_id) = if by_id { it.topic_from(6) } else { (it.topic(), Default::default()) };
        let name = Some(name).filter(|_| !by_id);
        request.topics = vec![DeleteTopicState { name, topic_id, ..DeleteTopicState::default() }];
    }
    Some(it.call(&request).responses[0].error_code)
}

fn init_producer_id(it: &mut Asking<'_>, transactional_id: Option<Str>) -> Answer {
    let request = InitProducerIdRequest { transactional_id, ..InitProducerIdRequest::default() };
    Some(it.call(&request).error_code)
}

fn end_of_epoch(it: &mut Asking<'_>) -> Answer {
    let partitions = vec![OffsetForLeaderPartition::default()];
    let topic = OffsetForLeaderTopic { topic: it.topic(), partitions, ..OffsetForLeaderTopic::default() };
    let request =
        OffsetForLeaderEpochRequest { topics: vec![topic], ..OffsetForLeaderEpochRequest::default() };
    Some(it.call(&request).topics[0].partitions[0].error_code)
}

fn describe_settings(it: &mut Asking<'_>, resource_type: i8, resource_name: Str) -> Answer {
    let resource =
        DescribeConfigsResource { resource_type, resource_name, ..DescribeConfigsResource::default() };
    let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
    Some(it.call(&request).results[0].error_code)
}

fn replace_settings(it: &mut Asking<'_>, resource_type: i8, resource_name: Str) -> Answer {
    let resource = alter_configs::AlterConfigsResource { resource_type, resource_name, ..Default::default() };
    let request =
        AlterConfigsRequest { resources: vec![resource], validate_only: true, ..Default::default() };
    Some(it.call(&request).responses[0].error_code)
}

fn change_settings(it: &mut Asking<'_>, resource_type: i8, resource_name: Str) -> Answer {
    let resource = incremental_alter_configs::AlterConfigsResource {
        resource_type,
        resource_name,
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![resource],
        validate_only: true,
        ..Default::default()
    };
    Some(it.call(&request).responses[0].error_code)
}

fn describe_partitions(it: &mut Asking<'_>, topics: Vec<describe_topic_partitions::TopicRequest>) -> Answer {
    let request = DescribeTopicPartitionsRequest { topics, ..DescribeTopicPartitionsRequest::default() };
    it.call(&request).topics.first().map(|topic| topic.error_code)
}
