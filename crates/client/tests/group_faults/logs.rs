//! Logs that go back, topics that are created again, and clusters that are replaced.

use ottla_client::{
    Consumer, Error, ErrorKind,
    config::OffsetReset,
    consumer::{Ack, StartAt},
};
use ottla_testing::{Action, Filter};

use super::*;

/// The next event that is no rebalance. An error that stops a partition counts as a reset.
#[track_caller]
fn event(receive: impl AsyncFnMut() -> Result<Event, Error>) -> Event {
    let mut receive = receive;
    let next = async {
        loop {
            match receive().await {
                Ok(Event::Rebalance(_)) => {}
                event => return event.unwrap_or_else(Event::Reset),
            }
        }
    };
    runtime().block_on(async { tokio::time::timeout(PATIENCE, next).await }).unwrap()
}

#[track_caller]
fn reset(receive: impl AsyncFnMut() -> Result<Event, Error>) -> Error {
    let event = event(receive);
    let Event::Reset(error) = event else { panic!("no reset: {event:?}") };
    let expected = (ErrorKind::OffsetOutOfRange, Some(TOPIC), Some(0));
    assert_eq!((error.kind(), error.topic(), error.partition()), expected, "{error}");
    error
}

#[track_caller]
fn read(consumer: &mut Consumer, offsets: std::ops::Range<i64>) {
    for offset in offsets {
        let event = event(async || consumer.next_event().await);
        assert!(matches!(&event, Event::Record(it) if it.offset() == offset), "not {offset}: {event:?}");
    }
}

impl GroupCluster {
    fn reader(&self, rule: OffsetReset) -> Consumer {
        let mut consumer = self.consumer(self.client()).offset_reset(rule).build().unwrap();
        consumer.assign([(TOPIC, 0, StartAt::Earliest)]);
        consumer
    }

    fn append_singly(&self, count: usize) {
        (0..count).for_each(|_| self.append(1));
    }

    /// A member that fetches no more, because records wait for it.
    fn member_with_backlog(&self, set: impl FnOnce(ConsumerBuilder) -> ConsumerBuilder) -> GroupConsumer {
        self.append(5);
        self.append(5);
        let mut member = self.member_with(|it| set(it.max_partition_fetch_bytes(1)));
        assert_eq!(next(&mut member).offset(), 0);
        assert!(eventually(|| self.cluster.counts().requests_of(ApiKey::FETCH) >= 2));
        member
    }
}

#[test]
fn a_member_at_an_old_commit_skips_nothing_of_a_log_that_was_emptied() {
    in_each_mode(|mode| {
        for rule in [OffsetReset::None, OffsetReset::Latest] {
            let fake = GroupCluster::new(mode, NEVER);
            fake.append(5);
            let mut member = fake.member();
            [(); 5].map(|()| next(&mut member))[4].ack();
            block_on(member.close()).unwrap();
            fake.cluster.elect_unclean(TOPIC, 0, 2, 0);
            fake.append(8);
            let mut member = fake.member_with(|it| it.offset_reset(rule));
            assert_eq!(reset(async || member.next_event().await).offset(), Some(0));
            if rule == OffsetReset::None {
                member.seek(TOPIC, 0, StartAt::Offset(0)).unwrap();
            }
            assert_eq!(next(&mut member).offset(), 0);
            fake.cluster.wait_for_committed(GROUP, TOPIC, 0, 0);
        }
    });
}

#[test]
fn a_consumer_goes_on_after_the_leader_epoch_has_gone_back() {
    // The last records that were read have epoch 0 or 2. The restored log is shorter than the position, or has grown beyond it.
    thread::scope(|scope| {
        for (later, new) in [(0, 9), (3, 1), (3, 9)] {
            scope.spawn(move || {
                let fake = GroupCluster::new(Mode::Eager, NEVER);
                fake.append_singly(5);
                [2, 3].into_iter().for_each(|node| fake.cluster.move_leader(TOPIC, 0, node));
                fake.append_singly(later);
                let mut consumer = fake.reader(OffsetReset::Latest);
                read(&mut consumer, 0..5 + later as i64);
                fake.cluster.rewind(TOPIC, 0, 2, 0);
                fake.append(new);
                assert_eq!(reset(async || consumer.next_event().await).offset(), Some(0));
                read(&mut consumer, 0..2 + new as i64);
            });
        }
    });
}

