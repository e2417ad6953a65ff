//! Admin requests that describe the node: DescribeProducers, DescribeQuorum, UpdateFeatures, GetTelemetrySubscriptions
//! and PushTelemetry.

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Message, Uuid,
    messages::{
        describe_producers::{DescribeProducersRequest, TopicRequest},
        describe_quorum::{self, DescribeQuorumRequest},
        get_telemetry_subscriptions::GetTelemetrySubscriptionsRequest,
        push_telemetry::PushTelemetryRequest,
        update_features::{FeatureUpdateKey, UpdateFeaturesRequest},
    },
};
use ottla_records::{ProducerEpoch, ProducerId, Sequence};
use ottla_testing_internal::TestBroker;

use crate::support::{builder, create, produce};

/// A batch of an idempotent producer.
fn batch(producer: i64, epoch: i16, sequence: i32, values: &[&str]) -> Bytes {
    builder(values).producer(ProducerId(producer), ProducerEpoch(epoch), Sequence(sequence)).build().unwrap()
}

#[test]
fn producers_are_described_with_their_last_state() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let topic = create(&mut client, "a", 2);
    for (producer, epoch, sequence) in [(9, 0, 0), (5, 2, 0), (5, 2, 2)] {
        let produced = produce(&mut client, 13, &topic, 0, &batch(producer, epoch, sequence, &["x", "y"]));
        assert_eq!(produced.error_code, ErrorCode::NONE);
    }
    let wanted = |name: &str, partition_indexes: &[i32]| TopicRequest {
        name: name.into(),
        partition_indexes: partition_indexes.to_vec(),
        ..TopicRequest::default()
    };
    let request = DescribeProducersRequest {
        topics: vec![wanted("a", &[0, 1, 2]), wanted("none", &[0]), wanted("a", &[0])],
        ..DescribeProducersRequest::default()
    };
    let answer = client.call(0, &request);
    let codes: Vec<Vec<ErrorCode>> = answer
        .topics
        .iter()
        .map(|topic| topic.partitions.iter().map(|partition| partition.error_code).collect())
        .collect();
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    let repeated = ErrorCode::INVALID_REQUEST;
    assert_eq!(codes, [vec![repeated, ErrorCode::NONE, unknown], vec![unknown], vec![repeated]]);

    let request =
        DescribeProducersRequest { topics: vec![wanted("a", &[0])], ..DescribeProducersRequest::default() };
    let answer = client.call(0, &request);
    let producers = &answer.topics[0].partitions[0].active_producers;
    let states: Vec<_> =
        producers.iter().map(|it| (it.producer_id, it.producer_epoch, it.last_sequence)).collect();
    assert_eq!(states, [(5, 2, 3), (9, 0, 1)]);
    assert!(producers.iter().all(|it| it.last_timestamp > 0 && it.current_txn_start_offset == -1));
}

#[test]
fn the_quorum_is_this_broker() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let asking = |topic_name: &str, partition_index| DescribeQuorumRequest {
        topics: vec![describe_quorum::TopicRequest {
            topic_name: topic_name.into(),
            partitions: vec![describe_quorum::PartitionRequest { partition_index, ..Default::default() }],
            ..Default::default()
        }],
        ..Default::default()
    };
    for version in DescribeQuorumRequest::VERSIONS {
        let answer = client.call(version, &asking("__cluster_metadata", 0));
        assert_eq!(answer.error_code, ErrorCode::NONE);
        let partition = &answer.topics[0].partitions[0];
        assert_eq!((partition.error_code, partition.leader_id), (ErrorCode::NONE, 0));
        let voters: Vec<i32> = partition.current_voters.iter().map(|voter| voter.replica_id).collect();
        assert_eq!((voters, partition.observers.len()), (vec![0], 0));
        if version >= 2 {
            let [node] = &answer.nodes[..] else { panic!("{answer:?}") };
            assert_eq!(node.listeners[0].port, broker.address().port());
        }
        for (topic, index) in [("a", 0), ("__cluster_metadata", 1)] {
            let answer = client.call(version, &asking(topic, index));
            let partition = &answer.topics[0].partitions[0];
            assert_eq!(partition.error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        }
    }
}

#[test]
fn features_keep_their_levels() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    for version in UpdateFeaturesRequest::VERSIONS {
        for (feature, level, expected) in [
            ("group.version", 1, ErrorCode::NONE),
            ("group.version", 0, ErrorCode::INVALID_UPDATE_VERSION),
            ("metadata.version", 34, ErrorCode::INVALID_UPDATE_VERSION),
            ("none", 1, ErrorCode::INVALID_UPDATE_VERSION),
        ] {
            let update = FeatureUpdateKey {
                feature: feature.into(),
                max_version_level: level,
                ..FeatureUpdateKey::default()
            };
            let request =
                UpdateFeaturesRequest { feature_updates: vec![update], ..UpdateFeaturesRequest::default() };
            let answer = client.call(version, &request);
            let code = answer.results.first().map_or(answer.error_code, |result| result.error_code);
            assert_eq!(
                (answer.error_code, code, answer.results.len()),
                (expected, expected, usize::from(version < 2)),
                "{feature} {level}"
            );
        }
    }
}

#[test]
fn clients_get_an_id_and_are_asked_for_no_metrics() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let first = client.call(0, &GetTelemetrySubscriptionsRequest::default());
    assert_eq!(first.error_code, ErrorCode::NONE);
    assert_ne!(first.client_instance_id, Uuid::ZERO);
    assert!(first.requested_metrics.is_empty() && first.push_interval_ms > 0);
    let request = GetTelemetrySubscriptionsRequest {
        client_instance_id: first.client_instance_id,
        ..GetTelemetrySubscriptionsRequest::default()
    };
    let again = client.call(0, &request);
    assert_eq!(again, first);

    let push = |client_instance_id, subscription_id, compression_type, len: usize| PushTelemetryRequest {
        client_instance_id,
        subscription_id,
        compression_type,
        metrics: vec![0; len].into(),
        ..PushTelemetryRequest::default()
    };
    let id = first.client_instance_id;
    let subscription = first.subscription_id;
    for (request, expected) in [
        (push(id, subscription, 0, 100), ErrorCode::NONE),
        (push(id, subscription, 4, 1 << 20), ErrorCode::NONE),
        (push(id, subscription, 0, (1 << 20) + 1), ErrorCode::TELEMETRY_TOO_LARGE),
        (push(id, subscription, 9, 0), ErrorCode::UNSUPPORTED_COMPRESSION_TYPE),
        (push(id, subscription + 1, 0, 0), ErrorCode::UNKNOWN_SUBSCRIPTION_ID),
        (push(Uuid::ZERO, subscription, 0, 0), ErrorCode::INVALID_REQUEST),
    ] {
        assert_eq!(client.call(0, &request).error_code, expected);
    }
}
