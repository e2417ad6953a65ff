//! Joining, rebalances and leaving.

use std::{
    sync::mpsc::{Receiver, channel},
    time::Duration,
};

use ottla_client::{
    ErrorKind, GroupConsumer,
    admin::NewPartitions,
    block_on,
    config::Assignor,
    consumer::{Ack, Event, Rebalance},
};
use ottla_testing_internal::eventually;

use super::{Mode, TestGroup, in_each_mode, next, settle};

/// The kind and the size of each rebalance.
fn rebalances(member: &mut GroupConsumer) -> Receiver<(&'static str, usize)> {
    let (tell, told) = channel();
    member.on_rebalance(move |rebalance| {
        let _ = tell.send(match rebalance {
            Rebalance::Assigned(all) => ("assigned", all.len()),
            Rebalance::Revoking(all) => ("revoking", all.len()),
            Rebalance::Lost(all) => ("lost", all.len()),
            other => panic!("{other:?}"),
        });
    });
    told
}

#[test]
fn a_handover_repeats_no_acknowledged_record() {
    in_each_mode(4, |group| {
        (0..4).for_each(|partition| group.produce(partition, 1));
        let mut first = group.member();
        let told = rebalances(&mut first);
        let records: Vec<_> = (0..4).map(|_| next(&mut first)).collect();
        let mut second = group.member();
        assert!(matches!(block_on(first.next_event()), Ok(Event::Rebalance(Rebalance::Revoking(_)))));
        assert!(records.iter().all(|record| record.ack() == Ack::Accepted));
        settle(&mut [&mut first, &mut second], 2);
        for (topic, partition) in second.assignment() {
            assert_eq!(
                (second.position(&topic, partition), first.position(&topic, partition)),
                (Some(1), None)
            );
        }
        let expected: &[_] = match group.mode {
            Mode::Eager => &[("assigned", 4), ("revoking", 4), ("assigned", 2)],
            _ => &[("assigned", 4), ("revoking", 2)],
        };
        assert_eq!(told.try_iter().collect::<Vec<_>>(), expected);
        assert_eq!(records.iter().filter(|record| record.ack() == Ack::Revoked).count(), expected[1].1);
        block_on(second.close()).unwrap();
        settle(&mut [&mut first], 4);
    });
}

#[test]
fn new_partitions_and_matching_topics_are_found() {
    in_each_mode(1, |group| {
        let name = &group.name;
        let mut member = group.builder().subscribe_pattern(&format!("{name}-[ab]")).unwrap();
        group.create(&format!("{name}-a"), 1);
        settle(&mut [&mut member], 1);
        block_on(group.kafka.admin().create_partitions([NewPartitions::increase_to(format!("{name}-a"), 2)]))
            .unwrap();
        settle(&mut [&mut member], 2);
        group.create(&format!("{name}-ab"), 7);
        group.create(&format!("{name}-b"), 3);
        settle(&mut [&mut member], 5);
        member.subscribe([name]).unwrap();
        settle(&mut [&mut member], 1);
        assert_eq!(*member.assignment()[0].0, **name);
    });
}

#[test]
fn a_missing_topic_is_reported_and_awaited() {
    in_each_mode(1, |group| {
        let later = format!("{}-later", group.name);
        let mut member = group.builder().subscribe([&later]).unwrap();
        let event = block_on(member.next_event()).unwrap();
        assert!(
            matches!(&event, Event::Retrying(error) if error.kind() == ErrorKind::UnknownTopic),
            "{event:?}"
        );
        group.create(&later, 2);
        settle(&mut [&mut member], 2);
    });
}

#[test]
fn a_static_member_returns_without_a_rebalance() {
    in_each_mode(4, |group| {
        let member = |name| group.builder().group_instance_id(name).subscribe([&group.name]).unwrap();
        let (mut one, mut other) = (member("one"), member("other"));
        settle(&mut [&mut one, &mut other], 2);
        let before = one.assignment();
        let told = rebalances(&mut other);
        block_on(one.close()).unwrap();
        let mut one = member("one");
        settle(&mut [&mut one, &mut other], 2);
        assert_eq!((one.assignment(), told.try_recv().ok()), (before, None));
        if group.mode != Mode::Kip848 {
            let _twin = member("one");
            assert_eq!(block_on(one.recv()).unwrap_err().kind(), ErrorKind::Fenced);
        }
    });
}

#[test]
fn a_member_leaves_while_its_program_does_not_receive() {
    in_each_mode(1, |group| {
        group.produce(0, 2);
        let mut slow =
            group.builder().max_poll_interval(Duration::from_secs(1)).subscribe([&group.name]).unwrap();
        let first = next(&mut slow);
        let second = next(&mut slow);
        let told = rebalances(&mut slow);
        // Waiting counts as receiving.
        assert!(block_on(slow.recv_timeout(Duration::from_millis(1500))).unwrap().is_none());
        assert_eq!(first.ack(), Ack::Accepted);
        assert!(eventually(|| group.committed(0) == 1));
        let mut other = group.member();
        assert_eq!((next(&mut other).offset(), second.ack()), (1, Ack::Revoked));
        block_on(other.close()).unwrap();
        assert_eq!(next(&mut slow).offset(), 1);
        assert_eq!(told.try_iter().collect::<Vec<_>>(), [("lost", 1), ("assigned", 1)]);
    });
}

#[test]
fn wrong_settings_are_named() {
    let group = TestGroup::new(1);
    let mut member = group.member();
    settle(&mut [&mut member], 1);
    for (built, advice) in [
        (group.kafka.consumer().subscribe(["a"]), "group.id"),
        (group.builder().subscribe(["^a.*"]), "subscribe_pattern"),
        (group.builder().subscribe_pattern("a)(b"), "is invalid"),
        (group.builder().assignors([]).subscribe(["a"]), "partition.assignment.strategy"),
        (group.builder().assignors([Assignor::RoundRobin]).subscribe(["a"]), "none of these assignors"),
        (group.builder().session_timeout(Duration::from_secs(7200)).subscribe(["a"]), "session_timeout"),
    ] {
        let error = built.and_then(|mut member| block_on(member.recv())).unwrap_err();
        assert!(error.kind() == ErrorKind::Config && error.to_string().contains(advice), "{error}");
    }
}

#[test]
fn a_static_member_returns_with_other_topics() {
    let group = TestGroup::new(1);
    let other = format!("{}-other", group.name);
    group.create(&other, 2);
    for (topic, partitions) in [(&group.name, 1), (&other, 2)] {
        let mut member = group.builder().group_instance_id("one").subscribe([topic]).unwrap();
        settle(&mut [&mut member], partitions);
        block_on(member.close()).unwrap();
        group.produce(0, 1);
    }
}
