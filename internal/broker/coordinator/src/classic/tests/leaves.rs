//! Leaving, deletion and closing.

use super::*;

fn leaving<'a>(member_id: &'a str, instance_id: Option<&'a str>) -> Leaving<'a> {
    Leaving { member_id, instance_id, reason: None }
}

#[test]
fn a_leaving_member_causes_a_rebalance() {
    for mut fixture in [Fixture::stable(&["a", "b", "c"]), Fixture::completing(&["a", "b", "c"])] {
        assert_eq!(fixture.leave(&["a"]), [Ok(())]);
        assert_eq!(fixture.group.last_rebalance().unwrap().cause, Cause::MembersLeft(1));
        assert_eq!(fixture.group.state(), GroupState::PreparingRebalance);
        assert_eq!(fixture.heartbeat("a"), Err(Refusal::UnknownMember));
        let b = fixture.join(known("b"));
        let c = fixture.join(known("c"));
        assert_eq!((fixture.joined(b).members.len(), fixture.joined(c).generation), (2, Generation(2)));
    }
}

#[test]
fn several_members_leave_and_each_gets_its_outcome() {
    let mut fixture = Fixture::new();
    fixture.join_all(vec![new("a"), new("b"), new_static("s", "i"), new_static("t", "j"), new("last")]);
    fixture.refused_join(Joining { requires_member_id: true, ..new("pending") });
    let all = [
        leaving("a", None),
        leaving("a", None),
        leaving("x", None),
        leaving("", None),
        leaving("", Some("i")),
        leaving("", Some("i")),
        leaving("b", Some("j")),
        leaving("t", Some("j")),
        leaving("b", Some("x")),
        Leaving { reason: Some("too slow"), ..leaving("b", None) },
        leaving("pending", None),
        leaving("pending", None),
    ];
    let unknown = || Err(Refusal::UnknownMember);
    let expected = [
        Ok(()),
        unknown(),
        unknown(),
        unknown(),
        Ok(()),
        unknown(),
        Err(Refusal::FencedInstance),
        Ok(()),
        unknown(),
        Ok(()),
        Ok(()),
        unknown(),
    ];
    assert_eq!(fixture.leave_as(&all), expected);
    assert_eq!(fixture.ids(), ["last"]);
    assert_eq!(fixture.group.last_rebalance().unwrap().cause, Cause::MembersLeft(5));
    assert_eq!(fixture.leave_as(&[]), []);
}

#[test]
fn the_reason_comes_from_the_first_member_that_left() {
    let mut fixture = Fixture::stable(&["a", "b"]);
    let because = |id, reason| Leaving { reason: Some(reason), ..leaving(id, None) };
    fixture.leave_as(&[because("x", "unknown"), because("b", "scaled down")]);
    assert_eq!(fixture.group.last_rebalance().unwrap().client_reason.as_deref(), Some("scaled down"));
}

#[test]
fn an_empty_group_is_stored_when_the_last_member_leaves() {
    let mut fixture = Fixture::stable(&["a", "b"]);
    assert_eq!(fixture.leave(&["a", "b"]), [Ok(()), Ok(())]);
    assert_eq!((fixture.group.state(), fixture.group.generation()), (GroupState::Empty, Generation(2)));
    assert_eq!(fixture.stored.last().unwrap().members, []);
    assert_eq!(fixture.leave(&["a"]), [Err(Refusal::UnknownMember)]);
    assert_eq!(fixture.stored.len(), 2);
}

#[test]
fn waiting_requests_of_a_leaving_member_are_refused() {
    let mut fixture = Fixture::completing(&["a", "b"]);
    let sync = fixture.sync("b", &[]);
    fixture.leave(&["b"]);
    assert_eq!(fixture.refused(sync), Refusal::UnknownMember);
    let mut fixture = Fixture::stable(&["a", "b"]);
    let join = fixture.join(known("a"));
    fixture.leave(&["a"]);
    assert_eq!(fixture.refused(join), Refusal::UnknownMember);
}

