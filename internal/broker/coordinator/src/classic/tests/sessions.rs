//! Session timeouts, and the cost of heartbeats.

use super::*;

#[test]
fn a_silent_member_is_removed_and_the_group_rebalances() {
    let mut fixture = Fixture::stable(&["a", "b"]);
    for _ in 0..3 {
        fixture.pass(SESSION - secs(1));
        assert_eq!((fixture.heartbeat("a"), fixture.heartbeat("b")), (Ok(()), Ok(())));
    }
    fixture.pass(SESSION - secs(1));
    assert_eq!(fixture.heartbeat("b"), Ok(()));
    fixture.pass(secs(1));
    assert_eq!(fixture.group.last_rebalance().unwrap().cause, Cause::SessionEnded("a".into()));
    assert_eq!(
        (fixture.heartbeat("a"), fixture.heartbeat("b")),
        (Err(Refusal::UnknownMember), Err(Refusal::RebalanceInProgress))
    );
    let b = fixture.join(known("b"));
    assert_eq!(fixture.joined(b).members.len(), 1);
}

#[test]
fn a_group_is_empty_after_its_last_session_times_out() {
    let mut fixture = Fixture::stable(&["a"]);
    fixture.pass(SESSION);
    assert_eq!((fixture.group.state(), fixture.group.next_deadline()), (GroupState::Empty, None));
    let stored = fixture.stored.last().unwrap();
    assert_eq!((stored.generation, stored.members.len()), (Generation(2), 0));
    assert_eq!((&stored.protocol, &stored.leader), (&None, &None));
    assert_eq!(stored.protocol_type.as_deref(), Some("consumer"));
}

#[test]
fn heartbeats_from_another_generation_are_refused() {
    for (mut fixture, outcome) in [
        (Fixture::stable(&["a"]), Ok(())),
        (Fixture::completing(&["a"]), Ok(())),
        (Fixture::new(), Err(Refusal::UnknownMember)),
    ] {
        assert_eq!(fixture.heartbeat("a"), outcome);
        let next = Claim { generation: Generation(2), ..fixture.claim("a") };
        assert_eq!(fixture.group.heartbeat(&next, fixture.now), outcome.and(Err(Refusal::IllegalGeneration)));
    }
}

#[test]
fn a_member_whose_request_waits_does_not_time_out() {
    // It waits for a rebalance.
    let mut fixture = Fixture::new();
    fixture.join_all(vec![new("a"), Joining { session_timeout: secs(100), ..new("b") }]);
    fixture.sync_all(&["a", "b"]);
    let a = fixture.join(known("a"));
    fixture.pass(REBALANCE - secs(1));
    assert!(fixture.waits(a));
    fixture.pass(secs(1));
    // It waits for the leader's assignments. b has been removed.
    assert_eq!(fixture.joined(a).members.len(), 1);
    let mut fixture = Fixture::new();
    fixture.join_all(vec![Joining { session_timeout: secs(100), ..new("a") }, new("b")]);
    let b = fixture.sync("b", &[]);
    fixture.pass(SESSION * 2);
    assert!(fixture.waits(b));
    fixture.sync("a", &[("b", "for b")]);
    fixture.synced(b);
    // From its answer on, it must send heartbeats again.
    fixture.pass(SESSION - secs(1));
    assert_eq!(fixture.ids(), ["a", "b"]);
    fixture.pass(secs(1));
    assert_eq!(fixture.ids(), ["a"]);
}

#[test]
fn a_new_member_is_removed_after_waiting_for_five_minutes() {
    let mut fixture = Fixture::new();
    fixture.join_all(vec![Joining { rebalance_timeout: secs(1000), ..new("a") }]);
    fixture.sync_all(&["a"]);
    let b = fixture.join(new("b"));
    let mut waited = Duration::ZERO;
    let step = secs(5);
    while waited < secs(300) {
        assert!(fixture.waits(b), "{waited:?}");
        let _ = fixture.heartbeat("a");
        fixture.pass(step);
        waited += step;
    }
    assert_eq!(fixture.refused(b), Refusal::UnknownMember);
    assert_eq!(fixture.ids(), ["a"]);
}

#[test]
fn a_rebalance_completes_when_all_missing_members_time_out() {
    let mut fixture = Fixture::stable(&["a", "b", "c"]);
    let a = fixture.join(known("a"));
    fixture.pass(SESSION - secs(1));
    assert!(fixture.waits(a));
    fixture.pass(secs(1));
    assert_eq!(fixture.joined(a).members.len(), 1);
}

