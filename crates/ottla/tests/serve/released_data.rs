//! A new broker can use a data directory that an older release wrote, and its groups continue where they
//! were.
//!
//! The broker of commit fcab3af wrote `released/fcab3af.tar.gz`, with librdkafka 2.16 as the client. It was
//! stopped cleanly once and killed once. The archive contains these topics:
//!
//! | topic | records |
//! |---|---|
//! | `orders` | 600 over two partitions, 100 of each codec, then 100 uncompressed ones that only the write-ahead log has |
//! | `compacted` | the same number in one partition, with ten keys and `cleanup.policy=compact` |
//! | `trimmed` | 2,000 records, of which `retention.bytes` removed the first 504 |
//! | `deleted` | none: it was deleted |
//!
//! It also contains four groups with committed offsets for `orders`: one with the classic protocol and one
//! with KIP-848 that are empty, and one of each that still has a static member.

use std::{collections::BTreeMap, path::Path, process::Command};

use ottla_client::{Kafka, block_on, consumer::StartAt};
use ottla_protocol::{
    ErrorCode,
    messages::{
        describe_configs::{DescribeConfigsRequest, DescribeConfigsResource},
        metadata::MetadataRequest,
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics},
    },
};
use ottla_testing_internal::TestClient;
use rustix::process::Signal;

use super::process::{Ottla, dir};

/// A record as it was produced: its partition, key, value and number. The headers and timestamps contain the
/// same number.
#[derive(Debug, PartialEq)]
struct Found {
    partition: i32,
    offset: i64,
    key: Option<String>,
    value: String,
    number: i64,
}

/// Reads a topic up to its current end offsets.
fn read(broker: &Ottla, topic: &str, ends: &[i64]) -> Vec<Found> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let left = |found: &[Found]| {
        (0..).zip(ends).any(|(partition, end)| {
            !found.iter().any(|record| record.partition == partition && record.offset == end - 1)
        })
    };
    block_on(async {
        let mut consumer =
            Kafka::builder([broker.addresses[0].to_string()]).build().unwrap().consumer().build().unwrap();
        consumer.assign_topic(topic, StartAt::Earliest).await.unwrap();
        let mut found = Vec::new();
        while left(&found) {
            for record in &consumer.recv_batch().await.unwrap() {
                found.push(Found {
                    partition: record.partition(),
                    offset: record.offset(),
                    key: record.key().map(text),
                    value: text(record.value().unwrap()),
                    number: record.timestamp() - 1_700_000_000_000,
                });
            }
        }
        found.sort_by_key(|record| record.number);
        found
    })
}

fn committed(client: &mut TestClient, group: &str) -> BTreeMap<i32, i64> {
    let topic = OffsetFetchRequestTopics {
        name: "orders".into(),
        partition_indexes: vec![0, 1],
        ..OffsetFetchRequestTopics::default()
    };
    let group = OffsetFetchRequestGroup {
        group_id: group.into(),
        topics: Some(vec![topic]),
        ..OffsetFetchRequestGroup::default()
    };
    let mut answer =
        client.call(8, &OffsetFetchRequest { groups: vec![group], ..OffsetFetchRequest::default() });
    let group = answer.groups.remove(0);
    assert_eq!(group.error_code, ErrorCode::NONE);
    let partitions = group.topics.into_iter().flat_map(|topic| topic.partitions);
    partitions.map(|partition| (partition.partition_index, partition.committed_offset)).collect()
}

fn setting(client: &mut TestClient, topic: &str, name: &str) -> String {
    let resource = DescribeConfigsResource {
        resource_type: 2,
        resource_name: topic.into(),
        configuration_keys: Some(vec![name.into()]),
        ..DescribeConfigsResource::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
    let mut answer = client.call(4, &request);
    answer.results.remove(0).configs.remove(0).value.unwrap().to_string()
}

fn check_whole(broker: &Ottla) {
    let mut client = broker.client();
    let answer = client.call(12, &MetadataRequest { topics: None, ..MetadataRequest::default() });
    let mut topics: Vec<(String, usize)> = answer
        .topics
        .into_iter()
        .filter(|topic| !topic.is_internal)
        .map(|topic| (topic.name.unwrap().to_string(), topic.partitions.len()))
        .collect();
    topics.sort();
    let expected = [("compacted", 1), ("orders", 2), ("trimmed", 1)];
    assert_eq!(topics, expected.map(|(name, partitions)| (name.to_owned(), partitions)));
    assert_eq!(setting(&mut client, "compacted", "cleanup.policy"), "compact");
    assert_eq!(setting(&mut client, "trimmed", "retention.bytes"), "2097152");

    let dots = ".".repeat(100);
    let order = |number: i64| Found {
        partition: i32::try_from(number % 2).unwrap(),
        offset: number / 2,
        key: Some(format!("customer {}", number % 7)),
        value: format!("order {number} {dots}"),
        number,
    };
    assert_eq!(read(broker, "orders", &[300, 300]), (0..600).map(order).collect::<Vec<_>>());
    let state = |number: i64| Found {
        partition: 0,
        offset: number,
        key: Some(format!("key {}", number % 10)),
        value: format!("state {number}"),
        number,
    };
    assert_eq!(read(broker, "compacted", &[600]), (0..600).map(state).collect::<Vec<_>>());
    let dots = ".".repeat(2000);
    let line = |number: i64| Found {
        partition: 0,
        offset: number,
        key: None,
        value: format!("line {number} {dots}"),
        number,
    };
    assert_eq!(read(broker, "trimmed", &[2000]), (504..2000).map(line).collect::<Vec<_>>());

    for (group, offset) in
        [("classic-left", 120), ("consumer-left", 130), ("classic-static", 140), ("consumer-static", 150)]
    {
        let expected = BTreeMap::from([(0, -1), (1, offset)]);
        assert_eq!(committed(&mut client, group), expected, "{group}");
    }
}

#[test]
fn data_of_an_older_release_opens_completely() {
    let dir = dir();
    let data = dir.path().join("ottla-data");
    std::fs::create_dir(&data).unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/serve/released/fcab3af.tar.gz");
    let unpacked = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(&data).status().unwrap();
    assert!(unpacked.success());

    let broker = Ottla::start(dir.path(), &["--set", "log.retention.check.interval.ms=50"]);
    check_whole(&broker);
    broker.stop(Signal::TERM);
    // The first start may have converted files to a newer format.
    let broker = Ottla::start(dir.path(), &[]);
    check_whole(&broker);
    broker.kill();
}
