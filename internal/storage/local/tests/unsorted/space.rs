//! Retention, deletion and compaction free the space of unsorted records, under a load that never ends and on a full disk.

use std::{sync::Arc, time::Duration};

use ottla_conformance as conformance;
use ottla_records::{BatchBuilder, BatchHeader, LogId, NewRecord, Offset, TimestampMs};
use ottla_storage::{
    AppendError, Appender, CleanerPace, Clock, Compaction, CompactionScope, DeliveryReceiver, Log,
    LogSettings, Produced, SeededRandom, Stamp, Storage, SystemClock,
};
use ottla_storage_local::{Environment, LocalStorage, Options, Sorting};
use ottla_sweep::sample_or_full;
use tempfile::TempDir;
use tokio::time::sleep;

use super::bounded_disk::BoundedDisk;
use crate::{
    fixture,
    harness::{finish, simulated},
};

const MIB: u64 = 1 << 20;
const FILE_BYTES: u64 = 256 << 10;
/// Two rounds fill a file.
const BATCH_BYTES: u64 = 15_300;
/// Each has a topic of its own. One more log is quiet.
const BUSY_LOGS: usize = 8;
const QUIET: usize = BUSY_LOGS;
const ROUND: Duration = Duration::from_millis(10);
const SECOND: Duration = Duration::from_secs(1);

/// A store that behaves as if producers always saturated its disk.
struct BusyStore {
    dir: TempDir,
    disk: BoundedDisk,
    store: LocalStorage,
    appender: Box<dyn Appender>,
    deliveries: DeliveryReceiver,
    logs: Vec<Arc<dyn Log>>,
    /// Replaces the time in new batches.
    timestamp: Option<TimestampMs>,
}

fn options() -> Options {
    Options { wal_file_bytes: FILE_BYTES, ..super::options(Sorting::WhenNeeded) }
}

fn keeping_all() -> LogSettings {
    LogSettings { is_expendable: true, ..LogSettings::default() }
}

fn keeping_batches(count: u64) -> LogSettings {
    LogSettings { retention_bytes: Some(count * BATCH_BYTES), ..keeping_all() }
}

fn keeping_rounds(count: u32) -> LogSettings {
    LogSettings { retention_age: Some(count * ROUND), ..keeping_all() }
}

impl BusyStore {
    async fn new(disk_mib: u64, options: &Options) -> Self {
        let new = Self::open(tempfile::tempdir().unwrap(), BoundedDisk::new(disk_mib * MIB), options);
        for number in 0..=QUIET {
            new.store.topics().create(conformance::topic(number as u8 + 1, 1)).await.unwrap();
        }
        new
    }

    fn open(dir: TempDir, disk: BoundedDisk, options: &Options) -> Self {
        let environment = Environment {
            disk: Arc::new(disk.clone()),
            clock: Arc::new(SystemClock::new()),
            random: Arc::new(SeededRandom::new(1)),
            faults: Arc::new(|fault: &str| panic!("{fault}")),
        };
        let store = LocalStorage::open(environment, dir.path(), options).unwrap();
        let logs =
            Vec::from_iter((0..=QUIET).map(|number| store.open_log(LogId(number as u64 + 1), keeping_all())));
        logs.iter().for_each(|log| ottla_storage::deletion_notes(&**log).set_hold(Offset(i64::MAX)));
        let (appender, deliveries) = store.appender();
        Self { dir, disk, store, appender, deliveries, logs, timestamp: None }
    }

    async fn restart(self, options: &Options) -> Self {
        self.store.close().await.unwrap();
        Self::open(self.dir, self.disk, options)
    }

    /// Appends a record to each log that is not deleted.
    async fn round(&mut self) -> Result<(), AppendError> {
        sleep(ROUND).await;
        let timestamp = self.timestamp.unwrap_or(SystemClock::new().wall());
        let [busy, quiet] = [BATCH_BYTES as usize - 75, 1].map(|len| {
            let mut builder = BatchBuilder::new();
            let value = vec![b'v'; len];
            builder
                .push(&NewRecord { timestamp, key: Some(b"key"), value: Some(&value), headers: &[] })
                .unwrap();
            builder.build().unwrap()
        });
        self.appender.ready(self.logs.len() * busy.len()).await;
        let mut tickets = Vec::new();
        for (number, log) in self.logs.iter().enumerate().filter(|(_, log)| !log.is_deleted()) {
            let bytes = if number == QUIET { quiet.clone() } else { busy.clone() };
            let header = BatchHeader::parse(&bytes).unwrap();
            tickets.push(
                self.appender
                    .append(log.clone(), Produced { bytes, header, stamp: Stamp::Keep, order_view: None }),
            );
        }
        for ticket in tickets {
            finish(&mut self.deliveries, ticket).await?;
        }
        Ok(())
    }

    /// Returns the greatest length that the sealed files had meanwhile.
    async fn produce(&mut self, rounds: u64) -> u64 {
        let mut most = 0;
        for _ in 0..rounds {
            self.round().await.unwrap();
            most = most.max(self.sealed_bytes());
        }
        most
    }

