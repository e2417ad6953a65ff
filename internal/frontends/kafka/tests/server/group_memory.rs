//! Groups within the memory budget: members with too much metadata are refused, and a waiting request only
//! counts for the data that it keeps.

use bytes::Bytes;
use ottla_protocol::{
    ErrorCode,
    messages::{
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
        describe_groups::DescribeGroupsRequest,
        join_group::JoinGroupRequest,
        leave_group::LeaveGroupRequest,
        sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
    },
};
use ottla_testing_internal::{TestClient, eventually};

use crate::members::{alone, broker_with, entering, joining, protocol};

const MIB: usize = 1 << 20;
/// With this budget, request frames may use 4 MiB, and groups 6 MiB.
const SMALL: &[&str] = &["memory.budget=32MiB"];

/// A join with `bytes` bytes of metadata.
fn large(group: &str, bytes: usize) -> JoinGroupRequest {
    let protocols = vec![protocol("range", Bytes::from(vec![0; bytes]))];
    JoinGroupRequest { protocols, ..joining(group, "") }
}

/// The number of members in a group, including those whose join is pending.
fn members(client: &mut TestClient, group: &str) -> usize {
    let request = DescribeGroupsRequest { groups: vec![group.into()], ..DescribeGroupsRequest::default() };
    client.call(0, &request).groups[0].members.len()
}

#[test]
fn waiting_joins_do_not_use_up_the_memory() {
    let broker = broker_with(SMALL);
    let mut client = broker.client();
    let leader = alone(&mut client, "readers");
    let mut waiting = Vec::new();
    let (mut last, refused) = loop {
        assert!(waiting.len() < 8, "pending joins must count against the limit");
        let mut other = broker.client();
        let sent = other.send(3, &large("readers", MIB / 2));
        while !other.has_answer() && members(&mut client, "readers") < waiting.len() + 2 {}
        if other.has_answer() {
            let refused = other.receive(sent);
            break (other, refused);
        }
        waiting.push((other, sent));
    };
    // The client should try again. That succeeds as soon as the other members have joined.
    assert_eq!(refused.error_code, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
    assert!(waiting.len() >= 3, "{}", waiting.len());
    let much = Bytes::from(vec![0; MIB / 2]);
    let assignments = vec![SyncGroupRequestAssignment { assignment: much, ..Default::default() }];
    let syncing = SyncGroupRequest { group_id: "another".into(), assignments, ..Default::default() };
    assert_eq!(last.call(4, &syncing).error_code, ErrorCode::COORDINATOR_NOT_AVAILABLE);
    let led = client.call(9, &joining("readers", &leader.id));
    for (mut other, sent) in waiting {
        assert_eq!(other.receive(sent).generation_id, led.generation_id);
    }
    let mut again = last.call(3, &large("another", MIB / 2));
    while again.error_code == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS {
        again = last.call(3, &large("another", MIB / 2));
    }
    assert_eq!(again.error_code, ErrorCode::NONE);
}

#[test]
fn groups_at_their_memory_limit_refuse_new_members() {
    let broker = broker_with(SMALL);
    let mut client = broker.client();
    let mut groups = 0;
    let refused = loop {
        assert!(groups < 14, "members must count against the limit");
        let answer = client.call(3, &large(&format!("group-{groups}"), MIB / 2));
        if answer.error_code == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS {
            continue;
        }
        if answer.error_code != ErrorCode::NONE {
            break answer;
        }
        groups += 1;
    };
    assert_eq!((refused.error_code, &*refused.member_id), (ErrorCode::GROUP_MAX_SIZE_REACHED, ""));
    assert!(groups >= 8, "{groups}");
    let names = (0..10_000).map(|number| format!("topic-{number}").into()).collect();
    let request =
        ConsumerGroupHeartbeatRequest { subscribed_topic_names: Some(names), ..entering("new", "m", &[]) };
    let refused = client.call(1, &request);
    assert_eq!(refused.error_code, ErrorCode::GROUP_MAX_SIZE_REACHED);
    assert!(refused.error_message.unwrap().contains("memory.budget"));
}

#[test]
fn groups_near_their_memory_limit_are_a_condition_until_members_leave() {
    let broker = broker_with(SMALL);
    let mut client = broker.client();
    let mut leaves = Vec::new();
    while !broker.measured("memory-short").iter().any(|it| it.starts_with("groups: ")) {
        assert!(leaves.len() < 100, "the members take more than the limit");
        let join = large(&format!("group-{}", leaves.len()), MIB / 8);
        let member_id = client.call(3, &join).member_id;
        leaves.push(LeaveGroupRequest { group_id: join.group_id, member_id, ..Default::default() });
    }
    assert!(broker.groups().memory_bytes() > 5 * MIB);
    leaves.iter().for_each(|leave| drop(client.call(1, leave)));
    assert!(eventually(|| broker.measured("memory-short").is_empty()));
}

#[test]
fn stopped_groups_that_wait_for_topics_leave_their_memory_to_members() {
    let broker = broker_with(SMALL);
    let mut client = broker.client();
    let names = Vec::from_iter((0..2000).map(|number| format!("topic-{number}")));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    // Their interests would take twice the limit.
    for group in (0..40).map(|number| format!("group-{number}")) {
        let request = entering(&group, "m", &names);
        assert_eq!(client.call(1, &request).error_code, ErrorCode::NONE, "{group}");
        let leaving = ConsumerGroupHeartbeatRequest { member_epoch: -1, ..request };
        assert_eq!(client.call(1, &leaving).error_code, ErrorCode::NONE, "{group}");
    }
}
