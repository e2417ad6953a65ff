//! Copies of a data directory that is being written to.

use std::{
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    thread,
    time::Duration,
};

use bytes::Bytes;
use ottla_conformance as conformance;
use ottla_records::{
    BatchBuilder, Batches, LeaderEpoch, NewRecord, Offset, Outcome, PartitionIndex, ProducerId,
    ProducerInstance, TimestampMs, TopicId,
};
use ottla_storage::{
    Clock, Log, LogSettings, OffsetKey, OffsetRow, SCHEMA_IDS_SKIPPED, SchemaKey, Storage, SystemClock,
    SystemRandom, TopicRow, clock_numbers::taken_schema_id,
};
use ottla_storage_local::{Environment, LocalStorage, LocalStorageError, Options, RealDisk};
use ottla_storage_tools::{BackupError, backup, inspect, repair::Repair, restore};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::scratch_dir;

use crate::fixture::{self, Writer, transactions};

/// The logs that are written to. The second one loses its old segments.
const LOGS: usize = 3;
/// The position of the sequence in the header of a WAL file.
const SEQUENCE_AT: usize = 16;

fn options() -> Options {
    Options {
        arena_bytes: 16 << 20,
        wal_file_bytes: 256 << 10,
        wal_max: Some(4 << 20),
        bypass_bytes: Some(4090),
        run_bytes: 32 << 10,
        direct_min_bytes: 16 << 10,
        unread_cached_bytes: 32 << 10,
        retention_interval: Duration::from_millis(20),
        ..Options::default()
    }
}

fn try_open(dir: &Path) -> Result<LocalStorage, LocalStorageError> {
    try_open_with(dir, &options())
}

fn try_open_with(dir: &Path, options: &Options) -> Result<LocalStorage, LocalStorageError> {
    let environment = Environment {
        disk: Arc::new(RealDisk::probe(dir).unwrap()),
        clock: Arc::new(SystemClock::new()),
        random: Arc::new(SystemRandom::open().unwrap()),
        faults: Arc::new(|fault: &str| panic!("{fault}")),
    };
    LocalStorage::open(environment, dir, options)
}

fn settings(partition: usize) -> LogSettings {
    LogSettings {
        segment_bytes: 128 << 10,
        retention_bytes: (partition == 1).then_some(256 << 10),
        ..LogSettings::default()
    }
}

/// A batch with one record, whose value begins with its offset.
fn batch(offset: i64) -> Bytes {
    let value = format!("{offset}:{}", "v".repeat((offset % 50) as usize * 100));
    let mut builder = BatchBuilder::new();
    let value = Some(value.as_bytes());
    builder.push(&NewRecord { timestamp: TimestampMs(offset), value, ..NewRecord::default() }).unwrap();
    builder.build().unwrap()
}

/// Ends the writer also if the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
}

/// Writes to the logs and commits offsets until `stop` is set. `acknowledged` has the end of each log.
async fn write(store: &LocalStorage, topic: &TopicRow, acknowledged: &[AtomicI64; LOGS], stop: &AtomicBool) {
    let logs: Vec<_> =
        topic.logs.iter().enumerate().map(|(at, log)| store.open_log(*log, settings(at))).collect();
    let mut writer = Writer::new(store);
    let mut other = 10;
    while !stop.load(Ordering::Relaxed) {
        for (partition, log) in logs.iter().enumerate() {
            let offset = acknowledged[partition].load(Ordering::Relaxed);
            assert_eq!(writer.write(log, batch(offset)).await, Offset(offset));
            acknowledged[partition].store(offset + 1, Ordering::Relaxed);
            if offset % 50 == 0 {
                commit(store, topic, partition, offset + 1).await;
            }
            if offset % 500 == 499 {
                // Topics come and go during a backup too.
                let created = store.topics().create(conformance::topic(other, 1)).await.unwrap();
                let log = store.open_log(created.logs[0], LogSettings::default());
                store.topics().mark_deleting(created.id).await.unwrap();
                store.delete_log(&log).await.unwrap();
                other += 1;
            }
        }
    }
}

