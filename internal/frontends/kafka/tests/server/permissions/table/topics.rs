//! The permissions for the requests about topics and their records.

use ottla_engine::rules::{
    Operation::{
        All, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, Read, Write,
    },
    ResourceKind::{Cluster, Topic, TransactionalId},
};
use ottla_protocol::{
    ApiKey, ErrorCode, KEEP_OFFSETS, Str,
    messages::{
        create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
        create_topics::CreateTopicsRequest,
        delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
        delete_topics::{DeleteTopicState, DeleteTopicsRequest},
        describe_topic_partitions::{self, DescribeTopicPartitionsRequest},
        fetch::{FetchPartition, FetchRequest, FetchTopic, ReplicaState},
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        metadata::{MetadataRequest, MetadataRequestTopic},
        offset_for_leader_epoch::{
            OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
        },
    },
};

use super::{LEFT_OUT, NO_ID_PERMISSION, NO_TOPIC_PERMISSION};
use crate::{
    permissions::{Answer, Asking, CLUSTER, Entry, NO_TOPIC, TOPIC},
    support::{batch, new_topic, produce_request},
    transactions::producer::Producer,
};

const PRODUCER: Producer = Producer { name: "tx", id: 1, epoch: 0 };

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
        let name = (!by_id).then_some(name);
        request.topics = vec![DeleteTopicState { name, topic_id, ..DeleteTopicState::default() }];
    }
    Some(it.call(&request).responses[0].error_code)
}

fn describe_partitions(it: &mut Asking<'_>, topics: Vec<describe_topic_partitions::TopicRequest>) -> Answer {
    let request = DescribeTopicPartitionsRequest { topics, ..DescribeTopicPartitionsRequest::default() };
    it.call(&request).topics.first().map(|topic| topic.error_code)
}

fn end_of_epoch(it: &mut Asking<'_>) -> Answer {
    let partitions = vec![OffsetForLeaderPartition::default()];
    let topic = OffsetForLeaderTopic { topic: it.topic(), partitions, ..OffsetForLeaderTopic::default() };
    let request =
        OffsetForLeaderEpochRequest { topics: vec![topic], ..OffsetForLeaderEpochRequest::default() };
    Some(it.call(&request).topics[0].partitions[0].error_code)
}
