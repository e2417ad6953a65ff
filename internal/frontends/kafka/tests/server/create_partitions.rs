//! CreatePartitions, versions 0 to 3.

use ottla_protocol::{
    ErrorCode, Message,
    messages::create_partitions::{
        CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic,
    },
};
use ottla_testing_internal::{TestBroker, TestClient};

use crate::support::{batch, create, produce};

/// Requests partitions for one topic. `assignments` are the brokers of each new one.
fn add(
    client: &mut TestClient,
    version: i16,
    topic: (&str, i32),
    assignments: Option<&[&[i32]]>,
    validate_only: bool,
) -> ErrorCode {
    let assignment = |broker_ids: &&[i32]| CreatePartitionsAssignment {
        broker_ids: broker_ids.to_vec(),
        ..CreatePartitionsAssignment::default()
    };
    let topic = CreatePartitionsTopic {
        name: topic.0.into(),
        count: topic.1,
        assignments: assignments.map(|brokers| brokers.iter().map(assignment).collect()),
        ..CreatePartitionsTopic::default()
    };
    let request =
        CreatePartitionsRequest { topics: vec![topic], validate_only, ..CreatePartitionsRequest::default() };
    client.call(version, &request).results[0].error_code
}

#[test]
fn new_partitions_can_be_written_to() {
    for version in CreatePartitionsRequest::VERSIONS {
        let broker = TestBroker::start(&[]);
        let mut client = broker.client();
        let topic = create(&mut client, "a", 1);
        assert_eq!(add(&mut client, version, ("a", 3), None, true), ErrorCode::NONE);
        let refused = produce(&mut client, 13, &topic, 2, &batch(&["1"])).error_code;
        assert_eq!(refused, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "it was only a check");
        assert_eq!(add(&mut client, version, ("a", 3), None, false), ErrorCode::NONE);
        assert_eq!(produce(&mut client, 13, &topic, 2, &batch(&["1"])).error_code, ErrorCode::NONE);
    }
}

#[test]
fn each_refusal_has_its_error() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    create(&mut client, "a", 2);
    for (topic, assignments, expected) in [
        (("none", 3), None, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        (("a", 2), None, ErrorCode::INVALID_PARTITIONS),
        (("a", 1), None, ErrorCode::INVALID_PARTITIONS),
        (("a", -1), None, ErrorCode::INVALID_PARTITIONS),
        (("a", 20_000), None, ErrorCode::POLICY_VIOLATION),
        (("__consumer_offsets", 60), None, ErrorCode::INVALID_TOPIC_EXCEPTION),
        (("a", 4), Some(&[&[0][..]][..]), ErrorCode::INVALID_REPLICA_ASSIGNMENT),
        (("a", 3), Some(&[&[7][..]][..]), ErrorCode::INVALID_REPLICA_ASSIGNMENT),
        (("a", 3), Some(&[&[0][..]][..]), ErrorCode::NONE),
    ] {
        assert_eq!(add(&mut client, 3, topic, assignments, false), expected, "{topic:?} {assignments:?}");
    }
}
