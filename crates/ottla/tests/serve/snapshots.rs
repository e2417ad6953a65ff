//! Starts on an older copy of the data directory, of which nobody has told the broker.

use std::{fs, path::Path};

use ottla_protocol::{
    ErrorCode,
    messages::{
        add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic},
        delete_topics::DeleteTopicsRequest,
        fetch::{FetchPartition, FetchRequest, FetchTopic},
    },
};
use ottla_records::ProducerInstance;
use ottla_storage::gaps::SKIPPED_OFFSETS;
use ottla_testing_internal::TestClient;
use rustix::process::Signal;

use super::{
    check_produced,
    copies::{GROUPS, Member},
    create, end_offset,
    process::{Ottla, dir},
    restore::{commit, init, send, send_in, snapshot},
};
use crate::http::{registry::schema_named, web::Web};

/// The last version of Produce whose partitions must be added to the transaction first.
const ADDED: i16 = 11;

/// Copies the directory so that it looks like a snapshot of the whole disk, whose files keep their birth times.
fn disk_snapshot(dir: &Path, name: &str) {
    snapshot(dir, name);
    fs::remove_file(dir.join(name).join("running")).unwrap();
}

fn start(dir: &Path, data: &str) -> (Ottla, TestClient) {
    let broker = Ottla::start(dir, &["--data", data]);
    let client = broker.client();
    (broker, client)
}

/// Starts the original, with two topics and a transactional producer.
fn bank(dir: &Path) -> (Ottla, TestClient, ProducerInstance) {
    let (broker, mut client) = start(dir, "ottla-data");
    ["debits", "credits"].into_iter().for_each(|topic| create(&mut client, topic));
    let producer = init(&mut client, Some("bank"));
    (broker, client, producer)
}

fn add(client: &mut TestClient, topic: &'static str, producer: ProducerInstance) {
    let topic = AddPartitionsToTxnTopic { name: topic.into(), partitions: vec![0], ..Default::default() };
    let request = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: "bank".into(),
        v3_and_below_producer_id: producer.id.0,
        v3_and_below_producer_epoch: producer.epoch.0,
        v3_and_below_topics: vec![topic],
        ..Default::default()
    };
    let answer = client.call(3, &request);
    assert_eq!(
        answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code,
        ErrorCode::NONE
    );
}

#[test]
fn a_copy_counts_as_restored_and_a_renamed_directory_does_not() {
    let dir = dir();
    let dir = dir.path();
    let (broker, mut client, producer) = bank(dir);
    assert_eq!(send(&mut client, "debits", producer, 0), ErrorCode::NONE);
    broker.kill();
    snapshot(dir, "copy");
    Ottla::start(dir, &[]).stop(Signal::TERM);
    snapshot(dir, "stopped");
    disk_snapshot(dir, "moved");
    Ottla::start(dir, &[]).kill();
    fs::rename(dir.join("ottla-data"), dir.join("crashed")).unwrap();

    for data in ["copy", "stopped"] {
        let (broker, mut client) = start(dir, data);
        assert_eq!(commit(&mut client, producer), ErrorCode::PRODUCER_FENCED, "{data}");
        assert!(end_offset(&mut client, "debits") > SKIPPED_OFFSETS, "{data}");
        assert!(broker.stop_and_read().contains("it counts as restored"), "{data}");
        assert!(!Ottla::start(dir, &["--data", data]).stop_and_read().contains("it counts as restored"));
    }
    for data in ["moved", "crashed"] {
        let (_broker, mut client) = start(dir, data);
        assert_eq!(
            [send(&mut client, "debits", producer, 1), commit(&mut client, producer)],
            [ErrorCode::NONE; 2]
        );
        assert_eq!(end_offset(&mut client, "debits"), 3, "{data}");
    }
}

#[test]
fn a_producer_that_is_ahead_of_a_disk_snapshot_cannot_commit() {
    let dir = dir();
    let dir = dir.path();
    let (broker, _, producer) = bank(dir);
    broker.kill();
    ["idle-joining", "idle-adding", "idle-intact"].into_iter().for_each(|name| disk_snapshot(dir, name));
    let (broker, mut client) = start(dir, "ottla-data");
    assert_eq!(send(&mut client, "debits", producer, 0), ErrorCode::NONE);
    broker.kill();
    ["gap", "first-batch", "partition", "epoch"].into_iter().for_each(|name| disk_snapshot(dir, name));

    let later = ProducerInstance::new(producer.id.0, producer.epoch.0 + 1);
    for (data, version, topic, sender, sequence) in [
        ("idle-joining", 12, "debits", producer, 1),
        ("idle-adding", ADDED, "debits", producer, 1),
        ("gap", 12, "debits", producer, 2),
        ("first-batch", 12, "credits", producer, 1),
        ("partition", ADDED, "credits", producer, 0),
        ("epoch", 12, "debits", later, 0),
    ] {
        let (_broker, mut client) = start(dir, data);
        if data == "idle-adding" {
            add(&mut client, topic, producer);
        }
        assert_eq!(
            send_in(version, &mut client, topic, sender, sequence),
            ErrorCode::INVALID_PRODUCER_EPOCH,
            "{data}"
        );
        assert_eq!(commit(&mut client, producer), ErrorCode::PRODUCER_FENCED, "{data}");
    }
    let (_broker, mut client) = start(dir, "idle-intact");
    assert_eq!(
        [send(&mut client, "debits", producer, 0), commit(&mut client, producer)],
        [ErrorCode::NONE; 2]
    );
}

