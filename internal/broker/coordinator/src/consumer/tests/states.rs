//! Goes through all state changes in the diagram.

use std::collections::BTreeSet;

use super::*;

#[test]
fn every_state_change_in_the_diagram_occurs() {
    let slow = || ConsumerSettings { assignment_interval: s(10), ..prompt() };
    let mut tours = Vec::new();

    // The first member joins, another joins before the next target is due, and then both get it.
    let mut fixture = Fixture::new(slow());
    fixture.accepted(join("a", &["one"]));
    fixture.accepted(join("b", &["one"]));
    fixture.pass(s(10));
    fixture.accepted(plain_heartbeat("a", 1));
    // Another change before the next target is due, and then all members leave.
    fixture.accepted(Heartbeat { topics: Some(vec![name("two")]), ..plain_heartbeat("b", 1) });
    fixture.accepted(plain_heartbeat("a", -1));
    fixture.accepted(plain_heartbeat("b", -1));
    fixture.step(|group, _| group.delete().unwrap());
    tours.push(fixture);

    // The only member reaches its target in the step that computes it, and leaves a stable group.
    let mut fixture = Fixture::new(slow());
    fixture.accepted(join("a", &["one"]));
    fixture.accepted(Heartbeat { topics: Some(vec![name("one"), name("two")]), ..plain_heartbeat("a", 1) });
    fixture.now += s(10);
    fixture.accepted(plain_heartbeat("a", 1));
    fixture.accepted(plain_heartbeat("a", -1));
    tours.push(fixture);

    // A member waits for partitions, gets them, revokes them, and leaves while the group reconciles.
    let mut fixture = Fixture::with_two_members(prompt());
    fixture.accepted(join("c", &["one"]));
    for id in ["a", "b"] {
        let kept = fixture.accepted(plain_heartbeat(id, 2)).assignment.unwrap();
        fixture.accepted(owning(id, 2, kept));
    }
    fixture.accepted(plain_heartbeat("c", 3));
    fixture.accepted(plain_heartbeat("a", -1));
    fixture.accepted(plain_heartbeat("b", -1));
    fixture.accepted(plain_heartbeat("c", -1));
    tours.push(fixture);

    // Two members swap their subscriptions: each revokes what the other waits for.
    let mut fixture = Fixture::new(prompt());
    fixture.accepted(join("a", &["one"]));
    fixture.accepted(join("b", &["two"]));
    fixture.accepted(plain_heartbeat("a", 1));
    fixture.accepted(Heartbeat { topics: Some(vec![name("two")]), ..plain_heartbeat("a", 2) });
    fixture.accepted(Heartbeat { topics: Some(vec![name("one")]), ..plain_heartbeat("b", 2) });
    fixture.accepted(owning("a", 2, ones([])));
    fixture.accepted(owning("b", 2, ones([])));
    fixture.accepted(plain_heartbeat("a", 4));
    tours.push(fixture);

    // A stable member gets a target with partitions that another member still owns.
    let mut fixture = Fixture::with_two_members(prompt());
    fixture.accepted(Heartbeat { topics: Some(vec![name("two")]), ..plain_heartbeat("b", 2) });
    fixture.accepted(plain_heartbeat("a", 2));
    fixture.accepted(plain_heartbeat("b", -1));
    fixture.accepted(plain_heartbeat("a", 3));
    tours.push(fixture);

    // A member that waits for more partitions no longer wants those it has.
    let mut fixture = Fixture::with_two_members(prompt());
    fixture.accepted(join("c", &["one"]));
    let kept = fixture.accepted(plain_heartbeat("a", 2)).assignment.unwrap();
    fixture.accepted(owning("a", 2, kept));
    fixture.accepted(plain_heartbeat("c", 3));
    assert_eq!(fixture.state_of("c"), MemberState::UnreleasedPartitions);
    assert_eq!(fixture.assigned("c").len(), 1);
    fixture.accepted(Heartbeat { topics: Some(vec![]), ..plain_heartbeat("c", 3) });
    tours.push(fixture);

    let group: BTreeSet<_> = tours.iter().flat_map(|tour| tour.group_changes.clone()).collect();
    let member: BTreeSet<_> = tours.iter().flat_map(|tour| tour.member_changes.clone()).collect();
    assert_eq!(group, GROUP.into());
    assert_eq!(member, MEMBER.into());
}
