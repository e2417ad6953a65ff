//! Deleted and expired records leave the segments that they share with others.

use std::{io::IoSlice, path::Path, sync::Arc, time::Duration};

use ottla_conformance as conformance;
use ottla_records::{
    BatchBuilder, BatchHeader, Batches, LogId, Marker, NewRecord, Offset, Outcome, ProducerInstance,
    Sequence, TimestampMs,
};
use ottla_storage::{
    AbortedSearch, Access, Clock, Compaction, CompactionScope, Disk, FileKind, Log, LogSettings, ManualClock,
    Produced, ReadRequest, Stamp,
};
use ottla_storage_local::{KnownLogs, LocalLog, Options, Sorting};
use ottla_testing_internal::{NOTHING, Op, PowerCut, SimDisk};

use crate::harness::{Store, settle, simulated};

const ROOT: &str = "/data";
const NOW: i64 = 1_700_000_000_000;
const CHECK: Duration = Duration::from_mins(5);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
const SECRET: &str = "the address of a customer";

/// A store with one log, and the default times.
struct Scene {
    disk: SimDisk,
    clock: Arc<ManualClock>,
    options: Options,
    store: Store,
    log: Arc<LocalLog>,
}

fn options(sorting: Sorting) -> Options {
    Options { arena_bytes: 16 << 20, wal_file_bytes: 64 << 10, sorting, ..Options::default() }
}

fn flushing() -> Options {
    Options { run_bytes: 1, ..options(Sorting::ByLoad) }
}

fn retaining(age: Duration) -> LogSettings {
    LogSettings { retention_age: Some(age), ..LogSettings::default() }
}

impl Scene {
    fn new(options: Options, settings: LogSettings) -> Self {
        Self::on(SimDisk::recording(Path::new(ROOT)), Arc::new(ManualClock::at(NOW)), options, settings)
    }

    fn on(disk: SimDisk, clock: Arc<ManualClock>, options: Options, settings: LogSettings) -> Self {
        let known = KnownLogs { live: [LogId(1)].into(), ..KnownLogs::default() };
        let root = Path::new(ROOT);
        let store =
            Store::beside(Arc::new(disk.clone()), clock.clone(), root, &known, &options, Box::new(|_| {}));
        let store = store.unwrap();
        let log = store.store.open_log(LogId(1), settings);
        Self { disk, clock, options, store, log }
    }

    fn restart(self) -> Self {
        self.store.close();
        Self::on(self.disk, self.clock, self.options, LogSettings::default())
    }

    async fn append(&mut self, values: &[&str]) -> Offset {
        self.append_to(BatchBuilder::new(), values).await
    }

    async fn append_to(&mut self, mut batch: BatchBuilder, values: &[&str]) -> Offset {
        for value in values {
            let value = Some(value.as_bytes());
            batch.push(&NewRecord { timestamp: self.clock.wall(), key: value, value, headers: &[] }).unwrap();
        }
        self.store.append(&self.log, batch.build().unwrap()).await.unwrap().base_offset
    }

    async fn end_transaction(&self, producer: i64, outcome: Outcome) {
        let bytes =
            Marker { producer: ProducerInstance::new(producer, 0), outcome }.to_batch(self.clock.wall(), 0);
        let header = BatchHeader::parse(&bytes).unwrap();
        let marker = Produced { header, bytes, stamp: Stamp::Keep, order_view: None };
        self.store.store.append_marker(&self.log, marker).await.unwrap();
    }

    async fn delete(&self, before: i64) {
        self.store.store.delete_records(&self.log, Offset(before)).await.unwrap();
    }

    async fn pass(&self, time: Duration) {
        for _ in 0..time.as_secs() / CHECK.as_secs() {
            self.clock.advance(CHECK);
            settle().await;
        }
    }

    async fn erase(&self) -> Result<(), Vec<String>> {
        self.store.store.erase_deleted().await.unwrap()
    }

    /// Whether any file below a folder has this text.
    fn has(&self, folder: &str, text: &str) -> bool {
        let image = self.disk.image();
        let folder = Path::new(ROOT).join(folder);
        let files = image.names.iter().filter(|(path, _)| path.starts_with(&folder));
        let mut contents = files.filter_map(|(_, inode)| image.contents.get(inode.as_ref()?));
        contents.any(|bytes| bytes.windows(text.len()).any(|it| it == text.as_bytes()))
    }

    fn rewrites(&self) -> usize {
        let is_copy =
            |op: &&Op| matches!(op, Op::Create { path, .. } if path.to_string_lossy().ends_with(".log.new"));
        self.disk.record().ops().iter().filter(is_copy).count()
    }

