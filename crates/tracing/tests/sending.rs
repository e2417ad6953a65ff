//! Tests the delivery of events while brokers start, stop, stay silent or refuse them.

use std::{io::Write, time::Duration};

use ottla_client::producer::partitioner::KeyHash;
use ottla_testing::{Action, ApiKey, Cluster, ErrorCode, Filter};
use ottla_testing_internal::{checks_times, eventually};
use ottla_tracing::{Counters, Fallback, FlushError, Guard, Key, Overflow, Sink};
use tracing::Level;
use tracing_subscriber::prelude::*;

use crate::support::{self, LONG, TOPIC, cluster, lines, sink};

#[test]
fn lines_arrive_in_order_with_their_level() {
    let cluster = cluster();
    let (sink, guard) = sink(&cluster).header("service", "shop").build().unwrap();
    let mut info = sink.writer(Level::INFO);
    let mut error = sink.writer(Level::ERROR);
    for number in 0..1000 {
        write!(info, "tea ").unwrap();
        writeln!(info, "{number}").unwrap();
    }
    write!(error, "no more tea\r\n\nhalf a line").unwrap();
    drop(error);
    sink.flush(LONG).unwrap();
    let records = cluster.records(TOPIC, 0);
    let values: Vec<_> = lines(&records);
    assert_eq!(values.len(), 1002);
    assert!(values[..1000].iter().zip(0..).all(|(value, number)| *value == format!("tea {number}")));
    assert_eq!(values[1000..], ["no more tea", "half a line"]);
    let headers = |record: &ottla_testing::Record| -> Vec<String> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        record
            .headers
            .iter()
            .map(|(name, value)| format!("{}={}", text(name), text(value.as_deref().unwrap())))
            .collect()
    };
    assert_eq!(headers(&records[0]), ["level=INFO", "service=shop"]);
    assert_eq!(headers(&records[1000]), ["level=ERROR", "service=shop"]);
    assert!(records[0].timestamp_ms > 1_700_000_000_000);
    let counters = guard.close(LONG);
    assert_eq!((counters.accepted.info, counters.accepted.error), (1000, 2));
    assert_eq!((counters.delivered, counters.waiting, counters.dropped.total()), (1002, 0, 0));
    assert_eq!(counters.queue_bytes, 0);
}

#[test]
fn closing_sends_pending_events_and_counts_later_ones_as_dropped() {
    let cluster = cluster();
    let (sink, guard) = sink(&cluster).linger(LONG).build().unwrap();
    let mut writer = sink.writer(Level::INFO);
    for number in 0..100 {
        writeln!(writer, "{number}").unwrap();
    }
    drop(guard);
    assert_eq!(cluster.records(TOPIC, 0).len(), 100);
    writeln!(writer, "too late").unwrap();
    assert_eq!(sink.flush(LONG), Err(FlushError::Closed));
    let error = writer.flush().unwrap_err();
    assert_eq!(error.to_string(), "the log sink is closed");
    let counters = sink.counters();
    assert_eq!((counters.delivered, counters.dropped.info, counters.waiting), (100, 1, 0));
}

#[test]
fn a_broker_that_starts_late_gets_all_events() {
    let cluster = cluster();
    cluster.kill(1);
    let (sink, guard) = sink(&cluster).build().unwrap();
    let mut writer = sink.writer(Level::DEBUG);
    for number in 0..2000 {
        writeln!(writer, "{number}").unwrap();
    }
    let late = sink.flush(Duration::from_millis(300)).unwrap_err();
    assert!(matches!(late, FlushError::Timeout { waiting: 2000, .. }), "{late}");
    cluster.revive(1);
    sink.flush(LONG).unwrap();
    let records = cluster.records(TOPIC, 0);
    assert_eq!(lines(&records), (0..2000).map(|number| number.to_string()).collect::<Vec<_>>());
    assert_eq!(guard.close(LONG).delivered, 2000);
}

