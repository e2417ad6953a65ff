//! The stored rows, and groups restored from them.

use super::*;

#[test]
fn a_heartbeat_without_changes_stores_nothing() {
    let mut fixture = Fixture::with_two_members(prompt());
    fixture.pass(s(5));
    for heartbeat in [
        plain_heartbeat("a", 2),
        owning("a", 2, fixture.assigned("a")),
        full("a", 2, &["one"], fixture.assigned("a")),
        join("a", &["one"]),
    ] {
        assert_eq!(fixture.changes(heartbeat), []);
    }
}

#[test]
fn a_heartbeat_stores_only_changed_rows() {
    let mut fixture = Fixture::with_two_members(prompt());
    let id = MemberId::from("a");
    let row = fixture.group.members["a"].row.clone();
    let moved = Heartbeat { client_host: "elsewhere".into(), ..plain_heartbeat("a", 2) };
    let put = MemberRow { client_host: "elsewhere".into(), ..row };
    assert_eq!(fixture.changes(moved.clone()), [Change::Member(id.clone())]);
    assert_eq!(fixture.stored.members[&id], put);
    assert_eq!(fixture.changes(moved.clone()), []);

    fixture.accepted(join("c", &["one"]));
    let changes = fixture.changes(moved.clone());
    assert_eq!(changes, [Change::Current(id)]);
    assert_eq!(fixture.changes(moved), []);
}

