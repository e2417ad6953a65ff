//! Topics with `schedule.target`.

#![allow(clippy::disallowed_methods, reason = "the tests use the codecs as clients do")]

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use ottla_engine::{partition_for, records::PageRequest, topics::read::Isolation};
use ottla_protocol::{
    ErrorCode,
    messages::{
        create_topics::{CreatableTopic, CreateTopicsRequest},
        delete_topics::DeleteTopicsRequest,
        incremental_alter_configs::{AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest},
    },
};
use ottla_records::{
    BatchBuilder, Compression, NewHeader, NewRecord, Offset, RecordBatch, TimestampMs, batch::HEADER_SIZE,
    convert::recompress,
};
use ottla_storage::{
    Clock, Destination, LogBounds, PendingRecord, QueueChange, Random, Route, SeededRandom, SystemClock,
};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_testing_internal::{Setup, TestBroker, TestClient, eventually};

use crate::{
    share_groups::records,
    support::{batch, create, create_with, new_topic, patched, produce, setting},
};

/// A time in the year 9999.
const NEVER: i64 = 253_402_300_799_000;

/// A batch of records with a key, a value and a due time.
pub fn scheduled(all: &[(Option<&str>, &str, i64)]) -> Bytes {
    let timestamp = SystemClock::new().wall();
    let mut builder = BatchBuilder::new();
    for (key, value, time) in all {
        let time = time.to_string();
        let headers = [NewHeader { key: "deliver-at", value: Some(time.as_bytes()) }];
        let (key, value) = (key.map(str::as_bytes), Some(value.as_bytes()));
        builder.push(&NewRecord { timestamp, key, value, headers: &headers }).unwrap();
    }
    builder.build().unwrap()
}

pub fn zstd(value: &str) -> Bytes {
    recompress(&RecordBatch::parse(batch(&[value])).unwrap(), Compression::Zstd, 1 << 30).unwrap()
}

/// A batch of one record whose compressed bytes are damaged behind the codec's magic number.
pub fn undecodable() -> Bytes {
    patched(&zstd("bad"), HEADER_SIZE + 6, [0xff; 4])
}

fn set_target(client: &mut TestClient, target: &str) {
    set(client, "schedule.target", target);
}

fn set(client: &mut TestClient, name: &str, value: &str) {
    assert_eq!(refusal_to_set(client, name, value), None);
}

/// Changes the topic `later`.
fn refusal_to_set(client: &mut TestClient, name: &str, value: &str) -> Option<String> {
    let configs =
        vec![AlterableConfig { name: name.into(), value: Some(value.into()), ..Default::default() }];
    let resources = vec![AlterConfigsResource {
        resource_type: 2,
        resource_name: "later".into(),
        configs,
        ..Default::default()
    }];
    let answer = client.call(1, &IncrementalAlterConfigsRequest { resources, ..Default::default() });
    answer.responses[0].error_message.as_deref().map(String::from)
}

/// With the same seed, a new topic could get the id of an old one.
fn restarted(dir: &Path) -> TestBroker {
    TestBroker::in_directory_with(dir, &Setup { seed: 2, ..Setup::default() })
}

fn waiting(broker: &TestBroker) -> u64 {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(broker.broker().delivery().waiting()).unwrap().iter().map(|it| it.records).sum()
}

fn delete(client: &mut TestClient, topic: &str) {
    let request =
        DeleteTopicsRequest { topic_names: vec![topic.into()], timeout_ms: 60_000, ..Default::default() };
    assert_eq!(client.call(4, &request).responses[0].error_code, ErrorCode::NONE);
}

fn bounds(broker: &TestBroker, topic: &str, partition: usize) -> LogBounds {
    broker.broker().topics().named(topic).unwrap().partitions[partition].bounds()
}

#[test]
fn records_arrive_when_they_are_due_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let clock = SystemClock::new();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let mut client = broker.client();
    let later = create_with(&mut client, "later", 1, &[("schedule.target", "now")]);
    let [soon, past] = [1000, -5].map(|delay| clock.wall().0 + delay);
    produce(
        &mut client,
        9,
        &later,
        0,
        &scheduled(&[(None, "never", NEVER), (None, "soon", soon), (None, "past", past)]),
    );
    drop((client, broker));

    let broker = restarted(dir.path());
    let mut client = broker.client();
    create(&mut client, "now", 1);
    assert_eq!(records(&mut client, "now", 2), [format!("past {past}"), format!("soon {soon}")]);
    assert!(clock.wall().0 >= soon);
}

