//! ListOffsets, versions 0 to 11.

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Message,
    messages::list_offsets::{
        ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsTopic,
    },
};
use ottla_records::{BatchBuilder, NewRecord, Offset, TimestampMs};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_testing_internal::{Setup, TestBroker, TestClient};

use crate::support::{batch, create, produce};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

fn ask(partition_index: i32, timestamp: i64) -> ListOffsetsPartition {
    ListOffsetsPartition { partition_index, timestamp, ..ListOffsetsPartition::default() }
}

fn list(
    client: &mut TestClient,
    version: i16,
    topic: &str,
    partitions: Vec<ListOffsetsPartition>,
) -> Vec<ListOffsetsPartitionResponse> {
    let topic = ListOffsetsTopic { name: topic.into(), partitions, ..ListOffsetsTopic::default() };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..ListOffsetsRequest::default() };
    let answer = client.call(version, &request);
    assert_eq!((answer.throttle_time_ms, answer.topics.len()), (0, 1));
    answer.topics[0].partitions.clone()
}

/// The offset of a partition; in version 0, the first in its list.
fn offset(version: i16, answer: &ListOffsetsPartitionResponse) -> i64 {
    match version {
        0 => answer.old_style_offsets.first().copied().unwrap_or(-1),
        _ => answer.offset,
    }
}

/// The error code, offset and leader epoch of the only partition.
fn list_one(client: &mut TestClient, version: i16, asked: ListOffsetsPartition) -> (ErrorCode, i64, i32) {
    let answers = list(client, version, "a", vec![asked]);
    let [answer] = &answers[..] else { panic!("{answers:?}") };
    assert_eq!(answer.timestamp, -1);
    (answer.error_code, offset(version, answer), answer.leader_epoch)
}

#[test]
fn every_version_returns_the_first_and_last_offset() {
    let broker = TestBroker::in_memory(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 2);
    produce(&mut client, 13, &topic, 1, &batch(&["1", "2", "3"]));
    produce(&mut client, 13, &topic, 1, &batch(&["4", "5"]));
    broker.memory_log("a", 1).set_log_start(Offset(3));
    for version in ListOffsetsRequest::VERSIONS {
        let epoch = if version >= 4 { 0 } else { -1 };
        let none = ErrorCode::NONE;
        assert_eq!(list_one(&mut client, version, ask(1, EARLIEST)), (none, 3, epoch), "version {version}");
        assert_eq!(list_one(&mut client, version, ask(1, LATEST)), (none, 5, epoch), "version {version}");
        assert_eq!(list_one(&mut client, version, ask(0, EARLIEST)), (none, 0, epoch), "version {version}");
        assert_eq!(list_one(&mut client, version, ask(0, LATEST)), (none, 0, epoch), "version {version}");
    }
}

#[test]
fn version_0_limits_the_number_of_offsets() {
    let broker = TestBroker::in_memory(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 2);
    produce(&mut client, 13, &topic, 1, &batch(&["1", "2", "3"]));
    broker.memory_log("a", 1).set_log_start(Offset(1));
    let mut list = |partition, timestamp, max_num_offsets| {
        let asked = ListOffsetsPartition { max_num_offsets, ..ask(partition, timestamp) };
        let answers = list(&mut client, 0, "a", vec![asked]);
        assert_eq!(answers[0].error_code, ErrorCode::NONE);
        answers[0].old_style_offsets.clone()
    };
    for (max_num_offsets, latest, earliest) in [
        (i32::MIN, &[][..], &[][..]),
        (0, &[], &[]),
        (1, &[3], &[1]),
        (2, &[3, 1], &[1]),
        (i32::MAX, &[3, 1], &[1]),
    ] {
        assert_eq!(list(1, LATEST, max_num_offsets), latest, "at most {max_num_offsets}");
        assert_eq!(list(1, EARLIEST, max_num_offsets), earliest, "at most {max_num_offsets}");
    }
    assert_eq!(list(0, LATEST, 2), [0], "in an empty log, both offsets are the same");
}

#[test]
fn offsets_come_with_their_leader_epoch() {
    let setup = Setup::default();
    let mut broker = TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup);
    let topic = create(&mut broker.client(), "a", 1);
    // The epochs 0 and 2 have two records each, 1 and 3 have none.
    for epoch in 0..=3 {
        let mut client = broker.client();
        if epoch % 2 == 0 {
            assert_eq!(produce(&mut client, 13, &topic, 0, &batch(&["1", "2"])).error_code, ErrorCode::NONE);
        }
        if epoch < 3 {
            let next = broker.memory_storage().restart();
            drop(client);
            drop(broker);
            broker = TestBroker::over(next, &setup);
        }
    }
    let mut client = broker.client();
    let log = broker.memory_log("a", 0);
    for (log_start, epoch) in [(0, 0), (1, 0), (2, 2), (3, 2), (4, 3)] {
        log.set_log_start(Offset(log_start));
        let earliest = list_one(&mut client, 11, ask(0, EARLIEST));
        assert_eq!(earliest, (ErrorCode::NONE, log_start, epoch));
        assert_eq!(list_one(&mut client, 11, ask(0, LATEST)), (ErrorCode::NONE, 4, 3));
    }
}

