//! SyncGroup requests: assignments, and members that do not sync.

use super::*;

#[test]
fn members_get_their_assignments_after_the_group_is_stored() {
    let mut fixture = Fixture::completing(&["a", "b", "c"]);
    let b = fixture.sync("b", &[("b", "ignored, because b does not lead")]);
    assert!(fixture.waits(b));
    assert_eq!(fixture.stored, []);
    let token = fixture.token();
    let assignments = [("b", "first"), ("x", "nobody"), ("a", "for a"), ("b", "for b")];
    let assignments = assignments.map(|(id, assignment)| (MemberId::from(id), text(assignment)));
    let claim = fixture.claim("a");
    let syncing = Syncing { claim, protocol_type: None, protocol: None, assignments: &assignments };
    let effects = fixture.group.sync(token, syncing, fixture.now);
    let [Change::Store(stored)] = &effects.changes[..] else { panic!("{effects:?}") };
    let given: Vec<_> =
        stored.members.iter().map(|member| (member.member_id.as_str(), &member.assignment[..])).collect();
    assert_eq!(given, [("a", &b"for a"[..]), ("b", b"for b"), ("c", b"")]);
    assert_eq!(effects.answers.len(), 2, "the answers come with the change they depend on");
    fixture.take(effects);
    let expected = |assignment: &str| Synced {
        protocol_type: Some("consumer".into()),
        protocol: Some("range".into()),
        assignment: text(assignment),
    };
    assert_eq!((fixture.synced(token), fixture.synced(b)), (expected("for a"), expected("for b")));
    let c = fixture.sync("c", &[]);
    assert_eq!(
        fixture.synced(c),
        expected(""),
        "the last duplicate counts, and members without an entry get nothing"
    );
}

#[test]
fn members_of_a_stable_group_can_sync_again() {
    let mut fixture = Fixture::stable(&["a", "b"]);
    for id in ["a", "b", "b"] {
        let token = fixture.sync(id, &[("a", "new"), ("b", "new")]);
        assert_eq!(fixture.synced(token).assignment, text(&format!("for {id}")));
    }
    assert_eq!(fixture.stored.len(), 1);
}

#[test]
fn invalid_syncs_are_refused() {
    let claim =
        |member_id, generation| Claim { member_id, instance_id: None, generation: Generation(generation) };
    let plain = |claim| Syncing { claim, protocol_type: None, protocol: None, assignments: &[] };
    let a = plain(claim("a", 1));
    let table = [
        (a, None),
        (Syncing { protocol_type: Some("consumer"), protocol: Some("range"), ..a }, None),
        (plain(claim("x", 1)), Some(Refusal::UnknownMember)),
        (plain(claim("", 1)), Some(Refusal::UnknownMember)),
        (plain(claim("a", 0)), Some(Refusal::IllegalGeneration)),
        (plain(claim("a", 2)), Some(Refusal::IllegalGeneration)),
        (plain(claim("a", -1)), Some(Refusal::IllegalGeneration)),
        (Syncing { protocol_type: Some("connect"), ..a }, Some(Refusal::InconsistentProtocol)),
        (Syncing { protocol: Some("sticky"), ..a }, Some(Refusal::InconsistentProtocol)),
    ];
    for (syncing, refusal) in table {
        for mut fixture in [Fixture::completing(&["a"]), Fixture::stable(&["a"])] {
            let token = fixture.sync_as(syncing, &[]);
            match refusal.clone() {
                None => drop(fixture.synced(token)),
                Some(refusal) => assert_eq!(fixture.refused(token), refusal, "{syncing:?}"),
            }
        }
        let token = Fixture::new().sync_as(syncing, &[]);
        let mut empty = Fixture::new();
        assert_eq!(empty.sync_as(syncing, &[]), token);
        assert_eq!(empty.refused(token), Refusal::UnknownMember);
    }
}

#[test]
fn a_rebalance_refuses_waiting_syncs() {
    let mut fixture = Fixture::completing(&["a", "b"]);
    let b = fixture.sync("b", &[]);
    let c = fixture.join(new("c"));
    assert_eq!(fixture.refused(b), Refusal::RebalanceInProgress);
    let b = fixture.sync("b", &[]);
    assert_eq!(fixture.refused(b), Refusal::RebalanceInProgress);
    let (a, b) = (fixture.join(known("a")), fixture.join(known("b")));
    for token in [a, b, c] {
        assert_eq!(fixture.joined(token).generation, Generation(2));
    }
    fixture.sync_all(&["a", "b", "c"]);
}

#[test]
fn a_rebalance_before_the_assignments_clears_the_old_ones() {
    let mut fixture = Fixture::stable(&["a"]);
    let assignment = |fixture: &Fixture| fixture.group.describe().members[0].assignment.clone();
    fixture.join(known("a"));
    assert_eq!(fixture.group.state(), GroupState::CompletingRebalance);
    assert_eq!(assignment(&fixture), text("for a"));
    fixture.join(new("b"));
    assert_eq!(assignment(&fixture), text(""));
}

#[test]
fn a_repeated_sync_replaces_the_first() {
    let mut fixture = Fixture::completing(&["a", "b"]);
    let first = fixture.sync("b", &[]);
    let second = fixture.sync("b", &[]);
    assert_eq!(fixture.refused(first), Refusal::RebalanceInProgress);
    fixture.sync("a", &[("b", "for b")]);
    assert_eq!(fixture.synced(second).assignment, text("for b"));
}

#[test]
fn members_that_do_not_sync_in_time_are_removed() {
    // All but one have synced. Its heartbeats do not save it.
    let mut fixture = Fixture::completing(&["a", "b", "c"]);
    let began = fixture.now;
    fixture.sync("a", &[]);
    fixture.sync("b", &[]);
    let until = began + REBALANCE - Duration::from_millis(1);
    while fixture.now + secs(1) < until {
        fixture.pass(secs(1));
        for id in ["a", "b", "c"] {
            assert_eq!(fixture.heartbeat(id), Ok(()));
        }
    }
    fixture.pass(until - fixture.now);
    assert_eq!(fixture.group.state(), GroupState::Stable);
    fixture.pass(Duration::from_millis(1));
    assert_eq!(fixture.group.state(), GroupState::PreparingRebalance);
    assert_eq!(fixture.group.last_rebalance().unwrap().cause, Cause::SyncsMissing(1));
    assert_eq!(fixture.heartbeat("c"), Err(Refusal::UnknownMember));

    // The leader has not synced. The other members learn of the rebalance.
    let mut fixture = Fixture::completing(&["a", "b"]);
    let b = fixture.sync("b", &[]);
    for _ in 0..60 {
        fixture.pass(secs(1));
        let _ = fixture.heartbeat("a");
    }
    assert_eq!(fixture.refused(b), Refusal::RebalanceInProgress);
    assert_eq!((fixture.ids(), fixture.leader()), (vec!["b".to_owned()], "b".to_owned()));
}

#[test]
fn the_sync_deadline_ends_when_all_members_have_synced() {
    let mut fixture = Fixture::stable(&["a"]);
    for _ in 0..100 {
        fixture.pass(secs(1));
        assert_eq!(fixture.heartbeat("a"), Ok(()));
    }
    assert_eq!((fixture.group.state(), fixture.group.generation()), (GroupState::Stable, Generation(1)));
}