#[test]
fn a_rebalance_completes_when_the_last_missing_member_leaves() {
    let mut fixture = Fixture::stable(&["a", "b"]);
    let a = fixture.join(known("a"));
    fixture.leave(&["b"]);
    assert_eq!(fixture.joined(a).members.len(), 1);
    // But the delay of the first rebalance continues.
    let mut fixture = Fixture::new();
    let a = fixture.join(new("a"));
    fixture.join(new("b"));
    fixture.leave(&["b"]);
    assert!(fixture.waits(a));
    fixture.leave(&["a"]);
    assert_eq!(fixture.group.state(), GroupState::PreparingRebalance);
    assert_eq!(
        fixture.refused_join(Joining { protocol_type: "sr".into(), ..new("c") }),
        Refusal::InconsistentProtocol
    );
    fixture.pass(DELAY * 2);
    assert_eq!((fixture.group.state(), fixture.group.generation()), (GroupState::Empty, Generation(1)));
}

#[test]
fn only_an_empty_group_can_be_deleted() {
    let mut preparing = Fixture::new();
    preparing.join(new("a"));
    for mut fixture in [preparing, Fixture::completing(&["a"]), Fixture::stable(&["a"])] {
        assert_eq!(fixture.group.delete(), Err(Refusal::NonEmptyGroup));
    }
    let mut fixture = Fixture::new();
    fixture.refused_join(Joining { requires_member_id: true, ..new("a") });
    assert_eq!(fixture.group.delete(), Ok(()));
    assert_eq!(fixture.group.delete(), Err(Refusal::GroupNotFound));
    assert_eq!((fixture.group.state(), fixture.group.next_deadline()), (GroupState::Dead, None));
    for joining in [new("a"), known("a")] {
        assert_eq!(fixture.refused_join(joining), Refusal::CoordinatorNotAvailable);
    }
    let sync = fixture.sync("a", &[]);
    assert_eq!(fixture.refused(sync), Refusal::CoordinatorNotAvailable);
    assert_eq!(fixture.heartbeat("a"), Err(Refusal::CoordinatorNotAvailable));
    let token = fixture.token();
    let effects = fixture.group.leave(token, &[leaving("a", None)], fixture.now);
    fixture.take(effects);
    assert_eq!(fixture.refused(token), Refusal::CoordinatorNotAvailable);
}

#[test]
fn a_closed_group_refuses_waiting_requests() {
    let mut preparing = Fixture::stable(&["a", "b"]);
    let join = preparing.join(known("a"));
    let mut completing = Fixture::completing(&["a", "b"]);
    let sync = completing.sync("b", &[]);
    for (mut fixture, token) in [(preparing, join), (completing, sync)] {
        let effects = fixture.group.close();
        assert_eq!(effects.changes, []);
        fixture.take(effects);
        assert_eq!(fixture.refused(token), Refusal::NotCoordinator);
        assert_eq!(fixture.refused_join(new("c")), Refusal::CoordinatorNotAvailable);
        assert_eq!(fixture.group.next_deadline(), None);
    }
}

#[test]
fn a_group_is_described() {
    let mut fixture = Fixture::stable(&["a"]);
    let member = |metadata: &str| DescribedMember {
        member_id: "a".into(),
        instance_id: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        metadata: text(metadata),
        assignment: text("for a"),
    };
    let stable = Description {
        state: GroupState::Stable,
        generation: Generation(1),
        protocol_type: Some("consumer".into()),
        protocol: Some("range".into()),
        leader: Some("a".into()),
        members: vec![member("a")],
    };
    assert_eq!(fixture.group.describe(), stable);
    fixture.join(known("a"));
    let completing = Description {
        state: GroupState::CompletingRebalance,
        generation: Generation(2),
        protocol: None,
        members: vec![member("")],
        ..stable.clone()
    };
    assert_eq!(fixture.group.describe(), completing);
    fixture.leave(&["a"]);
    let empty = Description {
        state: GroupState::Empty,
        generation: Generation(3),
        protocol: None,
        leader: None,
        members: Vec::new(),
        ..stable
    };
    assert_eq!(fixture.group.describe(), empty);
}
