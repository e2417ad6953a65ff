//! Scheduled records and dead letters arrive once, and never circle.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ottla_protocol::ErrorCode;
use ottla_records::{BatchBuilder, NewRecord, ProducerEpoch, ProducerId, Sequence, TimestampMs, TopicId};
use ottla_storage::{Clock, Destination, PendingRecord, QueueChange, Route, SystemClock};
use ottla_testing_internal::{Setup, TestBroker, eventually};

use crate::{
    delete_records::delete,
    share_groups::{Member, REJECT, configure, progress, records},
    support::{batch, create, create_with, produce},
};

/// The events between the commit of an outgoing batch and the next attempt to append it.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Meanwhile {
    Nothing,
    Appended,
    AppendedAndDeleted,
    AppendedAndExpired,
    TopicReplaced,
    ProducerFenced,
}

/// Runs ahead by a number of seconds.
struct SkippingClock(SystemClock, AtomicU64);

impl Clock for SkippingClock {
    fn wall(&self) -> TimestampMs {
        TimestampMs(self.0.wall().0 + 1000 * self.1.load(Ordering::Relaxed) as i64)
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic() + Duration::from_secs(self.1.load(Ordering::Relaxed))
    }
}

#[test]
fn an_interrupted_append_happens_once() {
    use Meanwhile::*;
    let numbered = |values: &[&str], id, epoch| {
        let mut builder = BatchBuilder::new().producer(ProducerId(id), ProducerEpoch(epoch), Sequence(0));
        for value in values {
            builder.push(&NewRecord { value: Some(value.as_bytes()), ..Default::default() }).unwrap();
        }
        builder.build().unwrap()
    };
    for case in [Nothing, Appended, AppendedAndDeleted, AppendedAndExpired, TopicReplaced, ProducerFenced] {
        let dir = tempfile::tempdir().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let clock = Arc::new(SkippingClock(SystemClock::new(), AtomicU64::new(0)));
        let setup = Setup {
            clock: clock.clone(),
            settings: &["log.retention.check.interval.ms=20"],
            ..Setup::default()
        };
        let broker = TestBroker::in_directory_with(dir.path(), &setup);
        let client = &mut broker.client();
        let now = create_with(client, "now", 1, &[("retention.ms", "-1")]);
        let later = create_with(client, "later", 1, &[("schedule.target", "now")]);
        let topic = broker.broker().topics().named("now").unwrap().clone();
        let outgoing = numbered(&["a", "b"], 7, 0);
        produce(client, 9, &now, 0, &numbered(&["other"], if case == ProducerFenced { 7 } else { 8 }, 1));
        if matches!(case, Appended | AppendedAndDeleted | AppendedAndExpired) {
            assert_eq!(produce(client, 9, &now, 0, &outgoing).base_offset, 1);
        }
        if case == AppendedAndDeleted {
            delete(client, 2, "now", &[(0, 3)]);
        } else if case == AppendedAndExpired {
            broker.storage().set_producer_expiration(Duration::from_millis(1));
            clock.1.store(120, Ordering::Relaxed);
            assert!(eventually(|| runtime
                .block_on(broker.storage().producers(&topic.partitions[0]))
                .is_empty()));
        }
        let id = if case == TopicReplaced { TopicId([9; 16]) } else { topic.id };
        let destination = Destination::Scheduled { topic: "now".into(), partition: 0 };
        let route = Route { source: format!(">7.0 {id} 0 2 0 false later").into(), destination };
        let add =
            QueueChange::Add(route.to_row(), vec![PendingRecord { due: TimestampMs(0), batch: outgoing }]);
        let store = broker.storage().groups();
        runtime.block_on(store.change_queues(vec![add])).unwrap();

        produce(client, 9, &later, 0, &batch(&["c"]));
        let end = || topic.partitions[0].bounds().high_watermark.0;
        assert!(
            eventually(|| end() >= 4 && runtime.block_on(store.routes()).unwrap().is_empty()),
            "{case:?}"
        );
        assert_eq!(end(), 4, "{case:?}");
        if case != AppendedAndDeleted {
            assert_eq!(records(client, "now", 4), ["other", "a", "b", "c"], "{case:?}");
        }
    }
}

#[test]
fn a_start_writes_the_letter_that_a_stop_has_left_unwritten() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let mut client = broker.client();
    let topic = create(&mut client, "t", 1);
    create_with(&mut client, "dlq.t", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    configure(&mut client, &[("errors.deadletterqueue.topic.name", "dlq.t")]);
    produce(&mut client, 9, &topic, 0, &batch(&["bad"]));
    let mut member = Member::join(&broker, "m", &topic);
    assert_eq!(member.take(1), [(0, 0, 1)]);
    broker.storage().simulate_full_disk(true);
    assert!(eventually(|| broker.storage().metrics().is_disk_full));
    assert_eq!(member.answer(&[(0..=0, REJECT)]), ErrorCode::NONE);
    assert_eq!(progress(&mut client), [(0, 1)]);
    drop((member, client, broker));

    let broker = TestBroker::in_directory(dir.path(), &[]);
    assert_eq!(records(&mut broker.client(), "dlq.t", 1), ["t 0 0 q 1 Offset rejected by client."]);
}

#[test]
fn a_letter_never_returns_to_a_topic_that_it_has_passed() {
    for (names, copies) in [(&["dlq.a"][..], "true"), (&["dlq.a", "dlq.b", "dlq.c"], "false")] {
        let broker = TestBroker::start(&[]);
        let client = &mut broker.client();
        let mut topics = vec![create(client, "t", 1)];
        for name in names {
            topics.push(create_with(client, name, 1, &[("errors.deadletterqueue.group.enable", "true")]));
        }
        produce(client, 9, &topics[0], 0, &batch(&["bad"]));
        for (topic, target) in topics.iter().zip(names.iter().cycle()) {
            configure(
                client,
                &[
                    ("errors.deadletterqueue.topic.name", target),
                    ("errors.deadletterqueue.copy.record.enable", copies),
                ],
            );
            let mut member = Member::join(&broker, topic.name, topic);
            assert_eq!(member.take(1), [(0, 0, 1)]);
            assert_eq!(broker.measured("skipped-records"), [""; 0]);
            assert_eq!(member.answer(&[(0..=0, REJECT)]), ErrorCode::NONE);
            assert!(eventually(|| progress(client).iter().all(|it| *it == (1, 0))));
        }
        assert!(broker.measured("skipped-records")[0].contains("offset 0 has failed too"));
        assert_eq!(records(client, "dlq.a", 1).len(), 1);
    }
}
