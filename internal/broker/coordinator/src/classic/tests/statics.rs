//! Static members (KIP-345) and leaders that need not assign (KIP-814).

use super::*;

/// A stable group with two static members: the leader `s` with the instance id `i`, and `t` with `j`.
fn stable() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.join_all(vec![new_static("s", "i"), new_static("t", "j")]);
    fixture.sync_all(&["s", "t"]);
    fixture
}

#[test]
fn a_static_member_returns_without_a_rebalance() {
    let mut fixture = stable();
    let t2 = fixture.join(new_static("t2", "j"));
    let joined = fixture.joined(t2);
    assert_eq!((joined.member_id, joined.generation), ("t2".into(), Generation(1)));
    assert_eq!(
        (joined.leader, joined.skip_assignment, joined.members),
        (Some("s".into()), false, Vec::new())
    );
    assert_eq!(fixture.group.state(), GroupState::Stable);
    let sync = fixture.sync("t2", &[]);
    assert_eq!(fixture.synced(sync).assignment, text("for t"));
    // The group is stored before the member gets its answer.
    let stored: Vec<_> = fixture.stored[1].members.iter().map(|member| member.member_id.as_str()).collect();
    assert_eq!((fixture.stored.len(), stored), (2, vec!["s", "t2"]));
    assert_eq!(fixture.stored[1].members[1].assignment, text("for t"));
}

#[test]
fn the_replaced_member_is_fenced() {
    let mut fixture = stable();
    fixture.join(new_static("t2", "j"));
    let old = Claim { instance_id: Some("j"), ..fixture.claim("t") };
    let nameless = fixture.claim("t");
    assert_eq!(fixture.group.heartbeat(&old, fixture.now), Err(Refusal::FencedInstance));
    assert_eq!(fixture.group.heartbeat(&nameless, fixture.now), Err(Refusal::UnknownMember));
    let sync =
        fixture.sync_as(Syncing { claim: old, protocol_type: None, protocol: None, assignments: &[] }, &[]);
    assert_eq!(fixture.refused(sync), Refusal::FencedInstance);
    let join = Joining { instance_id: Some("j".into()), ..known("t") };
    assert_eq!(fixture.refused_join(join), Refusal::FencedInstance);
    let join = Joining { instance_id: Some("k".into()), ..known("t2") };
    assert_eq!(fixture.refused_join(join), Refusal::UnknownMember);
}

#[test]
fn waiting_requests_of_the_replaced_member_are_refused() {
    let mut fixture = stable();
    let s = fixture.join(Joining { instance_id: Some("i".into()), ..known("s") });
    let s2 = fixture.join(new_static("s2", "i"));
    assert_eq!(fixture.refused(s), Refusal::FencedInstance);
    assert!(fixture.waits(s2));
    let t = fixture.join(known("t"));
    assert_eq!(fixture.joined(s2).members.len(), 2, "it is the leader, as its predecessor was");
    assert_eq!(fixture.joined(t).leader, Some("s2".into()));

    let mut fixture = Fixture::new();
    fixture.join_all(vec![new_static("s", "i"), new_static("t", "j")]);
    let t = fixture.sync("t", &[]);
    let t2 = fixture.join(new_static("t2", "j"));
    assert_eq!(fixture.refused(t), Refusal::FencedInstance);
    assert!(fixture.waits(t2));
    assert_eq!(
        fixture.group.state(),
        GroupState::PreparingRebalance,
        "the leader's assignments are for the old id"
    );
    assert_eq!(fixture.group.last_rebalance().unwrap().cause, Cause::StaticMemberReplaced("t2".into()));
}

#[test]
fn a_returning_leader_skips_the_assignment() {
    let mut fixture = stable();
    let s2 = fixture.join(new_static("s2", "i"));
    let joined = fixture.joined(s2);
    assert_eq!((joined.leader, joined.skip_assignment), (Some("s2".into()), true));
    let roster: Vec<_> = joined.members.iter().map(|member| member.instance_id.clone().unwrap()).collect();
    assert_eq!(roster, ["i".into(), "j".into()]);
    // An older client does not understand `skip_assignment`, so it is told that another member leads.
    let s3 = fixture.join(Joining { skips_assignment: false, ..new_static("s3", "i") });
    let joined = fixture.joined(s3);
    assert_eq!(
        (joined.leader, joined.skip_assignment, joined.members),
        (Some("s2".into()), false, Vec::new())
    );
    assert_eq!(fixture.leader(), "s3");
}

#[test]
fn new_metadata_causes_a_rebalance_only_if_the_protocol_changes() {
    let both = |id: &str, own: &[(&str, &str)]| Joining { protocols: protocols(own), ..new_static(id, id) };
    let mut fixture = Fixture::new();
    fixture.join_all(vec![
        both("s", &[("range", "s"), ("sticky", "s")]),
        both("t", &[("range", "t"), ("sticky", "t")]),
    ]);
    fixture.sync_all(&["s", "t"]);
    let back = Joining {
        instance_id: Some("t".into()),
        ..both("t2", &[("range", "other topics"), ("sticky", "t")])
    };
    let t2 = fixture.join(back);
    assert_eq!(fixture.joined(t2).generation, Generation(1));
    assert_eq!(fixture.group.describe().members[1].metadata, text("other topics"));
    let t3 = fixture.join(Joining { instance_id: Some("t".into()), ..both("t3", &[("sticky", "t")]) });
    assert!(fixture.waits(t3));
    assert_eq!(fixture.group.last_rebalance().unwrap().cause, Cause::StaticMemberReplaced("t3".into()));
    fixture.join(known("s"));
    assert_eq!(
        fixture.refused_join(Joining { instance_id: Some("s".into()), ..both("s2", &[("x", "")]) }),
        Refusal::InconsistentProtocol
    );
}