#[test]
fn each_partition_has_its_own_error() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    create(&mut client, "a", 4);
    for version in ListOffsetsRequest::VERSIONS {
        let asked = vec![ask(0, LATEST), ask(9, LATEST), ask(-1, LATEST), ask(2, LATEST), ask(2, EARLIEST)];
        let outcomes: Vec<_> = list(&mut client, version, "a", asked)
            .iter()
            .map(|it| (it.partition_index, it.error_code, offset(version, it)))
            .collect();
        // Version 0 can return several offsets per partition anyway.
        let twice = if version == 0 { (2, ErrorCode::NONE, 0) } else { (2, ErrorCode::INVALID_REQUEST, -1) };
        assert_eq!(
            outcomes,
            [
                (0, ErrorCode::NONE, 0),
                (9, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, -1),
                (-1, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, -1),
                twice,
                twice,
            ],
            "a repeated partition is refused",
        );
        let answers = list(&mut client, version, "none", vec![ask(0, LATEST)]);
        assert_eq!(answers[0].error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
}

#[test]
fn leader_epochs_are_compared_from_version_4_on() {
    let storage = MemoryStorage::new(MemoryOptions::default()).restart().restart();
    let broker = TestBroker::over(storage, &Setup::default());
    let mut client = broker.client();
    create(&mut client, "a", 1);
    for version in ListOffsetsRequest::VERSIONS {
        for (current_leader_epoch, error) in [
            (-1, ErrorCode::NONE),
            (2, ErrorCode::NONE),
            (1, ErrorCode::FENCED_LEADER_EPOCH),
            (3, ErrorCode::UNKNOWN_LEADER_EPOCH),
        ] {
            let asked = ListOffsetsPartition { current_leader_epoch, ..ask(0, LATEST) };
            let error = if version >= 4 { error } else { ErrorCode::NONE };
            assert_eq!(list_one(&mut client, version, asked).0, error, "version {version}");
        }
    }
}

/// A batch with one record for each timestamp.
fn timed(times: &[i64]) -> Bytes {
    let mut builder = BatchBuilder::new();
    for time in times {
        builder.push(&NewRecord { timestamp: TimestampMs(*time), ..NewRecord::default() }).unwrap();
    }
    builder.build().unwrap()
}

#[test]
fn every_version_finds_the_offset_of_a_time() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 2);
    produce(&mut client, 13, &topic, 0, &timed(&[1000, 3000, 2000]));
    produce(&mut client, 13, &topic, 0, &timed(&[2500, 3000, 4000]));
    for version in 1..=*ListOffsetsRequest::VERSIONS.end() {
        for (timestamp, expected) in [
            (0, (1000, 0)),
            (1000, (1000, 0)),
            (1001, (3000, 1)),
            (3000, (3000, 1)),
            (3001, (4000, 5)),
            (4001, (-1, -1)),
            (i64::MAX, (-1, -1)),
        ] {
            let answers = list(&mut client, version, "a", vec![ask(0, timestamp), ask(1, timestamp)]);
            let [found, empty] = &answers[..] else { panic!("{answers:?}") };
            assert_eq!(found.error_code, ErrorCode::NONE);
            assert_eq!((found.timestamp, found.offset), expected, "{timestamp} in version {version}");
            let epoch = if version >= 4 && expected.1 >= 0 { 0 } else { -1 };
            assert_eq!(found.leader_epoch, epoch, "{timestamp} in version {version}");
            assert_eq!((empty.error_code, empty.offset), (ErrorCode::NONE, -1), "an empty partition");
        }
    }
}

#[test]
fn special_timestamps_are_known_from_their_version_on() {
    let broker = TestBroker::in_memory(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    produce(&mut client, 13, &topic, 0, &timed(&[1000, 3000, 3000, 2000]));
    broker.memory_log("a", 0).set_log_start(Offset(1));
    for version in ListOffsetsRequest::VERSIONS {
        for (timestamp, since, expected) in [
            (-3, 7, (3000, 1)),
            (-4, 8, (-1, 1)),
            (-5, 9, (-1, -1)),
            (-6, 11, (-1, -1)),
            (-7, i16::MAX, (-1, -1)),
            (i64::MIN, i16::MAX, (-1, -1)),
        ] {
            let answers = list(&mut client, version, "a", vec![ask(0, timestamp)]);
            let answer = &answers[0];
            if version < since {
                assert_eq!(answer.error_code, ErrorCode::UNSUPPORTED_VERSION, "{timestamp} in {version}");
                assert_eq!((answer.timestamp, answer.offset), (-1, -1));
            } else {
                assert_eq!(answer.error_code, ErrorCode::NONE, "{timestamp} in {version}");
                assert_eq!((answer.timestamp, answer.offset), expected, "{timestamp} in {version}");
            }
        }
    }
}

/// Version 0 gets the starts of the segments that are not newer than the time.
#[test]
fn version_0_gets_the_segments_before_a_time() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    produce(&mut client, 13, &topic, 0, &timed(&[1000, 3000]));
    for (timestamp, expected) in [(999, &[][..]), (2999, &[]), (3000, &[0]), (i64::MAX, &[2, 0])] {
        let asked = ListOffsetsPartition { max_num_offsets: 10, ..ask(0, timestamp) };
        let answers = list(&mut client, 0, "a", vec![asked]);
        assert_eq!(answers[0].error_code, ErrorCode::NONE);
        assert_eq!(answers[0].old_style_offsets, expected, "{timestamp}");
    }
}

#[test]
fn a_search_that_fails_has_an_error() {
    let broker = TestBroker::in_memory(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 1);
    produce(&mut client, 13, &topic, 0, &timed(&[1000]));
    broker.memory_log("a", 0).set_broken(true);
    assert_eq!(list_one(&mut client, 11, ask(0, 0)), (ErrorCode::KAFKA_STORAGE_ERROR, -1, -1));
}