#[test]
fn after_a_restart_a_producer_continues_its_sequence_only_in_a_topic_that_was_created_again() {
    let dir = dir();
    let dir = dir.path();
    let replace = |client: &mut TestClient, topic: &'static str| {
        let request =
            DeleteTopicsRequest { topic_names: vec![topic.into()], timeout_ms: 60_000, ..Default::default() };
        assert_eq!(client.call(4, &request).responses[0].error_code, ErrorCode::NONE);
        create(client, topic);
    };
    let (broker, mut client, producer) = bank(dir);
    replace(&mut client, "debits");
    broker.kill();
    let (_broker, mut client) = start(dir, "ottla-data");
    replace(&mut client, "credits");
    // A snapshot would lack this topic.
    create(&mut client, "refunds");
    let answers = ["debits", "credits", "refunds"].map(|topic| {
        add(&mut client, topic, producer);
        send_in(ADDED, &mut client, topic, producer, 5)
    });
    assert_eq!(answers, [ErrorCode::NONE, ErrorCode::NONE, ErrorCode::INVALID_PRODUCER_EPOCH]);
}

#[test]
fn after_a_restart_an_open_transaction_continues_in_a_partition_that_may_have_forgotten_its_producer() {
    let dir = dir();
    let (broker, mut client, producer) = bank(dir.path());
    add(&mut client, "debits", producer);
    assert_eq!(send_in(ADDED, &mut client, "debits", producer, 0), ErrorCode::NONE);
    broker.stop(Signal::TERM);
    let broker = Ottla::start(dir.path(), &["--set=producer.id.expiration.ms=1"]);
    let client = &mut broker.client();
    add(client, "credits", producer);
    assert_eq!(
        [send_in(ADDED, client, "credits", producer, 5), commit(client, producer)],
        [ErrorCode::NONE; 2]
    );
}

#[test]
fn a_consumer_that_is_ahead_of_a_disk_snapshot_makes_the_groups_of_its_topic_join_again() {
    let dir = dir();
    let dir = dir.path();
    let fetch_ahead = |client: &mut TestClient, topic: &'static str| {
        let partitions = vec![FetchPartition { fetch_offset: 5, ..FetchPartition::default() }];
        let topics = vec![FetchTopic { topic: topic.into(), partitions, ..FetchTopic::default() }];
        let answer = client.call(10, &FetchRequest { topics, ..FetchRequest::default() });
        assert_eq!(answer.responses[0].partitions[0].error_code, ErrorCode::OFFSET_OUT_OF_RANGE);
    };
    let (broker, mut client) = start(dir, "ottla-data");
    ["t", "other"].into_iter().for_each(|topic| create(&mut client, topic));
    check_produced(&mut client, "t", &["kept"], 0);
    let members = GROUPS.map(|group| Member::join(&mut client, group));
    fetch_ahead(&mut client, "t");
    broker.kill();

    let (broker, mut client) = start(dir, "ottla-data");
    let client = &mut client;
    assert_eq!(members.each_ref().map(|it| it.heartbeat(client)), [ErrorCode::NONE; 3]);
    // The broker can read the subscription only of the last group.
    fetch_ahead(client, "other");
    assert_eq!(members[2].heartbeat(client), ErrorCode::NONE);
    fetch_ahead(&mut broker.client().named("stranger"), "t");
    assert_eq!(members.each_ref().map(|it| it.commit(client, 5)), [ErrorCode::UNKNOWN_MEMBER_ID; 3]);
    // That happens only once.
    let members = GROUPS.map(|group| Member::join(client, group));
    fetch_ahead(client, "t");
    assert_eq!(members.each_ref().map(|it| it.commit(client, 1)), [ErrorCode::NONE; 3]);
    broker.stop(Signal::TERM);
    assert_eq!(fs::read_to_string(dir.join("log")).unwrap().matches("must join again").count(), 3);
}

#[test]
fn a_snapshot_gives_out_no_schema_id_of_its_original() {
    let dir = dir();
    let dir = dir.path();
    let open = |data: &str| Web::start(&["--data", dir.join(data).to_str().unwrap()]);
    let register = |web: &Web, name: &str| {
        let (_, answer) =
            web.call("POST", &format!("/registry/subjects/{name}/versions"), &schema_named(name));
        answer["id"].as_i64().unwrap()
    };
    let web = open("ottla-data");
    let mut ids = vec![register(&web, "tip"), register(&web, "fee")];
    assert_eq!(ids, [1, 2]);
    web.broker.stop(Signal::TERM);
    disk_snapshot(dir, "stopped");
    // This is what a snapshot from before the first schema looks like.
    open("without-schemas").broker.kill();
    for data in ["ottla-data", "stopped", "without-schemas"] {
        let web = open(data);
        let [first, second] = ["refund", "bonus"].map(|name| register(&web, name));
        assert!(
            second == first + 1 && !ids.contains(&first) && !ids.contains(&second),
            "{data}: {first}, {ids:?}"
        );
        ids.extend([first, second]);
    }
}