/// Each reading advances the wall clock by one step.
struct SteppingClock {
    wall_ms: AtomicI64,
    step_ms: AtomicI64,
    system: SystemClock,
}

impl Clock for SteppingClock {
    fn wall(&self) -> TimestampMs {
        TimestampMs(self.wall_ms.fetch_add(self.step_ms.load(Ordering::SeqCst), Ordering::SeqCst))
    }

    fn monotonic(&self) -> Duration {
        self.system.monotonic()
    }
}

#[test]
fn no_record_gets_a_timestamp_before_its_due_time() {
    let system = SystemClock::new();
    let start = system.wall().0;
    let clock = Arc::new(SteppingClock { wall_ms: start.into(), step_ms: 0.into(), system });
    let setup = Setup { clock: clock.clone(), ..Setup::default() };
    let broker = TestBroker::over(MemoryStorage::new(MemoryOptions::default()), &setup);
    create(&mut broker.client(), "now", 1);
    let later = create_with(&mut broker.client(), "later", 1, &[("schedule.target", "now")]);
    let all = Vec::from_iter((1..=100).map(|it| (None, "x", start + it)));
    produce(&mut broker.client(), 9, &later, 0, &scheduled(&all));
    assert!(eventually(|| waiting(&broker) == 100));
    // From now on, a record becomes due between any two readings of the clock.
    clock.step_ms.store(1, Ordering::SeqCst);
    assert!(eventually(|| bounds(&broker, "now", 0).high_watermark.0 == 100));

    let times = timestamps(&broker, 100);
    assert_eq!(times.iter().zip(&all).filter(|(time, it)| **time >= it.2).count(), 100, "{times:?}");
}

/// The timestamps of the first records in the topic `now`.
fn timestamps(broker: &TestBroker, count: i64) -> Vec<i64> {
    let log = broker.broker().topics().named("now").unwrap().partitions[0].clone();
    let request = PageRequest {
        offsets: Offset(0)..Offset(count),
        isolation: Isolation::Uncommitted,
        read_bytes: 1 << 20,
        bytes_max: 1 << 20,
        items_max: 1000,
    };
    let page = broker.broker().reader().read(&log, request, |it| Some(it.timestamp.0));
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(page).unwrap().items
}

#[test]
fn a_trickle_beside_many_waiting_routes_shares_its_rounds() {
    let broker = TestBroker::in_memory(&[]);
    let mut client = broker.client();
    create(&mut client, "now", 1);
    create(&mut client, "wide", 64);
    let patient = create_with(&mut client, "patient", 1, &[("schedule.target", "wide")]);
    let later = create_with(&mut client, "later", 1, &[("schedule.target", "now")]);
    produce(&mut client, 9, &patient, 0, &scheduled(&[(None, "x", NEVER); 64]));
    assert!(eventually(|| waiting(&broker) == 64));
    let start = SystemClock::new().wall().0 + 200;
    let all = Vec::from_iter((0..500).map(|it| (None, "x", start + it)));
    produce(&mut client, 9, &later, 0, &scheduled(&all));
    assert!(eventually(|| bounds(&broker, "now", 0).high_watermark.0 >= 500 && waiting(&broker) == 64));

    assert_eq!(records(&mut client, "now", 500), Vec::from_iter(all.iter().map(|it| format!("x {}", it.2))));
    assert_eq!(bounds(&broker, "now", 0).high_watermark.0, 500);
    let mut times = timestamps(&broker, 500);
    assert!(times.iter().zip(&all).all(|(time, it)| *time >= it.2), "{times:?}");
    // All records of a round have the same timestamp. The rounds are 15 ms apart.
    times.dedup();
    assert!(times.len() <= 60, "{times:?}");
}