#[test]
fn a_timeout_can_end_the_initial_rebalance_delay() {
    let mut fixture =
        Fixture::with(ClassicSettings { initial_rebalance_delay: secs(60), ..ClassicSettings::default() });
    let a = fixture.join(new("a"));
    fixture.refused_join(Joining { requires_member_id: true, ..new("b") });
    fixture.pass(SESSION);
    assert_eq!(fixture.joined(a).generation, Generation(1), "b is gone, and all others have joined");
}

#[test]
fn a_tick_ends_even_with_timeouts_of_zero() {
    let quick = |joining| Joining { rebalance_timeout: Duration::ZERO, ..joining };
    let mut fixture = Fixture::new();
    let tokens = [quick(new_static("a", "i")), quick(new("b"))].map(|joining| fixture.join(joining));
    fixture.pass(DELAY * 2);
    tokens.into_iter().for_each(|token| drop(fixture.joined(token)));
    assert_eq!(fixture.group.state(), GroupState::Empty, "their timeouts of zero left them no time to sync");
}

#[test]
fn the_largest_times_do_not_overflow() {
    let settings = ClassicSettings { session_timeout_max: Duration::MAX, ..ClassicSettings::default() };
    let mut fixture = Fixture::with(settings);
    fixture.join(Joining { rebalance_timeout: Duration::MAX, session_timeout: Duration::MAX, ..new("a") });
    fixture.pass(DELAY);
    fixture.sync("a", &[]);
    assert_eq!(fixture.group.state(), GroupState::Stable);
    fixture.now = Duration::MAX;
    fixture.tick();
    assert_eq!(fixture.group.state(), GroupState::Empty);
}

#[test]
fn heartbeats_do_not_change_the_next_deadline() {
    let ids: Vec<_> = (0..100).map(|number| format!("member-{number:03}")).collect();
    let ids: Vec<_> = ids.iter().map(String::as_str).collect();
    let mut fixture = Fixture::stable(&ids);
    let deadline = fixture.group.next_deadline();
    for id in &ids {
        fixture.now += Duration::from_millis(10);
        let claim = fixture.claim(id);
        assert_eq!(fixture.group.heartbeat(&claim, fixture.now), Ok(()));
        assert_eq!(fixture.group.next_deadline(), deadline);
    }
    // When the deadline comes, it moves, and no member is removed.
    fixture.now = deadline.unwrap();
    fixture.tick();
    assert_eq!(fixture.ids().len(), 100);
}

#[test]
fn entries_of_removed_members_are_cleaned_up() {
    let mut fixture = Fixture::stable(&["a"]);
    for number in 0..1000 {
        let id = format!("b{number}");
        fixture.join(new(&id));
        fixture.leave(&[&id]);
        fixture.refused_join(Joining { requires_member_id: true, ..new(&id) });
        fixture.leave(&[&id]);
    }
    assert!(fixture.group.sessions.len() <= 18, "{} entries", fixture.group.sessions.len());
}

#[test]
fn a_group_of_two_members_takes_little_memory() {
    let metadata = "x".repeat(200);
    let own = || protocols(&[("range", &metadata), ("cooperative-sticky", &metadata)]);
    let client = |number| Joining {
        client_id: "orders-service-consumer".into(),
        protocols: own(),
        ..new(&format!("orders-service-consumer-1b4e28ba-2fa1-11d2-883f-0016d3cca42{number}"))
    };
    let mut fixture = Fixture::new();
    fixture.join_all(vec![client(1), client(2)]);
    let ids = fixture.ids();
    let assignment = "y".repeat(300);
    let assignments: Vec<_> = ids.iter().map(|id| (id.as_str(), assignment.as_str())).collect();
    fixture.sync(&ids[1], &[]);
    fixture.sync(&ids[0], &assignments);
    let held = fixture.group.held_bytes();
    assert!((3000..6 * 1024).contains(&held), "{held} bytes");
}

#[test]
fn a_group_copies_the_data_it_keeps() {
    let frame = Bytes::from(vec![b'x'; 1 << 20]);
    let mut fixture = Fixture::new();
    let protocols = vec![Protocol { name: "range".into(), metadata: frame.slice(0..10) }];
    fixture.join_all(vec![Joining { protocols, ..new("a") }]);
    let token = fixture.token();
    {
        let assignments = [("a".into(), frame.slice(0..10))];
        let claim = fixture.claim("a");
        let syncing = Syncing { claim, protocol_type: None, protocol: None, assignments: &assignments };
        let effects = fixture.group.sync(token, syncing, fixture.now);
        fixture.take(effects);
    }
    assert_eq!(fixture.synced(token).assignment, frame.slice(0..10));
    assert!(frame.is_unique(), "the group keeps the whole frame in memory");
}