    fn sealed_bytes(&self) -> u64 {
        self.store.sorting_metrics().unwrap().sealed_bytes
    }

    fn copied_bytes(&self) -> u64 {
        self.disk.usage.lock().written_to_segments
    }

    fn start(&self, log: usize) -> i64 {
        self.logs[log].bounds().log_start.0
    }

    fn set_busy_logs(&self, settings: &LogSettings) {
        self.logs[..BUSY_LOGS].iter().for_each(|log| log.set_settings(settings.clone()));
    }

    async fn delete_topic(&self, log: usize) {
        assert!(self.store.topics().mark_deleting(conformance::topic(log as u8 + 1, 1).id).await.unwrap());
        self.store.delete_log(&self.logs[log]).await.unwrap();
    }

    async fn offsets(&self, log: usize) -> Vec<i64> {
        let mut found = Vec::new();
        let mut next = self.start(log);
        while next < self.logs[log].bounds().high_watermark.0 {
            found.extend(fixture::read(&self.logs[log], next, 1 << 20).await.unwrap());
            next = found.last().unwrap() + 1;
        }
        found
    }

    /// Checks that a busy log has all records from its start on, and that the quiet one has lost none.
    async fn finish(self) {
        self.set_busy_logs(&keeping_all());
        sleep(SECOND).await;
        for (log, start) in [(QUIET - 1, self.start(QUIET - 1)), (QUIET, 0)] {
            assert_eq!(
                self.offsets(log).await,
                Vec::from_iter(start..self.logs[log].bounds().high_watermark.0)
            );
        }
        self.store.close().await.unwrap();
    }
}

#[test]
fn expired_records_are_hardly_copied_and_a_quiet_log_does_not_keep_their_files() {
    // A batch without timestamps is as old as the last write to its file.
    for (settings, timestamp) in [
        (keeping_batches(40), None),
        (keeping_rounds(40), None),
        (keeping_rounds(40), Some(TimestampMs::NONE)),
    ] {
        simulated(async || {
            let mut busy = BusyStore::new(1024, &options()).await;
            busy.timestamp = timestamp;
            // Until a log is postponed, each check of retention writes its batches without timestamps to a segment.
            let rounds_to_postpone = if timestamp.is_some() { 20 } else { 0 };
            busy.produce(rounds_to_postpone).await;
            busy.set_busy_logs(&settings);
            let most_sealed = busy.produce(200 - rounds_to_postpone).await;
            assert!((20 * FILE_BYTES..60 * FILE_BYTES).contains(&most_sealed), "{most_sealed}");
            assert!((150..=163).contains(&busy.start(0)), "{}", busy.start(0));
            assert!(
                busy.copied_bytes() < 200 * BUSY_LOGS as u64 * BATCH_BYTES / 20,
                "{}",
                busy.copied_bytes()
            );
            busy.finish().await;
        });
    }
}

#[test]
fn the_size_counts_across_a_segment_and_the_unsorted_records() {
    simulated(async || {
        let mut busy = BusyStore::new(1024, &Options { wal_max: Some(16 * MIB), ..options() }).await;
        busy.produce(20).await;
        let mut busy = busy.restart(&options()).await;
        busy.produce(40).await;
        // The segment has between 2 and 20 of the 60 batches.
        for (kept, start, segments) in [(59, 0, 1), (30, 30, 0)] {
            busy.set_busy_logs(&keeping_batches(kept));
            sleep(SECOND).await;
            assert_eq!(
                (busy.start(0), fixture::files_of(busy.dir.path(), LogId(1), "log").len()),
                (start, segments)
            );
        }
        let busy = busy.restart(&options()).await;
        assert_eq!((busy.start(0), busy.logs[0].size()), (30, 30 * BATCH_BYTES));
        busy.finish().await;
    });
}

#[test]
fn deleted_records_free_their_files_without_a_check_of_retention() {
    simulated(async || {
        let mut busy = BusyStore::new(1024, &Options { retention_interval: 300 * SECOND, ..options() }).await;
        busy.produce(60).await;
        sleep(SECOND).await;
        let before = busy.sealed_bytes();
        for log in &busy.logs {
            busy.store.delete_records(log, Offset(20)).await.unwrap();
        }
        sleep(SECOND).await;
        // Ten files go. The new log starts may cause the sealing of two others.
        assert!(busy.sealed_bytes() <= before - 8 * FILE_BYTES, "{before}, {}", busy.sealed_bytes());
        assert_eq!((busy.copied_bytes(), busy.offsets(0).await), (0, Vec::from_iter(20..60)));
        busy.store.close().await.unwrap();
    });
}

