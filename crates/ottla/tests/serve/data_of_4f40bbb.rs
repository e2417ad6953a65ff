//! A new broker can use the data of commit 4f40bbb (version 0.4.0), which `released/make.py` wrote.
//!
//! | archive | contents |
//! |---|---|
//! | `4f40bbb` | the directory of a killed broker, and its backup. Stage 0 is in segments, later records are unsorted, and the last ones need a replay |
//! | `4f40bbb-tiered` | such a directory after a stop, and its bucket. The first 20 of 30 records in `tiered` are only in the bucket |
//! | `4f40bbb-cluster`, `4f40bbb-without-bucket` | clusters, which `cluster::released_data` opens |
//! | `4f40bbb-spool` | a spool, which `cli::spool` opens |
//!
//! Each broker has the contents that `data_of_445ca8d` lists, a protected topic, and an ACL for a network. The queue `paged` has
//! accepted the even ones of 3,000 `tasks`. The odd ones are in back-off, so its window has pages.

use std::{fs, net::SocketAddr, path::Path};

use serde_json::Value;

use super::{
    data_of_3d8350f::{ask, named, read, run, unpack},
    data_of_445ca8d::{self, check_directory, restore_backup},
    process::Ottla,
};

const MORE_TOPICS: &[&str] = &["tasks", "tiered"];

/// Checks the contents that reading does not change, and ignores `more_topics`.
pub fn check_stored(broker: SocketAddr, more_topics: &[&str]) {
    data_of_445ca8d::check_stored(broker, &[MORE_TOPICS, more_topics].concat());
    check_additions(broker);
}

/// The same after a restore.
pub fn check_restored(broker: SocketAddr, more_topics: &[&str]) {
    data_of_445ca8d::check_restored(broker, &[MORE_TOPICS, more_topics].concat());
    check_additions(broker);
}

fn check_additions(broker: SocketAddr) {
    assert_eq!(ask(broker, "acl list -u bob"), ["User:bob allow read topic orders no 127.0.0.0/8"]);
    assert_eq!(ask(broker, "config get -t orders")[0], "deletion.protection.enable true topic");
    for (queue, expected) in [("workers", [2, 3, 1, 1]), ("paged", [1500, 1500, 1500, 0])] {
        let text = run(&format!("queue describe {queue} -b {broker} --timeout 60s -o json")).concat();
        let queues: Value = serde_json::from_str(&text).unwrap();
        let counts = ["unfinished", "accepted", "retried", "dead"].map(|name| queues[0][name].as_u64());
        assert_eq!(counts, expected.map(Some), "{text}");
    }
}

/// Takes the unfinished tasks. If a page were unreadable, its accepted tasks would come too.
pub fn check_pages(broker: SocketAddr) {
    ask(broker, "config set -g paged share.retry.backoff.ms=0 share.retry.backoff.max.ms=0");
    let lines = run(&format!(
        r"consume tasks --share paged --batch 100 -n 1500 --idle 60s -f %o\n -b {broker} --timeout 60s"
    ));
    let mut offsets = Vec::from_iter(lines.iter().map(|line| line.parse::<i64>().unwrap()));
    offsets.sort();
    assert_eq!(offsets, Vec::from_iter((1..3000).step_by(2)));
}

fn check_tiered_records(broker: SocketAddr) {
    assert_eq!(read(broker, "tiered --until end"), named("tiered", 0..30));
}

/// Checks a broker before and after a restart, and returns it.
pub fn check(dir: &Path, arguments: &[&str], check_stored: &dyn Fn(SocketAddr)) -> Ottla {
    let broker = check_directory(dir, arguments, check_stored);
    check_pages(broker.addresses[0]);
    broker
}

/// The same for a data directory that continues its bucket.
pub fn check_with_bucket(dir: &Path, check_stored: fn(SocketAddr)) -> Ottla {
    run(&format!("storage keep-bucket {}/ottla-data", dir.display()));
    check(dir, &["--bucket", &bucket(dir)], &|broker| {
        check_stored(broker);
        check_tiered_records(broker);
    })
}

/// The same for a broker that has only the bucket.
pub fn check_from_bucket(dir: &Path, check_restored: fn(SocketAddr)) -> Ottla {
    fs::remove_dir_all(dir.join("ottla-data")).unwrap();
    run(&format!("storage check {}", bucket(dir)));
    check(dir, &["--bucket", &bucket(dir), "--restore"], &|broker| {
        check_restored(broker);
        check_tiered_records(broker);
    })
}

pub fn bucket(dir: &Path) -> String {
    format!("file://{}/bucket", dir.display())
}

#[test]
fn a_data_directory_opens_completely() {
    let dir = unpack("4f40bbb.tar.gz");
    let report = run(&format!("storage check {}/ottla-data", dir.path().display())).concat();
    assert!(report.contains("75 unsorted batches, and 3 entries of the write-ahead log"), "{report}");
    check(dir.path(), &[], &|broker| check_stored(broker, &[]));
}

#[test]
fn a_backup_is_restored_completely() {
    check(restore_backup("4f40bbb.tar.gz").path(), &[], &|broker| check_restored(broker, &[]));
}

#[test]
fn a_data_directory_continues_its_bucket_and_reads_tiered_records() {
    check_with_bucket(unpack("4f40bbb-tiered.tar.gz").path(), |broker| check_stored(broker, &[]));
}

#[test]
fn a_bucket_is_restored_completely() {
    check_from_bucket(unpack("4f40bbb-tiered.tar.gz").path(), |broker| check_restored(broker, &[]));
}
