//! A new broker can use the positions, notes and routes of commit 6b8b3d1 (version 0.7.0), which `released/make_state.py` wrote.
//!
//! | archive | contents |
//! |---|---|
//! | `6b8b3d1-failover` | a directory after a clean stop, its encrypted bucket with heartbeats, and the key. It lacks the retries and the outgoing batches |
//! | `6b8b3d1-state` | that directory after it has left its bucket, and its backup. Its outgoing batches are in no log. `dave` was removed offline |
//! | `6b8b3d1-state-cluster` | an imported cluster, its encrypted bucket, and the key. Its outgoing batches are in their logs too. `cluster::released_data` opens it |
//!
//! The clock of the single brokers was 50 years ahead. A new broker continues from their last time, so nothing has expired.
//!
//! | group | state |
//! |---|---|
//! | `steady` | Its member began the three partitions of `readings` at 3, 4 and 0, and has committed 5 in the first. The row still has all three positions |
//! | `stopped` | It has committed 3 in `grown`. The topic then got a second partition with 2 records |
//! | `tailing` | It has never committed. Its member subscribed before `young` existed, and has got the first record as its position |
//! | `waiting` | Its consumer has only asked for the coordinator, and for the missing topic `awaited` |
//! | `auditor` | It has committed 2 of 5 `events`. A restore has left a gap after them |
//! | `late` | A request has deleted 3 of its unread records in `trimmed` |
//!
//! | where | notes |
//! |---|---|
//! | everywhere | `consumers`, `restore`, `offset.gaps`, `admin.created`, and the owners of routes |
//! | | `removed.users.super`, `.mqtt` and `.latest`: `admin`, `root` and `erin` were removed while MQTT was off. `erin` and `frank` have sessions |
//! | single brokers | `alerts` and `backup.encrypted`. Only `6b8b3d1-state` has `removed.users` |
//! | the cluster | `mqtt.home`, `started.7` and `disconnected.users` |
//!
//! | route | records |
//! |---|---|
//! | `(letters of chores)` | the dead letter of a job that `cleaners` has rejected |
//! | from `later` to `reminders` | 2 due records, as an outgoing batch. In `6b8b3d1-failover`, they wait for their topic |
//! | `(retry LOG)` | the jobs of the letters 0 and 1 of the queue `emails`. The first is an outgoing batch. Letter 2 is open, and letter 3 is discarded |

use std::{fs, net::SocketAddr, path::Path};

use ottla_protocol::{
    ErrorCode,
    messages::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
};
use ottla_testing_internal::{Signal, TestClient, eventually};

use super::{
    check_refused,
    client::{Client, Hello},
    data_of_3d8350f::{SETTINGS, ask, named, offsets, read, run, start_with, unpack},
    data_of_4f40bbb::bucket,
    data_of_445ca8d::restore_backup,
};
use crate::cli::shell::Shell;

/// Creates the user `admin`, unless the broker knows that the data has had one.
pub const ADMIN_PASSWORD: &str = "--set=admin.password=another-password";

/// Checks the groups that have committed. Their positions are ordinary offsets.
pub fn check_offsets(broker: SocketAddr) {
    // The lag leaves out the gap only if the broker has read the list of gaps.
    assert_eq!(described(broker, "auditor"), ["events 0 2 5 3"]);
    assert_eq!(described(broker, "steady"), ["readings 0 5 5 0", "readings 1 4 6 2", "readings 2 0 2 2"]);
    assert_eq!(fetched(broker, "steady", None), ["readings 0 5", "readings 1 4", "readings 2 0"]);
    assert_eq!(described(broker, "stopped"), ["grown 0 3 3 0", "grown 1 0 2 2"]);
    assert_eq!(fetched(broker, "stopped", None), ["grown 0 3", "grown 1 0"]);
}