async fn commit(store: &LocalStorage, topic: &TopicRow, partition: usize, offset: i64) {
    let key = OffsetKey { topic: topic.id, partition: PartitionIndex(partition as i32) };
    let row = OffsetRow {
        key,
        topic_name: topic.name.as_str().into(),
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(0),
        metadata: String::new(),
        committed_at: TimestampMs(1),
        expires_at: None,
    };
    store.groups().commit_offsets("group", vec![row]).await.unwrap();
}

/// Starts a store on a copy, and compares it with what was acknowledged before the copy was made.
async fn check_copy(dir: &Path, topic: TopicId, acknowledged: &[i64]) {
    let mut problems = Vec::new();
    inspect::check(dir, &mut |problem| problems.push(problem.to_string())).unwrap();
    assert_eq!(problems, [""; 0]);
    let store = try_open(dir).unwrap();
    let rows = store.topics().load().await.unwrap();
    let row = rows.iter().find(|row| row.id == topic).unwrap();
    for (partition, log) in row.logs.iter().enumerate() {
        let log = store.open_log(*log, LogSettings::default());
        let bounds = log.bounds();
        assert!(bounds.high_watermark.0 >= acknowledged[partition], "partition {partition}: {bounds:?}");
        assert!(partition == 1 || bounds.log_start == Offset(0), "partition {partition}: {bounds:?}");
        let mut next = bounds.log_start;
        while next < bounds.high_watermark {
            let request = ottla_storage::ReadRequest::new(next, 1 << 20);
            let read = conformance::read(log.clone(), request).await.unwrap();
            for found in Batches::new(conformance::bytes(&read)).map_while(Result::ok) {
                assert_eq!(found.header().base_offset, next);
                let record = found.records().unwrap().next().unwrap().unwrap();
                assert!(record.value.unwrap().starts_with(format!("{}:", next.0).as_bytes()));
                next = found.header().next_offset();
            }
        }
    }
    let keys = (0..LOGS).map(|at| OffsetKey { topic, partition: PartitionIndex(at as i32) }).collect();
    for committed in store.groups().read_offsets("group", keys).await.unwrap() {
        let partition = committed.key.partition.0 as usize;
        let end = store.open_log(row.logs[partition], LogSettings::default()).bounds().high_watermark;
        assert!(committed.offset <= end, "the group is at {}, the log ends at {end}", committed.offset);
    }
    store.close().await.unwrap();
}

#[test]
fn a_store_starts_from_a_copy_made_while_another_writes() {
    copy_while_writing(&options());
}

#[test]
fn a_store_starts_from_a_copy_made_while_the_wal_is_erased() {
    copy_while_writing(&Options { erasure_interval: Duration::from_millis(100), ..options() });
}

fn copy_while_writing(options: &Options) {
    let dir = scratch_dir();
    let data = dir.path().join("data");
    fs::create_dir(&data).unwrap();
    let store = try_open_with(&data, options).unwrap();
    let topic = run(store.topics().create(conformance::topic(1, LOGS as u32))).unwrap();
    let acknowledged = <[AtomicI64; LOGS]>::default();
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| run(write(&store, &topic, &acknowledged, &stop)));
        for number in 0..sample_or_full(2, 6) {
            let before = acknowledged.each_ref().map(|end| end.load(Ordering::Relaxed));
            let copy = dir.path().join(number.to_string());
            let summary = backup(&data, &copy).unwrap();
            assert!(summary.topics >= 1 && summary.bytes > 0, "{summary}");
            run(check_copy(&copy, topic.id, &before));
        }
    });
    run(store.close()).unwrap();
    let last = dir.path().join("last");
    backup(&data, &last).unwrap();
    let ends = acknowledged.each_ref().map(|end| end.load(Ordering::Relaxed));
    run(check_copy(&last, topic.id, &ends));
}

