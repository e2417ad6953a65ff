//! Tests the store on a real file system: everything acknowledged is there, also after a restart.

use std::{collections::HashSet, path::Path, sync::Arc, time::Duration};

use ottla_records::{LogId, Offset};
use ottla_storage::{AppendError, Log, LogSettings, ReadError, ReadRequest};
use ottla_storage_local::{KnownLogs, Options};
use ottla_testing_internal::{PATIENCE, SimDisk, within};

use crate::harness::{self, Store, batch};

fn all(offset: i64) -> ReadRequest {
    ReadRequest::new(Offset(offset), 100 << 20)
}

#[tokio::test]
async fn what_is_appended_is_read_again() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), &[1]);
    let log = store.log(1);
    assert_eq!(store.append(&log, batch("a", 3)).await.unwrap().base_offset, Offset(0));
    assert_eq!(store.append(&log, batch("b", 2)).await.unwrap().base_offset, Offset(3));
    assert_eq!(log.bounds().high_watermark, Offset(5));
    assert_eq!(store.read_all(&log).await, [(0, "a", 3), (3, "b", 2)].map(harness::expected));
    store.close();
}

#[tokio::test]
async fn a_restart_keeps_everything() {
    let dir = tempfile::tempdir().unwrap();
    let mut written = Vec::new();
    for incarnation in 0..4 {
        let mut store = Store::open(dir.path(), &[1, 2]);
        for id in [1, 2] {
            let log = store.log(id);
            assert_eq!(log.bounds().high_watermark, Offset(incarnation * 20));
            assert_eq!(store.read_all(&log).await, written, "log {id} in life {incarnation}");
        }
        for i in 0..10 {
            for id in [1, 2] {
                let log = store.log(id);
                store.append(&log, batch(&format!("{incarnation}-{i}"), 2)).await.unwrap();
            }
            written.push((incarnation * 20 + i * 2, format!("{incarnation}-{i}"), 2));
        }
        store.close();
    }
}

/// If the caller does not list a log at the start, the log must not be opened as an empty one, because that
/// overwrites its segments. The checkpoint must still list it.
#[tokio::test]
async fn a_log_that_the_start_was_not_told_of_stays_as_it_is() {
    let root = Path::new("/data");
    let disk = SimDisk::recording(Path::new("/data"));
    let options = Options {
        arena_bytes: 16 << 20,
        wal_file_bytes: 64 << 10,
        run_bytes: 16 << 10,
        wal_max: Some(512 << 10),
        checkpoint_interval: Duration::ZERO,
        ..Options::default()
    };
    let open = |live: &[u64]| {
        let known = KnownLogs {
            live: live.iter().map(|id| LogId(*id)).collect(),
            deleting: HashSet::new(),
            next: None,
        };
        Store::on(Arc::new(disk.clone()), root, &known, &options).unwrap()
    };
    let value = "v".repeat(9000);
    let mut store = open(&[1, 2]);
    for id in [1, 2] {
        let log = store.log(id);
        // More than the write-ahead log holds, so that at the end it contains only the second log.
        for _ in 0..100 {
            store.append(&log, batch(&value, 1)).await.unwrap();
        }
    }
    store.close();

    let mut store = open(&[2]);
    let other = store.log(2);
    for _ in 0..100 {
        store.append(&other, batch(&value, 1)).await.unwrap();
    }
    let log = store.log(1);
    assert_eq!(store.append(&log, batch("new", 1)).await, Err(AppendError::Deleted));
    let fault = store.try_close().unwrap_err();
    assert!(fault.contains("log 1 has records"), "{fault}");

    let store = open(&[1, 2]);
    assert_eq!(store.read_all(&store.log(1)).await.len(), 100);
    store.close();
}

#[tokio::test]
async fn much_data_goes_round_the_ring() {
    let dir = tempfile::tempdir().unwrap();
    let big = "x".repeat(200_000);
    let mut written = 0;
    for incarnation in 0..2 {
        let mut store = Store::open(dir.path(), &[1, 2, 3]);
        let settings = LogSettings { segment_bytes: 4 << 20, ..LogSettings::default() };
        for i in 0..300_i64 {
            let log = store.log((i % 3).cast_unsigned() + 1);
            log.set_settings(settings.clone());
            store.append(&log, batch(&format!("{i:05}{big}"), 1)).await.unwrap();
            written += 1;
        }
        for id in 1..=3 {
            let log = store.log(id);
            assert_eq!(log.bounds().high_watermark, Offset(written / 3));
            let read = store.read_all(&log).await;
            assert_eq!(read.len(), usize::try_from(written / 3).unwrap(), "incarnation {incarnation}");
        }
        store.close();
    }
    let wal: u64 = std::fs::read_dir(dir.path().join("wal"))
        .unwrap()
        .map(|f| f.unwrap().metadata().unwrap().len())
        .sum();
    assert!(wal <= 64 << 20, "the ring grew to {wal} bytes");
    let segments = std::fs::read_dir(dir.path().join("logs/1")).unwrap().count();
    assert!(segments >= 3 * 4, "{segments} files");
}

