//! Forced rebalances.

use ottla_protocol::messages::{
    consumer_group_heartbeat::{ConsumerGroupHeartbeatRequest, TopicPartitions},
    heartbeat::HeartbeatRequest,
    join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
    sync_group::SyncGroupRequest,
};
use ottla_testing_internal::eventually;

use super::*;

#[test]
fn the_members_of_a_classic_group_must_join_again() {
    let temporary = with_faults(1);
    let mut client = client(&temporary, 0);
    let mut joining = JoinGroupRequest {
        group_id: "readers".into(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    let joined = client.call(3, &joining);
    let group_id = joining.group_id.clone();
    let member_id = joined.member_id;
    let generation_id = joined.generation_id;
    let beating = HeartbeatRequest {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
        generation_id,
        ..Default::default()
    };
    joining.member_id = member_id.clone();
    client.call(3, &SyncGroupRequest { group_id, member_id, generation_id, ..Default::default() });
    assert_eq!(client.call(3, &beating).error_code, ErrorCode::NONE);

    fault(&temporary, "groups/readers/rebalance");
    assert_eq!(client.call(3, &beating).error_code, ErrorCode::REBALANCE_IN_PROGRESS);
    assert_eq!(client.call(3, &joining).generation_id, generation_id + 1);
}

/// A member of a KIP-848 group, which owns what it is told to.
struct Consumer(ConsumerGroupHeartbeatRequest);

impl Consumer {
    /// Sends a heartbeat, and returns how many partitions the member has afterwards.
    fn beat(&mut self, client: &mut TestClient) -> usize {
        let answer = client.call(1, &self.0);
        assert_eq!(answer.error_code, ErrorCode::NONE, "{answer:?}");
        self.0.member_epoch = answer.member_epoch;
        if let Some(assignment) = answer.assignment {
            self.0.topic_partitions = Some(assignment.topic_partitions);
        }
        self.0.topic_partitions.iter().flatten().map(|topic: &TopicPartitions| topic.partitions.len()).sum()
    }
}

#[test]
fn the_members_of_a_consumer_group_revoke_their_partitions_and_get_them_again() {
    let temporary = with_faults(1);
    metadata(&mut client(&temporary, 0), &["a"]);
    let mut consumer = Consumer(ConsumerGroupHeartbeatRequest {
        group_id: "readers".into(),
        member_id: "one".into(),
        rebalance_timeout_ms: 600_000,
        subscribed_topic_names: Some(vec!["a".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    });
    let mut beat = || consumer.beat(&mut client(&temporary, 0));
    assert!(eventually(|| beat() == 1));
    // A restart in the middle must not leave the group without partitions.
    for restarts in [false, true] {
        fault(&temporary, "groups/readers/rebalance");
        assert_eq!(beat(), 0);
        if restarts {
            fault(&temporary, "brokers/0/restart");
        }
        assert!(eventually(|| beat() == 1));
    }
}
