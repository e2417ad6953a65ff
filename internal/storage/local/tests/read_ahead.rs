//! Tests read-ahead: when a segment is read in order, the next bytes are checked before they are requested.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::Offset;
use ottla_storage::{Log, LogSettings, ReadError, ReadPiece, ReadRequest};
use ottla_storage_local::LocalLog;
use ottla_testing_internal::{PATIENCE, within};

use crate::harness::{Store, batch, reads_without_waiting};

/// Creates a log with `batches` batches of a little more than `size` bytes in a segment, and restarts the
/// store.
async fn filled(dir: &Path, batches: usize, size: usize) -> (Store, Arc<LocalLog>) {
    let settings = LogSettings { segment_bytes: 64 << 20, ..LogSettings::default() };
    let mut store = Store::open(dir, &[1, 2]);
    let log = store.log(1);
    let other = store.log(2);
    log.set_settings(settings);
    for number in 0..batches {
        store.append(&log, batch(&format!("{number:05}{}", "x".repeat(size)), 1)).await.unwrap();
    }
    // Appends to the other log make the flusher move this one into a segment.
    let written = || fs::metadata(first_segment(dir)).map_or(0, |file| file.len());
    let mut others = 0;
    while written() < (size * batches) as u64 {
        store.append(&other, batch(&"y".repeat(500_000), 1)).await.unwrap();
        others += 1;
        assert!(others < 1000, "nothing was moved into segments");
    }
    store.close();
    let store = Store::open(dir, &[1, 2]);
    let log = store.log(1);
    (store, log)
}

fn first_segment(dir: &Path) -> PathBuf {
    dir.join("logs/1/00000000000000000000.log")
}

fn from(offset: i64, max_bytes: usize) -> ReadRequest {
    ReadRequest::new(Offset(offset), max_bytes)
}

/// Whether the read returns a file range at once, where the file system allows that.
fn is_there(dir: &Path, log: &Arc<LocalLog>, request: ReadRequest) -> bool {
    let read = log.read_now(request).unwrap();
    if !reads_without_waiting(&first_segment(dir)) {
        return read.is_none();
    }
    read.is_some_and(|read| matches!(read.pieces[..], [ReadPiece::File(_)]))
}

#[tokio::test]
async fn what_follows_a_read_is_there_before_it_is_asked_for() {
    let dir = tempfile::tempdir().unwrap();
    // The second size is larger than one step of read-ahead.
    for size in [100_000, 700_000] {
        let dir = dir.path().join(size.to_string());
        fs::create_dir(&dir).unwrap();
        let (store, log) = filled(&dir, 30, size).await;
        let two = 2 * size + 1000;
        assert!(log.read_now(from(0, two)).unwrap().is_none(), "nothing was read yet");
        assert!(log.clone().read(from(0, two)).await.unwrap().bytes() > size);
        // From here on, only read-ahead checks batches.
        for offset in (2..26).step_by(2) {
            assert!(within(PATIENCE, async || is_there(&dir, &log, from(offset, two))).await);
        }
        store.close();
    }
}

#[tokio::test]
async fn damage_ahead_is_told_to_who_reads_it() {
    let dir = tempfile::tempdir().unwrap();
    let (store, log) = filled(dir.path(), 10, 100_000).await;
    let mut bytes = fs::read(first_segment(dir.path())).unwrap();
    bytes[350_000] ^= 1;
    fs::write(first_segment(dir.path()), bytes).unwrap();
    log.clone().read(from(0, 100_000)).await.unwrap();
    assert!(within(PATIENCE, async || is_there(dir.path(), &log, from(1, 150_000))).await);
    let damaged = log.clone().read(from(3, 100_000)).await;
    assert!(matches!(damaged, Err(ReadError::Damaged { offset: Offset(3), .. })), "{damaged:?}");
    assert!(log.clone().read(from(4, 100_000)).await.unwrap().bytes() > 90_000);
    store.close();
}
