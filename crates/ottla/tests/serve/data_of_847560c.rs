//! A new broker can use the data of commit 847560c (version 0.5.0), which `released/make.py` wrote.
//!
//! The archives have the names and the contents that `data_of_4f40bbb` lists, and more:
//!
//! | archive | contents |
//! |---|---|
//! | all but the spool | the paused queue `emails`. Jobs 0 to 3 have failed, and the dead letters of 0 and 2 are discarded. Job 4 waits |
//! | `847560c` | `timed` has three segments of 10 records. `segment.times` has entries for the two closed ones |
//! | `847560c-tiered` | a bucket of version 2. Its last broker announced itself after a kill and stored no base, so stage 2 needs a link. The bucket lists the topic `deleted`, in which the group `archive` had an offset |

use std::{fs, net::SocketAddr, path::Path};

use ottla_testing_internal::Signal;

use super::{
    data_of_3d8350f::{FIRST_TIME, ask, named, offsets, read, run, start, unpack},
    data_of_4f40bbb::{self, bucket, check, check_from_bucket, check_with_bucket},
    data_of_445ca8d::restore_backup,
};

const MORE_TOPICS: &[&str] = &["dlq.emails", "emails", "timed"];

/// Checks the contents that reading does not change.
pub fn check_stored(broker: SocketAddr) {
    check_stored_beside(broker, &[]);
}

pub fn check_restored(broker: SocketAddr) {
    check_restored_beside(broker, &[]);
}

/// The same as [`check_stored`], but it ignores `more_topics`.
pub fn check_stored_beside(broker: SocketAddr, more_topics: &[&str]) {
    data_of_4f40bbb::check_stored(broker, &[MORE_TOPICS, more_topics].concat());
    check_paused_queue(broker);
}

pub fn check_restored_beside(broker: SocketAddr, more_topics: &[&str]) {
    data_of_4f40bbb::check_restored(broker, &[MORE_TOPICS, more_topics].concat());
    check_paused_queue(broker);
}

fn check_paused_queue(broker: SocketAddr) {
    assert_eq!(ask(broker, "queue list")[0], "emails paused 0 1 0 2");
    let without_time = |line: &String| {
        let (letter, rest) = line.split_once(' ').unwrap();
        format!("{letter} {}", rest.split_once(' ').unwrap().1)
    };
    assert_eq!(
        Vec::from_iter(ask(broker, "queue dead-letters emails").iter().map(without_time)),
        ["0:1 emails:0:1 1 exit code 1 email 1 -", "0:3 emails:0:3 1 exit code 1 email 3 -"]
    );
}

/// Ends the pause, and takes the waiting job and the jobs of the open dead letters.
pub fn check_resumed_queue(broker: SocketAddr) {
    ask(broker, "queue retry emails");
    ask(broker, "queue resume emails");
    let jobs = ["email 4", "email 1", "email 3"];
    assert_eq!(ask(broker, "consume emails --from 4 --until end"), jobs);
    assert_eq!(ask(broker, "consume emails --share emails -n 3 --idle 60s"), jobs);
}

pub fn check_searches_by_time(broker: SocketAddr) {
    for offset in [25, 10, 9] {
        let from = FIRST_TIME + offset;
        assert_eq!(read(broker, &format!("timed --from @{from} --until end")), named("timed", offset..30));
    }
}

pub fn check_undelete(dir: &Path, broker: SocketAddr) {
    let listed = ask(broker, &format!("storage undelete {}", bucket(dir)));
    assert!(listed.iter().any(|it| it.starts_with("deleted ")), "{listed:?}");
    ask(broker, &format!("storage undelete {} deleted", bucket(dir)));
    assert_eq!(read(broker, "deleted --until end"), named("deleted", [0]));
    assert_eq!(ask(broker, "config get -t deleted")[1], "retention.ms -1 topic");
    assert_eq!(offsets(broker, "archive"), ["deleted 0 1 1 0 -"]);
}

#[test]
fn a_data_directory_opens_completely() {
    let dir = unpack("847560c.tar.gz");
    let report = run(&format!("storage check {}/ottla-data", dir.path().display())).concat();
    assert!(report.contains("77 unsorted batches, and 7 entries of the write-ahead log"), "{report}");
    check_resumed_queue(check(dir.path(), &[], &check_stored).addresses[0]);
}

/// A search that cannot use an entry appends a new one. Entries match only because `tar` restores the segments' modification times.
#[test]
fn a_search_by_time_uses_the_cached_times() {
    let dir = unpack("847560c.tar.gz");
    let entries_of_timed = || {
        let file = fs::read(dir.path().join("ottla-data/segment.times")).unwrap();
        let number = |entry: &[u8], at: usize| i64::from_le_bytes(entry[at..at + 8].try_into().unwrap());
        let offsets = file.chunks(64).map(|entry| number(entry, 12)..number(entry, 20));
        Vec::from_iter(offsets.filter(|it| [0..10, 10..20].contains(it)))
    };
    assert_eq!(entries_of_timed(), [0..10, 10..20]);
    let broker = start(dir.path());
    check_searches_by_time(broker.addresses[0]);
    broker.stop(Signal::TERM);
    assert_eq!(entries_of_timed(), [0..10, 10..20]);
}

#[test]
fn a_backup_is_restored_completely() {
    let dir = restore_backup("847560c.tar.gz");
    let broker = check(dir.path(), &[], &check_restored);
    check_searches_by_time(broker.addresses[0]);
    check_resumed_queue(broker.addresses[0]);
}

#[test]
fn a_data_directory_continues_its_bucket_and_gets_a_deleted_topic_back() {
    let dir = unpack("847560c-tiered.tar.gz");
    let broker = check_with_bucket(dir.path(), check_stored);
    check_resumed_queue(broker.addresses[0]);
    check_undelete(dir.path(), broker.addresses[0]);
}

#[test]
fn a_bucket_is_restored_completely_across_a_link() {
    let dir = unpack("847560c-tiered.tar.gz");
    let has = |key: &str| dir.path().join("bucket").join(key).exists();
    assert!(has("cuts/0000000000000005/0000000000000000-3-2") && !has("bases/fffffffffffffffa"));
    let broker = check_from_bucket(dir.path(), check_restored);
    check_resumed_queue(broker.addresses[0]);
    check_undelete(dir.path(), broker.addresses[0]);
}
