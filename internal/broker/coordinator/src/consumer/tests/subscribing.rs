//! Subscriptions, and topics that change.

use super::*;

#[test]
fn a_changed_subscription_leads_to_a_new_target() {
    let mut fixture = Fixture::new(prompt());
    fixture.accepted(join("a", &["one"]));
    let more = fixture
        .accepted(Heartbeat { topics: Some(vec![name("two"), name("one")]), ..plain_heartbeat("a", 1) });
    assert_eq!((more.member_epoch, more.assignment.unwrap().len()), (MemberEpoch(2), 10));
    // The same topics in another order and with duplicates are no change.
    let same = Some(vec![name("one"), name("two"), name("one")]);
    assert_eq!(fixture.changes(Heartbeat { topics: same, ..plain_heartbeat("a", 2) }), []);
}

/// A member can drop unwanted partitions before the next target is due.
#[test]
fn unsubscribed_partitions_are_revoked_before_the_next_target() {
    let mut fixture = Fixture::with_two_members(ConsumerSettings { assignment_interval: s(10), ..prompt() });
    fixture.pass(s(10));
    fixture.accepted(join("c", &[]));
    fixture.accepted(Heartbeat { topics: Some(vec![name("one"), name("two")]), ..plain_heartbeat("b", 2) });
    assert_eq!(fixture.group.assignment_epoch(), GroupEpoch(3), "the next target is due in ten seconds");
    fixture.accepted(plain_heartbeat("a", 2));
    let owned = fixture.assigned("a");
    let told = fixture.accepted(Heartbeat { topics: Some(vec![name("two")]), ..plain_heartbeat("a", 3) });
    assert_eq!(fixture.group.state(), GroupState::Assigning);
    assert!(told.assignment.unwrap().iter().all(|partition| partition.topic == TopicId([2; 16])));
    assert_eq!(fixture.state_of("a"), MemberState::UnrevokedPartitions);
    // While it revokes these, it also drops the rest.
    let two: Vec<_> = owned.iter().filter(|partition| partition.topic == TopicId([2; 16])).collect();
    let none = fixture.accepted(Heartbeat { topics: Some(vec![]), ..owning("a", 3, owned.clone()) });
    assert_eq!(none.assignment.is_some(), !two.is_empty());
    assert_eq!(fixture.group.members["a"].current.pending.keys(), owned);
    let done = fixture.accepted(owning("a", 3, ones([])));
    assert_eq!(done.member_epoch, MemberEpoch(3));
    assert_eq!(fixture.assigned("a"), ones([]));
}

#[test]
fn changes_to_subscribed_topics_lead_to_a_new_target() {
    let mut fixture = Fixture::new(prompt());
    fixture.accepted(join("a", &["one", "three"]));
    for change in [
        |catalog: &mut TestTopics| catalog.put("two", 2, 40),
        |catalog: &mut TestTopics| catalog.put("four", 4, 4),
        |_: &mut TestTopics| {},
    ] {
        change(&mut fixture.catalog);
        assert_eq!(fixture.topics_changed(), [], "the group does not subscribe to it");
    }
    // A topic gets more partitions, is created, is replaced by another with the same name, and is deleted.
    for (name, put, assigned) in
        [("one", Some((1, 7)), 7), ("three", Some((3, 2)), 9), ("three", Some((33, 2)), 9), ("one", None, 2)]
    {
        let epoch = fixture.group.epoch();
        match put {
            Some((id, partitions)) => fixture.catalog.put(name, id, partitions),
            None => drop(fixture.catalog.0.remove(name)),
        }
        fixture.topics_changed();
        assert_eq!(fixture.group.epoch(), GroupEpoch(epoch.0 + 1), "{name}");
        assert_eq!(fixture.topics_changed(), [], "{name}");
        assert_eq!(fixture.target("a").len(), assigned, "{name}");
        let kept = fixture.accepted(plain_heartbeat("a", epoch.0)).assignment.unwrap();
        fixture.accepted(owning("a", fixture.epoch_of("a"), kept));
        assert_eq!(fixture.assigned("a"), fixture.target("a"), "{name}");
    }
}

#[test]
fn topic_changes_do_not_affect_an_empty_group() {
    let mut fixture = Fixture::with_two_members(prompt());
    fixture.accepted(plain_heartbeat("a", -1));
    fixture.accepted(plain_heartbeat("b", -1));
    fixture.catalog.put("one", 1, 60);
    assert_eq!(fixture.topics_changed(), []);
}