#[test]
fn a_vanished_static_member_is_removed_after_its_session_timeout() {
    let mut fixture = stable();
    fixture.pass(SESSION - secs(1));
    let t2 = fixture.join(new_static("t2", "j"));
    fixture.joined(t2);
    fixture.heartbeat("s").unwrap();
    fixture.pass(SESSION - secs(1));
    assert_eq!(fixture.ids(), ["s", "t2"]);
    fixture.pass(secs(1));
    assert_eq!(fixture.ids(), [""; 0]);
}

#[test]
fn a_returning_member_sets_its_own_timeouts() {
    let mut fixture = stable();
    fixture.join(Joining { session_timeout: secs(100), ..new_static("t2", "j") });
    fixture.heartbeat("t2").unwrap();
    for _ in 0..11 {
        fixture.pass(SESSION - secs(1));
        let _ = fixture.heartbeat("s");
    }
    assert_eq!(fixture.ids(), ["s", "t2"]);
    fixture.pass(secs(1));
    assert_eq!(fixture.ids(), ["s"]);
}

#[test]
fn a_rebalance_keeps_static_members_that_do_not_join() {
    let mut fixture = Fixture::new();
    fixture.join_all(vec![new("a"), Joining { session_timeout: secs(200), ..new_static("s", "i") }]);
    fixture.sync_all(&["a", "s"]);
    let a = fixture.join(known("a"));
    fixture.pass(REBALANCE);
    assert_eq!(fixture.joined(a).members.len(), 2, "s has not joined but stays a member");
    let sync = fixture.sync("a", &[("s", "for s"), ("a", "for a")]);
    fixture.synced(sync);
    // But it must sync.
    for _ in 0..60 {
        fixture.pass(secs(1));
        let _ = fixture.heartbeat("a");
    }
    assert_eq!(fixture.ids(), ["a"]);
}

#[test]
fn a_rebalance_that_no_member_joins_is_retried() {
    let slow = |id, instance| Joining { session_timeout: secs(100), ..new_static(id, instance) };
    let mut fixture = Fixture::new();
    fixture.join_all(vec![slow("s", "i"), slow("t", "j"), slow("u", "k")]);
    fixture.sync_all(&["s", "t", "u"]);
    fixture.leave(&["s"]);
    fixture.pass(REBALANCE + secs(1));
    assert_eq!(
        (fixture.group.state(), fixture.group.generation()),
        (GroupState::PreparingRebalance, Generation(1))
    );
    let t = fixture.join(known("t"));
    fixture.pass(REBALANCE);
    assert_eq!(fixture.joined(t).leader, Some("t".into()));

    // Also with a rebalance timeout of zero: the tick must still end.
    let quick = |id, instance| Joining { rebalance_timeout: Duration::ZERO, ..slow(id, instance) };
    let mut fixture = Fixture::new();
    let tokens = [quick("s", "i"), quick("t", "j")].map(|joining| fixture.join(joining));
    fixture.now += DELAY;
    let effects = fixture.group.tick(fixture.now);
    fixture.take(effects);
    assert!(tokens.iter().all(|token| fixture.answered.contains(token)));
    fixture.pass(secs(1000));
    assert_eq!(fixture.group.state(), GroupState::Empty);
}

#[test]
fn a_returning_member_must_sync_if_its_predecessor_did_not() {
    let mut fixture = Fixture::new();
    fixture.join_all(vec![new("a"), new_static("s", "i")]);
    fixture.sync("a", &[("a", "for a"), ("s", "for s")]);
    let s2 = fixture.join(new_static("s2", "i"));
    fixture.joined(s2);
    let sync = fixture.sync("s2", &[]);
    assert_eq!(fixture.synced(sync).assignment, text("for s"));
    for _ in 0..100 {
        fixture.pass(secs(1));
        for id in ["a", "s2"] {
            assert_eq!(fixture.heartbeat(id), Ok(()));
        }
    }

    // If it does not, it is removed.
    let mut fixture = Fixture::new();
    fixture.join_all(vec![new("a"), new_static("s", "i")]);
    fixture.sync("a", &[("a", "for a"), ("s", "for s")]);
    fixture.join(new_static("s2", "i"));
    for _ in 0..60 {
        assert_eq!(fixture.ids(), ["a", "s2"]);
        fixture.pass(secs(1));
        for id in ["a", "s2"] {
            let _ = fixture.heartbeat(id);
        }
    }
    assert_eq!(fixture.ids(), ["a"]);
    assert_eq!(fixture.group.last_rebalance().unwrap().cause, Cause::SyncsMissing(1));
}

#[test]
fn static_members_join_without_getting_an_id_first() {
    let mut fixture = Fixture::new();
    let token = fixture.join(Joining { requires_member_id: true, ..new_static("s", "i") });
    fixture.pass(DELAY);
    assert_eq!(fixture.joined(token).member_id, "s".into());
}
