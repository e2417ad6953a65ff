//! The requests of KafkaJS, which sees one leader for all partitions, and those during an outage of the database.

use std::{collections::BTreeSet, thread, time::Duration};

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Records,
    messages::{
        api_versions::ApiVersionsRequest,
        create_topics::{CreatableTopic, CreateTopicsRequest},
        delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
        fetch::{FetchPartition, FetchRequest, FetchTopic},
        find_coordinator::FindCoordinatorRequest,
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        metadata::{MetadataRequest, MetadataRequestTopic},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
};
use ottla_records::{BatchBuilder, Batches, NewRecord, ProducerEpoch, ProducerId, Sequence};
use ottla_simulator::simulate;
use ottla_storage::Node;
use ottla_storage_cluster::Options;
use ottla_storage_sim::SimCluster;
use ottla_testing_internal::TestClient;

use super::{
    followers::start,
    relays::batch_at,
    site::{Member, Site, until},
};

const PARTITIONS: usize = 6;
const CLIENT_IDS: [&str; 12] = ["kafkajs", "a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k"];

/// Creates the topic `orders`, and waits until each broker leads some of its partitions.
fn create_orders(members: &[Member]) {
    let topic = CreatableTopic {
        name: "orders".into(),
        num_partitions: PARTITIONS as i32,
        replication_factor: 1,
        ..Default::default()
    };
    members[0].kafka.client().call(7, &CreateTopicsRequest { topics: vec![topic], ..Default::default() });
    until(|| members.iter().all(|it| leaders(&mut it.kafka.client(), 12).len() == members.len()));
}

/// The leaders that Metadata shows for `orders`.
fn leaders(client: &mut TestClient, version: i16) -> Vec<i32> {
    let topics = Some(vec![MetadataRequestTopic { name: Some("orders".into()), ..Default::default() }]);
    let topic = client.call(version, &MetadataRequest { topics, ..Default::default() }).topics.remove(0);
    Vec::from_iter(BTreeSet::from_iter(topic.partitions.iter().map(|it| it.leader_id)))
}

/// The one leader that each of the client ids sees.
fn shown_by(member: &Member) -> [i32; 12] {
    CLIENT_IDS.map(|id| match leaders(&mut member.kafka.client().named(id), 6)[..] {
        [leader] => leader,
        ref several => panic!("{id} sees {several:?}"),
    })
}

/// A request with this batch for each partition.
fn send_to_all(batch: &Bytes) -> ProduceRequest {
    let partition =
        |index| PartitionProduceData { index, records: batch.clone().into(), ..Default::default() };
    let partition_data = (0..PARTITIONS as i32).map(partition).collect();
    let topic_data = vec![TopicProduceData { name: "orders".into(), partition_data, ..Default::default() }];
    ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() }
}

/// The error and the number of batches of each partition.
fn fetch_all(client: &mut TestClient, version: i16) -> Vec<(ErrorCode, usize)> {
    let partition =
        |partition| FetchPartition { partition, partition_max_bytes: 1 << 20, ..Default::default() };
    let partitions = (0..PARTITIONS as i32).map(partition).collect();
    let topics = vec![FetchTopic { topic: "orders".into(), partitions, ..Default::default() }];
    let request = FetchRequest { topics, min_bytes: i32::MAX, max_wait_ms: 1000, ..Default::default() };
    let answers = client.call(version, &request).responses.remove(0).partitions.into_iter();
    let count = |records| if let Records::Bytes(bytes) = records { Batches::new(bytes).count() } else { 0 };
    answers.map(|it| (it.error_code, count(it.records))).collect()
}

#[test]
fn all_brokers_show_kafkajs_the_same_leader_and_other_clients_the_true_ones() {
    simulate(1, |_| {
        let site = Site::new();
        let members: [Member; 4] = site.start();
        create_orders(&members);
        let shown = shown_by(&members[0]);
        assert!(members.iter().all(|it| shown_by(it) == shown));
        assert!((1..=4).all(|node| shown.contains(&node)), "{shown:?}");

        let client_software_name = "kgo".into();
        let client_software_version = "1".into();
        let greeting =
            ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() };
        for (client_id, api_versions, metadata, expected) in [
            ("shop", Some(2), 6, 1),
            ("shop", Some(0), 6, 4),
            ("shop", Some(3), 6, 4),
            ("shop", Some(2), 7, 4),
            ("shop", None, 5, 4),
            ("sarama", None, 6, 4),
            ("kafka-python-producer-1", None, 6, 4),
        ] {
            let mut client = members[0].kafka.client().named(client_id);
            if let Some(version) = api_versions {
                client.call(
                    version,
                    &if version < 3 { ApiVersionsRequest::default() } else { greeting.clone() },
                );
            }
            assert_eq!(
                leaders(&mut client, metadata).len(),
                expected,
                "{client_id} {api_versions:?} {metadata}"
            );
        }

        let [members @ .., leaving] = members;
        drop(leaving);
        until(|| leaders(&mut members[0].kafka.client(), 12).iter().all(|node| (1..=3).contains(node)));
        let after = shown_by(&members[0]);
        assert!(
            shown.iter().zip(after).all(|(old, new)| new != 4 && (*old == new || *old == 4)),
            "{after:?}"
        );
    });
}

