//! The disk limit of a single broker waits for queues and live groups.

use std::{thread, time::Duration};

use ottla_protocol::messages::{
    alter_share_group_offsets::{
        AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
        AlterShareGroupOffsetsRequestTopic,
    },
    consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
    join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
    leave_group::LeaveGroupRequest,
    offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
};
use ottla_records::Offset;
use ottla_simulator::simulate;
use ottla_storage::deletion_notes;
use ottla_storage_local::Options;
use ottla_testing_internal::{MachineImage, NOTHING, Setup, SimMachine, TestBroker};
use serde_json::{Value, json};

use super::site::{call, until};
use crate::cli::shell::Shell;

const SETTINGS: [&str; 3] =
    ["http.listen=127.0.0.1:0", "log.retention.disk.percent=50", "group.initial.rebalance.delay.ms=0"];
const HOUR: Duration = Duration::from_secs(3600);

pub fn http(broker: &TestBroker, method: &str, path: &str, body: &Value) -> (u16, String) {
    call(&format!("http://{}/api/v1/{path}", broker.http_address()), method, body)
}

fn create(broker: &TestBroker, topic: &str) {
    assert!(http(broker, "POST", "topics", &json!({"name": topic, "partitions": 1})).0 < 300);
}

fn produce(broker: &TestBroker, topic: &str, bytes: usize) -> (u16, String) {
    let records = json!({"records": [{"value": "x".repeat(bytes)}]});
    http(broker, "POST", &format!("topics/{topic}/records"), &records)
}

pub fn commit(broker: &TestBroker, group: &str, topic: &str, committed_offset: i64) {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let topics =
        vec![OffsetCommitRequestTopic { name: topic.to_owned().into(), partitions, ..Default::default() }];
    let request = OffsetCommitRequest { group_id: group.to_owned().into(), topics, ..Default::default() };
    assert!(broker.client().call(8, &request).topics[0].partitions[0].error_code.is_none());
}

