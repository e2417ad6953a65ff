//! `__consumer_offsets` and `__transaction_state`: tools can find them, but clients cannot change them.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode,
    messages::{
        create_topics::CreateTopicsRequest,
        delete_topics::{DeleteTopicState, DeleteTopicsRequest},
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        metadata::{MetadataRequest, MetadataRequestTopic},
    },
};
use ottla_records::{ProduceLimits, TopicId, check_produced};
use ottla_storage::{LogSettings, NewTopic, Produced, Stamp};
use ottla_testing_internal::{TestBroker, TestClient};

use crate::support::{Topic, batch, create, new_topic, produce};

const NAMES: [&str; 2] = ["__consumer_offsets", "__transaction_state"];

/// The name, whether it is internal, and the number of partitions, for all listed topics.
fn listed(client: &mut TestClient) -> Vec<(String, bool, usize)> {
    let topics = client.call(13, &MetadataRequest { topics: None, ..MetadataRequest::default() }).topics;
    topics
        .iter()
        .map(|it| (it.name.clone().unwrap().to_string(), it.is_internal, it.partitions.len()))
        .collect()
}

/// Looks up an internal topic by name, like a client.
fn find(client: &mut TestClient, name: &'static str) -> Topic {
    let topic = MetadataRequestTopic { name: Some(name.into()), ..MetadataRequestTopic::default() };
    let request = MetadataRequest {
        topics: Some(vec![topic]),
        allow_auto_topic_creation: true,
        ..MetadataRequest::default()
    };
    let found = client.call(13, &request).topics.remove(0);
    assert_eq!((found.error_code, found.is_internal), (ErrorCode::NONE, true));
    Topic { name, id: found.topic_id }
}

/// The end of the first partition, counted from its start.
pub(super) fn end(client: &mut TestClient, name: &str) -> i64 {
    offset_at(client, name, -1) - offset_at(client, name, -2)
}

fn offset_at(client: &mut TestClient, name: &str, timestamp: i64) -> i64 {
    let partitions = vec![ListOffsetsPartition { timestamp, ..ListOffsetsPartition::default() }];
    let topics = vec![ListOffsetsTopic { name: name.into(), partitions, ..ListOffsetsTopic::default() }];
    let answer = client.call(7, &ListOffsetsRequest { topics, ..ListOffsetsRequest::default() });
    let partition = &answer.topics[0].partitions[0];
    assert_eq!(partition.error_code, ErrorCode::NONE);
    partition.offset
}

/// Reads the first partition, and returns the error and the length of the records.
fn fetch(client: &mut TestClient, topic: &Topic) -> (ErrorCode, usize) {
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..FetchPartition::default() }];
    let topics = vec![FetchTopic { topic_id: topic.id, partitions, ..FetchTopic::default() }];
    let answer = client.call(13, &FetchRequest { topics, ..FetchRequest::default() });
    let partition = &answer.responses[0].partitions[0];
    (partition.error_code, partition.records.len())
}

fn delete(client: &mut TestClient, topic: &Topic) -> ErrorCode {
    let topics = vec![DeleteTopicState { topic_id: topic.id, ..DeleteTopicState::default() }];
    client.call(6, &DeleteTopicsRequest { topics, ..DeleteTopicsRequest::default() }).responses[0].error_code
}

/// Stores a topic and its records directly in the storage, because the broker no longer allows this.
fn store_as_before(broker: &TestBroker, id: TopicId, records: &Bytes) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let topic =
        NewTopic { id, name: NAMES[0].into(), partitions: 3, settings: BTreeMap::new(), replicas: None };
    let row = runtime.block_on(broker.storage().topics().create(topic)).unwrap();
    let log = broker.storage().open_log(row.logs[0], LogSettings::default());
    let (appender, mut deliveries) = broker.storage().appender();
    let header = check_produced(records, &ProduceLimits::default()).unwrap().header;
    let _ticket = appender.append(
        log.clone(),
        Produced { bytes: records.clone(), header, stamp: Stamp::Keep, order_view: None },
    );
    let delivered = runtime.block_on(deliveries.recv()).unwrap();
    assert!(delivered.answers[0].1.is_ok());
}

#[test]
fn internal_topics_are_listed_and_read_only_and_empty_without_groups() {
    let dir = tempfile::tempdir().unwrap();
    for life in 0..2 {
        let broker = TestBroker::in_directory(dir.path(), &[]);
        let mut client = broker.client();
        if life == 0 {
            create(&mut client, "a", 2);
        }
        let expected = [("a", false, 2), (NAMES[0], true, 1), (NAMES[1], true, 1)];
        assert_eq!(listed(&mut client), expected.map(|(name, internal, n)| (name.to_owned(), internal, n)));
        for name in NAMES {
            let topic = find(&mut client, name);
            assert_eq!(end(&mut client, name), 0);
            // A tombstone takes a reader to an end above 0.
            let has_tombstone = offset_at(&mut client, name, -1) > 0;
            let (error, bytes) = fetch(&mut client, &topic);
            assert_eq!((error, bytes > 0), (ErrorCode::NONE, has_tombstone));
            assert_eq!(has_tombstone, life == 1 && name == NAMES[0]);
            let request =
                CreateTopicsRequest { topics: vec![new_topic(name)], ..CreateTopicsRequest::default() };
            assert_eq!(client.call(7, &request).topics[0].error_code, ErrorCode::TOPIC_ALREADY_EXISTS);
            let refused = produce(&mut client, 13, &topic, 0, &batch(&["1"]));
            assert_eq!(refused.error_code, ErrorCode::INVALID_TOPIC_EXCEPTION);
            assert_eq!(delete(&mut client, &topic), ErrorCode::INVALID_TOPIC_EXCEPTION);
        }
    }
}

/// The released version let clients create topics of these names.
#[test]
fn a_stored_topic_with_an_internal_name_keeps_its_records_until_it_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let id = TopicId([7; 16]);
    let records = batch(&["1", "2"]);
    store_as_before(&TestBroker::in_directory(dir.path(), &[]), id, &records);

    let broker = TestBroker::in_directory(dir.path(), &[]);
    let mut client = broker.client();
    assert_eq!(listed(&mut client)[0], (NAMES[0].to_owned(), true, 3));
    let topic = find(&mut client, NAMES[0]);
    assert_eq!(topic.id, id.0.into());
    assert_eq!(end(&mut client, NAMES[0]), 2);
    assert_eq!(fetch(&mut client, &topic), (ErrorCode::NONE, records.len()));
    let refused = produce(&mut client, 13, &topic, 0, &batch(&["3"]));
    assert_eq!(refused.error_code, ErrorCode::INVALID_TOPIC_EXCEPTION);
    assert_eq!(delete(&mut client, &topic), ErrorCode::NONE);
    assert_ne!(find(&mut client, NAMES[0]).id, topic.id);
    assert_eq!(end(&mut client, NAMES[0]), 0);
}