#[test]
fn any_broker_serves_all_partitions_for_kafkajs_and_the_clients_of_kafka_2_0() {
    for (has_bucket, produce, fetch, list_offsets) in [(true, 7, 11, 3), (false, 7, 11, 3), (false, 3, 7, 1)]
    {
        simulate(1, move |_| {
            let mut site = Site::new();
            if !has_bucket {
                site.cluster = SimCluster::default().without_bucket();
            }
            let members: [Member; 2] = site.start();
            create_orders(&members);
            // Brokers relay for any client soon after a move.
            thread::park_timeout(Duration::from_secs(12 * 60));
            let mut client = members[0].kafka.client();
            for (offset, bytes) in [(0, 1), (1, 100_000)] {
                let answer = client.call(produce, &send_to_all(&batch_at(0, bytes))).responses.remove(0);
                let results = answer.partition_responses.iter().map(|it| (it.error_code, it.base_offset));
                assert_eq!(Vec::from_iter(results), [(ErrorCode::NONE, offset); PARTITIONS]);
            }
            assert_eq!(fetch_all(&mut members[1].kafka.client(), fetch), [(ErrorCode::NONE, 2); PARTITIONS]);
            assert!(
                fetch_all(&mut members[1].kafka.client(), 12)
                    .contains(&(ErrorCode::NOT_LEADER_OR_FOLLOWER, 0))
            );

            let end = |partition_index| ListOffsetsPartition {
                partition_index,
                timestamp: -1,
                ..Default::default()
            };
            let partitions = (0..PARTITIONS as i32).map(end).collect();
            let topics = vec![ListOffsetsTopic { name: "orders".into(), partitions, ..Default::default() }];
            let ends = members[1]
                .kafka
                .client()
                .call(list_offsets, &ListOffsetsRequest { topics, ..Default::default() });
            assert_eq!(Vec::from_iter(ends.topics[0].partitions.iter().map(|it| it.offset)), [2; PARTITIONS]);

            let first =
                |partition_index| DeleteRecordsPartition { partition_index, offset: 1, ..Default::default() };
            let partitions = (0..PARTITIONS as i32).map(first).collect();
            let topics = vec![DeleteRecordsTopic { name: "orders".into(), partitions, ..Default::default() }];
            let request = DeleteRecordsRequest { topics, timeout_ms: 30_000, ..Default::default() };
            let starts = members[1].kafka.client().call(1, &request).topics.remove(0).partitions;
            assert_eq!(Vec::from_iter(starts.iter().map(|it| it.low_watermark)), [1; PARTITIONS]);
        });
    }
}

#[test]
fn an_idempotent_kafkajs_does_not_notice_the_takeover_from_a_frozen_leader() {
    simulate(1, |_| {
        let site = Site::new();
        let members: [Member; 2] = site.start();
        create_orders(&members);
        let mut batch = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), Sequence(0));
        batch.push(&NewRecord::default()).unwrap();
        let mut client = members[0].kafka.client();
        members[1].host.set_frozen(true);
        let answers =
            client.call(7, &send_to_all(&batch.build().unwrap())).responses.remove(0).partition_responses;
        assert_eq!(Vec::from_iter(answers.iter().map(|it| it.error_code)), [ErrorCode::NONE; PARTITIONS]);
        assert_eq!(fetch_all(&mut client, 11), [(ErrorCode::NONE, 1); PARTITIONS]);
    });
}