#[test]
fn a_clean_stop_repeats_no_record() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = TestBroker::in_directory(dir.path(), &[]);
    create(&mut broker.client(), "now", 1);
    let later = create_with(&mut broker.client(), "later", 1, &[("schedule.target", "now")]);
    let now = SystemClock::new().wall().0;
    let trickle = Vec::from_iter((0..1500).map(|it| (None, "x", now + it)));
    produce(&mut broker.client(), 9, &later, 0, &scheduled(&trickle));
    for round in 1..5 {
        assert!(eventually(|| bounds(&broker, "now", 0).high_watermark.0 > 300 * round));
        drop(broker);
        broker = TestBroker::in_directory(dir.path(), &[]);
    }
    assert!(eventually(|| waiting(&broker) == 0));
    assert_eq!(bounds(&broker, "now", 0).high_watermark.0, 1500);
}

#[test]
fn records_follow_a_corrected_target_and_go_with_their_topics() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let later = create_with(&mut client, "later", 1, &[("schedule.target", "nwo")]);
    let all = [[(None, "x", 0); 4], [(Some("k"), "x", 0); 4], [(None, "x", NEVER); 4]].concat();
    produce(&mut client, 9, &later, 0, &scheduled(&all));
    assert!(eventually(|| waiting(&broker) == 12));
    set_target(&mut client, "now");
    create(&mut client, "now", 4);
    assert!(eventually(|| waiting(&broker) == 4));
    let mut expected = [1; 4];
    expected[partition_for(b"k", 4)] += 4;
    assert_eq!([0, 1, 2, 3].map(|it| bounds(&broker, "now", it).high_watermark.0), expected);

    for (topic, left) in [("now", 4), ("later", 0)] {
        delete(&mut client, topic);
        assert_eq!(waiting(&broker), left);
    }

    create(&mut client, "target", 1);
    for name in ["deleted", "kept"] {
        let source = create_with(&mut client, name, 1, &[("schedule.target", "target")]);
        produce(&mut client, 9, &source, 0, &scheduled(&[(None, name, NEVER)]));
    }
    assert!(eventually(|| waiting(&broker) == 2));
    delete(&mut client, "deleted");
    assert_eq!(waiting(&broker), 1);
}

#[test]
fn a_batch_that_cannot_be_passed_on_is_refused_and_an_earlier_one_blocks_nothing() {
    let (broker, clock) = TestBroker::with_clock(&["memory.budget=32MiB"]);
    let mut client = broker.client();
    let (later, _) = (create(&mut client, "later", 1), create(&mut client, "now", 1));
    assert_eq!(produce(&mut client, 9, &later, 0, &undecodable()).error_code, ErrorCode::NONE);
    set_target(&mut client, "now");
    let codes = [undecodable(), zstd(&"x".repeat(9 << 20)), zstd("good")]
        .map(|it| produce(&mut client, 9, &later, 0, &it).error_code);
    assert_eq!(codes, [ErrorCode::INVALID_RECORD, ErrorCode::MESSAGE_TOO_LARGE, ErrorCode::NONE]);
    assert_eq!(records(&mut client, "now", 1), ["good"]);
    broker.expect_passing_case(&clock, "skipped-records", "later-0: the schedule has skipped");
}

#[test]
fn a_compressed_record_of_the_default_size_passes_with_the_smallest_budget_and_gets_the_codec_of_its_target()
{
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let value = "x".repeat(1_000_000);
    let mut client = broker.client();
    let later = create_with(&mut client, "later", 1, &[("schedule.target", "now")]);
    create_with(&mut client, "now", 1, &[("compression.type", "lz4")]);
    assert_eq!(produce(&mut client, 9, &later, 0, &zstd(&value)).error_code, ErrorCode::NONE);
    assert!(records(&mut client, "now", 1) == [value]);
    assert!(broker.broker().topics().named("now").unwrap().partitions[0].size() < 20_000);
}