/// A restore removes this member.
pub fn check_member_without_commits(broker: SocketAddr) {
    let lines = ask(broker, "group describe tailing");
    assert!(lines[1].starts_with("tailing members one "), "{lines:?}");
    let young =
        OffsetFetchRequestTopic { name: "young".into(), partition_indexes: vec![0], ..Default::default() };
    assert_eq!(fetched(broker, "tailing", Some(vec![young])), ["young 0 0"]);
}

/// Creates the topic that the group `waiting` waits for. The group gets its first record, although it starts at the end.
pub fn check_awaited_topic(broker: SocketAddr) {
    let groups = ask(broker, "group list");
    assert!(groups.iter().any(|it| it.starts_with("waiting ")), "{groups:?}");
    // The record must be new by the broker's clock.
    ask(broker, "topic create awaited --set message.timestamp.type=LogAppendTime");
    Shell::new(broker).check("echo first | ottla produce awaited", "Wrote 1 record to awaited.\n");
    assert_eq!(ask(broker, "consume awaited -g waiting --from end -n 1 --idle 60s"), ["first"]);
}

/// Only these users have passwords and ACLs. The broker must have started with [`ADMIN_PASSWORD`].
pub fn check_users(broker: SocketAddr, users: &[&str]) {
    assert_eq!(first_words(broker, "user list"), users);
    let principals = Vec::from_iter(users.iter().map(|it| format!("User:{it}")));
    assert_eq!(first_words(broker, "acl list"), principals);
}

/// Adds `erin` again, who must not get the session of the removed user.
pub fn check_sessions(broker: SocketAddr, mqtt: SocketAddr) {
    Shell::new(broker).check("echo password-of-erin | ottla user add erin --yes", "Added erin.\n");
    ask(broker, "acl add -u erin -t mqtt --operation read");
    let has_session = |user: &'static str, password: &'static str| {
        Client::resume(mqtt, &Hello { login: Some((user, password)), ..Hello::persistent(user) }).1
    };
    assert!(!has_session("erin", "password-of-erin"));
    assert!(has_session("frank", "password-of-frank"));
}

/// The scheduled records and the dead letter arrive once.
pub fn check_routes(broker: SocketAddr) {
    ask(broker, "topic create reminders --if-not-exists");
    assert_eq!(ask(broker, "consume reminders -n 2 --idle 60s"), ["first", "second"]);
    assert!(eventually(|| first_words(broker, "topic list").iter().any(|it| it == "dlq.cleaners")));
    assert_eq!(ask(broker, "consume dlq.cleaners -n 1 --idle 60s"), ["chore 0"]);
    assert_eq!(ask(broker, "consume reminders --until end"), ["first", "second"]);
    assert_eq!(ask(broker, "consume dlq.cleaners --until end"), ["chore 0"]);
}

/// The jobs of both retries arrive once.
pub fn check_retries(broker: SocketAddr) {
    assert_eq!(ask(broker, "consume emails --from 4 -n 2 --idle 60s"), ["email 0", "email 1"]);
    assert_eq!(ask(broker, "consume emails --from 4 --until end"), ["email 0", "email 1"]);
    assert_eq!(first_words(broker, "queue dead-letters emails"), ["0:2"]);
}

fn first_words(broker: SocketAddr, command: &str) -> Vec<String> {
    ask(broker, command).iter().map(|line| line.split(' ').next().unwrap().to_owned()).collect()
}

/// The topic, partition, offset, end and lag that `ottla group describe` shows for each partition.
fn described(broker: SocketAddr, group: &str) -> Vec<String> {
    offsets(broker, group).iter().map(|line| line.rsplit_once(' ').unwrap().0.to_owned()).collect()
}