    /// The offsets and values from the log start on, without markers.
    async fn records(&self) -> Vec<(i64, String)> {
        let mut found = Vec::new();
        let bounds = self.log.bounds();
        let mut at = bounds.log_start;
        while at < bounds.high_watermark {
            let read = conformance::read(self.log.clone(), ReadRequest::new(at, 1 << 20)).await.unwrap();
            for batch in Batches::new(conformance::bytes(&read)).map(Result::unwrap) {
                batch.check_crc().unwrap();
                for record in batch.records().unwrap().map(Result::unwrap) {
                    if record.offset >= at && !batch.header().is_control() {
                        found.push((
                            record.offset.0,
                            String::from_utf8(record.value.unwrap().to_vec()).unwrap(),
                        ));
                    }
                }
                at = batch.header().next_offset();
            }
        }
        found
    }

    fn failures(&self) -> usize {
        self.store.store.conditions().cases("retention-fails").len()
    }
}

fn records(expected: &[(i64, &str)]) -> Vec<(i64, String)> {
    expected.iter().map(|(offset, value)| (*offset, (*value).to_owned())).collect()
}

fn of_producer(id: i64, sequence: i32) -> BatchBuilder {
    let producer = ProducerInstance::new(id, 0);
    BatchBuilder::new().producer(producer.id, producer.epoch, Sequence(sequence))
}

#[test]
fn deleted_records_are_gone_after_a_day_wherever_they_were() {
    let compaction = Compaction {
        dirty_ratio: 0.5,
        min_lag: Duration::ZERO,
        max_lag: None,
        delete_retention: DAY,
        scope: CompactionScope::AllRecords,
    };
    let all = [(0, SECRET), (1, SECRET), (2, "second"), (3, "third")];
    // The start is at a batch, within one, or at the end. The deletion comes before or after the first round of the WAL.
    for (options, compaction, start, wait) in [
        (flushing(), None, 2, Duration::ZERO),
        (flushing(), None, 3, 2 * HOUR),
        (flushing(), None, 4, Duration::ZERO),
        (flushing(), Some(compaction), 2, Duration::ZERO),
        (options(Sorting::ByLoad), None, 2, Duration::ZERO),
        (options(Sorting::ByLoad), None, 4, 2 * HOUR),
        (options(Sorting::Never), None, 2, 2 * HOUR),
    ] {
        simulated(async || {
            let mut scene = Scene::new(options.clone(), LogSettings { compaction, ..LogSettings::default() });
            scene.disk.report_modified(TimestampMs(NOW));
            scene.append(&[SECRET]).await;
            scene.append(&[SECRET, "second"]).await;
            scene.append(&["third"]).await;
            scene.pass(wait).await;
            scene.delete(start).await;
            assert!(scene.has("", SECRET));
            scene.pass(DAY).await;
            assert!(!scene.has("", SECRET), "{:?}, {start}, {wait:?}", options.sorting);
            assert_eq!(scene.append(&["next"]).await, Offset(4));
            let scene = scene.restart();
            assert_eq!(scene.records().await, records(&[&all[start as usize..], &[(4, "next")]].concat()));
            scene.store.close();
        });
    }
}

#[test]
fn a_record_that_is_written_just_after_a_round_of_the_wal_is_gone_after_a_day() {
    simulated(async || {
        let mut scene = Scene::new(options(Sorting::ByLoad), LogSettings::default());
        scene.append(&["first"]).await;
        scene.pass(HOUR + CHECK).await;
        assert!(!scene.has("wal", "first"));
        scene.append(&[SECRET, "kept"]).await;
        scene.delete(2).await;
        scene.pass(DAY).await;
        assert!(!scene.has("", SECRET));
        scene.store.close();
    });
}

#[test]
fn constant_deletions_rewrite_once_a_day() {
    simulated(async || {
        let mut scene = Scene::new(flushing(), LogSettings::default());
        for offset in 0..1000 {
            scene.append(&[&format!("<{offset}>")]).await;
        }
        for (day, checks) in (1..).zip([0..288, 288..576]) {
            for check in checks.clone() {
                scene.delete(check + 1).await;
                scene.pass(CHECK).await;
            }
            assert_eq!(scene.rewrites(), day);
            assert!(!scene.has("", &format!("<{}>", checks.start)));
        }
        assert_eq!(scene.records().await.len(), 1000 - 576);
        scene.store.close();
    });
}

