//! Groups whose members switch between the classic protocol and KIP-848, in both directions.

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode, Message,
    messages::{
        consumer_group_describe::ConsumerGroupDescribeRequest,
        consumer_protocol::{
            ConsumerProtocol, ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicPartition,
        },
        join_group::{JoinGroupRequest, JoinGroupResponse},
        leave_group::{LeaveGroupRequest, MemberIdentity},
        sync_group::SyncGroupRequest,
    },
};
use ottla_testing_internal::{TestBroker, TestClient};

use crate::{
    members::{
        AT_ONCE, Member, beating, broker, commit, committed, committing, committing_as, enter, heartbeat_of,
        join, joining, member_of, offset, owning, protocol, syncing,
    },
    support::create,
};

fn of_orders(partitions: &[i32]) -> Vec<TopicPartition> {
    let topic = "orders".into();
    let partitions = partitions.to_vec();
    vec![TopicPartition { topic, partitions, ..TopicPartition::default() }]
}

/// A join request from a consumer that still owns these partitions.
fn joining_with(member_id: &str, owned: &[i32]) -> JoinGroupRequest {
    let subscription = ConsumerProtocolSubscription {
        topics: vec!["orders".into()],
        owned_partitions: of_orders(owned),
        ..ConsumerProtocolSubscription::default()
    };
    let metadata = subscription.to_versioned_bytes(3).unwrap();
    JoinGroupRequest { protocols: vec![protocol("range", metadata)], ..joining("readers", member_id) }
}

/// The partitions that a member gets assigned.
fn synced(client: &mut TestClient, version: i16, member: &Member) -> Vec<i32> {
    let answer = client.call(version, &syncing(version, member, &[]));
    assert_eq!(answer.error_code, ErrorCode::NONE, "{answer:?}");
    let (_, assignment) = ConsumerProtocolAssignment::from_versioned_bytes(&answer.assignment).unwrap();
    assignment.assigned_partitions.into_iter().flat_map(|topic| topic.partitions).collect()
}

/// The only member of a classic group, which has assigned these partitions to itself.
fn alone_with(client: &mut TestClient, partitions: &[i32]) -> Member {
    let member = member_of("readers", &join(client, 9, joining_with("", &[])));
    let assignment = ConsumerProtocolAssignment {
        assigned_partitions: of_orders(partitions),
        ..ConsumerProtocolAssignment::default()
    };
    let mut request: SyncGroupRequest = syncing(5, &member, &[(&member.id, "")]);
    request.assignments[0].assignment = assignment.to_versioned_bytes(3).unwrap();
    assert_eq!(client.call(5, &request).error_code, ErrorCode::NONE);
    member
}

fn beat(client: &mut TestClient, member: &Member) -> ErrorCode {
    client.call(4, &heartbeat_of(member)).error_code
}

/// The members of a KIP-848 group, each with its type.
fn member_types(client: &mut TestClient) -> Vec<(String, i8)> {
    let request = ConsumerGroupDescribeRequest {
        group_ids: vec!["readers".into()],
        ..ConsumerGroupDescribeRequest::default()
    };
    let group = client.call(1, &request).groups.remove(0);
    assert_eq!(group.error_code, ErrorCode::NONE);
    group.members.into_iter().map(|member| (member.member_id.to_string(), member.member_type)).collect()
}

