//! The requests of a consumer in another zone than the partition's leader.

use std::{thread, time::Duration};

use ottla_protocol::{
    ErrorCode, Records,
    messages::{
        api_versions::ApiVersionsRequest,
        create_topics::{CreatableTopic, CreateTopicsRequest},
        fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic},
        list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
        metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponsePartition},
        offset_for_leader_epoch::{
            OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
        },
        produce::{PartitionProduceData, ProduceRequest, TopicProduceData},
    },
};
use ottla_records::{BatchBuilder, Batches, NewRecord, TimestampMs};
use ottla_simulator::simulate;
use ottla_storage::Node;
use ottla_storage_cluster::Options;

use super::site::{Member, Site, until};

const ZONES: [&str; 2] = ["a", "b"];
const NONE: ErrorCode = ErrorCode::NONE;

/// Starts a broker in each zone. Returns the leader of the topic `orders`, and the other broker.
pub(super) fn start(site: &Site, setting: &str) -> [Member; 2] {
    let mut members = [0, 1].map(|at| {
        let options = |node| Options::new(Node { zone: Some(ZONES[at].into()), ..node });
        site.join(
            at as i32 + 1,
            &[&format!("broker.rack={}", ZONES[at]), "cluster.zone.reads=true", setting],
            options,
        )
    });
    thread::park_timeout(Duration::from_secs(2));
    let topic = CreatableTopic {
        name: "orders".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    members[0].kafka.client().call(7, &CreateTopicsRequest { topics: vec![topic], ..Default::default() });
    until(|| members.iter().all(|it| it.kafka.broker().topics().named("orders").is_some()));
    members.sort_by_key(|member| partition(member).leader_id != id(member));
    members
}

fn id(member: &Member) -> i32 {
    member.kafka.broker().settings().node_id
}

pub(super) fn zone(member: &Member) -> &'static str {
    ZONES[id(member) as usize - 1]
}

fn partition(member: &Member) -> MetadataResponsePartition {
    let topics = Some(vec![MetadataRequestTopic { name: Some("orders".into()), ..Default::default() }]);
    let request = MetadataRequest { topics, ..Default::default() };
    member.kafka.client().call(12, &request).topics.remove(0).partitions.remove(0)
}

fn produce(leader: &Member, time: i64, bytes: usize) {
    let mut batch = BatchBuilder::new();
    batch
        .push(&NewRecord {
            timestamp: TimestampMs(time),
            value: Some(&vec![0; bytes]),
            ..NewRecord::default()
        })
        .unwrap();
    let partition_data =
        vec![PartitionProduceData { records: batch.build().unwrap().into(), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: "orders".into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, ..Default::default() };
    assert_eq!(leader.kafka.client().call(9, &request).responses[0].partition_responses[0].error_code, NONE);
}

fn request(rack: &str, fetch_offset: i64) -> FetchRequest {
    let partitions =
        vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "orders".into(), partitions, ..Default::default() }];
    FetchRequest { topics, rack_id: rack.into(), min_bytes: 1, max_wait_ms: 600_000, ..Default::default() }
}

/// The error, the preferred replica and the number of batches.
fn outcome(mut response: FetchResponse) -> (ErrorCode, i32, usize) {
    let data = response.responses.remove(0).partitions.remove(0);
    let batches = if let Records::Bytes(bytes) = data.records { Batches::new(bytes).count() } else { 0 };
    (data.error_code, data.preferred_read_replica, batches)
}

fn fetch(member: &Member, rack: &str, offset: i64) -> (ErrorCode, i32, usize) {
    outcome(member.kafka.client().call(12, &request(rack, offset)))
}