/// Simulates a broker that comes back after an hour, when many attempts have failed.
#[test]
fn a_broker_that_starts_after_many_attempts_gets_all_events_once() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("fallback.log");
    let cluster = cluster();
    cluster.kill(1);
    let builder = sink(&cluster).property("max.block.ms", "20").fallback(Fallback::file(&path));
    let (sink, guard) = builder.build().unwrap();
    let mut writer = sink.writer(Level::TRACE);
    for number in 0..2000 {
        writeln!(writer, "{number}").unwrap();
    }
    let late = sink.flush(Duration::from_millis(1200)).unwrap_err();
    assert!(matches!(late, FlushError::Timeout { waiting: 2000, .. }), "{late}");
    assert!(eventually(|| support::text(&path).ends_with('\n')), "the outage is reported");
    let said = support::text(&path);
    assert!(said.contains("log events are waiting: sending them to the topic logs failed"), "{said}");
    cluster.revive(1);
    sink.flush(LONG).unwrap();
    assert_eq!(
        lines(&cluster.records(TOPIC, 0)),
        (0..2000).map(|number| number.to_string()).collect::<Vec<_>>()
    );
    let counters = guard.close(LONG);
    assert_eq!((counters.delivered, counters.fallback.total(), counters.waiting), (2000, 0, 0));
    assert_eq!(support::text(&path).lines().count(), 1);
}

/// Events that the client had accepted before the broker died eventually fail and go to the fallback.
#[test]
fn events_that_cannot_be_delivered_in_time_go_to_the_fallback() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("fallback.log");
    let cluster = cluster();
    let builder =
        sink(&cluster).property("request.timeout.ms", "1000").property("delivery.timeout.ms", "1500");
    let (sink, guard) = builder.fallback(Fallback::file(&path)).build().unwrap();
    let mut writer = sink.writer(Level::INFO);
    writeln!(writer, "before").unwrap();
    sink.flush(LONG).unwrap();
    cluster.kill(1);
    for number in 0..500 {
        writeln!(writer, "{number}").unwrap();
    }
    // These events have an outcome, but are not in Kafka.
    assert!(eventually(|| sink.counters().fallback.info == 500), "they are in the fallback");
    // These events wait until Kafka is back.
    for number in 500..600 {
        writeln!(writer, "{number}").unwrap();
    }
    assert!(sink.flush(Duration::from_millis(100)).is_err());
    cluster.revive(1);
    sink.flush(LONG).unwrap();
    let counters = guard.close(LONG);
    assert_eq!((counters.delivered, counters.fallback.info, counters.lost.total()), (101, 500, 0));
    let text = support::text(&path);
    let diverted: Vec<u32> = text.lines().filter_map(|line| line.parse().ok()).collect();
    assert_eq!(diverted, (0..500).collect::<Vec<_>>());
}

#[test]
fn no_events_are_lost_while_a_broker_is_silent() {
    let cluster = cluster();
    let (sink, _guard) = sink(&cluster).build().unwrap();
    let mut writer = sink.writer(Level::INFO);
    writeln!(writer, "before").unwrap();
    sink.flush(LONG).unwrap();
    cluster.freeze(1);
    for number in 0..100 {
        writeln!(writer, "{number}").unwrap();
    }
    assert!(matches!(sink.flush(Duration::from_millis(200)), Err(FlushError::Timeout { waiting: 100, .. })));
    cluster.thaw(1);
    sink.flush(LONG).unwrap();
    assert_eq!(cluster.records(TOPIC, 0).len(), 101);
}

/// A sink with keys and little memory, for a topic with one partition on each of three brokers.
fn three_brokers() -> (Cluster, ottla_tracing::Builder) {
    let cluster = Cluster::builder().nodes(3).topic(TOPIC, 3).start();
    (0..3).for_each(|partition| cluster.move_leader(TOPIC, partition, partition + 1));
    let builder = sink(&cluster).key(Key::TraceId).fallback(Fallback::Nowhere);
    (cluster, builder.property("buffer.memory", "2097152"))
}

/// Logs events for partitions 2, 0 and 1 in turn, and waits until those for 0 and 1 have arrived.
fn check_that_two_thirds_arrive(cluster: &Cluster, sink: &Sink, rounds: usize) {
    let key_for = |partition| {
        let mut keys = (0..).map(|number| format!("t{number}"));
        keys.find(|key| (KeyHash::Murmur2.of(key.as_bytes()) & 0x7fff_ffff) % 3 == partition).unwrap()
    };
    let arrived = || cluster.offsets(TOPIC, 0).1 + cluster.offsets(TOPIC, 1).1;
    let keys = [2, 0, 1].map(key_for);
    let padding = "x".repeat(5000);
    let before = arrived();
    tracing::subscriber::with_default(tracing_subscriber::registry().with(sink.layer()), || {
        for key in keys.iter().cycle().take(3 * rounds) {
            tracing::info!(trace_id = key.as_str(), padding = padding.as_str(), "served");
        }
    });
    assert!(eventually(|| arrived() >= before + 2 * rounds as i64), "{:?}", sink.counters());
}

