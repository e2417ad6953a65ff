//! Joins of dynamic members, and how a generation begins.

use super::*;

fn roster(all: &[(&str, &str)]) -> Vec<RosterEntry> {
    let entry = |(id, metadata): &(&str, &str)| RosterEntry {
        member_id: (*id).into(),
        instance_id: None,
        metadata: text(metadata),
    };
    all.iter().map(entry).collect()
}

#[test]
fn the_first_member_leads_and_gets_the_list_of_members() {
    let mut fixture = Fixture::new();
    let (a, b) = (fixture.join(new("a")), fixture.join(new("b")));
    assert_eq!(fixture.group.state(), GroupState::PreparingRebalance);
    fixture.pass(DELAY * 2);
    let expected = Joined {
        member_id: "a".into(),
        generation: Generation(1),
        protocol_type: Some("consumer".into()),
        protocol: Some("range".into()),
        leader: Some("a".into()),
        skip_assignment: false,
        members: roster(&[("a", "a"), ("b", "b")]),
    };
    assert_eq!(fixture.joined(a), expected);
    assert_eq!(fixture.joined(b), Joined { member_id: "b".into(), members: Vec::new(), ..expected });
    assert_eq!(fixture.group.state(), GroupState::CompletingRebalance);
    assert_eq!(fixture.stored, [], "nothing is stored before the assignments arrive");
}

#[test]
fn session_timeouts_out_of_range_are_refused() {
    let mut fixture = Fixture::new();
    for (timeout, is_allowed) in [(5_999, false), (6_000, true), (1_800_000, true), (1_800_001, false)] {
        let timeout = Duration::from_millis(timeout);
        let token = fixture.join(Joining { session_timeout: timeout, ..new(&format!("{timeout:?}")) });
        assert_eq!(fixture.waits(token), is_allowed, "{timeout:?}");
        if !is_allowed {
            assert_eq!(fixture.refused(token), Refusal::InvalidSessionTimeout);
        }
    }
}

#[test]
fn the_first_rebalance_waits_for_more_members() {
    let mut fixture = Fixture::new();
    let a = fixture.join(new("a"));
    fixture.pass(DELAY - Duration::from_millis(1));
    assert!(fixture.waits(a));
    fixture.pass(Duration::from_millis(1));
    assert_eq!(fixture.joined(a).generation, Generation(1));

    // Each new member extends the delay once more.
    let mut fixture = Fixture::new();
    let a = fixture.join(new("a"));
    fixture.pass(secs(2));
    fixture.join(new("b"));
    fixture.pass(secs(3));
    assert!(fixture.waits(a), "b joined");
    fixture.pass(secs(1));
    assert_eq!(fixture.joined(a).members.len(), 2, "no member joined in the last three seconds");

    // At most up to the first member's rebalance timeout.
    let mut fixture = Fixture::new();
    let a = fixture.join(Joining { rebalance_timeout: secs(7), ..new("a") });
    for second in 0..6 {
        fixture.pass(secs(1));
        fixture.join(new(&format!("b{second}")));
    }
    assert!(fixture.waits(a));
    fixture.pass(secs(1));
    assert_eq!(fixture.joined(a).members.len(), 7);
}

#[test]
fn without_a_delay_the_first_rebalance_ends_with_the_next_tick() {
    let settings = ClassicSettings { initial_rebalance_delay: Duration::ZERO, ..ClassicSettings::default() };
    let mut fixture = Fixture::with(settings);
    let a = fixture.join(new("a"));
    assert_eq!(fixture.group.next_deadline(), Some(fixture.now));
    fixture.tick();
    assert_eq!(fixture.joined(a).generation, Generation(1));
}

#[test]
fn new_members_first_get_their_id() {
    let mut fixture = Fixture::new();
    let asked = Joining { requires_member_id: true, ..new("a") };
    assert_eq!(fixture.refused_join(asked.clone()), Refusal::MemberIdRequired("a".into()));
    assert_eq!(fixture.group.state(), GroupState::Empty);
    assert!(!fixture.group.is_blank());
    let token = fixture.join(Joining { requires_member_id: true, ..known("a") });
    fixture.pass(DELAY);
    assert_eq!(fixture.joined(token).member_id, "a".into());

    // An id is unknown if the group never gave it out, or if no member joined with it in time.
    let unknown = Joining { requires_member_id: true, ..known("b") };
    assert_eq!(fixture.refused_join(unknown.clone()), Refusal::UnknownMember);
    fixture.refused_join(Joining { fresh_id: "b".into(), ..asked });
    fixture.pass(SESSION);
    assert_eq!(fixture.refused_join(unknown), Refusal::UnknownMember);
}