#[test]
fn an_unreadable_directory_deletes_nothing_and_is_reported() {
    simulated(async || {
        let mut busy = BusyStore::new(1024, &options()).await;
        busy.produce(40).await;
        busy.logs[0].set_settings(keeping_batches(20));
        for (is_unreadable, start) in [(true, 0), (false, 20)] {
            busy.disk.usage.lock().is_wal_unreadable = is_unreadable;
            sleep(SECOND).await;
            let is_reported = !busy.store.conditions().unwrap().cases("retention-fails").is_empty();
            assert_eq!((busy.start(0), is_reported), (start, is_unreadable));
        }
        busy.finish().await;
    });
}

#[test]
fn the_disk_limit_deletes_the_oldest_records_of_all_logs() {
    simulated(async || {
        let mut busy = BusyStore::new(100, &Options { wal_max: Some(16 * MIB), ..options() }).await;
        busy.produce(20).await;
        let mut busy = busy.restart(&Options { retention_disk_percent: Some(30), ..options() }).await;
        busy.produce(400).await;
        let starts = Vec::from_iter((0..BUSY_LOGS).map(|log| busy.start(log)));
        // The reserve and the ring leave about 22 MiB, which are 176 of the 420 rounds. A segment has up to 25, and goes as a whole.
        assert!(
            starts.iter().all(|start| (219..270).contains(start) && start.abs_diff(starts[0]) <= 25),
            "{starts:?}"
        );
        let copied = busy.copied_bytes();
        let most_used = busy.disk.usage.lock().most_used;
        // Producers have written 49 MiB.
        assert!(most_used < 36 * MIB && copied < 8 * MIB, "{most_used}, {copied}");
        busy.finish().await;
    });
}

#[test]
fn dead_records_do_not_make_the_disk_limit_delete_live_ones() {
    simulated(async || {
        let mut busy = BusyStore::new(100, &Options { retention_disk_percent: Some(30), ..options() }).await;
        busy.produce(120).await;
        for log in 0..4 {
            busy.delete_topic(log).await;
        }
        busy.produce(150).await;
        sleep(6 * SECOND).await;
        assert_eq!(Vec::from_iter((4..BUSY_LOGS).map(|log| busy.start(log))), [0; 4]);
        assert!(busy.disk.usage.lock().used <= 30 * MIB);
        busy.finish().await;
    });
}

#[test]
fn sorting_does_not_fill_a_nearly_full_disk() {
    simulated(async || {
        let mut busy = BusyStore::new(100, &options()).await;
        busy.produce(120).await;
        let busy = busy.restart(&Options { checkpoint_interval: 60 * SECOND, ..options() }).await;
        busy.disk.fill(2 * MIB);
        sleep(10 * SECOND).await;
        assert_eq!((busy.sealed_bytes(), busy.disk.usage.lock().refused_writes), (0, 0));
        busy.finish().await;
    });
}

#[test]
fn a_full_disk_frees_deleted_records_although_each_file_has_others() {
    for (deletes_topics, restarts) in
        [(true, false), (true, true), (false, false), (false, true)].into_iter().step_by(sample_or_full(3, 1))
    {
        simulated(async || {
            let mut busy = BusyStore::new(100, &options()).await;
            busy.produce(200).await;
            busy.disk.fill(0);
            while busy.round().await.is_ok() {}
            if restarts {
                busy = busy.restart(&options()).await;
            }
            // The other program must not get the reserve.
            for _ in 0..200 {
                busy.disk.fill(0);
                assert_eq!(busy.round().await, Err(AppendError::DiskFull));
            }
            for log in 0..3 {
                match deletes_topics {
                    true => busy.delete_topic(log).await,
                    false => busy.logs[log].set_settings(keeping_batches(10)),
                }
            }
            sleep(10 * SECOND).await;
            assert_eq!((busy.sealed_bytes(), busy.start(QUIET - 1)), (0, 0));
            busy.produce(40).await;
            busy.finish().await;
        });
    }
}

#[test]
fn the_sealed_files_stay_near_their_part_of_wal_max() {
    simulated(async || {
        let mut busy = BusyStore::new(1024, &Options { wal_max: Some((1024 + 8) * MIB), ..options() }).await;
        let most_sealed = busy.produce(200).await;
        assert!((7 * MIB..10 * MIB).contains(&most_sealed), "{most_sealed}");
        busy.finish().await;
    });
}

#[test]
fn a_topic_that_becomes_compacted_loses_its_replaced_unsorted_records() {
    simulated(async || {
        let mut busy = BusyStore::new(1024, &options()).await;
        busy.produce(40).await;
        let compaction = Compaction {
            dirty_ratio: 0.5,
            min_lag: Duration::ZERO,
            max_lag: Some(SECOND),
            delete_retention: SECOND,
            scope: CompactionScope::AllRecords,
        };
        busy.logs[0].set_settings(LogSettings { compaction: Some(compaction), ..keeping_all() });
        busy.store.set_cleaner_pace(CleanerPace { backoff: SECOND, bytes_per_second: f64::MAX });
        sleep(5 * SECOND).await;
        assert_eq!(busy.offsets(0).await, [39]);
        busy.finish().await;
    });
}
