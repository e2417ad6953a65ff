//! Which clients may join, and which heartbeats are refused.

use super::*;

/// A joining heartbeat with one invalid value.
fn wrong(change: impl FnOnce(&mut Heartbeat)) -> Heartbeat {
    let mut heartbeat = join("a", &["one"]);
    change(&mut heartbeat);
    heartbeat
}

#[test]
fn invalid_heartbeats_are_refused_with_the_reason() {
    let cases: Vec<(Heartbeat, Invalid)> = vec![
        (wrong(|plain_heartbeat| plain_heartbeat.member_id = "".into()), Invalid::EmptyMemberId),
        (wrong(|plain_heartbeat| plain_heartbeat.member_id = " ".into()), Invalid::EmptyMemberId),
        (plain_heartbeat("", 5), Invalid::EmptyMemberId),
        (plain_heartbeat("", -1), Invalid::EmptyMemberId),
        (of_instance("i", plain_heartbeat("", -2)), Invalid::EmptyMemberId),
        (wrong(|plain_heartbeat| plain_heartbeat.instance_id = Some("".into())), Invalid::EmptyInstanceId),
        (wrong(|plain_heartbeat| plain_heartbeat.instance_id = Some("\t ".into())), Invalid::EmptyInstanceId),
        (wrong(|plain_heartbeat| plain_heartbeat.rack = Some("".into())), Invalid::EmptyRack),
        (wrong(|plain_heartbeat| plain_heartbeat.rebalance_timeout = None), Invalid::NoRebalanceTimeout),
        (wrong(|plain_heartbeat| plain_heartbeat.owned = None), Invalid::OwnsPartitions),
        (wrong(|plain_heartbeat| plain_heartbeat.owned = Some(ones([0]))), Invalid::OwnsPartitions),
        (wrong(|plain_heartbeat| plain_heartbeat.topics = None), Invalid::NoSubscription),
        (plain_heartbeat("a", -2), Invalid::NoInstanceId),
        (plain_heartbeat("a", -3), Invalid::UnknownEpoch),
        (plain_heartbeat("a", i32::MIN), Invalid::UnknownEpoch),
    ];
    for (heartbeat, reason) in cases {
        let mut fixture = Fixture::new(prompt());
        assert_eq!(fixture.refused(heartbeat.clone()), Refusal::Invalid(reason), "{heartbeat:?}");
        assert_eq!(fixture.group.state(), GroupState::Empty);
    }
}

/// In version 0 the broker creates the member id, but only for a member that joins.
#[test]
fn a_fresh_member_id_is_used_where_none_was_sent() {
    let mut fixture = Fixture::new(prompt());
    let fresh = |id: &str, epoch| Heartbeat {
        fresh_member_id: Some("fresh".into()),
        ..full(id, epoch, &["one"], Assignment::new())
    };
    assert_eq!(fixture.accepted(fresh("", 0)).member_id, MemberId::from("fresh"));
    assert_eq!(fixture.accepted(fresh("own", 0)).member_id, MemberId::from("own"));
    assert_eq!(fixture.refused(fresh("", 1)), Refusal::Invalid(Invalid::EmptyMemberId));
}

#[test]
fn assignors_outside_the_settings_are_refused() {
    let mut fixture = Fixture::new(ConsumerSettings { assignors: vec![Assignor::Uniform], ..prompt() });
    for assignor in ["range", "sticky", ""] {
        let heartbeat = wrong(|plain_heartbeat| plain_heartbeat.assignor = Some(assignor.into()));
        let supported = vec![Assignor::Uniform];
        assert_eq!(
            fixture.refused(heartbeat),
            Refusal::UnsupportedAssignor { assignor: assignor.into(), supported }
        );
    }
    fixture.accepted(wrong(|plain_heartbeat| plain_heartbeat.assignor = Some("uniform".into())));
}

#[test]
fn a_full_group_still_serves_its_members() {
    let mut fixture = Fixture::new(ConsumerSettings { max_size: 1, ..prompt() });
    fixture.accepted(join("a", &["one"]));
    assert_eq!(fixture.refused(join("b", &["one"])), Refusal::GroupFull { max_size: 1 });
    assert_eq!(fixture.refused(plain_heartbeat("b", 1)), Refusal::GroupFull { max_size: 1 });
    fixture.accepted(plain_heartbeat("a", 1));
    fixture.accepted(join("a", &["one"]));
    fixture.accepted(plain_heartbeat("a", -1));
    fixture.accepted(join("b", &["one"]));
}

