//! Tests which segments are written through the page cache, and that damage in them is never served.
#![cfg(target_os = "linux")]

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use ottla_conformance as conformance;
use ottla_records::{LogId, Offset};
use ottla_storage::{Access, Disk, FileKind, Log, ManualClock, Read, ReadError, ReadRequest};
use ottla_storage_files::disk::is_cached;
use ottla_storage_local::{KnownLogs, LocalLog, Options, RealDisk};
use ottla_testing_internal::{PATIENCE, within};
use tempfile::TempDir;

use crate::{
    eviction::evict,
    harness::{Store, batch},
};

/// The length of each batch. Each has one record.
const LEN: u64 = 200_072;
/// The allowance covers this many batches.
const ALLOWED: u64 = 5;

/// A log whose batches go into its segment one by one.
struct Written {
    store: Store,
    log: Arc<LocalLog>,
    clock: Arc<ManualClock>,
    path: PathBuf,
    _dir: TempDir,
}

impl Written {
    fn new(bypass_bytes: usize) -> Self {
        // The system's directory may be on a tmpfs, which evicts nothing.
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let known = KnownLogs { live: [LogId(1)].into(), ..KnownLogs::default() };
        let options = Options {
            run_bytes: 1,
            bypass_bytes: Some(bypass_bytes),
            unread_cached_bytes: (ALLOWED * LEN) as usize,
            ..Options::default()
        };
        let disk = Arc::new(RealDisk::probe(dir.path()).unwrap());
        let clock = Arc::new(ManualClock::at(1_000_000));
        let store =
            Store::beside(disk, clock.clone(), dir.path(), &known, &options, Box::new(|_| {})).unwrap();
        let path = dir.path().join("logs/1/00000000000000000000.log");
        Self { log: store.log(1), store, clock, path, _dir: dir }
    }

    /// Appends batches, and returns how many of them are in the page cache afterwards.
    async fn append(&mut self, batches: u64) -> u64 {
        let mut cached = 0;
        for _ in 0..batches {
            let appended = self.store.append(&self.log, batch(&"x".repeat(200_000), 1)).await.unwrap();
            assert!(within(PATIENCE, async || self.log.memory().records == 0).await);
            let file = RealDisk::new(false).open(&self.path, Access::Read, FileKind::Cached).unwrap();
            let middle = appended.base_offset.0 as u64 * LEN + LEN / 2;
            cached += u64::from(is_cached(file.as_ref(), middle..middle + 1));
        }
        cached
    }

    async fn read(&self, offset: u64, batches: u64) -> Result<Read, ReadError> {
        conformance::read(self.log.clone(), ReadRequest::new(Offset(offset as i64), (batches * LEN) as usize))
            .await
    }

    /// Returns the bytes before the change.
    fn flip(&self, at: u64) -> Vec<u8> {
        let bytes = fs::read(&self.path).unwrap();
        File::options()
            .write(true)
            .open(&self.path)
            .unwrap()
            .write_all_at(&[bytes[at as usize] ^ 1], at)
            .unwrap();
        bytes
    }

    /// Checks that batch 2 is refused, and that the others arrive.
    async fn assert_refused(self, bytes: &[u8]) {
        assert!(conformance::bytes(&self.read(0, 4).await.unwrap()) == bytes[..2 * LEN as usize]);
        assert!(matches!(self.read(2, 2).await, Err(ReadError::Damaged { offset: Offset(2), .. })));
        assert_eq!(self.read(3, 1).await.unwrap().bytes() as u64, LEN);
        self.store.close();
    }
}

/// Through the WAL, and past it.
const BYPASS_BYTES: [usize; 2] = [usize::MAX, 1];