#[test]
fn a_rebalance_waits_for_pending_members() {
    let mut fixture = Fixture::stable(&["a"]);
    fixture.refused_join(Joining { requires_member_id: true, ..new("b") });
    let a = fixture.join(known("a"));
    assert!(fixture.waits(a), "b has not joined yet");
    let b = fixture.join(known("b"));
    assert_eq!((fixture.joined(a).members.len(), fixture.joined(b).generation), (2, Generation(2)));

    // The group waits for the session timeout, within which the member must join.
    let mut fixture = Fixture::stable(&["a"]);
    fixture.refused_join(Joining { requires_member_id: true, ..new("b") });
    let a = fixture.join(known("a"));
    fixture.pass(SESSION - secs(1));
    assert!(fixture.waits(a));
    fixture.pass(secs(1));
    assert_eq!(fixture.joined(a).members.len(), 1);
}

#[test]
fn a_pending_member_cannot_be_static() {
    let mut fixture = Fixture::stable(&["a"]);
    fixture.refused_join(Joining { requires_member_id: true, ..new("b") });
    let token = fixture.join(Joining { instance_id: Some("i".into()), ..known("b") });
    assert_eq!(fixture.refused(token), Refusal::UnknownMember);
}

#[test]
fn the_number_of_reserved_ids_is_limited() {
    let mut fixture = Fixture::with(ClassicSettings { pending_members_max: 2, ..ClassicSettings::default() });
    let asked = |id: &str| Joining { requires_member_id: true, ..new(id) };
    for id in ["a", "b"] {
        assert_eq!(fixture.refused_join(asked(id)), Refusal::MemberIdRequired(id.into()));
    }
    assert_eq!(fixture.refused_join(asked("c")), Refusal::TooManyPendingMembers);
    fixture.pass(SESSION);
    assert_eq!(fixture.refused_join(asked("d")), Refusal::MemberIdRequired("d".into()));
}

#[test]
fn members_with_incompatible_protocols_are_refused() {
    let none = || Joining { protocols: Vec::new(), ..new("b") };
    let other_type = || Joining { protocol_type: "connect".into(), ..new("b") };
    let other_name = || Joining { protocols: protocols(&[("sticky", "")]), ..new("b") };
    let no_type = || Joining { protocol_type: "".into(), ..new("b") };

    let mut fixture = Fixture::new();
    for joining in [none(), no_type()] {
        assert_eq!(fixture.refused_join(joining), Refusal::InconsistentProtocol);
    }
    let mut fixture = Fixture::stable(&["a"]);
    for joining in [none(), other_type(), other_name(), no_type()] {
        assert_eq!(fixture.refused_join(joining), Refusal::InconsistentProtocol);
    }
    let token = fixture.join(Joining { protocols: protocols(&[("sticky", "")]), ..known("a") });
    assert_eq!(fixture.refused(token), Refusal::InconsistentProtocol);
    assert_eq!(fixture.group.state(), GroupState::Stable);

    // An empty group accepts any protocol type.
    fixture.leave(&["a"]);
    let token = fixture.join(other_type());
    fixture.pass(DELAY);
    assert_eq!(fixture.joined(token).protocol_type.as_deref(), Some("connect"));
}

