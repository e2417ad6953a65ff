//! The permissions for the requests about settings, security and the cluster.

use ottla_engine::rules::{
    Operation::{Alter, AlterConfigs, Describe, DescribeConfigs},
    ResourceKind::{Cluster, Group, Topic},
};
use ottla_protocol::{
    ApiKey, ErrorCode, Str,
    messages::{
        alter_client_quotas::{self, AlterClientQuotasRequest},
        alter_configs::{self, AlterConfigsRequest},
        alter_partition_reassignments::{
            AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
        },
        alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest},
        alter_user_scram_credentials::{AlterUserScramCredentialsRequest, ScramCredentialDeletion},
        create_acls::{AclCreation, CreateAclsRequest},
        delete_acls::{DeleteAclsFilter, DeleteAclsRequest},
        describe_acls::DescribeAclsRequest,
        describe_client_quotas::DescribeClientQuotasRequest,
        describe_cluster::DescribeClusterRequest,
        describe_configs::{DescribeConfigsRequest, DescribeConfigsResource},
        describe_log_dirs::DescribeLogDirsRequest,
        describe_quorum::DescribeQuorumRequest,
        describe_user_scram_credentials::DescribeUserScramCredentialsRequest,
        elect_leaders::{ElectLeadersRequest, TopicPartitions},
        incremental_alter_configs::{self, IncrementalAlterConfigsRequest},
        list_config_resources::ListConfigResourcesRequest,
        list_partition_reassignments::ListPartitionReassignmentsRequest,
        update_features::UpdateFeaturesRequest,
    },
};

use super::{LEFT_OUT, NO_CLUSTER_PERMISSION, NO_GROUP_PERMISSION, NO_TOPIC_PERMISSION, SEEN};
use crate::permissions::{Answer, Asking, CLUSTER, Entry, GROUP, TOPIC};

pub(super) const ENTRIES: &[Entry] = &[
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
        api: ApiKey::LIST_CONFIG_RESOURCES,
        from: 0,
        needs: &[((DescribeConfigs, Cluster, CLUSTER), NO_CLUSTER_PERMISSION)],
        ask: |it| Some(it.call(&ListConfigResourcesRequest::default()).error_code),
    },
];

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