#[test]
fn a_consumer_reads_in_its_rack_while_the_follower_can_serve_it() {
    simulate(1, |_| {
        let site = Site::new();
        let [leader, follower] = &start(&site, "cluster.zone.replicas=true");
        let rack = zone(follower);
        produce(leader, 1, 10);
        assert_eq!(partition(follower).replica_nodes, [id(leader), id(follower)]);
        assert_eq!(fetch(leader, rack, 0), (NONE, id(follower), 0));
        assert_eq!(fetch(follower, rack, 0), (NONE, -1, 1));
        for other in ["", "unknown", zone(leader)] {
            assert_eq!(fetch(leader, other, 0), (NONE, -1, 1));
            assert_eq!(fetch(follower, other, 0), (ErrorCode::NOT_LEADER_OR_FOLLOWER, -1, 0));
        }
        // By default, a zone in the client id means nothing.
        let mut named = follower.kafka.client().named(["zone=a", "zone=b"][id(follower) as usize - 1]);
        assert_eq!(outcome(named.call(12, &request("", 0))).0, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        for member in [leader, follower] {
            assert_eq!(fetch(member, rack, 2), (ErrorCode::OFFSET_OUT_OF_RANGE, -1, 0));
        }

        let mut client = follower.kafka.client();
        let waiting = client.send(12, &request(rack, 1));
        produce(leader, 2, 100_000);
        assert_eq!(outcome(client.receive(waiting)), (NONE, -1, 1));

        follower.host.set_reaches_bucket(false);
        produce(leader, 3, 100_000);
        assert_eq!(fetch(follower, rack, 2), (NONE, id(leader), 0));
        assert_eq!(fetch(leader, rack, 2), (NONE, -1, 1));
        follower.host.set_reaches_bucket(true);
    });
}

#[test]
fn a_client_that_names_its_zone_needs_no_leader_and_no_preferred_replica() {
    simulate(1, |_| {
        let site = Site::new();
        let [leader, follower] = &start(&site, "cluster.zone.client.ids=true");
        produce(leader, 10, 10);
        let MetadataResponsePartition { leader_epoch, replica_nodes, .. } = partition(leader);
        assert_eq!((replica_nodes, fetch(leader, zone(follower), 0)), (vec![id(leader)], (NONE, -1, 1)));

        let mut client = follower.kafka.client().named(["zone=a", "zone=b"][id(follower) as usize - 1]);
        assert_eq!(outcome(client.call(4, &request("", 0))), (NONE, -1, 1));
        produce(leader, 20, 10);
        let listed = [(-1, leader_epoch), (-2, -1), (15, -1), (-1, leader_epoch + 1)].map(
            |(timestamp, current_leader_epoch)| {
                let partitions =
                    vec![ListOffsetsPartition { timestamp, current_leader_epoch, ..Default::default() }];
                let topics =
                    vec![ListOffsetsTopic { name: "orders".into(), partitions, ..Default::default() }];
                let found = client
                    .call(7, &ListOffsetsRequest { topics, ..Default::default() })
                    .topics
                    .remove(0)
                    .partitions
                    .remove(0);
                (found.error_code, found.offset)
            },
        );
        assert_eq!(listed, [(NONE, 2), (NONE, 0), (NONE, 1), (ErrorCode::UNKNOWN_LEADER_EPOCH, -1)]);

        produce(leader, 30, 10);
        let partitions = vec![OffsetForLeaderPartition { leader_epoch, ..Default::default() }];
        let topics = vec![OffsetForLeaderTopic { topic: "orders".into(), partitions, ..Default::default() }];
        let ends = client.call(4, &OffsetForLeaderEpochRequest { topics, ..Default::default() });
        assert_eq!(ends.topics[0].partitions[0].end_offset, 3);

        follower.host.set_reaches_bucket(false);
        produce(leader, 40, 100_000);
        until(|| outcome(client.call(11, &request("", 3))).0 != NONE && follower.shards() == 0);
        thread::park_timeout(Duration::from_secs(3));
        assert_eq!(outcome(client.call(11, &request("", 3))).0, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        follower.host.set_reaches_bucket(true);
    });
}

#[test]
fn a_consumer_gets_a_follower_only_with_a_way_back() {
    for (software, version, is_sent, is_recalled) in
        [("kgo", 12, true, true), ("sarama", 11, true, false), ("", 11, false, false)]
    {
        simulate(1, move |_| {
            let site = Site::new();
            let [leader, follower] = &start(&site, "cluster.zone.replicas=true");
            produce(leader, 1, 10);
            let mut client = leader.kafka.client();
            let before = partition(leader).leader_epoch;
            let hello = ApiVersionsRequest {
                client_software_name: software.into(),
                client_software_version: "1".into(),
                ..Default::default()
            };
            if !software.is_empty() {
                client.call(3, &hello);
            }
            let expected = if is_sent { (NONE, id(follower), 0) } else { (NONE, -1, 1) };
            assert_eq!(outcome(client.call(version, &request(zone(follower), 0))), expected);

            follower.host.set_reaches_database(false);
            until(|| leader.cluster().view().nodes.len() == 1);
            thread::park_timeout(Duration::from_secs(2));
            assert_eq!(partition(leader).leader_epoch > before, is_recalled, "{software}");
            assert_eq!(fetch(leader, zone(follower), 0), (NONE, -1, 1));
        });
    }
}
