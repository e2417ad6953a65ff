//! Members that leave, and static members that return.

use super::*;

/// Two static members that have reached their targets: a with the instance id i, and b with j.
fn with_static_members() -> Fixture {
    let mut fixture = Fixture::new(prompt());
    fixture.accepted(of_instance("i", join("a", &["one"])));
    fixture.accepted(of_instance("j", join("b", &["one"])));
    let kept = fixture.accepted(of_instance("i", plain_heartbeat("a", 1))).assignment.unwrap();
    fixture.accepted(of_instance("i", owning("a", 1, kept)));
    fixture.accepted(of_instance("j", plain_heartbeat("b", 2)));
    assert_eq!(fixture.group.state(), GroupState::Stable);
    fixture
}

#[test]
fn a_session_times_out_without_heartbeats() {
    let mut fixture = Fixture::with_two_members(prompt());
    fixture.pass(s(44));
    fixture.accepted(plain_heartbeat("a", 2));
    assert_eq!(fixture.pass(s(1)).first(), Some(&Change::MemberRemoved("b".into())));
    assert_eq!(fixture.group.epoch(), GroupEpoch(3));
    assert_eq!(fixture.target("a").len(), 6, "at once, without a heartbeat");
    fixture.pass(s(43));
    assert!(fixture.is_member("a"));
    fixture.pass(s(1));
    assert_eq!(fixture.group.state(), GroupState::Empty);
    assert_eq!(fixture.group.next_deadline(), None);
}

/// A heartbeat that is refused for its epoch does not renew the session either.
#[test]
fn a_refused_heartbeat_does_not_renew_the_session() {
    let mut fixture = Fixture::with_two_members(prompt());
    fixture.pass(s(44));
    fixture.refused(plain_heartbeat("a", 7));
    fixture.pass(s(1));
    assert_eq!(fixture.group.state(), GroupState::Empty);
}

#[test]
fn a_leaving_member_gets_a_confirmation() {
    let mut fixture = Fixture::with_two_members(prompt());
    let left = fixture.accepted(plain_heartbeat("a", -1));
    let expected = Accepted {
        member_id: "a".into(),
        member_epoch: MemberEpoch(-1),
        heartbeat_interval: Duration::ZERO,
        assignment: None,
    };
    assert_eq!(left, expected);
    assert!(!fixture.is_member("a"));
}

#[test]
fn a_static_member_that_leaves_temporarily_keeps_its_partitions() {
    let mut fixture = with_static_members();
    let had = fixture.assigned("a");
    let left = fixture.accepted(of_instance("i", plain_heartbeat("a", -2)));
    assert_eq!(left.member_epoch, MemberEpoch(-2));
    assert_eq!(fixture.group.epoch(), GroupEpoch(2), "no new assignment");
    assert_eq!(fixture.changes(of_instance("i", plain_heartbeat("a", -2))), [], "it is away already");
    assert_eq!(
        fixture.refused(of_instance("i", plain_heartbeat("a", 2))),
        Refusal::FencedEpoch { received: MemberEpoch(2), current: MemberEpoch(-2) }
    );

    let back = fixture.accepted(of_instance("i", join("a2", &["one"])));
    assert_eq!((back.member_epoch, back.assignment), (MemberEpoch(2), Some(had)));
    assert_eq!(fixture.group.epoch(), GroupEpoch(2));
    assert!(!fixture.is_member("a"));
    assert_eq!(fixture.group.state(), GroupState::Stable);
}

#[test]
fn a_static_member_may_return_with_the_same_id_and_new_topics() {
    let mut fixture = with_static_members();
    fixture.accepted(of_instance("i", plain_heartbeat("a", -2)));
    let back = fixture.accepted(of_instance("i", join("a", &["two"])));
    assert_eq!(back.member_epoch, MemberEpoch(3));
    assert_eq!(back.assignment, Some((0..4).map(|n| at(2, n)).collect()));
    let took = fixture.accepted(of_instance("j", plain_heartbeat("b", 2)));
    assert_eq!(took.assignment, Some(ones([0, 1, 2, 3, 4, 5])));
}

