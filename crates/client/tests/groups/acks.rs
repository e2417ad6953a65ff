//! Acknowledgements and commits.

use std::time::Duration;

use ottla_client::{
    ErrorKind, block_on,
    config::OffsetReset,
    consumer::{Ack, Event, StartAt},
};
use ottla_testing_internal::eventually;

use super::{TestGroup, in_each_mode, next, settle};

#[test]
fn only_acknowledged_records_are_committed() {
    in_each_mode(1, |group| {
        group.produce(0, 10);
        let mut member = group.member();
        let records: Vec<_> = (0..10).map(|_| next(&mut member)).collect();
        assert!(member.try_recv().unwrap().is_none());
        assert_eq!(member.ack(&records[3]), Ack::Accepted);
        block_on(member.commit()).unwrap();
        let name = &group.name;
        assert_eq!(
            (member.committed(name, 0), member.position(name, 0), member.lag(name, 0)),
            (Some(4), Some(10), Some(0))
        );
        records[5].clone().into_owned().ack();
        block_on(member.close()).unwrap();
        assert_eq!((records[9].ack(), group.committed(0)), (Ack::Revoked, 6));

        let mut member = group.member();
        assert_eq!(next(&mut member).offset(), 6);
        next(&mut member).ack();
        drop(member);
        assert!(eventually(|| group.committed(0) == 8));
    });
}

#[test]
fn a_group_that_starts_at_the_end_commits_where_it_started() {
    let group = TestGroup::new(1);
    group.produce(0, 3);
    let builder =
        group.builder().offset_reset(OffsetReset::Latest).commit_interval(Duration::from_millis(10));
    let mut member = builder.clone().subscribe([&group.name]).unwrap();
    settle(&mut [&mut member], 1);
    assert!(eventually(|| group.committed(0) == 3));
    block_on(member.close()).unwrap();
    group.produce(0, 1);
    let mut member = builder.auto_ack(true).subscribe([&group.name]).unwrap();
    assert_eq!(next(&mut member).offset(), 3);
    assert!(eventually(|| group.committed(0) == 4));
}

#[test]
fn a_seek_moves_the_committed_offset_back() {
    let group = TestGroup::new(1);
    group.produce(0, 5);
    let mut member = group.builder().auto_commit(false).subscribe([&group.name]).unwrap();
    let last = std::iter::repeat_with(|| block_on(member.recv_batch()).unwrap())
        .find(|it| it.next_offset() == 5)
        .unwrap();
    last.ack();
    block_on(member.commit()).unwrap();
    assert_eq!(group.committed(0), 5);
    member.seek(&group.name, 0, StartAt::Offset(2)).unwrap();
    assert_eq!(last.ack(), Ack::Revoked);
    block_on(member.commit()).unwrap();
    next(&mut member).ack();
    block_on(member.close()).unwrap();
    assert_eq!(group.committed(0), 2, "only commit() commits");
}

#[test]
fn a_consumer_without_membership_stores_offsets_and_reports_ends() {
    let group = TestGroup::new(1);
    group.produce(0, 3);
    let mut consumer = group.builder().report_partition_ends(true).build().unwrap();
    block_on(consumer.commit([(&*group.name, 0, 2)])).unwrap();
    block_on(consumer.assign_committed([(&*group.name, 0)])).unwrap();
    for end in [3, 4] {
        let record = block_on(consumer.recv()).unwrap();
        assert_eq!((record.offset(), record.ack()), (end - 1, Ack::NoGroup));
        assert!(
            matches!(block_on(consumer.next_event()), Ok(Event::EndOfPartition { offset, .. }) if offset == end)
        );
        assert!(block_on(consumer.recv_timeout(Duration::from_millis(100))).unwrap().is_none());
        group.produce(0, 1);
    }
    let mut member = group.member();
    next(&mut member);
    assert_eq!(block_on(consumer.commit([(&*group.name, 0, 0)])).unwrap_err().kind(), ErrorKind::Fenced);
}

#[test]
fn offsets_of_a_deleted_topic_do_not_count_in_a_new_one() {
    in_each_mode(1, |group| {
        group.produce(0, 3);
        let mut member =
            group.builder().offset_reset(OffsetReset::Earliest).subscribe([&group.name]).unwrap();
        let old = std::iter::repeat_with(|| next(&mut member)).nth(2).unwrap();
        assert_eq!(old.ack(), Ack::Accepted);
        block_on(group.kafka.admin().delete_topics([&group.name])).unwrap();
        group.create(&group.name, 1);
        group.produce(0, 5);
        assert_eq!((next(&mut member).offset(), old.ack()), (0, Ack::Revoked));
        // Ottla removes the members that have read the deleted topic, and this one may not have joined again yet.
        let closed = block_on(member.close()).map_err(|error| error.kind());
        assert!(matches!(closed, Ok(()) | Err(ErrorKind::Fenced)), "{closed:?}");
        assert_eq!(group.committed(0), 0);
    });
}