#[test]
fn earlier_records_that_are_too_large_or_invalid_become_dead_letters_and_stop_no_other() {
    let broker = TestBroker::start(&["memory.budget=32MiB"]);
    let mut client = broker.client();
    let (later, _) = (create(&mut client, "later", 1), create(&mut client, "now", 1));
    for batch in [zstd(&"x".repeat(17 << 20)), undecodable(), batch(&["good"])] {
        assert_eq!(produce(&mut client, 9, &later, 0, &batch).error_code, ErrorCode::NONE);
    }
    set_target(&mut client, "now");
    assert_eq!(records(&mut client, "now", 1), ["good"]);
    let blocked = ["dlq.later: the topic does not exist; records that wait: 2"];
    assert!(eventually(|| broker.measured("dead-letters-blocked") == blocked));
    create_with(&mut client, "dlq.later", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    let letters = records(&mut client, "dlq.later", 2);
    assert!(letters[0].starts_with("later 0 0 ") && letters[0].contains("memory.budget"), "{letters:?}");
    assert!(letters[1].starts_with("later 0 1 the schedule has skipped to offset 2"), "{letters:?}");
}

#[test]
fn an_unreadable_time_is_refused_and_an_earlier_one_is_due_at_once() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let (later, _) = (create(&mut client, "later", 1), create(&mut client, "now", 1));
    // This is a delay, and no time.
    let wrong = scheduled(&[(None, "a", 0), (None, "b", 60_000)]);
    assert_eq!(produce(&mut client, 9, &later, 0, &wrong).error_code, ErrorCode::NONE);
    set_target(&mut client, "now");
    let packed = recompress(&RecordBatch::parse(wrong.clone()).unwrap(), Compression::Lz4, 1 << 30).unwrap();
    for batch in [wrong, packed] {
        let answer = produce(&mut client, 9, &later, 0, &batch);
        assert_eq!((answer.error_code, answer.record_errors[0].batch_index), (ErrorCode::INVALID_RECORD, 1));
        assert!(answer.error_message.unwrap().contains("its header deliver-at is neither"));
    }
    assert_eq!(records(&mut client, "now", 2), ["a 0", "b 60000"]);
    assert_eq!(bounds(&broker, "later", 0).high_watermark.0, 2);
}

#[test]
fn a_topic_for_dead_letters_cannot_have_a_schedule() {
    let settings = [("errors.deadletterqueue.group.enable", "true"), ("schedule.target", "now")];
    for first in 0..2 {
        let broker = TestBroker::start(&[]);
        let (name, value) = settings[1 - first];
        let mut client = broker.client();
        create_with(&mut client, "later", 1, &[settings[first]]);
        assert!(refusal_to_set(&mut client, name, value).unwrap().ends_with("cannot have a schedule"));
    }
}

#[test]
fn a_topic_cannot_be_its_own_target() {
    let broker = TestBroker::start(&[]);
    let mut client = broker.client();
    let configs = vec![setting("schedule.target", Some("later"))];
    let topics = vec![CreatableTopic { configs, ..new_topic("later") }];
    let created = client.call(7, &CreateTopicsRequest { topics, ..Default::default() });
    assert_eq!(created.topics[0].error_code, ErrorCode::INVALID_CONFIG);
    create(&mut client, "later", 1);
    assert!(refusal_to_set(&mut client, "schedule.target", " later").unwrap().ends_with("its own target"));
}

#[test]
fn retention_keeps_the_records_that_are_not_passed_on_yet() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &["log.retention.check.interval.ms=20"]);
    let mut client = broker.client();
    create(&mut client, "now", 1);
    let later = create_with(&mut client, "later", 1, &[("schedule.target", "now"), ("retention.ms", "1")]);
    let producer = crate::transactions::producer::Producer::start(&mut client, "tx");
    client.call(12, &producer.sending(12, &later, 0, 0));
    produce(&mut client, 9, &later, 0, &batch(&["behind"]));
    // This topic shows when retention has run.
    let witness = create_with(&mut client, "witness", 1, &[("retention.ms", "1")]);
    for end in 1..=2 {
        produce(&mut client, 9, &witness, 0, &batch(&["x"]));
        assert!(eventually(|| bounds(&broker, "witness", 0).log_start.0 == end));
    }
    assert_eq!(bounds(&broker, "later", 0).log_start.0, 0);
    producer.end(&mut client, 5, false).unwrap();
    assert_eq!(records(&mut client, "now", 1), ["behind"]);
    assert!(eventually(|| bounds(&broker, "later", 0).log_start.0 > 0));
}