#[test]
fn a_log_that_shrinks_within_its_epoch_is_read_from_its_start() {
    let fake = GroupCluster::new(Mode::Eager, NEVER);
    fake.append_singly(9);
    fake.cluster.set_log_start(TOPIC, 0, 1);
    let mut consumer = fake.reader(OffsetReset::Latest);
    read(&mut consumer, 1..9);
    fake.cluster.truncate(TOPIC, 0, 3);
    fake.append(2);
    assert_eq!(reset(async || consumer.next_event().await).offset(), Some(1));
    read(&mut consumer, 1..5);
}

#[test]
fn a_leader_with_more_records_of_an_earlier_epoch_hides_no_truncation() {
    let fake = GroupCluster::new(Mode::Eager, NEVER);
    fake.append(3);
    fake.cluster.move_leader(TOPIC, 0, 2);
    fake.append(2);
    let mut consumer = fake.reader(OffsetReset::Latest);
    read(&mut consumer, 0..5);
    // The first leader returns with records that the second never had.
    fake.cluster.freeze(2);
    fake.cluster.rewind(TOPIC, 0, 3, 0);
    fake.append(4);
    [3, 1].into_iter().for_each(|node| fake.cluster.move_leader(TOPIC, 0, node));
    assert_eq!(reset(async || consumer.next_event().await).offset(), Some(3));
    read(&mut consumer, 3..7);
}

#[test]
fn a_member_with_a_backlog_commits_nothing_to_the_successor_of_its_topic() {
    in_each_mode(|mode| {
        let fake = GroupCluster::new(mode, NEVER);
        let mut member =
            fake.member_with_backlog(|it| it.auto_commit(false).offset_reset(OffsetReset::Earliest));
        let second = next(&mut member);
        let third = next(&mut member);
        second.ack();
        fake.cluster.recreate_topic(TOPIC);
        fake.cluster.append(TOPIC, 0, &[NewRecord { value: Some(b"new"), ..NewRecord::default() }; 20]);
        // With KIP-848, a heartbeat may take the partition away first.
        let _ = block_on(member.commit());
        assert!(block_on(member.commit_offsets([(TOPIC, 0, 3)])).is_err());
        assert_eq!(fake.committed().unwrap_or(0), 0);
        let first =
            std::iter::repeat_with(|| next(&mut member)).find(|it| it.value() == Some(b"new")).unwrap();
        assert_eq!((first.offset(), third.ack()), (0, Ack::Revoked));
        assert!(eventually(|| {
            first.ack() == Ack::Revoked || block_on(member.commit()).is_ok() && fake.committed() == Some(1)
        }));
    });
}

#[test]
fn a_consumer_without_membership_commits_nothing_to_the_successor_of_its_topic() {
    let fake = GroupCluster::new(Mode::Eager, NEVER);
    fake.append(5);
    let mut consumer = fake.reader(OffsetReset::None);
    read(&mut consumer, 0..5);
    fake.cluster.recreate_topic(TOPIC);
    fake.append(9);
    for has_error in [false, true] {
        if has_error {
            assert_eq!(reset(async || consumer.next_event().await).offset(), None);
        }
        assert_eq!(block_on(consumer.commit([(TOPIC, 0, 5)])).unwrap_err().kind(), ErrorKind::UnknownTopic);
    }
    assert_eq!(fake.committed(), None);
    consumer.seek(TOPIC, 0, StartAt::Earliest).unwrap();
    read(&mut consumer, 0..2);
    block_on(consumer.commit([(TOPIC, 0, 2)])).unwrap();
    assert_eq!(fake.committed(), Some(2));
}