#[test]
fn a_kip_848_member_joins_a_classic_group_and_shares_its_partitions() {
    let dir = tempfile::tempdir().unwrap();
    let start = || TestBroker::in_directory(dir.path(), AT_ONCE);
    let mut running = start();
    let mut client = running.client();
    let topic = create(&mut client, "orders", 4);
    let before = alone_with(&mut client, &[0, 1, 2, 3]);
    let entered = enter(&mut client, "readers", "new", &["orders"]);
    let nothing = entered.assignment.as_ref().map(|assignment| assignment.topic_partitions.len());
    assert_eq!(nothing, Some(0), "the classic member has all partitions");
    let mut types = vec![(before.id.to_string(), 0), ("new".to_owned(), 1)];
    types.sort();
    assert_eq!(member_types(&mut client), types);

    drop((client, running));
    running = start();
    client = running.client();
    assert_eq!(beat(&mut client, &before), ErrorCode::REBALANCE_IN_PROGRESS);
    let request = committing_as(&before, committing(8, "readers", &topic, vec![offset(0, 42)]));
    assert_eq!(commit(&mut client, 8, &request), [(0, ErrorCode::NONE)]);
    // A cooperative consumer keeps its generation until it has released the partitions that it must give up.
    let rejoined = member_of("readers", &client.call(9, &joining_with(&before.id, &[0, 1, 2, 3])));
    assert_eq!(rejoined.generation, before.generation);
    let kept = synced(&mut client, 5, &rejoined);
    assert_eq!(kept.len(), 2);
    let rejoined = member_of("readers", &client.call(9, &joining_with(&before.id, &kept)));
    for version in SyncGroupRequest::VERSIONS {
        assert_eq!(synced(&mut client, version, &rejoined), kept, "version {version}");
    }
    assert_eq!(beat(&mut client, &rejoined), ErrorCode::NONE);
    let taken = client.call(1, &beating("readers", "new", entered.member_epoch)).assignment.unwrap();
    let others: Vec<i32> = (0..4).filter(|partition| !kept.contains(partition)).collect();
    assert_eq!(taken.topic_partitions, owning(&topic, &others));

    let leaving = LeaveGroupRequest {
        group_id: "readers".into(),
        members: vec![MemberIdentity { member_id: rejoined.id.clone(), ..MemberIdentity::default() }],
        ..LeaveGroupRequest::default()
    };
    assert_eq!(client.call(5, &leaving).members[0].error_code, ErrorCode::NONE);
    let all = client.call(1, &beating("readers", "new", entered.member_epoch)).assignment.unwrap();
    assert_eq!(all.topic_partitions, owning(&topic, &[0, 1, 2, 3]));
    assert_eq!(committed(&mut client, "readers", &topic, 0), 42);
}

#[test]
fn a_group_is_classic_again_when_its_last_kip_848_member_has_left() {
    let broker = broker();
    let mut client = broker.client();
    create(&mut client, "orders", 4);
    let entered = enter(&mut client, "readers", "new", &["orders"]);
    // A classic member can join with every version of JoinGroup.
    for version in JoinGroupRequest::VERSIONS {
        let answer: JoinGroupResponse = join(&mut client, version, joining_with("", &[]));
        let member = member_of("readers", &answer);
        assert_eq!((&*answer.leader, &answer.members[..]), ("", &[][..]), "the broker assigns");
        assert_eq!(synced(&mut client, 5, &member), Vec::<i32>::new(), "version {version}");
        let request = LeaveGroupRequest {
            group_id: "readers".into(),
            member_id: member.id.clone(),
            ..LeaveGroupRequest::default()
        };
        assert_eq!(client.call(2, &request).error_code, ErrorCode::NONE);
    }
    let member = member_of("readers", &join(&mut client, 9, joining_with("", &[])));
    let left = client.call(1, &beating("readers", "new", -1));
    assert_eq!((left.error_code, left.member_epoch), (ErrorCode::NONE, -1), "{entered:?}");
    assert_eq!(beat(&mut client, &member), ErrorCode::REBALANCE_IN_PROGRESS);
    let answer = client.call(9, &joining_with(&member.id, &[]));
    assert_eq!((&answer.leader, answer.members.len()), (&member.id, 1), "the member assigns");
    assert!(answer.generation_id > member.generation);
}

#[test]
fn members_that_are_not_consumers_cannot_share_a_group() {
    let broker = broker();
    let mut client = broker.client();
    create(&mut client, "orders", 4);
    enter(&mut client, "readers", "new", &["orders"]);
    let unreadable = vec![protocol("range", Bytes::from_static(b"?"))];
    for request in [
        JoinGroupRequest { protocol_type: "connect".into(), ..joining_with("", &[]) },
        JoinGroupRequest { protocols: unreadable, ..joining_with("", &[]) },
    ] {
        assert_eq!(client.call(9, &request).error_code, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    }
}