#[test]
fn the_sources_of_one_missing_target_keep_their_records_apart() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    let mut client = broker.client();
    for (name, count) in [("later", 4001), ("cancelled", 4001), ("patient", 1)] {
        let source = create_with(&mut client, name, 1, &[("schedule.target", "missing")]);
        produce(&mut client, 9, &source, 0, &batch(&vec![name; count]));
    }
    assert!(eventually(|| waiting(&broker) == 8003));
    create(&mut client, "now", 1);
    set_target(&mut client, "now");
    // None of these changes waits for the records.
    delete(&mut client, "later");
    delete(&mut client, "cancelled");
    create(&mut client, "missing", 1);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    assert!(eventually(|| runtime.block_on(broker.broker().storage().groups().routes()).unwrap().is_empty()));
    assert_eq!(records(&mut client, "missing", 1), ["patient"]);
}

#[test]
fn a_record_above_the_largest_batch_of_its_target_is_compressed_or_refused_or_waits_alone() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &["memory.budget=32MiB"]);
    let mut client = broker.client();
    let later =
        create_with(&mut client, "later", 1, &[("schedule.target", "now"), ("max.message.bytes", "6000000")]);
    let random = SeededRandom::new(1);
    let mut builder = BatchBuilder::new();
    let text = "x".repeat(4_300_000);
    let noise = Vec::from_iter((0..text.len() / 8).flat_map(|_| random.next_u64().to_be_bytes()));
    builder.push(&NewRecord { value: Some(&noise), ..Default::default() }).unwrap();
    let noise = builder.build().unwrap();
    for batch in [batch(&["before", &text]), noise.clone(), batch(&["behind"])] {
        assert_eq!(produce(&mut client, 9, &later, 0, &batch).error_code, ErrorCode::NONE);
    }
    // An ordered topic halves the largest batch.
    create_with(&mut client, "now", 1, &[("order.view", "all")]);
    assert!(records(&mut client, "now", 3) == ["before", &text, "behind"]);
    assert!(eventually(|| waiting(&broker) == 1));
    assert!(broker.measured("queue-oversized")[0].starts_with("now: a record of 4300074 bytes waits"));
    assert_eq!(produce(&mut client, 9, &later, 0, &noise).error_code, ErrorCode::MESSAGE_TOO_LARGE);
}

#[test]
fn compaction_keeps_the_records_that_are_not_passed_on_yet() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker =
        TestBroker::in_directory(dir.path(), &["log.cleaner.backoff.ms=20", "queue.waiting.bytes=1"]);
    let mut client = broker.client();
    let blocker = create_with(&mut client, "blocker", 1, &[("schedule.target", "now")]);
    assert!(eventually(|| produce(&mut client, 9, &blocker, 0, &scheduled(&[(None, "x", NEVER)]))
        .error_code
        == ErrorCode::POLICY_VIOLATION));
    let later = create(&mut client, "later", 1);
    let twice = scheduled(&[(Some("k"), "old", 0), (Some("k"), "new", 0)]);
    produce(&mut client, 9, &later, 0, &twice);
    set_target(&mut client, "now");
    let compacted = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1")];
    compacted.iter().for_each(|(name, value)| set(&mut client, name, value));
    // These topics show when compaction has run.
    for name in ["witness", "second-witness"] {
        let witness = create_with(&mut client, name, 1, &compacted);
        produce(&mut client, 9, &witness, 0, &twice);
        assert!(eventually(|| records(&mut client, name, 1) == ["new 0"]));
    }
    drop((client, broker));
    broker = restarted(dir.path());
    create(&mut broker.client(), "now", 1);
    assert_eq!(records(&mut broker.client(), "now", 2), ["old 0", "new 0"]);
}

#[test]
fn a_dead_letter_does_not_wait_for_a_clock_that_has_moved_back() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory(dir.path(), &[]);
    create_with(&mut broker.client(), "dlq.jobs", 1, &[("errors.deadletterqueue.group.enable", "true")]);
    let destination = Destination::DeadLetters { topic: "dlq.jobs".into(), partition: 0 };
    let route = Route { source: "workers".into(), destination };
    let add = QueueChange::Add(
        route.to_row(),
        vec![PendingRecord { due: TimestampMs(NEVER), batch: batch(&["letter"]) }],
    );
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(broker.storage().groups().change_queues(vec![add])).unwrap();
    drop(broker);
    let broker = restarted(dir.path());
    assert!(eventually(|| bounds(&broker, "dlq.jobs", 0).high_watermark.0 == 1));
}