#[test]
fn a_transaction_takes_no_offset_of_a_deleted_topic() {
    for has_noticed in [false, true] {
        let fake = GroupCluster::new(Mode::Eager, NEVER);
        let mut member =
            fake.member_with_backlog(|it| it.auto_commit(false).offset_reset(OffsetReset::Earliest));
        let producer = fake.client().build().unwrap().producer().transactional_id("copier");
        let mut producer = block_on(producer.build_transactional()).unwrap();
        let mut send = |member: &GroupConsumer, offset: i64| {
            block_on(async {
                let transaction = producer.begin().await.unwrap();
                transaction.send_offsets(&member.group_metadata().unwrap(), [(TOPIC, 0, offset)]).await?;
                transaction.commit().await.map_err(Error::from)
            })
        };
        send(&member, 1).unwrap();
        let old = next(&mut member);
        fake.cluster.recreate_topic(TOPIC);
        fake.append(20);
        if has_noticed {
            old.ack();
            let _ = block_on(member.commit());
            assert!(eventually(|| old.ack() == Ack::Revoked));
        }
        assert_eq!(send(&member, 2).unwrap_err().kind(), ErrorKind::Abortable);
        assert_eq!(fake.committed(), None);
        member.rewind();
        assert_eq!(next(&mut member).offset(), 0);
        send(&member, 1).unwrap();
        assert_eq!(fake.committed(), Some(1));
    }
}

#[test]
fn a_consumer_takes_no_position_to_a_new_cluster() {
    // The older version has no topic ids.
    for version in [ottla_testing::KafkaVersion::V2_4, ottla_testing::KafkaVersion::V4_3] {
        let fake = GroupCluster::on(Cluster::builder().version(version).topic(TOPIC, 1), Mode::Eager, NEVER);
        fake.append(5);
        let mut consumer = fake.reader(OffsetReset::Earliest);
        read(&mut consumer, 0..5);
        fake.cluster.replace();
        fake.append(9);
        assert!(block_on(consumer.commit([(TOPIC, 0, 5)])).is_err());
        assert_eq!(fake.committed(), None);
        let error = reset(async || consumer.next_event().await);
        assert!(error.to_string().starts_with("another cluster has replaced"), "{error}");
        read(&mut consumer, 0..9);
    }
}

#[test]
fn a_member_joins_a_new_cluster_as_a_new_member() {
    in_each_mode(|mode| {
        let fake = GroupCluster::new(mode, NEVER);
        let mut member = fake.member_with_backlog(|it| it.commit_interval(NEVER));
        let old = next(&mut member);
        old.ack();
        let old_id = fake.cluster.group_members(GROUP).remove(0).id;
        fake.cluster.replace();
        fake.append(20);
        assert!(eventually(|| !fake.cluster.group_members(GROUP).is_empty()));
        assert!(matches!(rebalance(&mut member), Rebalance::Lost(_)));
        assert_eq!((next(&mut member).offset(), old.ack()), (0, Ack::Revoked));
        assert!(mode != Mode::Kip848 || fake.cluster.group_members(GROUP)[0].id != old_id);
        block_on(member.close()).unwrap();
        assert_eq!(fake.committed(), Some(0));
    });
}

/// Waits until the client has found a change of the log, which the program has not received yet.
#[track_caller]
fn until_noticed(commit: impl Fn() -> Result<(), Error>) {
    assert!(eventually(|| commit().is_err()));
}

#[test]
fn a_consumer_without_membership_commits_no_offset_of_truncated_records() {
    for rule in [OffsetReset::None, OffsetReset::Earliest] {
        let fake = GroupCluster::new(Mode::Eager, NEVER);
        fake.append_singly(8);
        let mut consumer = fake.reader(rule);
        read(&mut consumer, 0..8);
        fake.cluster.elect_unclean(TOPIC, 0, 2, 3);
        fake.append(9);
        let handle = consumer.handle().into_blocking();
        until_noticed(|| handle.commit_offsets([(TOPIC, 0, 8)]));
        handle.commit_offsets([(TOPIC, 0, 2)]).unwrap();
        let error = handle.commit_offsets([(TOPIC, 0, 8)]).unwrap_err();
        assert_eq!(
            (error.kind(), error.offset(), fake.committed()),
            (ErrorKind::OffsetOutOfRange, Some(3), Some(2))
        );
        assert_eq!(reset(async || consumer.next_event().await).offset(), Some(3));
        if rule == OffsetReset::None {
            consumer.seek(TOPIC, 0, StartAt::Offset(3)).unwrap();
        }
        read(&mut consumer, 3..12);
        handle.commit_offsets([(TOPIC, 0, 12)]).unwrap();
    }
}