/// Joins a KIP-848 group with the epoch 0, and leaves it with -1.
pub fn heartbeat(broker: &TestBroker, group: &str, topic: &str, member_epoch: i32) {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned().into(),
        member_id: "member".into(),
        member_epoch,
        rebalance_timeout_ms: 1000,
        subscribed_topic_names: Some(vec![topic.to_owned().into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert!(broker.client().call(1, &request).error_code.is_none());
}

fn join_and_leave_classic(broker: &TestBroker, group: &str) {
    let request = JoinGroupRequest {
        group_id: group.to_owned().into(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 1000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    let member_id = broker.client().call(3, &request).member_id;
    let request = LeaveGroupRequest { group_id: group.to_owned().into(), member_id, ..Default::default() };
    assert!(broker.client().call(1, &request).error_code.is_none());
}

pub fn start_queue(broker: &TestBroker, name: &str, start_offset: i64) {
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { start_offset, ..Default::default() }];
    let topic_name = name.to_owned().into();
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name, partitions, ..Default::default() }];
    let request =
        AlterShareGroupOffsetsRequest { group_id: name.to_owned().into(), topics, ..Default::default() };
    assert!(broker.client().call(0, &request).error_code.is_none());
}

/// Starts a broker with a disk of 32 MiB, and a disk limit of half of that.
pub fn start_machine(image: MachineImage, settings: &[&str], options: Options) -> SimMachine {
    let options = Options {
        retention_disk_percent: Some(50),
        wal_file_bytes: 1 << 20,
        wal_max: Some(4 << 20),
        arena_bytes: 8 << 20,
        ..options
    };
    let machine = SimMachine::start(image, &options, &Setup { settings, ..Setup::default() });
    machine.disk().set_size(32 << 20);
    machine
}

#[test]
fn a_stopped_group_keeps_its_records_across_a_restart_and_only_its_topic_is_refused() {
    simulate(1, |seed| {
        let machine = start_machine(MachineImage::default(), &SETTINGS, Options::default());
        let broker = machine.broker();
        let start = |broker: &TestBroker| {
            broker.broker().topics().named("orders").unwrap().partitions[0].bounds().log_start
        };
        ["orders", "other"].into_iter().for_each(|topic| create(broker, topic));
        commit(broker, "billing", "orders", 0);
        [0, -1].into_iter().for_each(|epoch| heartbeat(broker, "billing", "orders", epoch));
        broker.review_groups();
        let mut answers = (0..160).map(|_| {
            thread::park_timeout(Duration::from_millis(500));
            produce(broker, "orders", 200_000)
        });
        let accepted = answers.position(|it| it.0 != 200).unwrap();
        let (status, text) = produce(broker, "orders", 1);
        assert!(status == 503 && text.contains("log.retention.disk.percent"), "{status} {text}");

        let recording = machine.stop();
        let image = recording.cut(*recording.steps().last().unwrap(), seed, NOTHING);
        let machine = start_machine(image, &SETTINGS, Options::default());
        let broker = machine.broker();
        // The restart may have freed some files of the write-ahead log.
        until(|| {
            thread::park_timeout(Duration::from_millis(500));
            produce(broker, "orders", 200_000).0 == 503
        });
        broker.review_groups();
        assert_eq!(
            broker.measured("backlog-fills-disk"),
            ["topic orders: group billing has not read its records"]
        );
        assert_eq!((start(broker), produce(broker, "other", 1).0), (Offset::ZERO, 200));

        commit(broker, "billing", "orders", accepted as i64);
        thread::park_timeout(Duration::from_secs(30));
        assert_eq!(produce(broker, "orders", 1).0, 200);
        assert!(start(broker) > Offset::ZERO);
        assert_eq!(broker.measured("backlog-fills-disk"), [""; 0]);
        assert_eq!(broker.measured("records-lost"), [""; 0]);
    });
}

#[test]
fn queues_always_hold_records_and_groups_for_25_hours_after_their_last_member() {
    const TOPICS: [&str; 6] = ["classic", "modern", "queue", "joined", "memberless", "unread"];
    const NONE: i64 = i64::MAX;
    let (broker, clock) = TestBroker::with_clock(&SETTINGS);
    let holds = || {
        broker.review_groups();
        let topics = broker.broker().topics();
        TOPICS.map(|it| deletion_notes(&*topics.named(it).unwrap().partitions[0]).hold().unwrap().0)
    };
    for topic in TOPICS {
        create(&broker, topic);
        (0..2).for_each(|_| assert_eq!(produce(&broker, topic, 1).0, 200));
    }
    ["classic", "modern", "memberless"].into_iter().for_each(|it| commit(&broker, it, it, 1));
    start_queue(&broker, "queue", 1);
    // The time counts from the last member, not from the last commit.
    clock.advance(10 * HOUR);
    join_and_leave_classic(&broker, "classic");
    [0, -1].into_iter().for_each(|epoch| heartbeat(&broker, "modern", "modern", epoch));
    heartbeat(&broker, "joined", "joined", 0);
    assert_eq!(holds(), [1, 1, 1, 0, NONE, NONE]);
    heartbeat(&broker, "joined", "joined", -1);
    clock.advance(24 * HOUR);
    assert_eq!(holds()[..3], [1, 1, 1]);
    clock.advance(2 * HOUR);
    assert_eq!(holds(), [NONE, NONE, 1, NONE, NONE, NONE]);
}

#[test]
fn open_dead_letters_are_held_and_the_former_topic_of_a_running_group_is_not() {
    let (broker, clock) = TestBroker::with_clock(&SETTINGS);
    let hold = |topic| {
        broker.review_groups();
        deletion_notes(&*broker.broker().topics().named(topic).unwrap().partitions[0]).hold().unwrap().0
    };
    for topic in ["jobs", "old", "new"] {
        create(&broker, topic);
        (0..2).for_each(|_| assert_eq!(produce(&broker, topic, 1).0, 200));
    }
    create(&broker, "dlq.jobs");
    let shell = Shell::new(broker.address());
    let headers = ["group=jobs", "topic=jobs", "partition=0", "offset=0"]
        .map(|it| format!("--header __dlq.errors.{it}"));
    shell.check(&format!("seq 2 | ottla produce dlq.jobs -q {}", headers.join(" ")), "");
    shell.check("ottla queue create jobs >out 2>&1", "");
    assert_eq!(hold("dlq.jobs"), 0);
    commit(&broker, "ottla-resend.jobs", "dlq.jobs", 1);
    assert_eq!(hold("dlq.jobs"), 1);

    commit(&broker, "app", "old", 1);
    clock.advance(24 * HOUR);
    heartbeat(&broker, "app", "new", 0);
    assert_eq!(hold("old"), 1);
    heartbeat(&broker, "app", "new", -1);
    clock.advance(2 * HOUR);
    heartbeat(&broker, "app", "new", 0);
    assert_eq!([hold("old"), hold("new")], [i64::MAX, 0]);
}
