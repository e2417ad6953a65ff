//! DeleteRecords, versions 0 to 2.

use ottla_protocol::{
    ErrorCode, Message,
    messages::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
};
use ottla_testing_internal::{TestBroker, TestClient};

use crate::support::{batch, create, create_with, produce};

/// Requests deletions in a topic. Returns the partition, the error and the new log start for each.
pub fn delete(
    client: &mut TestClient,
    version: i16,
    topic: &str,
    offsets: &[(i32, i64)],
) -> Vec<(i32, ErrorCode, i64)> {
    let partition = |(partition_index, offset): &(i32, i64)| DeleteRecordsPartition {
        partition_index: *partition_index,
        offset: *offset,
        ..DeleteRecordsPartition::default()
    };
    let partitions = offsets.iter().map(partition).collect();
    let topic = DeleteRecordsTopic { name: topic.into(), partitions, ..DeleteRecordsTopic::default() };
    let request =
        DeleteRecordsRequest { topics: vec![topic], timeout_ms: 1000, ..DeleteRecordsRequest::default() };
    let answer = client.call(version, &request);
    assert_eq!((answer.throttle_time_ms, answer.topics.len()), (0, 1));
    let results = answer.topics[0].partitions.iter();
    results.map(|result| (result.partition_index, result.error_code, result.low_watermark)).collect()
}

#[test]
fn records_before_the_offset_are_gone() {
    for version in DeleteRecordsRequest::VERSIONS {
        let broker = TestBroker::start(&[]);
        let mut client = broker.client();
        let topic = create(&mut client, "a", 3);
        for partition in 0..3 {
            produce(&mut client, 13, &topic, partition, &batch(&["1", "2", "3", "4"]));
        }
        let log_start = |partition: usize| {
            broker.broker().topics().named("a").unwrap().partitions[partition].bounds().log_start.0
        };
        let none = ErrorCode::NONE;
        let deleted = delete(&mut client, version, "a", &[(0, 3), (2, -1)]);
        assert_eq!(deleted, [(0, none, 3), (2, none, 4)], "version {version}");
        assert_eq!((log_start(0), log_start(1), log_start(2)), (3, 0, 4));
        let again = delete(&mut client, version, "a", &[(0, 1)]);
        assert_eq!(again, [(0, none, 3)], "deleted records do not come back");
    }
}

#[test]
fn each_partition_has_its_error() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 2);
    produce(&mut client, 13, &topic, 0, &batch(&["1"]));
    create_with(&mut client, "compacted", 1, &[("cleanup.policy", "compact")]);
    let range = ErrorCode::OFFSET_OUT_OF_RANGE;
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    for version in DeleteRecordsRequest::VERSIONS {
        let mut delete = |topic: &str, offsets: &[(i32, i64)]| delete(&mut client, version, topic, offsets);
        assert_eq!(
            delete("a", &[(0, 2), (1, -2), (7, 0), (-1, 0)]),
            [(0, range, -1), (1, range, -1), (7, unknown, -1), (-1, unknown, -1)]
        );
        assert_eq!(delete("a", &[(0, 0), (0, 1)]), [(0, ErrorCode::INVALID_REQUEST, -1); 2]);
        assert_eq!(delete("none", &[(0, 0)]), [(0, unknown, -1)]);
        assert_eq!(delete("compacted", &[(0, 0)]), [(0, ErrorCode::POLICY_VIOLATION, -1)]);
        let internal = delete("__consumer_offsets", &[(0, 0)]);
        assert_eq!(internal, [(0, ErrorCode::INVALID_TOPIC_EXCEPTION, -1)]);
    }
}
