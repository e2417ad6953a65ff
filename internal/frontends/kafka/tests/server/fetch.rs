//! Fetch, versions 4 to 18: reads what was produced, and returns an error for each partition.

use std::{ops::RangeInclusive, thread};

use ottla_protocol::{
    ErrorCode, Records,
    messages::{
        delete_topics::DeleteTopicsRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData},
    },
};
use ottla_records::{Batches, Offset};
use ottla_testing_internal::{TestBroker, TestClient};

use crate::support::{Topic, batch, create, produce};

/// The versions that carry record batches of magic 2.
pub const VERSIONS: RangeInclusive<i16> = 4..=18;

fn fetch(
    client: &mut TestClient,
    version: i16,
    topic: &Topic,
    partitions: &[(i32, i64)],
) -> Vec<PartitionData> {
    let partition = |(partition, fetch_offset): &(i32, i64)| FetchPartition {
        partition: *partition,
        fetch_offset: *fetch_offset,
        partition_max_bytes: 1 << 20,
        ..FetchPartition::default()
    };
    let mut asked =
        FetchTopic { partitions: partitions.iter().map(partition).collect(), ..FetchTopic::default() };
    if version >= 13 {
        asked.topic_id = topic.id;
    } else {
        asked.topic = topic.name.into();
    }
    let answer = client.call(version, &FetchRequest { topics: vec![asked], ..FetchRequest::default() });
    assert_eq!((answer.throttle_time_ms, answer.error_code), (0, ErrorCode::NONE));
    let [topic] = &answer.responses[..] else { panic!("{answer:?}") };
    topic.partitions.clone()
}

fn base_offsets(data: &PartitionData) -> Vec<i64> {
    let Records::Bytes(bytes) = &data.records else { return Vec::new() };
    Batches::new(bytes.clone()).map(|batch| batch.unwrap().header().base_offset.0).collect()
}

#[test]
fn every_version_reads_what_was_produced() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 2);
    for values in [&["1", "2"][..], &["3"], &["4", "5"]] {
        produce(&mut client, 13, &topic, 0, &batch(values));
    }
    for version in VERSIONS {
        let data = fetch(&mut client, version, &topic, &[(0, 1), (1, 0)]);
        assert_eq!(data[0].error_code, ErrorCode::NONE);
        assert_eq!((data[0].high_watermark, data[0].last_stable_offset), (5, 5));
        assert_eq!(data[0].log_start_offset, if version >= 5 { 0 } else { -1 });
        assert_eq!(
            base_offsets(&data[0]),
            [0, 2, 3],
            "the batch that contains the offset is returned completely"
        );
        assert_eq!(data[0].aborted_transactions, None);
        assert_eq!((data[1].error_code, data[1].high_watermark), (ErrorCode::NONE, 0));
        assert!(base_offsets(&data[1]).is_empty());
    }
}

#[test]
fn every_version_has_an_error_for_each_partition() {
    let broker = TestBroker::in_memory(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 2);
    produce(&mut client, 13, &topic, 0, &batch(&["1", "2"]));
    produce(&mut client, 13, &topic, 0, &batch(&["3"]));
    broker.memory_log("a", 0).set_log_start(Offset(2));
    for version in VERSIONS {
        let mut code =
            |partition, offset| fetch(&mut client, version, &topic, &[(partition, offset)])[0].error_code;
        assert_eq!(code(0, 1), ErrorCode::OFFSET_OUT_OF_RANGE);
        assert_eq!(code(0, 4), ErrorCode::OFFSET_OUT_OF_RANGE);
        assert_eq!(code(0, 3), ErrorCode::NONE);
        assert_eq!(code(2, 0), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let none = Topic { name: "none", id: [3; 16].into() };
        let unknown = fetch(&mut client, version, &none, &[(0, 0)])[0].error_code;
        let expected =
            if version >= 13 { ErrorCode::UNKNOWN_TOPIC_ID } else { ErrorCode::UNKNOWN_TOPIC_OR_PARTITION };
        assert_eq!(unknown, expected);
    }
}

#[test]
fn a_storage_error_has_a_code_that_each_version_knows() {
    let broker = TestBroker::in_memory(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    broker.memory_log("a", 0).set_broken(true);
    for version in VERSIONS {
        let expected =
            if version < 6 { ErrorCode::NOT_LEADER_OR_FOLLOWER } else { ErrorCode::KAFKA_STORAGE_ERROR };
        assert_eq!(fetch(&mut client, version, &topic, &[(0, 0)])[0].error_code, expected, "{version}");
    }
}

/// The maximum wait of a fetch that should be answered earlier. It is longer than any test runs.
const LONG_MS: i32 = 600_000;

/// Fetches at most `partition_max_bytes` of partition 0, and waits until there are `min_bytes`.
fn fetch_waiting(
    client: &mut TestClient,
    topic: &Topic,
    partition_max_bytes: i32,
    min_bytes: i32,
) -> PartitionData {
    let partition = FetchPartition { partition_max_bytes, ..FetchPartition::default() };
    let topics =
        vec![FetchTopic { topic: topic.name.into(), partitions: vec![partition], ..FetchTopic::default() }];
    let request = FetchRequest { max_wait_ms: LONG_MS, min_bytes, topics, ..FetchRequest::default() };
    client.call(12, &request).responses[0].partitions[0].clone()
}

#[test]
fn a_fetch_does_not_wait_if_more_records_are_available() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    let one = batch(&["1"]);
    for _ in 0..3 {
        produce(&mut client, 13, &topic, 0, &one);
    }
    // Two batches and a part of the third fit.
    let partition_max_bytes = one.len() as i32 * 5 / 2;
    let data = fetch_waiting(&mut client, &topic, partition_max_bytes, 1 << 20);
    assert_eq!(base_offsets(&data), [0, 1]);
}

#[test]
fn deleting_a_topic_ends_waiting_fetches() {
    let broker = TestBroker::in_memory(&[]);
    let mut client = broker.client();
    let mut waiting = broker.client();
    let topic = create(&mut client, "a", 1);
    let log = broker.memory_log("a", 0);
    thread::scope(|scope| {
        let answer = scope.spawn(|| fetch_waiting(&mut waiting, &topic, 1 << 20, 1));
        while !log.is_watched() {
            thread::yield_now();
        }
        let names = vec![topic.name.into()];
        client.call(5, &DeleteTopicsRequest { topic_names: names, ..DeleteTopicsRequest::default() });
        assert_eq!(answer.join().unwrap().error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    });
}