#[test]
fn heartbeats_from_unknown_members_are_refused() {
    let mut fixture = Fixture::new(prompt());
    for epoch in [1, -1] {
        let unknown = Refusal::UnknownMember { member_id: "a".into() };
        assert_eq!(fixture.refused(plain_heartbeat("a", epoch)), unknown);
    }
    for epoch in [1, -1, -2] {
        let unknown = Refusal::UnknownInstance { instance_id: "i".into() };
        assert_eq!(fixture.refused(of_instance("i", plain_heartbeat("a", epoch))), unknown);
    }
}

#[test]
fn the_first_member_gets_all_partitions() {
    let mut fixture = Fixture::new(prompt());
    let accepted = fixture.accepted(join("a", &["one", "two", "absent"]));
    let all: Assignment = (0..6).map(|n| at(1, n)).chain((0..4).map(|n| at(2, n))).collect();
    assert_eq!(accepted.member_epoch, MemberEpoch(1));
    assert_eq!(accepted.heartbeat_interval, s(5));
    assert_eq!(accepted.assignment, Some(all));
    assert_eq!(fixture.group.state(), GroupState::Stable);
}

/// A member may subscribe to nothing. The group still leaves epoch 0.
#[test]
fn a_member_may_subscribe_to_nothing() {
    let mut fixture = Fixture::new(prompt());
    let accepted = fixture.accepted(join("a", &[]));
    assert_eq!((accepted.member_epoch, accepted.assignment), (MemberEpoch(1), Some(Assignment::new())));
    let epoch = fixture.accepted(join("b", &[])).member_epoch;
    assert_eq!((epoch, fixture.group.epoch()), (MemberEpoch(1), GroupEpoch(1)));
}

#[test]
fn a_member_that_joins_again_keeps_its_partitions() {
    let mut fixture = Fixture::with_two_members(prompt());
    let had = fixture.assigned("a");
    let accepted = fixture.accepted(join("a", &["one"]));
    assert_eq!((accepted.member_epoch, accepted.assignment), (MemberEpoch(2), Some(had)));
    assert_eq!(fixture.group.epoch(), GroupEpoch(2));
}

#[test]
fn a_deleted_group_refuses_all_requests() {
    let mut fixture = Fixture::with_two_members(prompt());
    assert!(fixture.group.delete().is_err());
    fixture.accepted(plain_heartbeat("a", -1));
    fixture.accepted(plain_heartbeat("b", -1));
    let effects = fixture.step(|group, _| group.delete().unwrap());
    assert_eq!(effects.changes, [Change::GroupRemoved]);
    assert_eq!(fixture.group.delete().unwrap(), Effects::default());
    assert_eq!(fixture.stored, Stored::default());
    assert_eq!(fixture.group.state(), GroupState::Dead);
    assert_eq!(fixture.refused(join("a", &["one"])), Refusal::Dead);
    assert_eq!(fixture.refused(plain_heartbeat("a", -1)), Refusal::Dead);
}

#[test]
fn the_assignor_that_most_members_request_is_used() {
    let asking =
        |id: &str, assignor: &str| Heartbeat { assignor: Some(assignor.into()), ..join(id, &["one", "two"]) };
    let mut fixture = Fixture::new(prompt());
    assert_eq!(fixture.group.assignor(), Assignor::Uniform);
    fixture.accepted(asking("a", "range"));
    assert_eq!(fixture.group.assignor(), Assignor::Range);
    fixture.accepted(asking("b", "uniform"));
    assert_eq!(fixture.group.assignor(), Assignor::Uniform, "the first in the settings");
    let epoch = fixture.group.epoch();
    fixture.accepted(Heartbeat { assignor: Some("range".into()), ..plain_heartbeat("b", 2) });
    assert_eq!(fixture.group.assignor(), Assignor::Range);
    assert_eq!(fixture.group.epoch(), GroupEpoch(epoch.0 + 1), "a new assignor leads to a new target");
    assert_eq!(
        fixture.target("a"),
        [0, 1, 2].map(|n| at(1, n)).into_iter().chain([0, 1].map(|n| at(2, n))).collect()
    );
    fixture.accepted(plain_heartbeat("a", -1));
    fixture.accepted(plain_heartbeat("b", -1));
    assert_eq!(fixture.group.assignor(), Assignor::Uniform);
}

#[test]
fn refusals_have_clear_messages() {
    let cases = [
        (Refusal::Invalid(Invalid::EmptyRack), "the rack must not be empty"),
        (
            Refusal::UnsupportedAssignor { assignor: "x".into(), supported: Assignor::ALL.to_vec() },
            "the assignor x is not supported; supported assignors: uniform, range",
        ),
        (
            Refusal::FencedEpoch { received: MemberEpoch(3), current: MemberEpoch(5) },
            "the member sent epoch 3, but its epoch is 5; it must revoke all partitions and join again",
        ),
    ];
    for (refusal, text) in cases {
        assert_eq!(refusal.to_string(), text);
    }
}