#[test]
fn events_with_keys_for_other_brokers_arrive_while_one_fails() {
    let faults: [fn(&Cluster); 4] = [
        |cluster| cluster.kill(3),
        |cluster| cluster.freeze(3),
        |cluster| cluster.remove_leader(TOPIC, 2),
        |cluster| {
            let refusal = Action::Fail(ErrorCode::NOT_ENOUGH_REPLICAS);
            let _fault = cluster.on_request(Filter::api(ApiKey::PRODUCE).partition(2), refusal);
        },
    ];
    for fault in faults {
        let (cluster, builder) = three_brokers();
        let (sink, guard) = builder.build().unwrap();
        check_that_two_thirds_arrive(&cluster, &sink, 1);
        sink.flush(LONG).unwrap();
        fault(&cluster);
        check_that_two_thirds_arrive(&cluster, &sink, 400);
        assert!(sink.counters().lost.info > 100, "the client's memory holds only half of the others");
        guard.close(Duration::from_millis(200));
        assert!(eventually(|| sink.counters().waiting == 0));
        let counters = sink.counters();
        assert_eq!((counters.lost.info, counters.dropped.total()), (400, 0), "{counters:?}");
    }
}

/// The first event of a sink is a probe.
#[test]
fn a_probe_for_a_dead_broker_does_not_hold_back_other_events() {
    let (cluster, builder) = three_brokers();
    cluster.kill(3);
    let (sink, guard) = builder.build().unwrap();
    check_that_two_thirds_arrive(&cluster, &sink, 10);
    cluster.revive(3);
    sink.flush(LONG).unwrap();
    let counters = guard.close(LONG);
    assert_eq!((counters.delivered, counters.lost.total()), (30, 0));
}

#[test]
fn a_missing_topic_is_reported_once_and_used_when_it_appears() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("fallback.log");
    let cluster = Cluster::builder().auto_create_topics(true).start();
    // The first attempt must last until the broker has answered. Otherwise the sink reports an outage instead.
    let builder = sink(&cluster).property("max.block.ms", "2000");
    let (sink, guard) = builder.fallback(Fallback::file(&path)).build().unwrap();
    let mut writer = sink.writer(Level::INFO);
    for number in 0..500 {
        writeln!(writer, "{number}").unwrap();
    }
    assert!(eventually(|| support::text(&path).contains("does not exist")), "the missing topic is reported");
    // Further attempts cause no more messages.
    assert!(sink.flush(Duration::from_secs(5)).is_err());
    let said = support::text(&path);
    assert_eq!(said.lines().count(), 1, "{said}");
    assert!(said.contains("the topic logs does not exist"), "{said}");
    assert!(cluster.topic_id(TOPIC).is_none());
    cluster.create_topic(TOPIC, 1);
    sink.flush(LONG).unwrap();
    assert_eq!(cluster.records(TOPIC, 0).len(), 500);
    let counters = guard.close(LONG);
    assert_eq!((counters.delivered, counters.fallback.total(), counters.lost.total()), (500, 0, 0));
}

#[test]
fn missing_permission_is_reported_and_sending_resumes_once_granted() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("fallback.log");
    let cluster = cluster();
    let refuses =
        cluster.on_request(Filter::api(ApiKey::PRODUCE), Action::Fail(ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    let (sink, guard) = sink(&cluster).fallback(Fallback::file(&path)).build().unwrap();
    let mut writer = sink.writer(Level::ERROR);
    for number in 0..500 {
        writeln!(writer, "{number}").unwrap();
    }
    assert!(
        eventually(|| { support::text(&path).contains("may not write to the topic logs") }),
        "the missing permission is reported"
    );
    refuses.remove();
    sink.flush(LONG).unwrap();
    assert_eq!(cluster.records(TOPIC, 0).len(), 500);
    assert_eq!(guard.close(LONG).delivered, 500);
    assert_eq!(support::text(&path).lines().count(), 1);
}

/// An event that Kafka can never accept does not delay others, even if it is the first.
#[test]
fn only_the_refused_event_goes_to_the_fallback() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("fallback.log");
    let cluster = Cluster::builder().auto_create_topics(false).start();
    cluster.create_topic_with(TOPIC, 1, &[("max.message.bytes", "2000")]);
    let (sink, guard) = sink(&cluster).fallback(Fallback::file(&path)).build().unwrap();
    let mut writer = sink.writer(Level::INFO);
    let large = "x".repeat(5000);
    for number in 0..10 {
        writeln!(writer, "{large}\n{number}").unwrap();
    }
    sink.flush(LONG).unwrap();
    assert_eq!(
        lines(&cluster.records(TOPIC, 0)),
        (0..10).map(|number| number.to_string()).collect::<Vec<_>>()
    );
    let counters = guard.close(LONG);
    assert_eq!((counters.delivered, counters.fallback.info, counters.lost.total()), (10, 10, 0));
    assert_eq!(support::text(&path), format!("{large}\n").repeat(10));
}

