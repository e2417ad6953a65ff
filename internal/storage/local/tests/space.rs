//! Tests requests that need much memory or disk space.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_records::LogId;
use ottla_storage::{Access, AppendError, Appender, Disk, FileKind, LogSettings};
use ottla_storage_local::{KnownLogs, LocalLog, Options};
use ottla_testing_internal::{SimDisk, time_limit};
use tokio::time::Instant;

use crate::harness::{Store, batch};

/// A request that waits for memory must wake the flusher, which otherwise checks only every 500 ms. Meanwhile
/// all other producers would wait too.
#[tokio::test]
async fn a_request_that_waits_for_space_wakes_the_flusher() {
    let root = Path::new("/data");
    let options = Options { arena_bytes: 16 << 20, ..Options::default() };
    let disk = Arc::new(SimDisk::recording(root));
    let mut store = Store::on(disk, root, &KnownLogs::default(), &options).unwrap();
    let log = store.store.open_log(LogId(1), LogSettings::default());
    // Too little to wake the flusher, but more than one block.
    let unflushed = batch(&"v".repeat(1200 << 10), 1);
    let mut shortest = Duration::MAX;
    for _ in 0..5 {
        store.append(&log, unflushed.clone()).await.unwrap();
        let begun = Instant::now();
        store.appender.ready(15 << 20).await;
        shortest = shortest.min(begun.elapsed());
    }
    assert!(
        shortest < time_limit(Duration::from_millis(250)),
        "each request waited for {shortest:?} or longer"
    );
    store.close();
}

/// A batch that does not fit must not fill the free space with zeros before it is refused. Otherwise no other
/// write finds space meanwhile.
#[tokio::test]
async fn a_batch_that_does_not_fit_on_the_disk_is_refused_alone() {
    let root = Path::new("/data");
    let options = Options { arena_bytes: 16 << 20, wal_file_bytes: 64 << 10, ..Options::default() };
    let disk = SimDisk::recording(root);
    let mut store = Store::on(Arc::new(disk.clone()), root, &KnownLogs::default(), &options).unwrap();
    let log = store.store.open_log(LogId(1), LogSettings::default());
    let large = batch(&"v".repeat(1 << 20), 1);
    disk.report_free(1 << 20);
    assert_eq!(store.append(&log, large.clone()).await, Err(AppendError::DiskFull));
    store.append(&log, batch("small", 1)).await.unwrap();
    disk.report_free(2 << 20);
    store.append(&log, large).await.unwrap();
    store.close();
}

/// The log does not know the producer yet, so it would accept any sequence.
#[tokio::test]
async fn no_batch_overtakes_one_that_found_the_disk_full() {
    let root = Path::new("/data");
    let options = Options { arena_bytes: 16 << 20, wal_file_bytes: 64 << 10, ..Options::default() };
    let disk = SimDisk::recording(root);
    let mut store = Store::on(Arc::new(disk.clone()), root, &KnownLogs::default(), &options).unwrap();
    let log = store.store.open_log(LogId(1), LogSettings::default());
    let [large, small] =
        [(0, 1 << 20), (1, 1)].map(|(sequence, len)| crate::producers::batch(7, sequence, &vec![0; len]));
    disk.report_free(1 << 20);
    for batch in [&large, &small] {
        assert_eq!(store.append(&log, batch.clone()).await, Err(AppendError::DiskFull));
    }
    disk.report_free(2 << 20);
    for (offset, batch) in (0..).zip([large, small]) {
        assert_eq!(store.append(&log, batch).await.unwrap().base_offset.0, offset);
    }
    store.close();
}

/// Each large batch gets a file of its own. These files must not accumulate.
#[tokio::test]
async fn large_batches_keep_the_write_ahead_log_within_its_limit() {
    let root = Path::new("/data");
    let wal_max = 256 << 10;
    let large = 100 << 10;
    let options = Options {
        arena_bytes: 16 << 20,
        wal_file_bytes: 32 << 10,
        wal_max: Some(wal_max),
        checkpoint_interval: Duration::from_secs(3600),
        ..Options::default()
    };
    let disk = SimDisk::recording(root);
    let mut store = Store::on(Arc::new(disk.clone()), root, &KnownLogs::default(), &options).unwrap();
    let log = store.store.open_log(LogId(1), LogSettings::default());
    let wal = root.join("wal");
    for i in 0..20 {
        let value = "v".repeat(if i % 3 == 0 { 10 } else { large });
        store.append(&log, batch(&value, 1)).await.unwrap();
        let names = disk.list(&wal).unwrap();
        let bytes: u64 = names.iter().filter_map(|name| disk.file_len(&wal.join(name)).ok()).sum();
        assert!(bytes <= wal_max, "{bytes} bytes after batch {i}");
    }
    // A batch larger than the whole ring is accepted too, and so are small ones after it.
    let largest = batch(&"v".repeat(1 << 20), 1);
    store.append(&log, largest.clone()).await.unwrap();
    append_soon(&mut store, &log, "small").await;

    // A start must also work if the only WAL file is such a large one. Each large batch removes the ordinary
    // files that are free at that time.
    for _ in 0..100 {
        store.append(&log, largest.clone()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
        if disk.list(&wal).unwrap().len() == 1 {
            break;
        }
    }
    assert_eq!(disk.list(&wal).unwrap().len(), 1);
    store.close();
    let known = KnownLogs { live: [LogId(1)].into(), ..KnownLogs::default() };
    let mut store = Store::on(Arc::new(disk.clone()), root, &known, &options).unwrap();
    let log = store.store.open_log(LogId(1), LogSettings::default());
    append_soon(&mut store, &log, "after the restart").await;
    store.close();
}

/// A start must not need another WAL file. A full disk has no space for one, and without a durable log start,
/// retention frees nothing.
#[tokio::test]
async fn a_start_continues_in_the_last_wal_file() {
    let root = Path::new("/data");
    let options = Options { arena_bytes: 16 << 20, wal_file_bytes: 64 << 10, ..Options::default() };
    let known = KnownLogs { live: [LogId(1)].into(), ..KnownLogs::default() };
    let disk = SimDisk::recording(root);
    for run in 0..4 {
        let mut store = Store::on(Arc::new(disk.clone()), root, &known, &options).unwrap();
        let log = store.store.open_log(LogId(1), LogSettings::default());
        store.append(&log, batch(&format!("run {run}"), 1)).await.unwrap();
        let values: Vec<String> = store.read_all(&log).await.into_iter().map(|(_, value, _)| value).collect();
        assert_eq!(values, (0..=run).map(|run| format!("run {run}")).collect::<Vec<_>>());
        store.close();
    }
    let wal = root.join("wal");
    let is_used = |name: &PathBuf| {
        let file = disk.open(&wal.join(name), Access::Read, FileKind::Cached).unwrap();
        let mut header = [0; 64];
        file.read_at(&mut header, 0).unwrap();
        header != [0; 64]
    };
    assert_eq!(disk.list(&wal).unwrap().iter().filter(|name| is_used(name)).count(), 1);
}

/// Appends a small batch, which needs an ordinary WAL file.
async fn append_soon(store: &mut Store, log: &Arc<LocalLog>, value: &str) {
    let appended = tokio::time::timeout(Duration::from_secs(30), store.append(log, batch(value, 1))).await;
    appended.expect("no file of the write-ahead log became free").unwrap();
}
