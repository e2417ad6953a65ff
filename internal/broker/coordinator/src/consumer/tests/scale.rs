//! The time and memory that a group takes.

use super::*;

/// A group with this many members that have all reached their targets, and a topic with five partitions for
/// each.
fn large(members: u32) -> Fixture {
    let mut fixture =
        Fixture::new(ConsumerSettings { assignment_interval: s(1), ..ConsumerSettings::default() });
    fixture.catalog.put("one", 1, members * 5);
    for member in 0..members {
        let heartbeat = join(&format!("m{member:05}"), &["one"]);
        let effects = fixture.group.heartbeat(Token(1), &heartbeat, &fixture.catalog, fixture.now);
        assert!(effects.answers[0].1.is_ok());
    }
    fixture.now += s(1);
    fixture.group.tick(&fixture.catalog, fixture.now);
    for _ in 0..2 {
        for member in 0..members {
            let id = format!("m{member:05}");
            let heartbeat = owning(&id, fixture.epoch_of(&id), fixture.target(&id));
            fixture.group.heartbeat(Token(1), &heartbeat, &fixture.catalog, fixture.now);
        }
    }
    assert_eq!(fixture.group.state(), GroupState::Stable);
    fixture
}

/// When a thousand members join within a second, only the first and the last join lead to a new target. A
/// quadratic step would make this test take minutes.
#[test]
fn a_group_of_a_thousand_members_settles() {
    let mut fixture = large(1000);
    assert_eq!(fixture.group.assignment_epoch(), fixture.group.epoch());
    for member in 0..1000 {
        assert_eq!(fixture.assigned(&format!("m{member:05}")).len(), 5);
    }
    // An idle heartbeat has no effects, and the queue of deadlines has one entry for each member.
    let epoch = fixture.epoch_of("m00007");
    let effects =
        fixture.group.heartbeat(Token(1), &plain_heartbeat("m00007", epoch), &fixture.catalog, fixture.now);
    assert_eq!(effects.changes, []);
    fixture.now += s(45);
    let effects = fixture.group.tick(&fixture.catalog, fixture.now);
    let removed = effects.changes.iter().filter(|change| matches!(change, Change::MemberRemoved(_))).count();
    assert_eq!(removed, 1000);
    let epochs = effects.changes.iter().filter(|change| **change == Change::Group).count();
    assert_eq!(epochs, 1, "members that time out together raise the epoch once");
}

/// The size of a group of two members: computed from the capacities of its collections and the maximum
/// overhead of its maps.
#[test]
fn an_idle_group_of_two_members_takes_little_memory() {
    let fixture = Fixture::with_two_members(prompt());
    let group = &fixture.group;
    // A hash map with more than four slots is at least half full, and has one extra byte for each slot.
    let map = |capacity: usize, entry: usize| (capacity.next_power_of_two().max(4) * 2) * (entry + 1) + 16;
    // A sorted map with more than four slots is at least a third full.
    let sorted = |len: usize, entry: usize| (3 * len).max(4) * entry + 4 * size_of::<Vec<u8>>();
    let text = |text: &str| text.len() + 16;
    let mut bytes = size_of::<ConsumerGroup>();
    bytes += map(group.members.len(), size_of::<(MemberId, group::Member)>());
    bytes += map(group.held.len(), size_of::<TopicPartition>());
    bytes += map(2, size_of::<(MemberId, Duration)>()) + sorted(2, size_of::<(Duration, MemberId)>());
    bytes += sorted(1, size_of::<(Arc<str>, usize)>());
    for (id, member) in &group.members {
        let entries = member.current.assigned.len() + member.target.len();
        bytes += entries * 2 * size_of::<(TopicPartition, MemberEpoch)>();
        bytes += text(id.as_str()) + text(&member.row.client_id) + text(&member.row.client_host);
        bytes += member.row.topics.iter().map(|topic| text(topic) + size_of::<Arc<str>>()).sum::<usize>();
    }
    assert!(bytes < 6 * 1024, "{bytes} bytes");
}
