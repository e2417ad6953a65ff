//! Coordinators, the fencing of members, and committed offsets.

use ottla_protocol::{
    ErrorCode, Str,
    messages::{
        consumer_group_heartbeat::{ConsumerGroupHeartbeatRequest, TopicPartitions},
        find_coordinator::FindCoordinatorRequest,
        heartbeat::HeartbeatRequest,
        join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup},
        sync_group::SyncGroupRequest,
    },
};
use ottla_testing::Cluster;

use crate::client::{Client, eventually};

const GROUP: Str = Str::from_static("billing");

fn start() -> (Cluster, Client) {
    let cluster = Cluster::builder().nodes(2).topic("orders", 2).start();
    let client = Client::to(&cluster, 1);
    (cluster, client)
}

/// Commits offset 7 of partition 0.
fn commit(client: &mut Client, member: &str, generation: i32) -> ErrorCode {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset: 7, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: "orders".into(), partitions, ..Default::default() }];
    let request = OffsetCommitRequest {
        group_id: GROUP,
        member_id: member.into(),
        generation_id_or_member_epoch: generation,
        topics,
        ..Default::default()
    };
    client.call(9, &request).topics[0].partitions[0].error_code
}

fn join(instance: &str) -> JoinGroupRequest {
    JoinGroupRequest {
        group_id: GROUP,
        group_instance_id: Some(instance.into()),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    }
}

#[test]
fn offsets_follow_the_coordinator_and_end_with_their_topic() {
    let (cluster, mut client) = start();
    assert_eq!(commit(&mut client, "", -1), ErrorCode::NONE);
    cluster.move_coordinator(&GROUP, 2);
    assert_eq!(commit(&mut client, "", -1), ErrorCode::NOT_COORDINATOR);
    let find = FindCoordinatorRequest { coordinator_keys: vec![GROUP], ..Default::default() };
    assert_eq!(client.call(6, &find).coordinators[0].node_id, 2);
    cluster.fence(2);
    let groups = vec![OffsetFetchRequestGroup { group_id: GROUP, topics: None, ..Default::default() }];
    let fetched = client.call(9, &OffsetFetchRequest { groups, ..Default::default() });
    assert_eq!(
        Vec::from_iter(fetched.groups[0].topics[0].partitions.iter().map(|it| it.committed_offset)),
        [7]
    );
    cluster.recreate_topic("orders");
    assert_eq!(cluster.committed(&GROUP, "orders", 0), None);
}

#[test]
fn a_classic_group_fences_old_generations_and_instances() {
    let (cluster, mut client) = start();
    let id = client.call(9, &join("one")).member_id;
    assert_eq!(commit(&mut client, &id, 1), ErrorCode::REBALANCE_IN_PROGRESS);
    client.call(
        5,
        &SyncGroupRequest { group_id: GROUP, member_id: id.clone(), generation_id: 1, ..Default::default() },
    );
    assert_eq!(commit(&mut client, &id, 0), ErrorCode::ILLEGAL_GENERATION);
    assert_eq!(commit(&mut client, "", -1), ErrorCode::UNKNOWN_MEMBER_ID);

    let mut other = Client::to(&cluster, 1);
    other.send(9, &join("two")).unwrap();
    let beat = HeartbeatRequest {
        group_id: GROUP,
        member_id: id.clone(),
        generation_id: 1,
        group_instance_id: Some("one".into()),
        ..Default::default()
    };
    eventually("a rebalance", || client.call(4, &beat).error_code == ErrorCode::REBALANCE_IN_PROGRESS);
    assert_eq!(commit(&mut client, &id, 1), ErrorCode::NONE);
    assert_eq!(client.call(9, &join("one")).generation_id, 2);
    assert_eq!(other.receive::<JoinGroupRequest>(9).unwrap().members.len(), 2);
    assert_eq!(client.call(4, &beat).error_code, ErrorCode::FENCED_INSTANCE_ID);
}

#[test]
fn with_kip_848_a_partition_moves_only_after_its_owner_has_given_it_up() {
    let (cluster, mut client) = start();
    let topic_id = cluster.topic_id("orders").unwrap();
    let mut beat = |id: &str, member_epoch, owned: &[i32]| {
        let owned =
            owned.iter().map(|it| TopicPartitions { topic_id, partitions: vec![*it], ..Default::default() });
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP,
            member_id: id.into(),
            member_epoch,
            rebalance_timeout_ms: 60_000,
            subscribed_topic_names: Some(vec!["orders".into()]),
            topic_partitions: Some(owned.collect()),
            ..Default::default()
        };
        let response = client.call(1, &request);
        let topics = response.assignment.ok_or(response.error_code)?.topic_partitions;
        Ok((response.member_epoch, Vec::from_iter(topics.into_iter().flat_map(|it| it.partitions))))
    };
    assert_eq!(beat("a", 0, &[]), Ok((1, vec![0, 1])));
    assert_eq!(beat("b", 0, &[]), Ok((2, vec![])));
    assert_eq!(beat("a", 1, &[0, 1]), Ok((1, vec![0])));
    assert_eq!(beat("b", 2, &[]), Ok((2, vec![])));
    assert_eq!(beat("a", 1, &[0]), Ok((2, vec![0])));
    assert_eq!(beat("a", 1, &[0]), Ok((2, vec![0])), "after a lost response");
    assert_eq!(beat("a", 1, &[0, 1]), Err(ErrorCode::FENCED_MEMBER_EPOCH));
    assert_eq!(beat("b", 2, &[]), Ok((2, vec![1])));
    assert!(cluster.expel(&GROUP, "b"));
    assert_eq!(beat("b", 2, &[1]), Err(ErrorCode::UNKNOWN_MEMBER_ID));
    assert_eq!(commit(&mut client, "a", 1), ErrorCode::STALE_MEMBER_EPOCH);
    assert_eq!(commit(&mut client, "a", 2), ErrorCode::NONE);
}
