//! Tests that bytes are checked again after they have left the page cache.
#![cfg(target_os = "linux")]

use std::{
    fs::{self, File},
    num::NonZeroU64,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_conformance as conformance;
use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{Log, ManualClock, PartialRead, Read, ReadError, ReadPiece, ReadRequest, TimeQuery};
use ottla_storage_local::{KnownLogs, LocalLog, Options, RealDisk};
use ottla_testing_internal::{PATIENCE, within};
use rustix::{
    fs::{Advice, fadvise},
    param::page_size,
};
use tempfile::TempDir;

use crate::harness::{Store, batch, reads_without_waiting};

const BATCHES: usize = 20;
/// The length of each batch. Each has one record.
const LEN: usize = 20_072;
/// The batch that gets damaged.
const HIT: usize = 3;
const IN_RECORD: usize = HIT * LEN + LEN / 2;

/// A log whose only segment was read and checked.
struct Hot {
    store: Store,
    log: Arc<LocalLog>,
    clock: Arc<ManualClock>,
    path: PathBuf,
    bytes: Vec<u8>,
    _dir: TempDir,
}

impl Hot {
    async fn new() -> Self {
        // The system's directory may be on a tmpfs, which evicts nothing.
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let known = KnownLogs { live: [LogId(1)].into(), ..KnownLogs::default() };
        let options = Options { run_bytes: 1, wal_file_bytes: 1 << 20, ..Options::default() };
        let disk = Arc::new(RealDisk::new(false));
        let clock = Arc::new(ManualClock::at(1_000_000));
        let open = || {
            Store::beside(disk.clone(), clock.clone(), dir.path(), &known, &options, Box::new(|_| {}))
                .unwrap()
        };
        let mut store = open();
        let path = dir.path().join("logs/1/00000000000000000000.log");
        for _ in 0..BATCHES {
            store.append(&store.log(1), batch(&"x".repeat(20_000), 1)).await.unwrap();
        }
        assert!(within(PATIENCE, async || store.log(1).memory().records == 0).await);
        store.close();
        // Without read-ahead, the kernel loads single pages, and can evict them one by one.
        let file = File::open(&path).unwrap();
        let mut bytes = vec![0; BATCHES * LEN];
        evict(&path, 0, 0);
        fadvise(&file, 0, None, Advice::Random).unwrap();
        file.read_exact_at(&mut bytes, 0).unwrap();
        let store = open();
        let hot = Self { log: store.log(1), store, clock, path, bytes, _dir: dir };
        assert!(conformance::bytes(&hot.read(0, BATCHES).await.unwrap()) == hot.bytes);
        hot
    }

    async fn read(&self, offset: usize, batches: usize) -> Result<Read, ReadError> {
        conformance::read(self.log.clone(), ReadRequest::new(Offset(offset as i64), batches * LEN)).await
    }

    fn flip(&self, at: usize) {
        let file = File::options().write(true).open(&self.path).unwrap();
        file.write_all_at(&[self.bytes[at] ^ 1], at as u64).unwrap();
    }

    /// Checks that only the damaged batch is refused, and that the store knows it.
    async fn assert_refused(self) {
        assert!(conformance::bytes(&self.read(0, BATCHES).await.unwrap()) == self.bytes[..HIT * LEN]);
        assert!(matches!(self.read(HIT, 1).await, Err(ReadError::Damaged { .. })));
        assert!(
            conformance::bytes(&self.read(HIT + 1, BATCHES).await.unwrap()) == self.bytes[(HIT + 1) * LEN..]
        );
        let known = Vec::from_iter(self.store.store.damage().damage.into_iter().map(|it| it.records));
        assert_eq!(known, [Some((LogId(1), Offset(HIT as i64)..Offset(HIT as i64 + 1)))]);
        self.store.close();
    }
}

/// A length of 0 stands for the rest of the file.
pub fn evict(path: &Path, at: usize, len: usize) {
    let file = File::open(path).unwrap();
    file.sync_data().unwrap();
    fadvise(&file, at as u64, NonZeroU64::new(len as u64), Advice::DontNeed).unwrap();
}

#[tokio::test]
async fn cached_ranges_need_no_reader_thread() {
    let hot = Hot::new().await;
    let can_tell = reads_without_waiting(&hot.path);
    for (batches, is_file) in [(1, false), (BATCHES, true)] {
        let read = hot.log.read_now(ReadRequest::new(Offset(0), batches * LEN)).unwrap();
        assert_eq!(read.map(|it| matches!(it.pieces[..], [ReadPiece::File(_)])), can_tell.then_some(is_file));
    }
    hot.store.close();
}

#[tokio::test]
async fn an_evicted_file_or_page_is_checked_whichever_reader_loads_it() {
    for (at, len) in [(0, 0), (IN_RECORD / page_size() * page_size(), page_size())] {
        for first in ["a long fetch", "a short fetch", "an earlier fetch", "a search", "a slow consumer"] {
            println!("{first}, {len} bytes evicted");
            let hot = Hot::new().await;
            let log = hot.log.clone();
            let origin = hot.read(0, BATCHES).await.unwrap().origin;
            hot.flip(IN_RECORD);
            evict(&hot.path, at, len);
            match first {
                "a short fetch" => drop(hot.read(HIT, 1).await.unwrap_err()),
                "an earlier fetch" => drop(hot.read(HIT - 1, 1).await.unwrap()),
                "a search" => {
                    log.find_by_time(TimeQuery::AtOrAfter(TimestampMs(2_000_000))).await.unwrap();
                }
                "a slow consumer" => drop(log.read_again(origin, IN_RECORD as u64, 1).await.unwrap_err()),
                _ => {}
            }
            hot.assert_refused().await;
        }
    }
}

#[tokio::test]
async fn pages_that_another_program_has_loaded_are_checked_after_a_minute() {
    let hot = Hot::new().await;
    hot.flip(IN_RECORD);
    evict(&hot.path, 0, 0);
    fs::read(&hot.path).unwrap();
    hot.clock.advance(Duration::from_secs(60));
    hot.assert_refused().await;
}

#[tokio::test]
async fn a_range_that_waits_for_its_consumer_is_sent_only_while_it_stays_cached() {
    for is_loaded_again in [false, true] {
        let hot = Hot::new().await;
        let read = hot.read(0, BATCHES).await.unwrap();
        // Portable I/O copies the range.
        let [ReadPiece::File(range)] = &read.pieces[..] else { return hot.store.close() };
        hot.clock.advance(Duration::from_secs(1));
        assert!(range.file.as_fd().is_some());
        hot.flip(IN_RECORD);
        evict(&hot.path, 0, 0);
        if is_loaded_again {
            hot.read(0, BATCHES).await.unwrap();
        }
        hot.clock.advance(Duration::from_secs(1));
        assert!(range.file.as_fd().is_none());
        hot.assert_refused().await;
    }
}

#[tokio::test]
async fn a_flipped_leader_epoch_is_corrected_in_every_read() {
    let hot = Hot::new().await;
    hot.flip(HIT * LEN + 14);
    evict(&hot.path, 0, 0);
    for _ in 0..2 {
        // The batches before the corrected one may come from the file, and end the first read.
        let first = hot.read(0, BATCHES).await.unwrap();
        let rest = hot.read(HIT, BATCHES).await.unwrap();
        let len = first.continues_at().map_or(BATCHES, |next| next.0 as usize) * LEN;
        assert!(conformance::bytes(&first) == hot.bytes[..len]);
        assert!(conformance::bytes(&rest) == hot.bytes[HIT * LEN..]);
        let again = hot.log.clone().read_again(rest.origin, 13, 50).await.unwrap();
        assert_eq!(again, hot.bytes[HIT * LEN + 13..][..50]);
    }
    hot.store.close();
}