#[test]
fn a_join_stores_the_member_the_epochs_and_changed_targets() {
    let mut fixture = Fixture::with_two_members(prompt());
    fixture.accepted(Heartbeat { topics: Some(vec![name("two")]), ..plain_heartbeat("b", 2) });
    let changes = fixture.changes(join("c", &["two"]));
    let kinds: Vec<_> = changes
        .iter()
        .map(|change| match change {
            Change::Group => "group".to_string(),
            Change::AssignmentEpoch => "assigned".to_string(),
            Change::Member(id) => format!("member {id}"),
            Change::Target(id) => format!("target {id}"),
            Change::Current(id) => format!("current {id}"),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(kinds, ["member c", "group", "target b", "target c", "assigned", "current c"]);
}

#[test]
fn the_rows_of_a_static_member_move_to_its_new_id() {
    let mut fixture = Fixture::new(prompt());
    fixture.accepted(of_instance("i", join("a", &["one"])));
    fixture.accepted(of_instance("i", plain_heartbeat("a", -2)));
    fixture.accepted(of_instance("i", join("b", &["one"])));
    let ids = |ids: Vec<&MemberId>| ids.into_iter().map(MemberId::to_string).collect::<Vec<_>>();
    assert_eq!(ids(fixture.stored.members.keys().collect()), ["b"]);
    assert_eq!(ids(fixture.stored.targets.keys().collect()), ["b"]);
    assert_eq!(ids(fixture.stored.currents.keys().collect()), ["b"]);
}

#[test]
fn members_continue_after_a_restart_with_new_sessions() {
    let mut fixture = Fixture::with_two_members(prompt());
    fixture.pass(s(44));
    fixture.accepted(plain_heartbeat("a", 2));
    fixture.pass(Duration::from_millis(999));
    // The clock of a new process.
    fixture.now = s(3);
    fixture.restart();
    assert_eq!(fixture.group.next_deadline(), Some(s(48)));
    for id in ["a", "b"] {
        assert_eq!(fixture.changes(plain_heartbeat(id, 2)), []);
    }
    assert_eq!(fixture.topics_changed(), [], "no topic has changed in the meantime");
    assert_eq!(fixture.group.state(), GroupState::Stable);
    assert_eq!(fixture.group.epoch(), GroupEpoch(2));
}

#[test]
fn topic_changes_during_a_restart_are_detected() {
    let mut fixture = Fixture::with_two_members(prompt());
    fixture.catalog.put("one", 1, 8);
    fixture.restart();
    fixture.topics_changed();
    assert_eq!(fixture.group.epoch(), GroupEpoch(3));
    assert_eq!(fixture.target("a").len() + fixture.target("b").len(), 8);
}

#[test]
fn a_restart_during_a_revocation_loses_no_partition() {
    let mut fixture = Fixture::new(ConsumerSettings { session_timeout: s(1000), ..prompt() });
    fixture.accepted(join("a", &["one"]));
    fixture.restart();
    fixture.accepted(join("b", &["one"]));
    fixture.restart();
    fixture.accepted(plain_heartbeat("a", 1));
    fixture.pass(s(29));
    fixture.restart();
    assert_eq!(
        fixture.group.next_deadline(),
        Some(fixture.now + s(30)),
        "its revocation deadline starts again"
    );
    assert_eq!(fixture.accepted(plain_heartbeat("b", 2)).assignment, None);
    fixture.accepted(owning("a", 1, ones([0, 1, 2])));
    fixture.restart();
    assert_eq!(fixture.accepted(plain_heartbeat("b", 2)).assignment, Some(ones([3, 4, 5])));
}

/// Rows of a version that stores less, or an incomplete set of rows.
#[test]
fn a_member_with_missing_rows_starts_without_partitions() {
    let mut fixture = Fixture::with_two_members(prompt());
    fixture.stored.currents.remove("a");
    fixture.stored.targets.remove("a");
    fixture.group = ConsumerGroup::restore(fixture.stored.clone(), prompt(), fixture.now);
    assert_eq!(fixture.assigned("a"), ones([]));
    let fenced = Refusal::FencedEpoch { received: MemberEpoch(2), current: MemberEpoch(0) };
    assert_eq!(
        fixture.group.heartbeat(Token(1), &plain_heartbeat("a", 2), &fixture.catalog, fixture.now).answers,
        [(Token(1), Err(fenced))]
    );
}

/// The hash is stored. If it changed for the same topics, every group would rebalance after an update.
#[test]
fn the_topics_hash_never_changes() {
    let mut fixture = Fixture::new(prompt());
    fixture.accepted(join("a", &["one", "two", "absent"]));
    assert_eq!(fixture.group.row.topics_hash, expected_hash(&[("one", 1, 6), ("two", 2, 4)]));
}

/// The 64-bit FNV-1a hash, computed by its definition over the length of each name, the name, the id and the
/// partition count.
fn expected_hash(topics: &[(&str, u8, u32)]) -> u64 {
    let bytes = topics.iter().flat_map(|(name, id, partitions)| {
        let length = (name.len() as u64).to_le_bytes();
        [&length[..], name.as_bytes(), &[*id; 16], &partitions.to_le_bytes()].concat()
    });
    bytes.fold(14_695_981_039_346_656_037, |hash: u64, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(1_099_511_628_211)
    })
}

#[test]
fn a_group_is_described() {
    let mut fixture = Fixture::new(prompt());
    let heartbeat =
        Heartbeat { rack: Some("r1".into()), ..with_pattern("t.*", &["two"], join("a", &["one"])) };
    fixture.accepted(of_instance("i", heartbeat));
    fixture.accepted(join("b", &["one"]));
    fixture.catalog.0.remove("two");
    let description = fixture.group.describe(&fixture.catalog);
    let topic = |partitions: Vec<i32>| describe::DescribedTopic {
        id: TopicId([1; 16]),
        name: name("one"),
        partitions: partitions.into_iter().map(PartitionIndex).collect(),
    };
    let target = |id: &str| {
        let of_one = fixture
            .target(id)
            .iter()
            .filter(|at| at.topic == TopicId([1; 16]))
            .map(|at| at.partition.0)
            .collect::<Vec<_>>();
        vec![topic(of_one)]
    };
    let expected = GroupDescription {
        state: GroupState::Reconciling,
        group_epoch: GroupEpoch(2),
        assignment_epoch: GroupEpoch(2),
        assignor: Assignor::Uniform,
        members: vec![
            MemberDescription {
                member_id: "a".into(),
                instance_id: Some("i".into()),
                rack: Some("r1".into()),
                member_epoch: MemberEpoch(1),
                client_id: "client".into(),
                client_host: "host".into(),
                topics: vec![name("one")],
                pattern: Some(name("t.*")),
                assignment: vec![topic(vec![0, 1, 2, 3, 4, 5])],
                target: target("a"),
                is_classic: false,
            },
            MemberDescription {
                member_id: "b".into(),
                instance_id: None,
                rack: None,
                member_epoch: MemberEpoch(2),
                client_id: "client".into(),
                client_host: "host".into(),
                topics: vec![name("one")],
                pattern: None,
                assignment: vec![],
                target: target("b"),
                is_classic: false,
            },
        ],
    };
    assert_eq!(description, expected);
    assert_eq!(fixture.target("a").len() + fixture.target("b").len(), 10);
}

#[test]
fn members_stored_before_the_first_target_get_one() {
    let mut fixture = Fixture::new(prompt());
    let row = MemberRow { topics: vec![name("one")], ..MemberRow::default() };
    fixture.stored.group = GroupRow { epoch: GroupEpoch(1), topics_hash: 0 };
    fixture.stored.members.insert("a".into(), row);
    fixture.stored.currents.insert("a".into(), CurrentRow::default());
    fixture.group = ConsumerGroup::restore(fixture.stored.clone(), prompt(), fixture.now);
    fixture.pass(s(1));
    assert_eq!(fixture.target("a").len(), 6);
}