#[test]
fn segments_that_are_deleted_within_a_day_are_never_rewritten() {
    simulated(async || {
        let mut scene = Scene::new(flushing(), LogSettings { segment_bytes: 2000, ..LogSettings::default() });
        for _ in 0..400 {
            let offset = scene.append(&["record"]).await;
            scene.delete(offset.0).await;
            scene.pass(CHECK).await;
        }
        assert_eq!(scene.rewrites(), 0);
        scene.store.close();
    });
}

#[test]
fn restarts_neither_delay_nor_repeat_a_rewrite() {
    simulated(async || {
        let mut scene = Scene::new(flushing(), LogSettings::default());
        scene.append(&["first", SECRET, "kept"]).await;
        scene.delete(1).await;
        scene = scene.restart();
        scene.pass(CHECK).await;
        assert_eq!(scene.rewrites(), 1);
        scene.disk.report_modified(scene.clock.wall());
        scene.delete(2).await;
        for rewrites in [1, 1, 1, 2, 2] {
            scene = scene.restart();
            scene.pass(6 * HOUR).await;
            assert_eq!((scene.rewrites(), scene.has("", SECRET)), (rewrites, rewrites == 1));
        }
        assert_eq!(scene.records().await, records(&[(2, "kept")]));
        scene.store.close();
    });
}

#[test]
fn an_expired_record_leaves_an_open_segment_within_a_day() {
    for options in [flushing(), options(Sorting::ByLoad)] {
        simulated(async || {
            let mut scene = Scene::new(options.clone(), retaining(DAY));
            for hour in 0..72 {
                scene.append(&[&format!("<{hour}>")]).await;
                scene.pass(HOUR).await;
                let first = scene.records().await[0].0;
                assert!(first <= (hour - 23).max(0), "{first} at {hour}");
                assert!(!scene.has("", &format!("<{}>", hour - 47)), "{hour}");
            }
            // The rest of that segment has expired as a whole.
            assert_eq!(scene.rewrites(), 1);
            scene.store.close();
        });
    }
}

#[test]
fn large_segments_expire_as_a_whole() {
    simulated(async || {
        let mut scene = Scene::new(flushing(), retaining(HOUR));
        let value = "v".repeat(30_000);
        for _ in 0..50 {
            scene.append(&[&value]).await;
            scene.pass(HOUR / 2).await;
        }
        assert_eq!((scene.log.bounds().log_start, scene.rewrites()), (Offset(45), 0));
        scene.store.close();
    });
}

#[test]
fn holds_open_transactions_and_jumps_of_the_clock_keep_expired_records() {
    simulated(async || {
        let mut scene = Scene::new(flushing(), LogSettings { kept_from: Some(Offset(1)), ..retaining(DAY) });
        scene.append(&["a", "b"]).await;
        scene.append_to(of_producer(1, 0).transactional(), &["c"]).await;
        scene.pass(DAY - HOUR).await;
        scene.clock.set_wall_by(30 * 86_400_000);
        scene.pass(2 * CHECK).await;
        assert_eq!(scene.log.bounds().log_start, Offset(0));
        scene.clock.set_wall_by(-30 * 86_400_000);
        scene.pass(DAY - HOUR).await;
        scene.append(&["young"]).await;
        scene.pass(2 * HOUR).await;
        for (kept_from, start) in [(1, 1), (4, 2)] {
            scene.log.release_before(Offset(kept_from));
            scene.pass(2 * CHECK).await;
            assert_eq!(scene.log.bounds().log_start, Offset(start));
        }
        scene.store.close();
    });
}

#[test]
fn a_request_lets_nothing_expire() {
    simulated(async || {
        let mut scene = Scene::new(flushing(), LogSettings::default());
        scene.append(&[SECRET, "expired"]).await;
        scene.delete(1).await;
        scene.pass(2 * HOUR + CHECK).await;
        scene.log.set_settings(retaining(HOUR));
        scene.erase().await.unwrap();
        assert!(!scene.has("logs", SECRET));
        assert_eq!(scene.records().await, records(&[(1, "expired")]));
        scene.store.close();
    });
}