#[test]
fn members_can_subscribe_with_a_regular_expression() {
    let mut fixture = Fixture::new(prompt());
    let only = |id| Heartbeat { topics: None, ..join(id, &[]) };
    let joined = fixture.accepted(with_pattern("t.*", &["two"], only("a")));
    assert_eq!(joined.assignment.unwrap().len(), 4);
    assert_eq!(fixture.group.patterns().collect::<Vec<_>>(), [&name("t.*")]);
    assert_eq!(fixture.stored.patterns[&name("t.*")], [name("two")]);

    // Topic names and an expression add up.
    let both = fixture.accepted(with_pattern("t.*", &["two"], join("b", &["one"])));
    assert_eq!(fixture.target("a").len() + fixture.target("b").len(), 10);
    assert!(both.member_epoch > joined.member_epoch);

    // The expression now matches more topics. Either a member or the caller finds out.
    fixture.catalog.put("three", 3, 2);
    let now = fixture.now;
    let epoch = fixture.group.epoch();
    let resolved = [(name("t.*"), vec![name("two"), name("three")]), (name("x"), vec![name("one")])];
    let changes =
        fixture.step(|group, catalog| group.patterns_resolved(resolved.clone(), catalog, now)).changes;
    assert!(changes.contains(&Change::Pattern(name("t.*"))));
    assert_eq!(fixture.stored.patterns[&name("t.*")], [name("three"), name("two")]);
    assert_eq!(
        fixture.group.epoch(),
        GroupEpoch(epoch.0 + 1),
        "one new epoch for both the expression and the topic"
    );
    assert_eq!(fixture.target("a").len() + fixture.target("b").len(), 12);
    let again = fixture.step(|group, catalog| group.patterns_resolved(resolved, catalog, now)).changes;
    assert_eq!(again, []);
    let epoch = fixture.epoch_of("b");
    fixture.accepted(with_pattern("t.*", &["two"], plain_heartbeat("b", epoch)));
    assert_eq!(fixture.target("a").len() + fixture.target("b").len(), 10);

    // It is dropped with the last member that uses it.
    let epoch = fixture.epoch_of("b");
    fixture.accepted(Heartbeat { pattern: Some(Pattern::None), ..plain_heartbeat("b", epoch) });
    assert_eq!(fixture.group.patterns().count(), 1);
    fixture.accepted(plain_heartbeat("a", -1));
    assert_eq!(fixture.group.patterns().count(), 0);
    assert!(fixture.stored.patterns.is_empty());
    assert_eq!(fixture.group.subscribed_topics().collect::<Vec<_>>(), [&name("one")]);
    assert!(fixture.group.subscribes_to("one") && !fixture.group.subscribes_to("two"));
    assert_eq!(fixture.group.member_count(), 1);
}

#[test]
fn invalid_regular_expressions_are_refused() {
    let mut fixture = Fixture::new(prompt());
    let refused = |text: &str, heartbeat| Heartbeat {
        pattern: Some(Pattern::Refused { text: text.into(), reason: "missing )".into() }),
        ..heartbeat
    };
    let invalid = Refusal::InvalidPattern { text: "(".into(), reason: "missing )".into() };
    assert_eq!(invalid.to_string(), "the regular expression `(` is not valid: missing )");
    assert_eq!(fixture.refused(refused("(", join("a", &["one"]))), invalid);
    fixture.accepted(with_pattern("(", &["one"], join("a", &[])));
    // An expression that a member already uses is not checked again.
    assert_eq!(fixture.changes(refused("(", plain_heartbeat("a", 1))), []);
    fixture.accepted(with_pattern(")", &["one"], plain_heartbeat("a", 1)));
    assert_eq!(fixture.refused(refused("(", plain_heartbeat("a", 2))), invalid);
}

/// Another expression counts as another subscription even if it matches the same topics, as in Kafka.
#[test]
fn a_regular_expression_is_dropped_with_its_last_member() {
    let mut fixture = Fixture::new(prompt());
    fixture.accepted(with_pattern("o.*", &["one"], join("a", &[])));
    fixture.accepted(with_pattern("o.*", &["one"], join("b", &[])));
    fixture.accepted(with_pattern("on.", &["one"], plain_heartbeat("b", 2)));
    assert_eq!(fixture.group.epoch(), GroupEpoch(3));
    assert_eq!(fixture.group.patterns().count(), 2);
    fixture.accepted(plain_heartbeat("a", -1));
    assert_eq!(fixture.group.patterns().collect::<Vec<_>>(), [&name("on.")]);
    assert_eq!(fixture.group.subscribed_topics().count(), 1);
}