#[test]
fn a_copy_has_the_schemas_of_its_records_and_skips_ids() {
    let data = scratch_dir();
    let copies = scratch_dir();
    let store = try_open(data.path()).unwrap();
    let id = run(store.topics().create(conformance::topic(1, 1))).unwrap().logs[0];
    let log = store.open_log(id, settings(0));
    let mut writer = Writer::new(&store);
    let stop = AtomicBool::new(false);
    // The record at each offset names the schema with the next number.
    let mut write = |offset: i32| {
        assert!(
            run(store.schemas().change_schemas(offset as u64, vec![conformance::schema(offset + 1)]))
                .unwrap()
        );
        run(writer.write(&log, batch(offset.into())));
    };
    write(0);
    let [copy, restored] = ["copy", "restored"].map(|name| copies.path().join(name));
    thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| (1..).take_while(|_| !stop.load(Ordering::Relaxed)).for_each(write));
        backup(data.path(), &copy).unwrap();
    });
    run(store.close()).unwrap();
    let clock = || SystemClock::new().wall().0;
    let before = clock();
    restore(&copy, &restored).unwrap();
    // A repair keeps the registry.
    fs::remove_dir_all(restored.join("checkpoint")).unwrap();
    assert!(Repair::plan(&restored).unwrap().apply().unwrap().is_some());
    for dir in [&copy, &restored] {
        let store = try_open(dir).unwrap();
        let named = store.open_log(id, settings(0)).bounds().high_watermark.0 as i32;
        assert_eq!(run(store.schemas().schema_body(named)).unwrap(), conformance::schema(named).body);
        let mut rows = run(store.schemas().schema_rows(0, usize::MAX)).unwrap();
        let skip = rows.pop().unwrap();
        let highest = rows.len() as i32 + SCHEMA_IDS_SKIPPED;
        let taken = |time| if *dir == copy { highest } else { taken_schema_id(highest, TimestampMs(time)) };
        let is_expected = (before..=clock()).any(|time| skip.key == SchemaKey::Schema(taken(time)));
        assert!(skip.head.is_none() && is_expected, "{skip:?}");
        run(store.close()).unwrap();
    }
}

#[test]
fn a_copy_needs_a_data_directory_and_an_empty_target() {
    let dir = scratch_dir();
    let data = dir.path().join("data");
    fs::create_dir(&data).unwrap();
    let refused = backup(&data, &dir.path().join("copy")).unwrap_err();
    assert!(matches!(refused, BackupError::NoDataDirectory { .. }), "{refused}");
    assert!(!dir.path().join("copy").exists());
    run(try_open(&data).unwrap().close()).unwrap();
    let refused = backup(&data, dir.path()).unwrap_err();
    assert!(matches!(refused, BackupError::NotEmpty { .. }), "{refused}");
    // Whoever deletes the data directory would delete such a backup too.
    for inside in [data.clone(), data.join("backups/1")] {
        let refused = backup(&data, &inside).unwrap_err();
        assert!(matches!(refused, BackupError::InsideData { .. }), "{refused}");
        assert!(!data.join("backups").exists());
    }

    // An empty data directory can be copied too, into a directory whose name is no UTF-8.
    let name: &std::ffi::OsStr = std::os::unix::ffi::OsStrExt::from_bytes(b"copy \xff '");
    let copy = dir.path().join(name);
    assert_eq!(backup(&data, &copy).unwrap().topics, 0);
    run(try_open(&copy).unwrap().close()).unwrap();
}

/// A broker must refuse an interrupted copy.
#[test]
fn a_copy_without_its_last_step_is_refused() {
    let dir = scratch_dir();
    let data = dir.path().join("data");
    let copy = dir.path().join("copy");
    fs::create_dir(&data).unwrap();
    let store = try_open(&data).unwrap();
    run(store.topics().create(conformance::topic(1, 1))).unwrap();
    run(store.close()).unwrap();
    backup(&data, &copy).unwrap();
    fs::rename(copy.join("state.db"), copy.join("state.db.incomplete")).unwrap();
    let refused = try_open(&copy).unwrap_err();
    assert!(matches!(refused, LocalStorageError::IncompleteBackup { .. }), "{refused}");
}