#[tokio::test]
async fn writes_are_cached_until_too_many_are_unread() {
    for bypass_bytes in BYPASS_BYTES {
        let mut written = Written::new(bypass_bytes);
        let first = written.append(ALLOWED + 2).await;
        let file = RealDisk::new(false).open(&written.path, Access::Read, FileKind::Cached).unwrap();
        // Portable I/O cannot tell what is cached, and some file systems cache every write.
        let can_tell = is_cached(file.as_ref(), 0..1);
        let is_direct = RealDisk::probe(written.path.parent().unwrap()).unwrap().is_direct();
        let expected = |allowed, all| {
            if !can_tell {
                0
            } else if is_direct {
                allowed
            } else {
                all
            }
        };
        assert_eq!(first, expected(ALLOWED, ALLOWED + 2));
        written.read(0, 2).await.unwrap();
        assert_eq!(written.append(3).await, expected(2, 3), "a consumer has made room");
        written.clock.advance(Duration::from_secs(60));
        assert_eq!(written.append(ALLOWED + 1).await, expected(ALLOWED, ALLOWED + 1), "a minute has passed");
        written.store.close();
    }
}

#[tokio::test]
async fn a_bit_that_flips_after_a_cached_write_is_found_with_and_without_eviction() {
    for (bypass_bytes, is_evicted) in BYPASS_BYTES.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut written = Written::new(bypass_bytes);
        written.append(4).await;
        let bytes = written.flip(2 * LEN + LEN / 2);
        if is_evicted {
            evict(&written.path, 0, 0);
        }
        written.assert_refused(&bytes).await;
    }
}

/// Each range keeps its file open. A fetch for thousands of partitions would otherwise wait for ever for its next file.
#[tokio::test]
async fn responses_hold_an_eighth_of_the_open_files_and_get_copies_beyond_that() {
    let mut written = Written::new(usize::MAX);
    written.append(1).await;
    let mut reads = Vec::new();
    for _ in 0..200 {
        reads.push(written.read(0, 1).await.unwrap());
    }
    let has_range =
        |read: &ottla_storage::Read| matches!(read.pieces[..], [ottla_storage::ReadPiece::File(_)]);
    // Portable I/O sends no ranges.
    let sends_ranges = has_range(&reads[0]);
    assert_eq!(reads.iter().filter(|it| has_range(it)).count(), if sends_ranges { 128 } else { 0 });
    assert!(reads.iter().all(|it| conformance::bytes(it) == conformance::bytes(&reads[0])));
    reads.clear();
    assert_eq!(has_range(&written.read(0, 1).await.unwrap()), sends_ranges);
    written.store.close();
}

/// A fetch adds the newest records to such a read, and they would complete the damaged batch.
#[tokio::test]
async fn a_batch_whose_length_reaches_past_its_segment_is_not_returned() {
    let mut written = Written::new(usize::MAX);
    let small = batch("x", 1);
    for _ in 0..3 {
        written.store.append(&written.log, small.clone()).await.unwrap();
    }
    assert!(within(PATIENCE, async || written.log.memory().records == 0).await);
    // This adds 256 to the length of the last batch.
    let bytes = written.flip(2 * small.len() as u64 + 10);
    let read = written.read(0, 1).await.unwrap();
    assert!(conformance::bytes(&read) == bytes[..2 * small.len()] && read.more);
    assert!(matches!(written.read(2, 1).await, Err(ReadError::Damaged { offset: Offset(2), .. })));
    written.store.close();
}

/// The write loads the first part of that page from the disk, and the checked range looks cached again.
#[tokio::test]
async fn a_write_into_an_evicted_page_does_not_bring_back_its_check() {
    for bypass_bytes in BYPASS_BYTES {
        let mut written = Written::new(bypass_bytes);
        written.append(3).await;
        // Single pages can be evicted only if they were loaded one by one.
        evict(&written.path, 0, 0);
        let file = File::open(&written.path).unwrap();
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::Random).unwrap();
        file.read_exact_at(&mut vec![0; 3 * LEN as usize], 0).unwrap();
        assert_eq!(written.read(0, 3).await.unwrap().bytes() as u64, 3 * LEN);
        let bytes = written.flip(3 * LEN - 5);
        let page = rustix::param::page_size();
        evict(&written.path, 3 * LEN as usize / page * page, 0);
        written.append(1).await;
        written.assert_refused(&bytes).await;
    }
}
