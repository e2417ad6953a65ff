//! Retention: by age, by size, and after DeleteRecords.

use std::{collections::HashSet, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_records::{BatchBuilder, BatchMut, LogId, NewRecord, Offset, TimestampMs};
use ottla_storage::{Disk, Log, LogSettings, ManualClock};
use ottla_storage_local::{KnownLogs, LocalLog, Options};
use ottla_testing_internal::{FailingDisk, Failure, PATIENCE, SimDisk, within};

use crate::harness::Store;

const ROOT: &str = "/data";
/// The wall-clock time at the beginning.
const NOW: i64 = 1_700_000_000_000;
const HOUR_MS: i64 = 3_600_000;
const HOUR: Duration = Duration::from_secs(3600);

struct TimedStore {
    disk: SimDisk,
    /// Makes the disk full for segments.
    segments: FailingDisk,
    clock: Arc<ManualClock>,
    store: Store,
}

impl TimedStore {
    /// Opens a store with two logs.
    fn new() -> Self {
        Self::with_runs(1)
    }

    /// Batches stay in the write-ahead log until they have `run_bytes` together.
    fn with_runs(run_bytes: usize) -> Self {
        let disk = SimDisk::recording(Path::new(ROOT));
        let clock = Arc::new(ManualClock::at(NOW));
        let known = KnownLogs { live: [LogId(1), LogId(2)].into(), deleting: HashSet::new(), next: None };
        let options = Options {
            arena_bytes: 16 << 20,
            run_bytes,
            full_disk_pause: Duration::from_millis(10),
            retention_interval: Duration::from_secs(60),
            ..Options::default()
        };
        let gone = Box::new(|_| {});
        let segments = FailingDisk::new(Arc::new(disk.clone()), Failure::Full(u64::MAX), u64::MAX)
            .only_below(&Path::new(ROOT).join("logs"));
        let shared = Arc::new(segments.clone());
        let store = Store::beside(shared, clock.clone(), Path::new(ROOT), &known, &options, gone).unwrap();
        Self { disk, segments, clock, store }
    }

    fn log(&self, id: u64, age: Option<Duration>) -> Arc<LocalLog> {
        let settings = LogSettings { segment_bytes: 10_000, retention_age: age, ..LogSettings::default() };
        self.store.store.open_log(LogId(id), settings)
    }

    /// Appends ten batches of about 5 kB with this timestamp, and waits until they are in segments.
    async fn fill(&mut self, log: &Arc<LocalLog>, time: i64) {
        let before = self.log_bytes(log);
        for _ in 0..10 {
            self.store.append(log, batch(time)).await.unwrap();
        }
        assert!(within(PATIENCE, async || self.log_bytes(log) >= before + 50_000).await);
    }

    /// The length of a log's segments in bytes.
    fn log_bytes(&self, log: &Arc<LocalLog>) -> u64 {
        let dir = Path::new(ROOT).join("logs").join(log.id().0.to_string());
        let names = self.disk.list(&dir).unwrap_or_default();
        let logs = names.iter().filter(|name| name.extension().is_some_and(|extension| extension == "log"));
        logs.map(|name| self.disk.file_len(&dir.join(name)).unwrap_or(0)).sum()
    }
}

fn batch(time: i64) -> Bytes {
    let mut builder = BatchBuilder::new();
    let value = Some(&[b'v'; 5000][..]);
    builder.push(&NewRecord { timestamp: TimestampMs(time), value, ..NewRecord::default() }).unwrap();
    builder.build().unwrap()
}

/// Even the active segment goes if nothing in the log is recent. Otherwise a quiet topic keeps its last records
/// for ever.
#[tokio::test]
async fn a_quiet_log_loses_all_its_records_when_they_are_old() {
    let mut timed = TimedStore::new();
    let old = timed.log(1, Some(HOUR));
    let kept = timed.log(2, None);
    timed.fill(&old, NOW - HOUR_MS / 2).await;
    timed.fill(&kept, 0).await;
    timed.clock.advance(HOUR / 4);
    timed.store.append(&kept, batch(0)).await.unwrap();
    assert_eq!(old.bounds().log_start, Offset(0));
    timed.clock.advance(HOUR / 2);
    assert!(
        within(PATIENCE, async || old.bounds().log_start == Offset(10) && timed.log_bytes(&old) == 0).await
    );
    assert_eq!(kept.bounds().log_start, Offset(0));
    assert_eq!(timed.store.append(&old, batch(NOW)).await.unwrap().base_offset, Offset(10));
    timed.store.close();
}

#[tokio::test]
async fn records_without_timestamps_count_by_the_time_of_their_file() {
    let mut timed = TimedStore::new();
    let log = timed.log(1, Some(HOUR));
    timed.disk.report_modified(TimestampMs(NOW));
    timed.fill(&log, -1).await;
    let segments = log.clone().segments().await.unwrap();
    assert!(segments.iter().all(|(_, time)| *time == TimestampMs(NOW)), "{segments:?}");
    timed.clock.advance(HOUR - Duration::from_secs(1));
    timed.store.append(&log, batch(-1)).await.unwrap();
    assert_eq!(log.bounds().log_start, Offset(0));
    timed.clock.advance(Duration::from_secs(120));
    // The last record is newer than its file.
    assert!(within(PATIENCE, async || log.bounds().log_start > Offset(0)).await);
    timed.store.close();
}

/// DeleteRecords frees space at once, and deletes nothing else. The other records are old, but their time comes
/// with the next check.
#[tokio::test]
async fn deleted_records_free_their_space() {
    let mut timed = TimedStore::new();
    let log = timed.log(1, Some(HOUR));
    timed.fill(&log, NOW - 2 * HOUR_MS).await;
    for end in [5, 7] {
        let before = timed.log_bytes(&log);
        assert_eq!(timed.store.store.delete_records(&log, Offset(end)).await.unwrap(), Offset(end));
        assert!(within(PATIENCE, async || timed.log_bytes(&log) < before).await);
    }
    assert_eq!(timed.store.read_all(&log).await.len(), 3);
    timed.clock.advance(Duration::from_secs(61));
    assert!(within(PATIENCE, async || log.bounds().log_start == Offset(10)).await);
    timed.store.close();
}

#[tokio::test]
async fn a_log_that_keeps_no_bytes_loses_all_its_records() {
    let mut timed = TimedStore::new();
    let log = timed.log(1, None);
    timed.fill(&log, NOW).await;
    log.set_settings(LogSettings { retention_bytes: Some(0), ..LogSettings::default() });
    timed.clock.advance(Duration::from_secs(61));
    assert!(
        within(PATIENCE, async || log.bounds().log_start == Offset(10) && timed.log_bytes(&log) == 0).await
    );
    timed.store.close();
}

/// Retention must not need space to make space. The last record is in no segment yet.
#[tokio::test]
async fn old_records_are_deleted_from_a_full_disk() {
    let mut timed = TimedStore::new();
    let log = timed.log(1, Some(HOUR));
    timed.fill(&log, NOW - HOUR_MS / 2).await;
    timed.segments.fail_from_now();
    timed.store.append(&log, batch(NOW - HOUR_MS / 2)).await.unwrap();
    timed.clock.advance(HOUR);
    assert!(
        within(PATIENCE, async || log.bounds().log_start == Offset(11) && timed.log_bytes(&log) == 0).await
    );
    timed.segments.mend();
    timed.fill(&log, NOW + HOUR_MS).await;
    assert_eq!(timed.store.read_all(&log).await.len(), 10);
    timed.store.close();
}

/// The batches are too few for the flusher.
#[tokio::test]
async fn a_trickle_of_records_expires_with_or_without_timestamps() {
    for has_timestamps in [true, false] {
        let mut timed = TimedStore::with_runs(1 << 20);
        let settings =
            LogSettings { segment_age: HOUR / 2, retention_age: Some(2 * HOUR), ..LogSettings::default() };
        let log = timed.store.store.open_log(LogId(1), settings);
        timed.disk.report_modified(TimestampMs(NOW));
        for hour in 0..2 {
            timed
                .store
                .append(&log, batch(if has_timestamps { NOW + hour * HOUR_MS } else { -1 }))
                .await
                .unwrap();
            timed.clock.advance(HOUR * 3 / 4);
            if hour > 0 || !has_timestamps {
                assert!(within(PATIENCE, async || timed.log_bytes(&log) > 5000 * (hour as u64 + 1)).await);
            }
        }
        let bases = Vec::from_iter(log.clone().segments().await.unwrap().into_iter().map(|(base, _)| base.0));
        assert_eq!(bases, [0, 1], "timestamps: {has_timestamps}");
        timed.store.append(&log, batch(NOW + 2 * HOUR_MS)).await.unwrap();
        timed.clock.advance(HOUR);
        assert!(within(PATIENCE, async || log.bounds().log_start >= Offset(1)).await);
        assert!(log.bounds().log_start <= Offset(2));
        timed.store.close();
    }
}

/// Versions up to 0.2.0 stored such batches from sarama.
#[tokio::test]
async fn a_young_batch_without_a_greatest_timestamp_outlives_the_old_ones_of_its_segment() {
    let mut lacking = batch(NOW).to_vec();
    BatchMut::parse(&mut lacking).unwrap().set_max_timestamp(TimestampMs::NONE);
    for young in [lacking.into(), batch(-1)] {
        let mut timed = TimedStore::new();
        let settings =
            LogSettings { segment_bytes: 11_000, segment_age: Duration::MAX, ..LogSettings::default() };
        let log = timed.store.store.open_log(LogId(1), settings.clone());
        timed.disk.report_modified(TimestampMs(NOW));
        for batch in [batch(0), batch(0), batch(0), young, batch(0)] {
            timed.store.append(&log, batch).await.unwrap();
        }
        assert!(within(PATIENCE, async || timed.log_bytes(&log) > 25_000).await);
        log.set_settings(LogSettings { retention_age: Some(HOUR), ..settings });
        // The first check rewrites the segment, and the second judges the copy.
        for _ in 0..2 {
            timed.clock.advance(HOUR / 4);
            assert!(within(PATIENCE, async || log.bounds().log_start >= Offset(3)).await);
            // This waits for the end of the check.
            timed.store.store.erase_deleted().await.unwrap().unwrap();
            assert_eq!(log.bounds().log_start, Offset(3));
        }
        timed.clock.advance(HOUR);
        assert!(within(PATIENCE, async || log.bounds().log_start == Offset(5)).await);
        timed.store.close();
    }
}