#[test]
fn the_write_ahead_log_shrinks_after_a_backup() {
    ottla_simulator::simulate(1, |_| {
        let dir = scratch_dir();
        let options = Options {
            wal_max: Some(32 << 20),
            sorting: ottla_storage_local::Sorting::ByLoad,
            ..fixture::options()
        };
        let disk = Arc::new(crate::unsorted::bounded_disk::BoundedDisk::new(8 << 30));
        let environment = Environment {
            disk,
            clock: Arc::new(SystemClock::new()),
            random: Arc::new(ottla_storage::SeededRandom::new(1)),
            faults: Arc::new(|fault: &str| panic!("{fault}")),
        };
        let store = LocalStorage::open(environment, dir.path(), &options).unwrap();
        let topic = run(store.topics().create(conformance::topic(1, 1))).unwrap();
        let log = store.open_log(topic.logs[0], settings(0));
        let wal = dir.path().join("wal");
        let mut writer = Writer::new(&store);
        let mut files_after = |batches| {
            for number in 0..batches {
                run(writer.write(&log, fixture::plain(number)));
                thread::park_timeout(Duration::from_millis(20));
            }
            fs::read_dir(&wal).unwrap().count()
        };
        let before = files_after(300);
        let hold = fs::File::open(&wal).unwrap();
        hold.lock_shared().unwrap();
        let during = files_after(1200);
        drop(hold);
        let after = files_after(600);
        assert!(during > before + 15 && after <= before + 4, "{before}, {during} and {after} files");
        run(store.close()).unwrap();
    });
}

/// A store with one log whose 300 batches are in segments.
fn filled(data: &Path) -> (LocalStorage, Arc<dyn Log>) {
    fs::create_dir(data).unwrap();
    let store = try_open(data).unwrap();
    let topic = run(store.topics().create(conformance::topic(1, 1))).unwrap();
    let log = store.open_log(topic.logs[0], settings(0));
    let mut writer = Writer::new(&store);
    run(async {
        for offset in 0..300 {
            writer.write(&log, batch(offset)).await;
        }
        // After the second file of the write-ahead log, a checkpoint lists the segments.
        let is_listed = || fs::read_dir(data.join("checkpoint")).unwrap().count() > 0;
        while !is_listed() || log.clone().segments().await.unwrap().len() < 3 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    (store, log)
}

/// The last checkpoint still names a segment that is gone.
#[test]
fn a_topic_whose_records_were_all_deleted_can_be_copied() {
    let dir = scratch_dir();
    let data = dir.path().join("data");
    let (store, log) = filled(&data);
    assert_eq!(run(store.delete_records(&log, Offset(300))).unwrap(), Offset(300));
    let copy_and_check = |name: &str| {
        let copy = dir.path().join(name);
        backup(&data, &copy).unwrap();
        let restored = try_open(&copy).unwrap();
        let bounds = restored.open_log(log.id(), LogSettings::default()).bounds();
        assert_eq!((bounds.log_start, bounds.high_watermark), (Offset(300), Offset(300)), "{name}");
        run(restored.close()).unwrap();
    };
    copy_and_check("running");
    run(store.close()).unwrap();
    copy_and_check("stopped");
    let store = try_open(&data).unwrap();
    copy_and_check("started again");
    run(store.close()).unwrap();
}

/// Retention removes the `.log` file of a segment first.
#[test]
fn a_copy_made_while_a_segment_is_removed_can_be_used() {
    let dir = scratch_dir();
    let data = dir.path().join("data");
    let copy = dir.path().join("copy");
    let (store, log) = filled(&data);
    let second = run(log.clone().segments()).unwrap()[1].0;
    run(store.delete_records(&log, second)).unwrap();
    run(store.close()).unwrap();
    let first = data.join(format!("logs/{}/00000000000000000000.log", log.id()));
    let _ = fs::remove_file(&first);
    fs::write(first.with_extension("index"), []).unwrap();
    backup(&data, &copy).unwrap();
    let restored = try_open(&copy).unwrap();
    let bounds = restored.open_log(log.id(), LogSettings::default()).bounds();
    assert_eq!((bounds.log_start, bounds.high_watermark), (second, Offset(300)));
    run(restored.close()).unwrap();
}

#[derive(Clone, Copy, Debug)]
enum Harm {
    /// Changes the last byte that is not zero.
    Flip,
    FlipAt(usize),
    Cut,
    Remove,
    /// Removes all files of a segment.
    RemoveAll,
}

impl Harm {
    fn apply(self, path: &Path) {
        let mut bytes = fs::read(path).unwrap();
        match self {
            Self::Flip => {
                *bytes.iter_mut().rfind(|byte| **byte != 0).unwrap() ^= 1;
                fs::write(path, bytes).unwrap();
            }
            Self::FlipAt(at) => {
                bytes[at] ^= 1;
                fs::write(path, bytes).unwrap();
            }
            Self::Cut => fs::write(path, &bytes[..bytes.len() / 2]).unwrap(),
            Self::Remove => fs::remove_file(path).unwrap(),
            Self::RemoveAll => {
                for suffix in ["log", "index", "timeindex", "cleaned"] {
                    let _ = fs::remove_file(path.with_extension(suffix));
                }
            }
        }
    }
}

/// Expects that a backup names damage in this part of the directory, and leaves a copy that nothing accepts.
fn expect_damage(data: &Path, part: &str, case: &str) {
    let [copy, restored] = [(); 2].map(|()| scratch_dir());
    match backup(data, copy.path()) {
        Err(BackupError::Damaged(found)) => {
            assert!(found.first[0].path.starts_with(data.join(part)), "{case}: {found}")
        }
        other => panic!("{case}: {other:?}"),
    }
    assert!(matches!(try_open(copy.path()), Err(LocalStorageError::IncompleteBackup { .. })), "{case}");
    assert!(
        matches!(restore(copy.path(), restored.path()), Err(BackupError::NoDataDirectory { .. })),
        "{case}"
    );
    assert!(Repair::plan(copy.path()).is_err(), "{case}");
}

fn golden(name: &str) -> tempfile::TempDir {
    let dir = scratch_dir();
    fixture::copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name), dir.path());
    dir
}