#[test]
fn a_leader_reports_the_loss_and_the_skip_of_a_consumer_that_reads_at_another_broker() {
    for skips in [false, true] {
        simulate(1, move |_| {
            let site = Site::new();
            let members = &start(&site, "cluster.balance.enable=false");
            let [leader, stand_in] = members;
            let commit = |committed_offset| {
                let partitions =
                    vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
                let topics = vec![OffsetCommitRequestTopic {
                    name: "orders".into(),
                    partitions,
                    ..Default::default()
                }];
                let request =
                    OffsetCommitRequest { group_id: "billing".into(), topics, ..Default::default() };
                let coordinator =
                    members.iter().find(|it| it.kafka.broker().ownership().coordinates("billing"));
                let answer = coordinator.unwrap().kafka.client().call(5, &request);
                assert_eq!(answer.topics[0].partitions[0].error_code, ErrorCode::NONE);
            };
            let fetch = |fetch_offset| {
                let partitions = vec![FetchPartition { fetch_offset, ..Default::default() }];
                let topics = vec![FetchTopic { topic: "orders".into(), partitions, ..Default::default() }];
                let request = FetchRequest { topics, ..Default::default() };
                stand_in.kafka.client().call(11, &request).responses[0].partitions[0].error_code
            };
            let mut client = stand_in.kafka.client();
            for _ in 0..5 {
                client.call(7, &send_to_all(&batch_at(0, 1)));
            }
            commit(0);
            leader.kafka.review_groups();
            let partitions = vec![DeleteRecordsPartition { offset: 2, ..Default::default() }];
            let topics = vec![DeleteRecordsTopic { name: "orders".into(), partitions, ..Default::default() }];
            client.call(1, &DeleteRecordsRequest { topics, timeout_ms: 30_000, ..Default::default() });

            let mut expected = "a request has deleted 2 unread records";
            if skips {
                leader.kafka.review_groups();
                let partitions = vec![ListOffsetsPartition { timestamp: -1, ..Default::default() }];
                let topics =
                    vec![ListOffsetsTopic { name: "orders".into(), partitions, ..Default::default() }];
                client.call(3, &ListOffsetsRequest { topics, ..Default::default() });
                assert_eq!(fetch(5), ErrorCode::NONE);
                thread::park_timeout(Duration::from_secs(2));
                expected = "skipped 3 unread records";
            } else {
                until(|| fetch(0) == ErrorCode::OFFSET_OUT_OF_RANGE);
            }
            commit(5);
            leader.kafka.review_groups();
            stand_in.kafka.review_groups();
            let reports = members.each_ref().map(|it| it.kafka.measured("records-lost")).concat();
            assert!(matches!(&reports[..], [report] if report.contains(expected)), "{reports:?}");
        });
    }
}

#[test]
fn kafkajs_with_a_zone_sees_one_broker_of_that_zone() {
    simulate(1, |_| {
        let site = Site::new();
        let members = [(1, "a"), (2, "a"), (3, "b")].map(|(id, zone)| {
            let options = |node| Options::new(Node { zone: Some(zone.into()), ..node });
            site.join(id, &[&format!("broker.rack={zone}"), "cluster.zone.client.ids=true"], options)
        });
        create_orders(&members);
        let shown = |client_id, version| leaders(&mut members[2].kafka.client().named(client_id), version);
        assert_eq!(shown("zone=a", 12), [1, 2]);
        assert!(matches!(shown("zone=a", 6)[..], [1 | 2]));
        assert_eq!(shown("zone=b", 6), [3]);
        assert_eq!(["zone=c", "zone=none"].map(|client_id| shown(client_id, 6).len()), [1; 2]);
    });
}

#[test]
fn a_broker_of_an_older_release_is_not_shown_as_the_one_leader() {
    simulate(1, |_| {
        let site = Site::new();
        let members: [Member; 1] = site.start();
        create_orders(&members);
        let _older = site.join_older(2);
        until(|| leaders(&mut members[0].kafka.client(), 12) == [1, 2]);
        assert_eq!(shown_by(&members[0]), [1; 12]);
    });
}

#[test]
fn a_broker_without_its_database_keeps_the_connections_that_kafkajs_needs() {
    simulate(1, |_| {
        let site = Site::new();
        let [member] = site.start();
        member.host.set_reaches_database(false);
        until(|| member.cluster().view().is_outdated);

        let topic = FetchTopic {
            topic: "any".into(),
            partitions: vec![FetchPartition::default()],
            ..Default::default()
        };
        let fetch = FetchRequest { topics: vec![topic], ..Default::default() };
        let find = FindCoordinatorRequest { key: "group".into(), ..Default::default() };
        let mut client = member.kafka.client();
        assert_eq!(
            client.call(11, &fetch).responses[0].partitions[0].error_code,
            ErrorCode::NOT_LEADER_OR_FOLLOWER
        );
        let _ = client.send(6, &MetadataRequest::default());
        client.expect_close();
        assert!(member.kafka.client().try_call(12, &fetch).is_err());
        let mut client = member.kafka.client();
        let _ = client.send(2, &find);
        client.expect_close();

        let mut client = member.kafka.client();
        let waiting = client.send(2, &find);
        thread::park_timeout(Duration::from_secs(1));
        member.host.set_reaches_database(true);
        assert_eq!(client.receive(waiting).node_id, 1);
    });
}