#[test]
fn a_static_member_that_does_not_return_is_removed() {
    let mut fixture = with_static_members();
    fixture.pass(s(10));
    fixture.accepted(of_instance("i", plain_heartbeat("a", -2)));
    fixture.accepted(of_instance("j", plain_heartbeat("b", 2)));
    fixture.pass(s(34));
    assert!(fixture.is_member("a"));
    fixture.pass(s(1));
    assert!(!fixture.is_member("a"), "leaving temporarily does not renew the session");
    assert_eq!(fixture.accepted(of_instance("i", join("a2", &["one"]))).member_epoch, MemberEpoch(4));
}

#[test]
fn an_instance_belongs_to_one_member() {
    let mut fixture = with_static_members();
    let instance = InstanceId::from("i");
    let unreleased =
        |owner: &str| Refusal::UnreleasedInstance { instance_id: instance.clone(), owner: owner.into() };
    let fenced = Refusal::FencedInstance { instance_id: instance.clone(), owner: "a".into() };
    assert_eq!(fixture.refused(of_instance("i", join("x", &["one"]))), unreleased("a"));
    assert_eq!(fixture.refused(of_instance("i", join("a", &["one"]))), unreleased("a"));
    for epoch in [2, -1, -2] {
        assert_eq!(fixture.refused(of_instance("i", plain_heartbeat("x", epoch))), fenced);
    }
    fixture.accepted(of_instance("i", plain_heartbeat("a", -2)));
    fixture.accepted(of_instance("i", join("a2", &["one"])));
    assert_eq!(fixture.refused(of_instance("i", join("a", &["one"]))), unreleased("a2"));
    let fenced = Refusal::FencedInstance { instance_id: instance, owner: "a2".into() };
    assert_eq!(fixture.refused(of_instance("i", plain_heartbeat("a", 2))), fenced);
}

#[test]
fn a_member_cannot_change_its_instance_id() {
    let mut fixture = with_static_members();
    fixture.accepted(join("c", &["one"]));
    fixture.accepted(of_instance("i", plain_heartbeat("a", -2)));
    let other = Refusal::Invalid(Invalid::OtherInstanceId);
    for (instance, id) in [("k", "c"), ("i", "c"), ("i", "b"), ("k", "b")] {
        assert_eq!(fixture.refused(of_instance(instance, join(id, &["one"]))), other, "{instance} {id}");
    }
    // Without an instance id, it is still the same member.
    fixture.accepted(join("b", &["one"]));
    assert_eq!(fixture.group.members["b"].row.instance_id, Some("j".into()));
}

#[test]
fn a_static_member_can_leave_permanently() {
    for heartbeat in [of_instance("i", plain_heartbeat("a", -1)), plain_heartbeat("a", -1)] {
        let mut fixture = with_static_members();
        fixture.accepted(heartbeat);
        assert!(!fixture.is_member("a"));
        fixture.accepted(of_instance("i", join("x", &["one"])));
    }
}

/// Partitions that a static member had to revoke are free when it leaves, and it does not get them back.
#[test]
fn a_static_member_that_leaves_frees_the_partitions_it_had_to_revoke() {
    let mut fixture = with_static_members();
    fixture.accepted(join("c", &["one"]));
    fixture.accepted(of_instance("i", plain_heartbeat("a", 2)));
    assert_eq!(fixture.state_of("a"), MemberState::UnrevokedPartitions);
    fixture.accepted(of_instance("i", plain_heartbeat("a", -2)));
    assert_eq!(fixture.accepted(plain_heartbeat("c", 3)).assignment.unwrap().len(), 1);
    fixture.pass(s(31));
    assert!(fixture.is_member("a"), "it has nothing left to revoke");
    let back = fixture.accepted(of_instance("i", join("a2", &["one"])));
    assert_eq!((back.member_epoch, back.assignment.unwrap().len()), (MemberEpoch(3), 2));
}