#[test]
fn a_damaged_segment_fails_a_backup() {
    for name in ["v4", "cleaned"] {
        for harm in [Harm::Flip, Harm::Cut, Harm::Remove, Harm::RemoveAll] {
            for number in [0, 2, usize::MAX] {
                let data = golden(name);
                let mut files = fixture::files_of(data.path(), fixture::FIRST, "log");
                files.retain(|file| file.metadata().unwrap().len() > 0);
                harm.apply(&files[number.min(files.len() - 1)]);
                expect_damage(data.path(), "logs/1", &format!("{name} {harm:?} {number}"));
            }
        }
    }
}

#[test]
fn a_damaged_index_of_transactions_fails_a_backup() {
    for harm in [Harm::Flip, Harm::Cut, Harm::Remove] {
        let data = golden("v4");
        let name = "logs/3/00000000000000000000.txnindex";
        harm.apply(&data.path().join(name));
        expect_damage(data.path(), name, &format!("{harm:?}"));
    }
}

#[test]
fn an_index_that_a_broker_rebuilds_does_not_fail_a_backup() {
    for name in ["v4", "cleaned"] {
        for harm in [Harm::Flip, Harm::Cut, Harm::Remove] {
            let data = golden(name);
            let copy = scratch_dir();
            let files =
                ["index", "timeindex"].map(|it| fixture::files_of(data.path(), fixture::FIRST, it)).concat();
            files.iter().filter(|it| it.metadata().unwrap().len() > 0).for_each(|it| harm.apply(it));
            backup(data.path(), copy.path()).unwrap();
            run(try_open(copy.path()).unwrap().close()).unwrap();
        }
    }
}

#[test]
fn a_segment_that_a_running_store_has_lost_is_not_taken_for_load() {
    let data = golden("v4");
    let store = fixture::open(data.path());
    Harm::RemoveAll.apply(&fixture::files_of(data.path(), fixture::FIRST, "log")[0]);
    expect_damage(data.path(), "logs/1", "running");
    run(store.close()).unwrap();
}

#[test]
fn later_damage_to_a_backup_is_noticed() {
    let dir = scratch_dir();
    let data = dir.path().join("data");
    let whole = dir.path().join("whole");
    run(filled(&data).0.close()).unwrap();
    backup(&data, &whole).unwrap();
    // The loss of the checkpoint's last frame may be harmless, so only its first one is damaged.
    let all = &[Harm::FlipAt(40), Harm::Remove, Harm::Flip, Harm::Cut][..];
    for (part, harms) in [("wal", all), ("checkpoint", &all[..2]), ("state.db", all)] {
        for harm in harms {
            let [copy, restored] = [(); 2].map(|()| scratch_dir());
            fixture::copy(&whole, copy.path());
            let files = fixture::contents(&copy.path().join(part));
            harm.apply(files.iter().max_by_key(|(_, bytes)| bytes[SEQUENCE_AT]).unwrap().0);
            let case = format!("{part} {harm:?}");
            assert!(restore(copy.path(), restored.path()).is_err(), "{case}");
            if copy.path().join("state.db").exists() {
                expect_damage(copy.path(), part, &case);
            }
        }
    }
}