/// The topic, partition and offset of each answer to OffsetFetch. The offsets leave out the gap of a restore, as those of [`ask`] do.
fn fetched(broker: SocketAddr, group: &str, topics: Option<Vec<OffsetFetchRequestTopic>>) -> Vec<String> {
    let request = OffsetFetchRequest { group_id: group.into(), topics, ..Default::default() };
    let answer = TestClient::connect(broker).call(7, &request);
    assert_eq!(answer.error_code, ErrorCode::NONE, "{answer:?}");
    let mut lines = Vec::new();
    for topic in &answer.topics {
        for it in &topic.partitions {
            lines.push(format!("{} {} {}", &*topic.name, it.partition_index, it.committed_offset % 10_000));
        }
    }
    lines.sort();
    lines
}

/// Checks a single broker before and after a restart. `check_more` checks the contents that only some archives have.
fn check(dir: &Path, arguments: &[&str], check_more: fn(SocketAddr)) {
    let arguments = [arguments, &[ADMIN_PASSWORD]].concat();
    let check_all = |broker: SocketAddr| {
        assert_eq!(read(broker, "events --until end"), named("event", 0..5));
        assert_eq!(read(broker, "trimmed --until end"), named("trimmed", 5..11));
        check_routes(broker);
        check_more(broker);
        check_offsets(broker);
    };
    let broker = start_with(dir, &arguments);
    let log = || fs::read_to_string(dir.join("log")).unwrap();
    let loss = "late: a request has deleted 3 unread records of topic trimmed";
    assert!(eventually(|| log().contains(loss)), "{}", log());
    check_all(broker.addresses[0]);
    broker.stop(Signal::TERM);
    run(&format!("storage check {}/ottla-data", dir.display()));

    // The first start may have converted the state to a newer format.
    let broker = start_with(dir, &arguments);
    check_all(broker.addresses[0]);
    check_sessions(broker.addresses[0], super::mqtt::address(&broker));
    check_awaited_topic(broker.addresses[0]);
}

fn check_failover(dir: &Path, check_more: fn(SocketAddr)) {
    let url = bucket(dir);
    run(&format!("storage check {url} --bucket-key {}/bucket.key", dir.display()));
    check(dir, &["--bucket", &url, "--bucket-key=bucket.key", "--failover"], check_more);
}

fn check_before_retries(broker: SocketAddr) {
    check_users(broker, &["dave", "frank"]);
    assert_eq!(first_words(broker, "queue dead-letters emails"), ["0:0", "0:1", "0:2"]);
}

#[test]
fn a_data_directory_keeps_its_positions_notes_and_routes() {
    let dir = unpack("6b8b3d1-state.tar.gz");
    check(dir.path(), &[], |broker| {
        check_users(broker, &["frank"]);
        check_retries(broker);
        check_member_without_commits(broker);
    });
}

#[test]
fn a_backup_keeps_its_positions_notes_and_routes() {
    let dir = restore_backup("6b8b3d1-state.tar.gz");
    check(dir.path(), &[], |broker| {
        check_users(broker, &["frank"]);
        check_retries(broker);
    });
}

#[test]
fn a_data_directory_continues_its_encrypted_bucket_with_failover() {
    let dir = unpack("6b8b3d1-failover.tar.gz");
    run(&format!("storage keep-bucket {}/ottla-data", dir.path().display()));
    check_failover(dir.path(), |broker| {
        check_before_retries(broker);
        check_member_without_commits(broker);
    });
}

#[test]
fn an_empty_machine_takes_over_an_encrypted_bucket() {
    let dir = unpack("6b8b3d1-failover.tar.gz");
    fs::remove_dir_all(dir.path().join("ottla-data")).unwrap();
    check_failover(dir.path(), check_before_retries);
}

#[test]
fn data_that_had_an_encrypted_backup_refuses_one_in_clear_text() {
    let dir = unpack("6b8b3d1-state.tar.gz");
    fs::create_dir(dir.path().join("bucket")).unwrap();
    let url = bucket(dir.path());
    let own: &[&str] = &["--listen=127.0.0.1:0", "--set=http.listen=off", "--bucket", &url];
    check_refused(dir.path(), &[SETTINGS, own].concat(), 4, &["the last backup of this data was encrypted"]);
}