#[test]
fn transactions_and_producers_keep_their_state() {
    simulated(async || {
        let mut scene = Scene::new(flushing(), LogSettings::default());
        for (batch, values) in [
            (of_producer(3, 0), &[SECRET, "idempotent"][..]),
            (of_producer(1, 0).transactional(), &["aborted"]),
            (of_producer(2, 0).transactional(), &["committed"]),
        ] {
            scene.append_to(batch, values).await;
            // A batch that arrives during a flush can stay in the write-ahead log.
            settle().await;
        }
        assert!(scene.has("logs", "committed"));
        scene.delete(1).await;
        let reason =
            "log 1: cannot erase the deleted records: producer 1 has an open transaction from offset 2";
        assert_eq!(scene.erase().await.unwrap_err(), [reason]);
        assert_eq!((scene.rewrites(), scene.failures()), (0, 0));
        // Some transaction is open at all times.
        scene.append_to(of_producer(1, 1).transactional(), &["aborted later"]).await;
        scene.append_to(of_producer(4, 0).transactional(), &["open"]).await;
        scene.end_transaction(1, Outcome::Abort).await;
        scene.end_transaction(2, Outcome::Commit).await;
        scene.erase().await.unwrap();
        assert!(!scene.has("logs", SECRET));

        let mut scene = scene.restart();
        let expected = [(1, "idempotent"), (3, "committed"), (4, "aborted later"), (5, "open")];
        assert_eq!(scene.records().await, records(&expected));
        let search = scene.log.clone().find_aborted(AbortedSearch::new(Offset(4)..Offset(5), 10)).await;
        assert_eq!(Vec::from_iter(search.unwrap().into_found().iter().map(|it| it.1.0)), [1]);
        assert_eq!(scene.append_to(of_producer(3, 0), &[SECRET, "idempotent"]).await, Offset(0));
        assert_eq!(scene.append_to(of_producer(3, 2), &["next"]).await, Offset(8));
        scene.store.close();
    });
}

#[test]
fn a_full_disk_delays_the_erasure() {
    simulated(async || {
        let mut scene = Scene::new(flushing(), LogSettings::default());
        scene.append(&[SECRET, "kept"]).await;
        scene.delete(1).await;
        scene.disk.report_free(40 << 20);
        scene.pass(DAY).await;
        assert_eq!((scene.rewrites(), scene.failures()), (0, 1));
        scene.disk.report_free(40 << 30);
        scene.pass(HOUR + CHECK).await;
        assert_eq!((scene.has("", SECRET), scene.failures()), (false, 0));
        assert_eq!(scene.records().await, records(&[(1, "kept")]));
        scene.store.close();
    });
}

#[test]
fn damage_stops_the_erasure_only_if_it_is_not_deleted() {
    simulated(async || {
        let mut scene = Scene::new(flushing(), retaining(HOUR));
        for value in ["first", SECRET, "third"] {
            scene.append(&[value]).await;
        }
        scene.pass(HOUR / 2).await;
        scene.append(&["young"]).await;
        let path = Path::new(ROOT).join("logs/1/00000000000000000000.log");
        let file = scene.disk.open(&path, Access::Write, FileKind::Cached).unwrap();
        // This is the key of the second batch.
        file.write_all_at(&[IoSlice::new(b"?")], 150).unwrap();
        scene.pass(HOUR / 2 + CHECK).await;
        scene.delete(1).await;
        scene.erase().await.unwrap_err();
        assert_eq!((scene.log.bounds().log_start, scene.failures()), (Offset(1), 1));
        assert!(scene.has("logs", SECRET));
        scene.delete(2).await;
        scene.erase().await.unwrap();
        assert!(!scene.has("logs", SECRET));
        assert_eq!(scene.records().await, records(&[(2, "third"), (3, "young")]));
        scene.store.close();
    });
}

#[tokio::test]
async fn a_power_cut_at_any_step_loses_nothing_and_the_next_run_erases() {
    let mut scene = Scene::new(options(Sorting::ByLoad), LogSettings::default());
    scene.append(&[SECRET]).await;
    scene.append(&[SECRET, "second"]).await;
    scene.append(&["third"]).await;
    scene.delete(2).await;
    let first = scene.disk.record().ops().len();
    scene.erase().await.unwrap();
    let record = scene.disk.record();
    for (at, choice) in (first..=record.ops().len()).flat_map(|at| (0..3).map(move |choice| (at, choice))) {
        let disk = SimDisk::from_image(PowerCut::new(&record, at, NOTHING).image(Path::new(ROOT), choice));
        let after = Scene::on(disk, scene.clock.clone(), scene.options.clone(), LogSettings::default());
        let expected = records(&[(2, "second"), (3, "third")]);
        assert_eq!(after.records().await, expected, "after step {at}");
        after.erase().await.unwrap();
        assert!(!after.has("logs", SECRET), "after step {at}");
        assert_eq!(after.records().await, expected, "after step {at}");
        after.store.close();
    }
    scene.store.close();
}