/// The broker goes on giving out producer ids after the copy.
#[test]
fn a_copy_gives_out_no_producer_id_again() {
    let dir = scratch_dir();
    let data = dir.path().join("data");
    let copy = dir.path().join("copy");
    let (store, _) = filled(&data);
    backup(&data, &copy).unwrap();
    let last = run(store.topics().reserve_producer_ids(1_000_000, ProducerId(0))).unwrap();
    let restored = try_open(&copy).unwrap();
    let first = run(restored.topics().reserve_producer_ids(1, ProducerId(0))).unwrap().first;
    assert!(first.0 >= last.first.0 + i64::from(last.count), "{first} after {last:?}");
    run(restored.close()).unwrap();
    run(store.close()).unwrap();
}

/// The file after the first one was reused before it was copied, and a later one exists.
#[test]
fn a_gap_in_the_write_ahead_log_is_not_its_end() {
    let dir = scratch_dir();
    let data = dir.path().join("data");
    fs::create_dir(&data).unwrap();
    let store = try_open(&data).unwrap();
    let topic = run(store.topics().create(conformance::topic(1, 1))).unwrap();
    run(Writer::new(&store).write(&store.open_log(topic.logs[0], settings(0)), batch(0)));
    run(store.close()).unwrap();
    backup(&data, &dir.path().join("whole")).unwrap();
    let mut header = fixture::contents(&dir.path().join("whole/wal")).pop_last().unwrap().1;
    header[SEQUENCE_AT] += 2;
    let crc = crc32c::crc32c(&header[12..56]);
    header[8..12].copy_from_slice(&crc.to_le_bytes());
    fs::write(data.join("wal/0000000099.wal"), &header[..4096]).unwrap();
    let refused = backup(&data, &dir.path().join("copy")).unwrap_err();
    assert!(matches!(refused, BackupError::Damaged(_)), "{refused}");
}

/// The checkpoint is from before the first record, and the first file was reused before it was copied.
#[test]
fn a_later_file_of_the_write_ahead_log_is_not_its_beginning() {
    let [running, data, copy] = [(); 3].map(|()| scratch_dir());
    let options = Options { checkpoint_interval: Duration::from_secs(3600), ..Options::default() };
    let store = fixture::try_open_with(running.path(), &options).unwrap();
    let topic = run(store.topics().create(conformance::topic(1, 1))).unwrap();
    run(Writer::new(&store).write(&store.open_log(topic.logs[0], settings(0)), batch(0)));
    fixture::copy_running(running.path(), data.path());
    run(store.close()).unwrap();
    let files = fixture::contents(&data.path().join("wal"));
    let (first, mut header) = files.into_iter().find(|(_, bytes)| bytes.starts_with(b"OTTLAWAL")).unwrap();
    assert_eq!(header[SEQUENCE_AT], 1);
    header[SEQUENCE_AT] = 2;
    let crc = crc32c::crc32c(&header[12..56]);
    header[8..12].copy_from_slice(&crc.to_le_bytes());
    fs::write(first, &header[..4096]).unwrap();
    let refused = backup(data.path(), copy.path()).unwrap_err();
    assert!(matches!(refused, BackupError::Damaged(_)), "{refused}");
}

