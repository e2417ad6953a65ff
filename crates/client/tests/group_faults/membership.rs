//! Joining a group, and staying in it.

use ottla_client::consumer::Ack;
use ottla_testing::{Action, ErrorCode, Filter};

use super::*;

#[test]
fn heartbeats_continue_while_the_program_blocks() {
    in_each_mode(|mode| {
        let fake = GroupCluster::new(mode, ms(1500));
        let mut member = fake.member();
        fake.append(1);
        let record = next(&mut member);
        let before = fake.cluster.group_members(GROUP);
        sleep(ms(1800));
        assert_eq!((record.ack(), fake.cluster.group_members(GROUP)), (Ack::Accepted, before));
        fake.cluster.wait_for_committed(GROUP, TOPIC, 0, 1);
    });
}

#[test]
fn a_member_keeps_its_partitions_when_a_frozen_coordinator_is_replaced() {
    in_each_mode(|mode| {
        let fake = GroupCluster::new(mode, ms(4000));
        let mut member = fake.member();
        fake.append(1);
        let record = next(&mut member);
        let before = fake.cluster.group_members(GROUP);
        fake.cluster.freeze(1);
        fake.cluster.fence(1);
        record.ack();
        fake.cluster.wait_for_committed(GROUP, TOPIC, 0, 1);
        assert!(eventually(|| fake.cluster.node_counts(2).requests_of(fake.heartbeat_api()) > 1));
        assert_eq!((record.ack(), fake.cluster.group_members(GROUP)), (Ack::Accepted, before));
    });
}

#[test]
fn a_member_reports_the_loss_while_its_coordinator_is_frozen() {
    in_each_mode(|mode| {
        let fake = GroupCluster::new(mode, ms(600));
        let mut member = fake.member();
        fake.cluster.freeze(1);
        assert!(matches!(rebalance(&mut member), Rebalance::Lost(_)));
        fake.cluster.thaw(1);
        assert!(matches!(rebalance(&mut member), Rebalance::Assigned(_)));
    });
}

#[test]
fn a_member_with_a_stale_generation_joins_again() {
    in_each_mode(|mode| {
        let fake = GroupCluster::new(mode, NEVER);
        let mut member = fake.member();
        let stale =
            if mode == Mode::Kip848 { ErrorCode::FENCED_MEMBER_EPOCH } else { ErrorCode::ILLEGAL_GENERATION };
        fake.cluster.on_request(Filter::api(fake.heartbeat_api()).times(1), Action::Fail(stale));
        assert!(matches!(rebalance(&mut member), Rebalance::Lost(_)));
        assert!(matches!(rebalance(&mut member), Rebalance::Assigned(_)));
        assert_eq!(fake.cluster.group_members(GROUP).len(), 1);
    });
}

#[test]
fn a_member_may_miss_one_new_epoch_but_joins_again_after_missing_two() {
    for missed in [1, 2] {
        let fake = GroupCluster::new(Mode::Kip848, NEVER);
        let mut member = fake.member();
        let lose_response = Action::FailAfter(ErrorCode::COORDINATOR_NOT_AVAILABLE);
        let losing = fake.cluster.on_request(Filter::api(fake.heartbeat_api()), lose_response);
        for added in 1..=missed {
            let before = fake.cluster.group_members(GROUP);
            fake.cluster.create_partitions(TOPIC, 1 + added);
            assert!(eventually(|| fake.cluster.group_members(GROUP) != before));
        }
        losing.remove();
        if missed == 2 {
            assert!(matches!(rebalance(&mut member), Rebalance::Lost(_)));
        }
        assert!(matches!(rebalance(&mut member), Rebalance::Assigned(_)));
    }
}

#[test]
fn a_first_join_without_a_response_is_repeated_soon() {
    for is_static in [false, true] {
        let fake = GroupCluster::new(Mode::Eager, ms(600));
        let ignored = fake.cluster.on_request(Filter::api(ApiKey::JOIN_GROUP).times(1), Action::Ignore);
        fake.member_with(|it| if is_static { it.group_instance_id("one") } else { it });
        assert_eq!(ignored.hits(), 1);
    }
}

#[test]
fn a_static_member_returns_within_its_session() {
    in_each_mode(|mode| {
        let fake = GroupCluster::new(mode, NEVER);
        for _ in 0..2 {
            block_on(fake.member_with(|it| it.group_instance_id("one")).close()).unwrap();
            let generations: Vec<_> =
                fake.cluster.group_members(GROUP).iter().map(|it| it.generation).collect();
            assert_eq!(generations, [if mode == Mode::Kip848 { -2 } else { 1 }]);
        }
    });
}
