//! A new broker can use the data of commit 6b8b3d1 (version 0.7.0), which `released/make.py` wrote.
//!
//! The archives have the names and the contents that `data_of_3b8623a` lists, with these differences:
//!
//! | archive | contents |
//! |---|---|
//! | all but the spool | the interests of the groups |
//! | `6b8b3d1` | the file `running` of the killed broker. Unpacking gives it another birth time, so the directory counts as a snapshot |
//! | `6b8b3d1`, `6b8b3d1-tiered` | the mirror was killed, so its commit says that it runs. That commit shows a restore that `mirrored` is a mirror's target |
//!
//! `state_of_6b8b3d1` opens the archives with positions, notes, routes and encrypted buckets.

use std::fs;

use super::{
    data_of_3b8623a::{check_deliveries, check_restored, check_stored},
    data_of_3d8350f::{run, unpack},
    data_of_4f40bbb::{check, check_from_bucket, check_with_bucket},
    data_of_445ca8d::restore_backup,
    data_of_847560c::{check_searches_by_time, check_undelete},
};

#[test]
fn a_data_directory_opens_completely() {
    let dir = unpack("6b8b3d1.tar.gz");
    // Without this file, the directory is that of a crashed broker, and no snapshot.
    fs::remove_file(dir.path().join("ottla-data/running")).unwrap();
    let report = run(&format!("storage check {}/ottla-data", dir.path().display())).concat();
    assert!(report.contains("79 unsorted batches, and 4 entries of the write-ahead log"), "{report}");
    let broker = check(dir.path(), &[], &check_stored);
    check_searches_by_time(broker.addresses[0]);
    check_deliveries(&broker);
}

#[test]
fn a_snapshot_is_recognised_and_restored_completely() {
    let dir = unpack("6b8b3d1.tar.gz");
    check_deliveries(&check(dir.path(), &[], &check_restored));
}

#[test]
fn a_backup_is_restored_completely() {
    let dir = restore_backup("6b8b3d1.tar.gz");
    check_deliveries(&check(dir.path(), &[], &check_restored));
}

#[test]
fn a_data_directory_continues_its_bucket_and_gets_a_deleted_topic_back() {
    let dir = unpack("6b8b3d1-tiered.tar.gz");
    let broker = check_with_bucket(dir.path(), check_stored);
    check_deliveries(&broker);
    check_undelete(dir.path(), broker.addresses[0]);
}

#[test]
fn a_bucket_is_restored_completely() {
    let dir = unpack("6b8b3d1-tiered.tar.gz");
    let broker = check_from_bucket(dir.path(), check_restored);
    check_deliveries(&broker);
    check_undelete(dir.path(), broker.addresses[0]);
}
