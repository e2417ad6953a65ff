//! A new broker can use the data of commit 445ca8d (version 0.3.0), whose broker was killed.
//!
//! `released/make.py` wrote a data directory with its backup, a cluster with a bucket, and a cluster without one. The
//! last began as an imported data directory. Each has the contents that `data_of_3d8350f` lists, MQTT's state, and more:
//!
//! | feature | contents |
//! |---|---|
//! | ordered topic | `transfers` has 4 records in two partitions, and the view `all-transfers` |
//! | queue | `workers` has accepted the `jobs` 0, 2 and 5. Job 1 is in back-off, and job 4 was locked |
//! | dead letters | job 3 was rejected, and waits for the missing topic `dlq.jobs` |
//! | schedule | 2 records of `later` wait for the missing topic `reminders`. One is not due until 2123 |
//! | schemas | all three types, a reference, a subject's settings, a soft deletion and a permanent one |
//! | members | in `workers`, in the streams group `app`, and of both protocols in the consumer group `mixed` |
//! | MQTT | parked sessions with their matches, and a shared subscription |

use std::{net::SocketAddr, path::Path};

use ottla_protocol::messages::streams_group_describe::StreamsGroupDescribeRequest;
use ottla_testing_internal::{Signal, TestClient};
use tempfile::TempDir;

use super::{
    client::{Client, Hello},
    data_of_3d8350f::{
        ask, check_login, check_mirror, check_mqtt, check_whole, restart_producer, run, start_with, unpack,
    },
    process::Ottla,
};

const MORE_TOPICS: &[&str] = &["all-transfers", "jobs", "later", "transfers", "typed"];

/// Commands that change nothing, and their output.
const STORED: &[(&str, &[&str])] = &[
    ("consume transfers -p 1 --until end", &["transfer 0", "transfer 3"]),
    ("consume transfers --ordered --until end", &["transfer 0", "transfer 1", "transfer 2", "transfer 3"]),
    ("consume typed --until end", &[r#"{"item":"tea"}"#, r#"{"item":"jam","count":2}"#]),
    (
        "schema list --deleted",
        &[
            "document JSON 1 1 5 BACKWARD no",
            "money PROTOBUF 1 1 3 BACKWARD no",
            "paid PROTOBUF 1 1 4 BACKWARD no",
            "typed-value AVRO 2 2 2 FULL no",
        ],
    ),
    ("schema list typed-value --deleted", &["1 1 AVRO yes -", "2 2 AVRO no -"]),
    ("schema list paid", &["1 4 PROTOBUF no money.proto=money:1"]),
    ("schema show document", &[r#"{"type":"object","required":["a"]}"#]),
    ("schema config typed-value", &["typed-value FULL READONLY"]),
    (
        "group describe workers",
        &[
            "workers share Stable simple 2",
            "workers members one - fixture 127.0.0.1 1",
            "workers offsets jobs 0 1 6 2 one",
        ],
    ),
];

/// Commands that release the waiting records.
const RELEASES: &[&str] = &[
    "config set -g workers share.retry.backoff.ms=0 share.retry.backoff.max.ms=0",
    "topic create dlq.jobs --set errors.deadletterqueue.group.enable=true",
    "topic create reminders",
];

/// Commands that read the released records, and their sorted output.
const RELEASED: &[(&str, &[&str])] = &[
    ("consume jobs --share workers -n 2 --idle 60s", &["job 1", "job 4"]),
    ("consume dlq.jobs -n 1 --idle 60s", &["job 3"]),
    ("consume reminders -n 1 --idle 60s", &["due"]),
    ("consume reminders --until end", &["due"]),
];

/// Checks the contents that reading does not change, and ignores `more_topics`. Call [`restart_producer`] first.
pub fn check_stored(broker: SocketAddr, more_topics: &[&str]) {
    check_all_but_members(broker, more_topics);
    let app = [
        "app streams Stable sticky -",
        "app members one - fixture 127.0.0.1 2",
        "app offsets orders 0 - 30 - one",
        "app offsets orders 1 - 30 - one",
    ];
    assert_eq!(ask(broker, "group describe app"), app);
    let mixed = ask(broker, "group describe mixed");
    assert_eq!(mixed[0], "mixed consumer Reconciling uniform -");
    // The classic member has a random id.
    assert!(mixed[1].starts_with("mixed members fixture-"), "{mixed:?}");
    assert_eq!(mixed[2], "mixed members one - fixture 127.0.0.1 2");

    let request = StreamsGroupDescribeRequest { group_ids: vec!["app".into()], ..Default::default() };
    let group = TestClient::connect(broker).call(0, &request).groups.remove(0);
    assert_eq!(&*group.members[0].process_id, "process");
    let subtopologies = group.topology.unwrap().subtopologies.unwrap();
    assert_eq!(&*subtopologies[0].source_topics[0], "orders");
}

/// The same after a restore, which keeps only the members of share groups.
pub fn check_restored(broker: SocketAddr, more_topics: &[&str]) {
    check_all_but_members(broker, more_topics);
    assert_eq!(ask(broker, "group describe app"), ["app streams Empty sticky -"]);
    assert_eq!(ask(broker, "group describe mixed")[0], "mixed consumer Empty uniform -");
}

fn check_all_but_members(broker: SocketAddr, more_topics: &[&str]) {
    check_whole(broker, &[MORE_TOPICS, more_topics].concat());
    for &(command, expected) in STORED {
        assert_eq!(ask(broker, command), expected, "{command}");
    }
}

/// Takes the records and MQTT messages that wait for delivery.
pub fn check_deliveries(broker: SocketAddr, mqtt: SocketAddr) {
    for command in RELEASES {
        ask(broker, command);
    }
    for &(command, expected) in RELEASED {
        let mut lines = ask(broker, command);
        lines.sort();
        assert_eq!(lines, expected, "{command}");
    }
    check_mqtt(mqtt);
    Client::connect(mqtt, &Hello::persistent("guard")).expect(&["first", "second"]);
}

/// Checks a broker before and after a restart, and returns it.
pub fn check_directory(dir: &Path, arguments: &[&str], check_stored: &dyn Fn(SocketAddr)) -> Ottla {
    let broker = start_with(dir, arguments);
    restart_producer(broker.addresses[0]);
    check_stored(broker.addresses[0]);
    check_login(&broker);
    broker.stop(Signal::TERM);
    run(&format!("storage check {}", dir.join("ottla-data").display()));

    // The first start may have converted files to a newer format.
    let broker = start_with(dir, arguments);
    check_stored(broker.addresses[0]);
    check_deliveries(broker.addresses[0], super::mqtt::address(&broker));
    check_mirror(dir, broker.addresses[0]);
    broker
}

/// Unpacks an archive, and replaces its data directory by the restored backup.
pub fn restore_backup(archive: &str) -> TempDir {
    let dir = unpack(archive);
    let backup = dir.path().join("backup");
    let data = dir.path().join("ottla-data");
    std::fs::remove_dir_all(&data).unwrap();
    run(&format!("storage restore {} --data {}", backup.display(), data.display()));
    dir
}

#[test]
fn a_data_directory_opens_completely() {
    check_directory(unpack("445ca8d.tar.gz").path(), &[], &|broker| check_stored(broker, &[]));
}

#[test]
fn a_backup_is_restored_completely() {
    check_directory(restore_backup("445ca8d.tar.gz").path(), &[], &|broker| check_restored(broker, &[]));
}