#[test]
fn a_late_worker_commits_no_old_offset_beyond_the_position_in_a_new_topic() {
    let fake = GroupCluster::new(Mode::Eager, NEVER);
    fake.append(9);
    let mut member = fake.member_with(|it| it.offset_reset(OffsetReset::Earliest));
    let mut consumer = fake.reader(OffsetReset::Earliest);
    read(&mut consumer, 0..9);
    assert_eq!([(); 9].map(|()| next(&mut member))[8].offset(), 8);
    fake.cluster.recreate_topic(TOPIC);
    fake.append(2);
    // `recv` does not return the reset.
    assert_eq!([next(&mut member).offset(), block_on(consumer.recv()).unwrap().offset()], [0, 0]);
    assert_eq!(block_on(member.commit_offsets([(TOPIC, 0, 9)])).unwrap_err().kind(), ErrorKind::Fenced);
    block_on(member.commit_offsets([(TOPIC, 0, 1)])).unwrap();
    block_on(member.close()).unwrap();
    assert_eq!(block_on(consumer.commit([(TOPIC, 0, 9)])).unwrap_err().kind(), ErrorKind::UnknownTopic);
    assert_eq!(fake.committed(), Some(1));
}

#[test]
fn a_seek_to_an_offset_of_the_old_log_does_not_hide_its_change() {
    let check = |rule, is_recreated: bool| {
        let fake = GroupCluster::new(Mode::Eager, NEVER);
        fake.append_singly(8);
        let mut consumer = fake.reader(rule);
        read(&mut consumer, 0..7);
        let kept = if is_recreated {
            fake.cluster.recreate_topic(TOPIC);
            0
        } else {
            fake.cluster.elect_unclean(TOPIC, 0, 2, 3)
        };
        fake.append(9);
        let handle = consumer.handle().into_blocking();
        // A commit also fails for a new topic that the reader has not found.
        until_noticed(|| handle.commit_offsets([(TOPIC, 0, 7)]));
        let is_new = || consumer.watermarks(TOPIC, 0).is_none_or(|it| it.high == 9);
        assert!(!is_recreated || eventually(is_new));
        // The program wants to handle record 6 again.
        handle.seek(TOPIC, 0, StartAt::Offset(6)).unwrap();
        assert_eq!(reset(async || consumer.next_event().await).offset().unwrap_or(0), kept);
        if rule == OffsetReset::None {
            handle.seek(TOPIC, 0, StartAt::Offset(kept)).unwrap();
        }
        read(&mut consumer, kept..kept + 1);
        handle.pause(TOPIC, 0).and_then(|()| handle.resume(TOPIC, 0)).unwrap();
        read(&mut consumer, kept + 1..kept + 9);
        handle.seek(TOPIC, 0, StartAt::Offset(6)).unwrap();
        read(&mut consumer, 6..7);
    };
    thread::scope(|scope| {
        for rule in [OffsetReset::None, OffsetReset::Earliest] {
            for is_recreated in [false, true] {
                scope.spawn(move || check(rule, is_recreated));
            }
        }
    });
}

#[test]
fn a_transaction_checks_the_topic_after_its_offsets_have_arrived() {
    let fake = GroupCluster::new(Mode::Eager, NEVER);
    let member = fake.member_with_backlog(|it| it.auto_commit(false));
    let producer = fake.client().build().unwrap().producer().transactional_id("copier");
    let mut producer = block_on(producer.build_transactional()).unwrap();
    let group = member.group_metadata().unwrap();
    let transaction = block_on(producer.begin()).unwrap();
    let held = fake.cluster.on_request(Filter::api(ApiKey::TXN_OFFSET_COMMIT), Action::Hold);
    thread::scope(|scope| {
        scope.spawn(|| {
            held.wait_for_hits(1);
            fake.cluster.recreate_topic(TOPIC);
            held.release();
        });
        let sent = block_on(transaction.send_offsets(&group, [(TOPIC, 0, 1)]));
        assert_eq!(sent.unwrap_err().kind(), ErrorKind::Abortable);
    });
    assert!(block_on(transaction.commit()).is_err());
    assert_eq!(fake.committed(), None);
}
