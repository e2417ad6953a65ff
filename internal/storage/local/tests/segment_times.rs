//! A search by time skips closed segments without reading them, and stays exact whatever `segment.times` contains.

use std::{io::IoSlice, path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_records::{BatchBuilder, BatchMut, LogId, NewRecord, Offset, TimestampMs};
use ottla_storage::{
    Access, CleanerPace, Compaction, CompactionScope, Disk, FileKind, Log, LogSettings, ManualClock,
    ReadError, TimeQuery,
};
use ottla_storage_files::{
    disk::{create_anew, read_file},
    segment::{SegmentIdentity, TimesEntry},
};
use ottla_storage_local::{KnownLogs, LocalLog, Options};
use ottla_testing_internal::{FailingDisk, Failure, PATIENCE, SimDisk, within};

use crate::harness::Store;

const ROOT: &str = "/data";
const FILE: &str = "/data/segment.times";
const LOG: LogId = LogId(1);
/// The time of the clock and of all files. The records are older, as after an import.
const NOW: i64 = 1_700_000_000_000;
const SEGMENTS: usize = 100;
/// Enough opens and reads for three segments.
const FEW_READS: u64 = 60;

/// A log with two records in each segment.
struct TimedLog {
    disk: SimDisk,
    /// Counts the opens and reads of the log's files.
    counting: FailingDisk,
    clock: Arc<ManualClock>,
    store: Store,
    log: Arc<LocalLog>,
    /// The timestamp at each offset.
    times: Vec<i64>,
}

impl TimedLog {
    /// The timestamps rise, but not steadily.
    async fn filled() -> Self {
        let mut it = Self::empty();
        for time in (0..2 * SEGMENTS as i64).map(|offset| 1000 + 10 * offset + offset * 37 % 101) {
            it.append(time, batch(time)).await;
        }
        it.restart().await
    }

    fn empty() -> Self {
        let disk = SimDisk::recording(Path::new(ROOT));
        disk.report_modified(TimestampMs(NOW));
        Self::open(disk, Vec::new())
    }

    fn open(disk: SimDisk, times: Vec<i64>) -> Self {
        let counting = FailingDisk::new(Arc::new(disk.clone()), Failure::Unreadable(0), u64::MAX)
            .only_below(&Path::new(ROOT).join("logs"));
        let clock = Arc::new(ManualClock::at(NOW));
        let known = KnownLogs { live: [LOG].into(), ..KnownLogs::default() };
        let options =
            Options { arena_bytes: 16 << 20, run_bytes: 1, scrub_interval: None, ..Options::default() };
        let shared = Arc::new(counting.clone());
        let gone = Box::new(|_| {});
        let store = Store::beside(shared, clock.clone(), Path::new(ROOT), &known, &options, gone).unwrap();
        let log = store.store.open_log(LOG, settings());
        Self { disk, counting, clock, store, log, times }
    }

    async fn restart(self) -> Self {
        assert!(within(PATIENCE, async || self.log.memory().records == 0).await);
        self.store.close();
        Self::open(self.disk, self.times)
    }

    async fn append(&mut self, time: i64, batch: Bytes) {
        self.store.append(&self.log, batch).await.unwrap();
        self.times.push(time);
    }

    /// Checks the answer, and returns the number of disk operations.
    async fn search(&self, query: TimeQuery) -> u64 {
        let time = match query {
            TimeQuery::AtOrAfter(time) => time.0,
            TimeQuery::Greatest => *self.times.iter().max().unwrap(),
        };
        let mut kept = (0..).zip(self.times.iter().copied()).skip(self.log.bounds().log_start.0 as usize);
        let before = self.counting.operations();
        let found = self.log.clone().find_by_time(query).await.unwrap();
        assert_eq!(found.map(|it| (it.offset.0, it.timestamp.0)), kept.find(|it| it.1 >= time), "{query:?}");
        self.counting.operations() - before
    }

    async fn search_all(&self) {
        for time in self.times.iter().flat_map(|time| [*time, time + 1]) {
            self.search(at(time)).await;
        }
    }

    /// The first search asks for the modification time of each segment. The start has loaded those inodes.
    async fn assert_quick_after_restart(self, query: TimeQuery) -> Self {
        let it = self.restart().await;
        let first = it.search(query).await;
        let second = it.search(query).await;
        let segments = it.log.clone().segments().await.unwrap().len() as u64;
        assert!(first <= segments + FEW_READS && second <= FEW_READS, "{query:?}: {first}, then {second}");
        it
    }

    fn stored(&self) -> Vec<u8> {
        read_file(&self.disk, Path::new(FILE)).unwrap()
    }

    fn overwrite(&self, bytes: &[u8]) {
        create_anew(&self.disk, Path::new(FILE)).unwrap().write_all_at(&[IoSlice::new(bytes)], 0).unwrap();
    }

    /// Gives all entries a timestamp that is too old, and valid checksums.
    fn forge(&self, change: fn(&mut SegmentIdentity)) {
        let mut forged = Vec::new();
        for mut entry in self.stored().chunks(TimesEntry::LEN).filter_map(TimesEntry::decode) {
            entry.times.newest = TimestampMs(1);
            change(&mut entry.segment);
            forged.extend(entry.encode());
        }
        self.overwrite(&forged);
    }
}

fn settings() -> LogSettings {
    LogSettings {
        segment_bytes: 2500,
        segment_age: Duration::MAX,
        retention_age: None,
        ..LogSettings::default()
    }
}

fn batch(time: i64) -> Bytes {
    let mut builder = BatchBuilder::new();
    let value = Some(&[b'v'; 1000][..]);
    builder
        .push(&NewRecord { timestamp: TimestampMs(time), key: Some(b"key"), value, ..NewRecord::default() })
        .unwrap();
    builder.build().unwrap()
}

fn at(time: i64) -> TimeQuery {
    TimeQuery::AtOrAfter(TimestampMs(time))
}

#[tokio::test]
async fn the_first_search_reads_few_segments() {
    let mut it = TimedLog::filled().await;
    for query in [at(2900), at(NOW - 1), at(NOW + 1), TimeQuery::Greatest] {
        it = it.assert_quick_after_restart(query).await;
    }
    it.search_all().await;
    let before = it.counting.operations();
    let listed = it.log.clone().segments().await.unwrap();
    assert!(listed.iter().map(|(_, time)| time.0).eq(it.times.chunks(2).map(|two| two[0].max(two[1]))));
    assert_eq!(it.counting.operations(), before);
    assert_eq!(it.stored().len(), (SEGMENTS - 1) * TimesEntry::LEN);
    it.store.close();
}

/// The data of releases up to 0.4 has no entries.
#[tokio::test]
async fn one_search_replaces_missing_and_damaged_entries() {
    let mut it = TimedLog::filled().await;
    let mut flipped = it.stored();
    flipped.iter_mut().step_by(TimesEntry::LEN + 1).for_each(|byte| *byte ^= 4);
    for content in [None, Some(flipped), Some(it.stored()[..1000].to_vec())] {
        match content {
            None => it.disk.remove_file(Path::new(FILE)).unwrap(),
            Some(bytes) => it.overwrite(&bytes),
        }
        it = it.restart().await;
        assert!(it.search(TimeQuery::Greatest).await > 4 * SEGMENTS as u64);
        it = it.assert_quick_after_restart(at(NOW)).await;
        it.search_all().await;
    }
    it.store.close();
}

#[tokio::test]
async fn the_entry_of_a_replaced_segment_is_ignored() {
    let changes: [fn(&mut SegmentIdentity); 4] =
        [|it| it.end.0 += 1, |it| it.epoch.0 += 1, |it| it.len += 1, |it| it.modified.0 += 1];
    let mut it = TimedLog::filled().await;
    for change in changes {
        it.forge(change);
        it = it.restart().await;
        it.search_all().await;
        it = it.assert_quick_after_restart(at(NOW)).await;
    }
    it.store.close();
}

#[tokio::test]
async fn compaction_stores_the_entry_of_its_segment() {
    let mut it = TimedLog::empty();
    for time in [900, 10, 20] {
        it.append(time, batch(time)).await;
    }
    it = it.restart().await;
    it.search(TimeQuery::Greatest).await;
    let compaction = Compaction {
        dirty_ratio: 0.0,
        min_lag: Duration::ZERO,
        max_lag: None,
        delete_retention: Duration::ZERO,
        scope: CompactionScope::AllRecords,
    };
    it.log.set_settings(LogSettings { compaction: Some(compaction), ..settings() });
    it.store.store.set_cleaner_pace(CleanerPace { backoff: Duration::ZERO, bytes_per_second: f64::MAX });
    assert!(within(PATIENCE, async || it.stored().len() > TimesEntry::LEN).await);
    // All records have the same key, so the first one is gone.
    it.times[0] = -1;
    it.search(TimeQuery::Greatest).await;
    it = it.restart().await;
    let before = it.stored();
    it.search(TimeQuery::Greatest).await;
    assert_eq!(it.stored(), before);
    it.store.close();
}

#[tokio::test]
async fn retention_believes_no_entry() {
    let mut it = TimedLog::empty();
    it.disk.report_modified(TimestampMs(1));
    for time in [1, 1, NOW, NOW, NOW] {
        it.append(time, batch(time)).await;
    }
    it = it.restart().await;
    it.forge(|_| {});
    assert_eq!(it.log.clone().segments().await.unwrap()[1], (Offset(2), TimestampMs(1)));
    it.log.set_settings(LogSettings { retention_age: Some(Duration::from_secs(3600)), ..settings() });
    it.clock.advance(Options::default().retention_interval);
    assert!(within(PATIENCE, async || it.log.bounds().log_start > Offset(0)).await);
    assert_eq!(it.log.bounds().log_start, Offset(2));
    it.store.close();
}

/// Versions up to 0.2.0 stored such batches from sarama.
#[tokio::test]
async fn a_batch_without_a_greatest_timestamp_is_found() {
    for restarts_before_closing in [false, true] {
        let mut it = TimedLog::empty();
        let mut lacking = batch(900).to_vec();
        BatchMut::parse(&mut lacking).unwrap().set_max_timestamp(TimestampMs(0));
        it.append(10, batch(10)).await;
        it.append(900, lacking.into()).await;
        if restarts_before_closing {
            it = it.restart().await;
        }
        it.append(20, batch(20)).await;
        for _ in 0..2 {
            it = it.restart().await;
            it.search_all().await;
        }
        it.store.close();
    }
}

/// Healing keeps the length and the modification time of a segment.
#[tokio::test]
async fn a_damaged_segment_keeps_its_entry_but_gets_no_new_one() {
    let mut it = TimedLog::empty();
    for time in [10, 900, 20] {
        it.append(time, batch(time)).await;
    }
    it = it.restart().await;
    let path = Path::new(ROOT).join("logs/1/00000000000000000000.log");
    let intact = read_file(&it.disk, &path).unwrap();
    let file = it.disk.open(&path, Access::Write, FileKind::Cached).unwrap();
    // Neither the time index nor the header of the second batch has its timestamps any more.
    create_anew(&it.disk, &path.with_extension("timeindex")).unwrap();
    file.write_all_at(&[IoSlice::new(&[0; 16])], intact.len() as u64 / 2 + 27).unwrap();
    it = it.restart().await;
    assert!(matches!(it.log.clone().find_by_time(at(900)).await, Err(ReadError::Damaged { .. })));
    it.overwrite(&[0]);
    it = it.restart().await;
    let _ = it.log.clone().find_by_time(at(900)).await;
    assert_eq!(it.stored(), [0]);
    it.store.close();
}

#[tokio::test]
async fn the_entries_of_deleted_segments_are_removed() {
    let mut it = TimedLog::filled().await;
    it.store.store.delete_records(&it.log, Offset(2 * (SEGMENTS as i64 - 11))).await.unwrap();
    it.clock.advance(Options::default().retention_interval);
    assert!(within(PATIENCE, async || it.stored().len() == 10 * TimesEntry::LEN).await);
    it = it.assert_quick_after_restart(at(NOW)).await;
    it.search_all().await;
    assert_eq!(it.stored().len(), 10 * TimesEntry::LEN);
    it.store.close();
}