#[test]
fn members_vote_for_a_protocol_that_all_support() {
    type Own<'a> = &'a [(&'a str, &'a str)];
    let r = ("range", "");
    let s = ("sticky", "");
    let t = ("topic", "");
    let table: [(&[Own<'_>], &str); 5] = [
        (&[&[r, s]], "range"),
        (&[&[r, s], &[s, r], &[s, r]], "sticky"),
        (&[&[t, r, s], &[t, s, r], &[s]], "sticky"),
        (&[&[s, r], &[r, s]], "range"), // one vote each: the first by name
        (&[&[s, s, r], &[r, s], &[s, r]], "sticky"), // a duplicate name counts once
    ];
    for (members, chosen) in table {
        let mut fixture = Fixture::new();
        let tokens = members.iter().enumerate().map(|(number, own)| {
            fixture.join(Joining { protocols: protocols(own), ..new(&number.to_string()) })
        });
        let tokens: Vec<_> = tokens.collect();
        fixture.pass(DELAY * 2);
        assert_eq!(fixture.joined(tokens[0]).protocol.as_deref(), Some(chosen), "{members:?}");
    }
}

#[test]
fn a_new_member_rebalances_a_stable_group() {
    let mut fixture = Fixture::stable(&["a", "b"]);
    let c = fixture.join(Joining { reason: Some("scaled up".into()), ..new("c") });
    let why = fixture.group.last_rebalance().unwrap();
    assert_eq!(
        *why,
        Rebalance { cause: Cause::MemberJoined("c".into()), client_reason: Some("scaled up".into()) }
    );
    assert_eq!(fixture.heartbeat("a"), Err(Refusal::RebalanceInProgress));
    let a = fixture.join(known("a"));
    assert!(fixture.waits(a) && fixture.waits(c));
    let b = fixture.join(known("b"));
    assert_eq!(fixture.joined(a).members.len(), 3);
    assert_eq!((fixture.joined(b).generation, fixture.joined(c).generation), (Generation(2), Generation(2)));
}

#[test]
fn a_join_without_changes_causes_no_rebalance() {
    let mut fixture = Fixture::stable(&["a", "b"]);
    let b = fixture.join(known("b"));
    let joined = fixture.joined(b);
    assert_eq!(
        (joined.generation, joined.leader, joined.members),
        (Generation(1), Some("a".into()), Vec::new())
    );
    assert_eq!(fixture.group.state(), GroupState::Stable);

    // The member may have missed the answer to its first join. This also applies to the leader.
    let mut fixture = Fixture::completing(&["a", "b"]);
    let (a, b) = (fixture.join(known("a")), fixture.join(known("b")));
    assert_eq!((fixture.joined(a).members.len(), fixture.joined(b).members.len()), (2, 0));
    assert_eq!(fixture.group.state(), GroupState::CompletingRebalance);
}

#[test]
fn a_changed_member_or_the_leader_causes_a_rebalance_when_it_rejoins() {
    let changed = |id: &str| Joining { protocols: protocols(&[("range", "other topics")]), ..known(id) };
    let reordered =
        |id: &str| Joining { protocols: protocols(&[("range", id), ("sticky", "")]), ..known(id) };
    let table = [
        (Fixture::stable(&["a", "b"]), changed("b"), Cause::MetadataChanged("b".into())),
        (Fixture::stable(&["a", "b"]), reordered("b"), Cause::MetadataChanged("b".into())),
        (Fixture::stable(&["a", "b"]), known("a"), Cause::LeaderRejoined("a".into())),
        (Fixture::completing(&["a", "b"]), changed("b"), Cause::MetadataChanged("b".into())),
    ];
    for (mut fixture, joining, cause) in table {
        let token = fixture.join(joining);
        assert!(fixture.waits(token), "{cause:?}");
        assert_eq!(fixture.group.state(), GroupState::PreparingRebalance);
        assert_eq!(fixture.group.last_rebalance().unwrap().cause, cause);
    }
    // If the leader is the only member, the next generation begins at once.
    let mut fixture = Fixture::stable(&["a"]);
    let token = fixture.join(known("a"));
    assert_eq!(fixture.joined(token).generation, Generation(2));
}

#[test]
fn a_repeated_join_replaces_the_first() {
    let mut fixture = Fixture::stable(&["a", "b"]);
    let first = fixture.join(known("a"));
    let second = fixture.join(known("a"));
    assert_eq!(fixture.refused(first), Refusal::RebalanceInProgress);
    fixture.join(known("b"));
    assert_eq!(fixture.joined(second).generation, Generation(2));
}

#[test]
fn members_that_do_not_join_in_time_are_removed() {
    let mut fixture = Fixture::stable(&["a", "b", "c"]);
    let b = fixture.join(Joining { protocols: protocols(&[("range", "new")]), ..known("b") });
    for _ in 0..59 {
        fixture.pass(secs(1));
        for id in ["a", "c"] {
            assert_eq!(fixture.heartbeat(id), Err(Refusal::RebalanceInProgress));
        }
    }
    assert!(fixture.waits(b));
    fixture.pass(secs(1));
    let joined = fixture.joined(b);
    assert_eq!((joined.leader, joined.members), (Some("b".into()), roster(&[("b", "new")])));
    assert_eq!(fixture.heartbeat("a"), Err(Refusal::UnknownMember));
    assert_eq!(fixture.refused_join(known("c")), Refusal::UnknownMember);
}

#[test]
fn a_rebalance_lasts_as_long_as_the_longest_rebalance_timeout() {
    let mut fixture = Fixture::new();
    fixture.join_all(vec![new("a"), Joining { rebalance_timeout: secs(100), ..new("b") }]);
    fixture.sync_all(&["a", "b"]);
    let a = fixture.join(known("a"));
    for _ in 0..99 {
        fixture.pass(secs(1));
        fixture.heartbeat("b").unwrap_err();
    }
    assert!(fixture.waits(a));
    fixture.pass(secs(1));
    assert_eq!(fixture.joined(a).members.len(), 1);
}

#[test]
fn the_leader_is_replaced_only_if_it_does_not_join() {
    let mut fixture = Fixture::stable(&["b", "a", "c"]);
    assert_eq!(fixture.leader(), "b");
    let tokens = ["c", "a", "b"].map(|id| {
        let protocols = protocols(&[("range", "new")]);
        fixture.join(Joining { protocols, ..known(id) })
    });
    assert_eq!(fixture.joined(tokens[0]).leader, Some("b".into()));
    fixture.sync_all(&["a", "b", "c"]);
    fixture.leave(&["b"]);
    assert_eq!(fixture.leader(), "a");
    let c = fixture.join(known("c"));
    fixture.pass(REBALANCE);
    assert_eq!(fixture.joined(c).leader, Some("c".into()), "a has not joined");
}

#[test]
fn the_number_of_members_is_limited() {
    let settings = ClassicSettings { group_size_max: 2, ..ClassicSettings::default() };
    // During the delay of the first rebalance, the members that have joined count.
    let mut fixture = Fixture::with(settings.clone());
    let a = fixture.join(new("a"));
    fixture.join(new("b"));
    assert_eq!(fixture.refused_join(new("c")), Refusal::GroupMaxSizeReached);
    let a2 = fixture.join(known("a"));
    assert_eq!(fixture.refused(a), Refusal::RebalanceInProgress);
    fixture.pass(DELAY * 2);
    assert_eq!(fixture.joined(a2).members.len(), 2);

    // Later all members count, but not reserved member ids.
    for join_again in [true, false] {
        assert_eq!(fixture.refused_join(new("c")), Refusal::GroupMaxSizeReached);
        if join_again {
            let b = fixture.join(known("b"));
            fixture.joined(b);
            fixture.sync_all(&["a", "b"]);
        }
    }

    // A reserved member id is dropped if the group became full in the meantime.
    let mut fixture = Fixture::with(settings);
    for id in ["a", "b", "c"] {
        fixture.refused_join(Joining { requires_member_id: true, ..new(id) });
    }
    fixture.join(known("a"));
    fixture.join(known("b"));
    assert_eq!(fixture.refused_join(known("c")), Refusal::GroupMaxSizeReached);
    fixture.pass(DELAY * 2);
    assert_eq!(fixture.refused_join(known("c")), Refusal::GroupMaxSizeReached);
    fixture.leave(&["b"]);
    assert_eq!(fixture.refused_join(known("c")), Refusal::UnknownMember);
}

#[test]
fn after_the_limit_is_lowered_the_last_members_to_join_are_refused() {
    let mut fixture = Fixture::stable(&["a", "b", "c"]);
    fixture.group.settings = Arc::new(ClassicSettings { group_size_max: 2, ..ClassicSettings::default() });
    let a = fixture.join(known("a"));
    let c = fixture.join(known("c"));
    assert_eq!(fixture.refused_join(known("b")), Refusal::GroupMaxSizeReached);
    assert_eq!(fixture.ids(), ["a", "c"]);
    fixture.pass(REBALANCE);
    assert_eq!((fixture.joined(a).members.len(), fixture.joined(c).generation), (2, Generation(2)));
}

#[test]
fn long_reasons_are_truncated() {
    let mut fixture = Fixture::stable(&["a"]);
    fixture.join(Joining { reason: Some("ä".repeat(1000).into()), ..new("b") });
    let reason = fixture.group.last_rebalance().unwrap().client_reason.clone().unwrap();
    assert_eq!(&*reason, "ä".repeat(255));
}

#[test]
fn generations_wrap_to_one() {
    let mut fixture = Fixture::stable(&["a"]);
    fixture.group.generation = Generation(i32::MAX);
    let token = fixture.join(known("a"));
    assert_eq!(fixture.joined(token).generation, Generation(1));
}
