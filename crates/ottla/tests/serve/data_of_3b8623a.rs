//! A new broker can use the data of commit 3b8623a (version 0.6.0), which `released/make.py` wrote.
//!
//! The archives have the names and the contents that `data_of_847560c` lists, and more:
//!
//! | archive | contents |
//! |---|---|
//! | all but the spool | the note `consumers`: the topic `visits` was deleted while the group `tracker` had a member in it |
//! | | the topic `kept`, whose retention waits for the group `idle` |
//! | | the retained will of carol's MQTT client, with its owner. Her only ACL is for the client's host |
//! | `3b8623a-tiered` | the marks of clean stops |
//! | both clusters | the tables of changes. `idle` has repeated its commit, so `offset_repeat` has a row |
//!
//! `released/make_json.py` wrote the notes and messages that unit tests of the engine and of the HTTP frontend read.

use std::net::SocketAddr;

use super::{
    client::{Client, Hello},
    data_of_3d8350f::{ask, offsets, run, unpack},
    data_of_4f40bbb::{check, check_from_bucket, check_with_bucket},
    data_of_445ca8d::restore_backup,
    data_of_847560c::{self, check_resumed_queue, check_searches_by_time, check_undelete},
    process::Ottla,
};

const MORE_TOPICS: &[&str] = &["kept"];

/// Checks the contents that reading does not change.
pub fn check_stored(broker: SocketAddr) {
    data_of_847560c::check_stored_beside(broker, MORE_TOPICS);
    check_additions(broker);
}

pub fn check_restored(broker: SocketAddr) {
    data_of_847560c::check_restored_beside(broker, MORE_TOPICS);
    check_additions(broker);
}

fn check_additions(broker: SocketAddr) {
    assert_eq!(offsets(broker, "idle"), ["orders 0 9 30 21 -"]);
    let settings = ask(broker, "config get -t kept");
    assert!(settings.iter().any(|it| it == "retention.wait.for.groups idle topic"), "{settings:?}");
    assert_eq!(ask(broker, "acl list -u carol"), ["User:carol allow write topic mqtt no 127.0.0.1"]);
}

/// The broker publishes the will only if it has read the address of its owner.
pub fn check_will(mqtt: SocketAddr) {
    let mut watcher = Client::connect(mqtt, &Hello::new("watcher"));
    watcher.subscribe("state/camera", 1);
    watcher.expect(&["gone"]);
}

pub fn check_deliveries(broker: &Ottla) {
    check_resumed_queue(broker.addresses[0]);
    check_will(super::mqtt::address(broker));
}

#[test]
fn a_data_directory_opens_completely() {
    let dir = unpack("3b8623a.tar.gz");
    let report = run(&format!("storage check {}/ottla-data", dir.path().display())).concat();
    assert!(report.contains("82 unsorted batches, and 4 entries of the write-ahead log"), "{report}");
    let broker = check(dir.path(), &[], &check_stored);
    check_searches_by_time(broker.addresses[0]);
    check_deliveries(&broker);
}

#[test]
fn a_backup_is_restored_completely() {
    let dir = restore_backup("3b8623a.tar.gz");
    check_deliveries(&check(dir.path(), &[], &check_restored));
}

#[test]
fn a_data_directory_continues_its_bucket_and_gets_a_deleted_topic_back() {
    let dir = unpack("3b8623a-tiered.tar.gz");
    let broker = check_with_bucket(dir.path(), check_stored);
    check_deliveries(&broker);
    check_undelete(dir.path(), broker.addresses[0]);
}

#[test]
fn a_bucket_is_restored_completely() {
    let dir = unpack("3b8623a-tiered.tar.gz");
    let broker = check_from_bucket(dir.path(), check_restored);
    check_deliveries(&broker);
    check_undelete(dir.path(), broker.addresses[0]);
}
