//! Large commits go through the page cache if consumers will read them from their WAL file.

use std::{path::Path, sync::Arc, time::Duration};

use ottla_records::{LogId, Offset};
use ottla_storage::{BLOCK, Log, ReadRequest};
use ottla_storage_local::{KnownLogs, Options, Sorting};
use ottla_testing_internal::{Data, FailingDisk, Failure, Op, SimDisk};
use tokio::time::sleep;

use super::{ROOT, open};
use crate::harness::{Store, batch, simulated};

const LARGE: usize = 40_000;

/// The allowance covers three large commits.
fn options(sorting: Sorting) -> Options {
    Options { sorting, wal_file_bytes: 8 << 20, unread_cached_bytes: 140_000, ..Options::default() }
}

/// Waits until the flusher has decided whether to postpone logs.
async fn decision() {
    sleep(Duration::from_secs(1)).await;
}

/// Appends values of these lengths, and returns whether the commit of each went through the page cache.
async fn are_cached<const N: usize>(disk: &SimDisk, store: &mut Store, lens: [usize; N]) -> [bool; N] {
    let mut cached = [false; N];
    for (len, is_cached) in lens.into_iter().zip(&mut cached) {
        store.append(&store.log(1), batch(&"v".repeat(len), 1)).await.unwrap();
        let record = disk.record();
        let in_wal = record.iter().filter(|(_, path)| path.extension().is_some_and(|it| it == "wal"));
        let commits = in_wal.filter_map(|(op, _)| match op {
            Op::Write { at, data: Data::Bytes(_), durable, .. } => (*at >= BLOCK as u64).then_some(!durable),
            _ => None,
        });
        *is_cached = commits.last().unwrap();
    }
    cached
}

#[test]
fn large_commits_of_postponed_logs_are_cached_until_too_many_are_unread() {
    simulated(async || {
        let disk = SimDisk::recording(Path::new(ROOT));
        let mut store = open(&disk, 1, &options(Sorting::WhenNeeded));
        decision().await;
        let cached = are_cached(&disk, &mut store, [LARGE, 100, LARGE, LARGE, LARGE, LARGE]).await;
        assert_eq!(cached, [true, false, true, true, false, false]);
        let read = store.log(1).read(ReadRequest::new(Offset(2), 2 * LARGE + 1000)).await.unwrap();
        assert!(read.bytes() > 2 * LARGE);
        assert_eq!(are_cached(&disk, &mut store, [LARGE, LARGE]).await, [true, false]);
        assert_eq!(store.read_all(&store.log(1)).await.len(), 8);
        store.close();
    });
}

#[test]
fn a_flood_is_cached_again_only_for_a_consumer_that_has_fallen_behind() {
    simulated(async || {
        let disk = SimDisk::recording(Path::new(ROOT));
        let mut store = open(&disk, 1, &Options { arena_bytes: 8 << 20, ..options(Sorting::WhenNeeded) });
        decision().await;
        for _ in 0..150 {
            store.append(&store.log(1), batch(&"v".repeat(LARGE), 1)).await.unwrap();
        }
        decision().await;
        for (offset, is_cached) in [(148, false), (0, true)] {
            let read = store.log(1).read(ReadRequest::new(Offset(offset), 2 * LARGE + 1000)).await.unwrap();
            assert!(read.bytes() > 2 * LARGE);
            assert_eq!(are_cached(&disk, &mut store, [LARGE]).await, [is_cached], "after a read at {offset}");
        }
        store.close();
    });
}

#[test]
fn commits_that_the_flusher_copies_at_once_are_not_cached() {
    simulated(async || {
        let disk = SimDisk::recording(Path::new(ROOT));
        let mut store = open(&disk, 1, &options(Sorting::ByLoad));
        decision().await;
        assert_eq!(are_cached(&disk, &mut store, [LARGE, 100]).await, [false, false]);
        store.close();
    });
}

#[test]
fn a_cached_commit_whose_sync_fails_is_refused_and_stops_the_store() {
    simulated(async || {
        let disk = Arc::new(SimDisk::recording(Path::new(ROOT)));
        let failing = FailingDisk::new(disk, Failure::UnsyncedAsFull, u64::MAX);
        let known = KnownLogs { live: [LogId(1)].into(), ..KnownLogs::default() };
        let options = options(Sorting::WhenNeeded);
        let mut store = Store::on(Arc::new(failing.clone()), Path::new(ROOT), &known, &options).unwrap();
        let log = store.log(1);
        store.append(&log, batch("v", 1)).await.unwrap();
        decision().await;
        failing.fail_from_now();
        store.append(&log, batch(&"v".repeat(LARGE), 1)).await.unwrap_err();
        decision().await;
        assert_eq!(log.bounds().high_watermark, Offset(1));
        assert!(store.faults.lock().unwrap()[0].contains("write-ahead log"));
    });
}