#[tokio::test]
async fn a_record_larger_than_a_wal_file_passes() {
    let dir = tempfile::tempdir().unwrap();
    let huge = "y".repeat(20 << 20);
    let mut store = Store::open(dir.path(), &[1]);
    let log = store.log(1);
    store.append(&log, batch(&huge, 1)).await.unwrap();
    store.append(&log, batch("small", 1)).await.unwrap();
    store.close();
    let store = Store::open(dir.path(), &[1]);
    let log = store.log(1);
    assert_eq!(store.read_all(&log).await, [(0, huge, 1), (1, "small".into(), 1)]);
    store.close();
}

#[tokio::test]
async fn reads_outside_are_refused_and_bounds_kept() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), &[1]);
    let log = store.log(1);
    store.append(&log, batch("a", 3)).await.unwrap();
    assert!(matches!(log.read_now(all(4)), Err(ReadError::OutOfRange { .. })));
    assert!(log.read_now(all(3)).unwrap().unwrap().pieces.is_empty());
    let small = ReadRequest { at_least_one: false, ..ReadRequest::new(Offset(0), 10) };
    assert!(log.read_now(small).unwrap().unwrap().pieces.is_empty());
    let small = ReadRequest { at_least_one: true, ..small };
    assert!(log.read_now(small).unwrap().unwrap().bytes() > 10);
    store.close();
}

#[tokio::test]
async fn a_deleted_log_takes_nothing_and_its_files_go() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), &[1]);
    let log = store.log(1);
    let big = "x".repeat(300_000);
    for _ in 0..10 {
        store.append(&log, batch(&big, 1)).await.unwrap();
    }
    assert!(within(PATIENCE, async || dir.path().join("logs/1").exists()).await);
    store.delete(&log).await;
    assert_eq!(store.append(&log, batch("a", 1)).await, Err(AppendError::Deleted));
    assert!(matches!(log.read_now(all(0)), Err(ReadError::Deleted)));
    // The directory is first renamed and then emptied.
    assert!(
        within(PATIENCE, async || std::fs::read_dir(dir.path().join("logs")).unwrap().count() == 0).await
    );
    store.close();
}

#[tokio::test]
async fn old_segments_go_and_the_log_start_moves() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), &[1]);
    let log = store.log(1);
    let settings =
        LogSettings { segment_bytes: 1 << 20, retention_bytes: Some(3 << 20), ..LogSettings::default() };
    log.set_settings(settings);
    let big = "x".repeat(100_000);
    for _ in 0..200 {
        store.append(&log, batch(&big, 1)).await.unwrap();
    }
    assert!(within(PATIENCE, async || log.bounds().log_start >= Offset(100)).await);
    let log_start = log.bounds().log_start;
    assert!(matches!(log.read_now(all(0)), Err(ReadError::OutOfRange { .. })));
    store.close();
    let store = Store::open(dir.path(), &[1]);
    let log = store.log(1);
    assert!(log.bounds().log_start >= log_start);
    assert_eq!(log.bounds().high_watermark, Offset(200));
    store.close();
}

#[tokio::test]
async fn a_segment_ends_with_a_whole_batch_once_nothing_follows() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), &[1]);
    let log = store.log(1);
    // Runs that fill whole blocks end within a batch.
    let big = "x".repeat(100_001);
    for _ in 0..50 {
        store.append(&log, batch(&big, 1)).await.unwrap();
    }
    let whole = batch(&big, 1).len() as u64;
    let file = dir.path().join("logs/1/00000000000000000000.log");
    let len = || std::fs::metadata(&file).map_or(0, |file| file.len());
    assert!(within(PATIENCE, async || len() > 0 && len().is_multiple_of(whole)).await);
    assert_eq!(store.read_all(&log).await.len(), 50);
    store.close();
}

/// Removed files below `dir` that are still open, and so still occupy disk space.
fn open_without_name(dir: &std::path::Path) -> Vec<std::path::PathBuf> {
    let open = std::fs::read_dir("/proc/self/fd").unwrap();
    let names = open.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    names.filter(|name| name.starts_with(dir) && name.to_string_lossy().ends_with("(deleted)")).collect()
}

/// The flusher must not keep removed files open, because they occupy disk space.
#[tokio::test]
async fn the_space_of_removed_files_is_given_back() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path(), &[1, 2]);
    let retained = store.log(1);
    let deleted = store.log(2);
    let settings = LogSettings { segment_bytes: 1 << 20, ..LogSettings::default() };
    retained.set_settings(settings.clone());
    let big = "x".repeat(100_000);
    for _ in 0..2 {
        for _ in 0..25 {
            store.append(&retained, batch(&big, 1)).await.unwrap();
            store.append(&deleted, batch(&big, 1)).await.unwrap();
        }
        // The segments of logs that are read are written through the page cache.
        assert!(within(PATIENCE, async || dir.path().join("logs/2").exists()).await);
        store.read_all(&retained).await;
        store.read_all(&deleted).await;
    }
    store.delete(&deleted).await;
    retained.set_settings(LogSettings { retention_bytes: Some(1), ..settings });
    assert!(within(PATIENCE, async || retained.bounds().log_start > Offset(0)).await);
    assert!(within(PATIENCE, async || !dir.path().join("logs/1/00000000000000000000.log").exists()).await);
    assert!(
        within(PATIENCE, async || std::fs::read_dir(dir.path().join("logs")).unwrap().count() == 1).await
    );
    for _ in 0..3000 {
        if open_without_name(dir.path()).is_empty() {
            return store.close();
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    panic!("still open: {:?}", open_without_name(dir.path()));
}