#[test]
fn damage_in_the_write_ahead_log_is_not_its_end() {
    let [data, copy] = [(); 2].map(|()| scratch_dir());
    let options = Options { checkpoint_interval: Duration::from_secs(3600), ..Options::default() };
    let store = fixture::try_open_with(data.path(), &options).unwrap();
    let topic = run(store.topics().create(conformance::topic(1, 1))).unwrap();
    let log = store.open_log(topic.logs[0], settings(0));
    let mut writer = Writer::new(&store);
    for value in ["first", "damaged", "later"] {
        run(writer.write(&log, crate::harness::batch(value, 1)));
    }
    let find = |(path, bytes): (_, Vec<u8>)| Some((path, bytes.windows(7).position(|it| it == b"damaged")?));
    let (path, at) = fixture::contents(&data.path().join("wal")).into_iter().find_map(find).unwrap();
    std::os::unix::fs::FileExt::write_all_at(
        &fs::File::options().write(true).open(path).unwrap(),
        b"D",
        at as u64,
    )
    .unwrap();
    let refused = backup(data.path(), copy.path()).unwrap_err();
    assert!(matches!(refused, BackupError::Damaged(_)), "{refused}");
    assert!(try_open(copy.path()).is_err(), "the copy is incomplete");
    run(store.close()).unwrap();
}

/// Runs transactions as the broker does in the older protocol. Each writes one record, and every third one aborts.
/// The timeout in the row counts them.
async fn transact(store: &LocalStorage, log: &Arc<dyn Log>, id: i64, done: &AtomicI64, stop: &AtomicBool) {
    let producer = ProducerInstance::new(id, 0);
    let mut writer = Writer::new(store);
    for number in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let change = |outcome| {
            let mut change = transactions::change(producer, outcome);
            change.row.timeout_ms = number + 1;
            store.groups().change_transaction(change)
        };
        let outcome = if number % 3 == 0 { Outcome::Abort } else { Outcome::Commit };
        change(None).await.unwrap();
        writer.write(log, transactions::batch(producer, number)).await;
        change(Some(outcome)).await.unwrap();
        transactions::mark(store, log, producer, outcome).await;
        done.fetch_add(1, Ordering::Relaxed);
    }
}

/// Checks that the log of each producer is at a step that fits its row.
async fn check_transactions(dir: &Path, topic: &TopicRow) {
    inspect::check(dir, &mut |problem| panic!("{problem}")).unwrap();
    let store = try_open(dir).unwrap();
    for row in store.groups().load_transactions("", 100).await.unwrap() {
        let log = store.open_log(topic.logs[row.previous.unwrap().id.0 as usize], LogSettings::default());
        let end = log.bounds().high_watermark.0;
        assert!(row.outcome.is_some() && row.is_previous_fenced, "the backup ends each transaction: {row:?}");
        let before = i64::from(row.timeout_ms - 1) * 2;
        let least = before + i64::from(row.outcome == Some(Outcome::Commit));
        assert!((least..=before + 2).contains(&end), "the log ends at {end}: {row:?}");
        let committed =
            Vec::from_iter(transactions::committed(&log).await.iter().map(|it| it.base_offset.0 / 2));
        assert_eq!(committed, Vec::from_iter((0..end / 2).filter(|number| number % 3 > 0)));
    }
    store.close().await.unwrap();
}

#[test]
fn decisions_and_markers_in_a_copy_are_of_one_moment() {
    let dir = scratch_dir();
    let data = dir.path().join("data");
    fs::create_dir(&data).unwrap();
    let options = Options { run_bytes: 2000, wal_file_bytes: 1 << 20, ..Options::default() };
    let store = &fixture::try_open_with(&data, &options).unwrap();
    let topic = run(store.topics().create(conformance::topic(1, 16))).unwrap();
    let done = &AtomicI64::new(0);
    let stop = &AtomicBool::new(false);
    let interval = sample_or_full(50, 200);
    let copies = [1, 2, 3].map(|number| (number * interval, dir.path().join(number.to_string())));
    thread::scope(|scope| {
        let _stop = StopOnDrop(stop);
        for (id, log) in (0..).zip(&topic.logs) {
            let log = store.open_log(*log, LogSettings { segment_bytes: 8 << 10, ..LogSettings::default() });
            scope.spawn(move || {
                let _stop = StopOnDrop(stop);
                run(transact(store, &log, id, done, stop));
            });
        }
        for (after, copy) in &copies {
            while done.load(Ordering::Relaxed) < *after && !stop.load(Ordering::Relaxed) {
                run(async { tokio::time::sleep(Duration::from_millis(5)).await });
            }
            backup(&data, copy).unwrap();
        }
    });
    run(store.close()).unwrap();
    copies.iter().for_each(|(_, copy)| run(check_transactions(copy, &topic)));
}