/// A broker refuses a whole batch. One invalid event in it does not mean that Kafka has a problem.
#[test]
fn events_beside_an_invalid_one_are_sent_again_at_full_speed() {
    const EVENTS: usize = 20_000;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("fallback.log");
    let cluster = Cluster::builder().auto_create_topics(false).start();
    // A compacted topic refuses records without a key.
    cluster.create_topic_with(TOPIC, 1, &[("cleanup.policy", "compact")]);
    let (sink, guard) =
        sink(&cluster).key(Key::Field("order".into())).fallback(Fallback::file(&path)).build().unwrap();
    let subscriber = tracing_subscriber::registry().with(sink.layer());
    tracing::subscriber::with_default(subscriber, || {
        for number in 0..EVENTS {
            if number % 1000 == 500 {
                tracing::info!("without a key");
            } else {
                tracing::info!(order = number, "with a key");
            }
        }
    });
    sink.flush(LONG).unwrap();
    let counters = guard.close(LONG);
    let invalid = EVENTS / 1000;
    assert_eq!((counters.delivered, counters.fallback.info), ((EVENTS - invalid) as u64, invalid as u64));
    assert_eq!(cluster.records(TOPIC, 0).len(), EVENTS - invalid);
    let text = support::text(&path);
    assert_eq!((text.lines().count(), text.matches("without a key").count()), (invalid, invalid), "{text}");
}

/// Closes a sink that has no broker, and returns its counters. The fallback gets only a fifth of `within`. That
/// must be enough on an idle machine. On a busy one, the sink's thread may continue until `is_done` holds.
fn close_into_fallback(guard: Guard, within: Duration, is_done: impl Fn(&Counters) -> bool) -> Counters {
    let sink = guard.sink().clone();
    let at_the_deadline = guard.close(within);
    if checks_times() {
        return at_the_deadline;
    }
    assert!(eventually(|| is_done(&sink.counters())), "{:?}", sink.counters());
    sink.counters()
}

#[test]
fn without_a_broker_all_events_go_to_the_fallback_before_the_deadline() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("fallback.log");
    let (sink, guard) = support::nowhere().fallback(Fallback::file(&path)).build().unwrap();
    let mut writer = sink.writer(Level::INFO);
    for number in 0..5000 {
        writeln!(writer, "line {number}").unwrap();
    }
    let counters =
        close_into_fallback(guard, Duration::from_secs(3), |it| it.fallback.info == 5000 && it.waiting == 0);
    assert_eq!((counters.fallback.info, counters.waiting, counters.lost.total()), (5000, 0, 0));
    let text = support::text(&path);
    let mut numbers: Vec<u32> =
        text.lines().filter_map(|line| line.strip_prefix("line ")?.parse().ok()).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, (0..5000).collect::<Vec<_>>());
}

/// If events arrive faster than Kafka recovers, less important ones make space for more important ones.
#[test]
fn warnings_go_to_the_fallback_when_the_queue_is_full() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("fallback.log");
    let builder = support::nowhere().fallback(Fallback::file(&path)).fallback_level(Level::WARN);
    let (sink, guard) = builder.queue_bytes(1 << 20).build().unwrap();
    let mut info = sink.writer(Level::INFO);
    let mut warn = sink.writer(Level::WARN);
    let padding = "x".repeat(200);
    for number in 0..2000 {
        for _ in 0..20 {
            writeln!(info, "{padding}").unwrap();
        }
        writeln!(warn, "warning {number}").unwrap();
        if number % 20 == 0 {
            support::pause(Duration::from_millis(10));
        }
    }
    let counters =
        close_into_fallback(guard, Duration::from_secs(3), |it| it.fallback.warn == 2001 && it.waiting == 0);
    // The report about missing events is counted as well.
    assert_eq!((counters.accepted.warn, counters.fallback.warn), (2001, 2001), "{counters:?}");
    assert_eq!((counters.lost.warn, counters.waiting), (0, 0));
    assert!(counters.dropped.info > 0 && counters.lost.info > 0, "{counters:?}");
    assert_eq!(counters.lost.info, counters.accepted.info);
    let text = support::text(&path);
    assert_eq!(text.lines().filter(|line| line.starts_with("warning ")).count(), 2000);
}

