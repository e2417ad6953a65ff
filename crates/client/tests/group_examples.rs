//! Runs the examples with consumer groups against a broker.

#![cfg(unix)]
#![expect(clippy::disallowed_methods, reason = "members follow the time of the machine")]

use std::{
    env,
    future::pending,
    process::{Command, Stdio},
    sync::{
        atomic::{AtomicBool, Ordering::Relaxed},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use ottla_client::{ErrorKind, Kafka, Record, admin::NewTopic, block_on, consumer::StartAt};
use ottla_testing_internal::{Process, Signal, TestBroker};
use tokio::sync::oneshot;

#[allow(dead_code, reason = "its main is for the command line")]
#[path = "../examples/group_consumer.rs"]
mod group_consumer;
#[allow(dead_code, reason = "its main is for the command line")]
#[path = "../examples/group_service.rs"]
mod group_service;
#[allow(dead_code, reason = "its main is for the command line")]
#[path = "../examples/transform.rs"]
mod transform;
#[allow(dead_code, reason = "its main is for the command line")]
#[path = "../examples/two_members.rs"]
mod two_members;

/// Only a hang takes this long.
const PATIENCE: Duration = Duration::from_secs(60);

/// A broker with the topic "orders", its address, and a client.
fn start(partitions: i32) -> (TestBroker, String, Kafka) {
    let broker = TestBroker::start(&[]);
    let address = broker.address().to_string();
    let kafka = Kafka::builder([&address]).build().unwrap();
    create(&kafka, NewTopic::new("orders").partitions(partitions));
    (broker, address, kafka)
}

fn create(kafka: &Kafka, topic: NewTopic) {
    block_on(kafka.admin().create_topics([topic])).unwrap().remove(0).1.unwrap();
}

fn produce(kafka: &Kafka, partition: i32, value: &str, count: usize) {
    let producer = kafka.producer().build().unwrap();
    let record = Record::new("orders").partition(partition).key("key").value(value.to_owned());
    block_on(futures_util::future::try_join_all((0..count).map(|_| producer.send(record.clone())))).unwrap();
}

/// The offset of the group "billing".
fn committed(kafka: &Kafka, partition: i32) -> i64 {
    let mut consumer = kafka.consumer().group_id("billing").build().unwrap().into_blocking();
    consumer.assign_committed([("orders", partition)]).unwrap();
    consumer.position("orders", partition).unwrap_or(0)
}

fn wait_for_commit(kafka: &Kafka, offset: i64) {
    let begun = Instant::now();
    while committed(kafka, 0) != offset {
        assert!(begun.elapsed() < PATIENCE, "offset {offset} is not committed");
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn the_group_consumer_starts_at_the_end_and_commits_its_marks() {
    let (_broker, address, kafka) = start(1);
    produce(&kafka, 0, "old", 3);
    let (stop, stopped) = oneshot::channel::<()>();
    let (print, lines) = mpsc::channel();
    let print = move |line| print.send(line).unwrap();
    let program = thread::spawn(move || {
        block_on(group_consumer::consume(&address, "billing", "orders", stopped, print))
    });
    let next = || lines.recv_timeout(PATIENCE).unwrap();
    assert_eq!(next(), r#"assigned [("orders", 0)]"#);
    wait_for_commit(&kafka, 3);
    produce(&kafka, 0, "new", 1);
    assert_eq!(next(), "orders-0 at 3: new");
    wait_for_commit(&kafka, 4);
    let other = kafka.consumer().group_id("billing").subscribe(["orders"]).unwrap();
    assert_eq!(next(), r#"revoking [("orders", 0)]"#);
    drop((stop, other));
    program.join().unwrap().unwrap();
}

#[test]
fn two_members_read_half_of_the_partitions_each() {
    static STOP: AtomicBool = AtomicBool::new(false);
    let (_broker, address, kafka) = start(4);
    let (print, lines) = mpsc::channel();
    let print = move |member, line| print.send((member, line)).unwrap();
    let program = thread::spawn(move || two_members::share(&address, "billing", "orders", &STOP, print));
    let mut last = [String::new(), String::new()];
    while last != ["has 2 partitions"; 2] {
        let (member, line) = lines.recv_timeout(PATIENCE).unwrap();
        last[member] = line;
    }
    let mut counts = [0, 0];
    for partition in 0..4 {
        produce(&kafka, partition, "tea", 1);
        let (member, line) = lines.recv_timeout(PATIENCE).unwrap();
        assert_eq!(line, format!("read partition {partition} at 0"));
        counts[member] += 1;
    }
    assert_eq!(counts, [2, 2]);
    STOP.store(true, Relaxed);
    program.join().unwrap().unwrap();
    assert_eq!([0, 1, 2, 3].map(|partition| committed(&kafka, partition)), [1; 4]);
}

#[test]
fn the_transformer_acknowledges_only_delivered_records() {
    let (_broker, address, kafka) = start(1);
    create(&kafka, NewTopic::new("loud").partitions(1).setting("max.message.bytes", "1000"));
    produce(&kafka, 0, "tea", 3);
    let program = thread::spawn(move || {
        block_on(transform::transform(&address, "billing", "orders", "loud", pending::<()>()))
    });
    let mut results = kafka.consumer().build().unwrap().into_blocking();
    results.assign([("loud", 0, StartAt::Earliest)]);
    for _ in 0..3 {
        let result = results.recv_timeout(PATIENCE).unwrap().unwrap();
        assert_eq!((result.key(), result.value()), (Some(&b"key"[..]), Some(&b"TEA"[..])));
    }
    produce(&kafka, 0, &"too large".repeat(200), 1);
    let error = program.join().unwrap().unwrap_err();
    assert_eq!(
        (error.kind(), error.topic(), error.partition()),
        (ErrorKind::InvalidRecord, Some("loud"), Some(0))
    );
    assert_eq!(committed(&kafka, 0), 3);
}

/// The service runs in a second process of this test.
#[test]
fn the_service_finishes_commits_and_leaves_on_sigterm() {
    const BROKER: &str = "OTTLA_SERVICE_BROKER";
    if let Ok(address) = env::var(BROKER) {
        let serve = async {
            tokio::time::timeout(PATIENCE, group_service::serve(&address, "billing", "orders")).await
        };
        return tokio::runtime::Runtime::new().unwrap().block_on(serve).unwrap().unwrap();
    }
    let (_broker, address, kafka) = start(1);
    produce(&kafka, 0, "tea", 1000);
    let mut command = Command::new(env::current_exe().unwrap());
    let mut service =
        Process::spawn(command.arg("on_sigterm").env(BROKER, address).stdout(Stdio::piped())).unwrap();
    let mut output = service.read_until(&|line| line == "started partition 0 at 2").unwrap();
    service.signal(Signal::TERM).unwrap();
    output += &service.read_to_end().unwrap();
    let [started, finished] =
        ["started partition", "finished partition"].map(|it| output.matches(it).count() as i64);
    assert!(service.wait().unwrap().success());
    assert!((3..1000).contains(&started), "{started}");
    assert_eq!((finished, committed(&kafka, 0)), (started, started));
    // Only a group without members accepts a commit from outside.
    let mut outsider = kafka.consumer().group_id("billing").build().unwrap().into_blocking();
    outsider.commit([("orders", 0, 0)]).unwrap();
}