#[test]
#[cfg(target_os = "linux")]
fn a_full_disk_of_the_fallback_does_not_block_logging() {
    let fallback = Fallback::file("/dev/full");
    let (sink, guard) = support::nowhere().fallback(fallback).queue_bytes(1 << 20).build().unwrap();
    let mut writer = sink.writer(Level::ERROR);
    let line = "x".repeat(1000);
    for _ in 0..3000 {
        writeln!(writer, "{line}").unwrap();
    }
    let counters = close_into_fallback(guard, Duration::from_secs(2), |it| {
        it.lost.error == it.accepted.error && it.waiting == 0
    });
    assert_eq!(counters.fallback.total(), 0);
    assert_eq!(counters.lost.error, counters.accepted.error);
    assert_eq!(counters.accepted.error + counters.dropped.error, 3000);
    assert_eq!(counters.waiting, 0);
}

#[test]
fn missing_events_are_reported_once_kafka_works_again() {
    let cluster = cluster();
    cluster.kill(1);
    let builder = sink(&cluster).queue_bytes(1 << 20).fallback(Fallback::Nowhere);
    let (sink, guard) = builder.overflow(Overflow::DropOldest).build().unwrap();
    let mut info = sink.writer(Level::INFO);
    let mut error = sink.writer(Level::ERROR);
    let line = "x".repeat(1000);
    for _ in 0..2000 {
        writeln!(info, "{line}").unwrap();
    }
    for _ in 0..2000 {
        writeln!(error, "{line}").unwrap();
    }
    let dropped = sink.counters().dropped;
    assert!(dropped.info > 1000 && dropped.error > 500, "{dropped}");
    cluster.revive(1);
    sink.flush(LONG).unwrap();
    let missing = |records: &[ottla_testing::Record]| -> Vec<String> {
        lines(records).into_iter().filter(|line| line.contains("log events are missing")).collect()
    };
    assert!(
        eventually(|| !missing(&cluster.records(TOPIC, 0)).is_empty()),
        "the missing events are reported"
    );
    let counters = guard.close(LONG);
    let told = missing(&cluster.records(TOPIC, 0));
    assert_eq!(told.len(), 1);
    assert!(told[0].contains(&format!("the queue was full: {dropped}")), "{} of {dropped}", told[0]);
    assert!(told[0].contains(&format!(r#""dropped":{}"#, dropped.total())), "{} of {dropped}", told[0]);
    assert_eq!((counters.lost.total(), counters.waiting), (0, 0));
    // The report about missing events is counted as well.
    assert_eq!(
        counters.accepted.total() - counters.delivered,
        counters.dropped.total() - (4000 - counters.accepted.total() + 1)
    );
}

#[test]
fn long_lines_are_truncated() {
    let cluster = cluster();
    let (sink, guard) = sink(&cluster).max_event_bytes(1024).build().unwrap();
    let mut writer = sink.writer(Level::INFO);
    for part in ["ü".repeat(800), "more".into(), "\nshort\n".into(), "y".repeat(1012), "\n".into()] {
        writer.write_all(part.as_bytes()).unwrap();
    }
    sink.flush(LONG).unwrap();
    let values = lines(&cluster.records(TOPIC, 0));
    assert_eq!(values, [format!("{} [truncated]", "ü".repeat(506)), "short".into(), "y".repeat(1012)]);
    assert_eq!(guard.close(LONG).truncated, 1);
}

#[test]
fn invalid_settings_are_errors() {
    let wrong = [
        (Sink::builder(["localhost:9092"], ""), "the name of the topic is empty"),
        (
            Sink::builder(["localhost:9092"], TOPIC).max_event_bytes(100),
            "max_event_bytes is 100, but must be",
        ),
        (
            Sink::builder(["localhost:9092"], TOPIC).queue_bytes(100),
            "queue_bytes is 100, but must be at least 262144",
        ),
        (Sink::builder(["localhost:9092"], TOPIC).property("lingr.ms", "1"), "did you mean linger.ms?"),
        (Sink::builder(Vec::<String>::new(), TOPIC), "needs the address of at least one broker"),
        (
            Sink::builder(["localhost:9092"], TOPIC).property("allow.auto.create.topics", "TRUE"),
            "never creates topics",
        ),
        (
            Sink::builder(["localhost:9092"], TOPIC).fallback(Fallback::file("/")),
            "cannot open the fallback file for logs, /,",
        ),
    ];
    for (builder, expected) in wrong {
        let error = builder.build().map(drop).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
