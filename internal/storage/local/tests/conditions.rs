//! Conditions of the disk that no other test causes.

use std::{fs, path::Path, sync::Arc, time::Duration};

use ottla_conformance::topic;
use ottla_records::{BatchHeader, LeaderEpoch, Offset, PartitionIndex};
use ottla_storage::{
    Clock, Disk, ManualClock, OffsetKey, OffsetRow, PRODUCER_BYTES, Produced, SeededRandom, Stamp, Storage,
    SystemClock, conditions::Conditions,
};
use ottla_storage_files::watermark::{WAL_MARK, Watermark};
use ottla_storage_local::{Environment, KnownLogs, LocalStorage, Options, RealDisk};
use ottla_testing_internal::{SimDisk, eventually};
use tempfile::tempdir;

use crate::{
    fixture::{self, FIRST, Writer, plain, settings},
    harness::Store,
    producers,
    scrub::flip,
    watermarks::{RECORD, quiet_directory, wal_file},
};

const HOUR: Duration = Duration::from_secs(3600);

/// The codes of the present conditions, in order, with spaces between them.
pub fn codes(conditions: &Conditions) -> String {
    Vec::from_iter(conditions.all().iter().filter(|it| !it.cases.is_empty()).map(|it| it.cause.code))
        .join(" ")
}

fn open(disk: impl Disk, dir: &Path, options: &Options) -> (LocalStorage, Conditions, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::at(SystemClock::new().wall().0));
    let environment = Environment {
        disk: Arc::new(disk),
        clock: clock.clone(),
        random: Arc::new(SeededRandom::new(1)),
        faults: Arc::new(|fault: &str| panic!("{fault}")),
    };
    let storage = LocalStorage::open(environment, dir, options).unwrap();
    let conditions = storage.conditions().unwrap();
    (storage, conditions, clock)
}

#[tokio::test]
async fn a_write_that_hangs_shows_until_it_returns() {
    let dir = tempdir().unwrap();
    let disk = SimDisk::recording(dir.path());
    let (storage, conditions, clock) = open(disk.clone(), dir.path(), &fixture::options());
    let measured = || {
        storage.measure_conditions();
        codes(&conditions)
    };
    disk.hold_writes(&dir.path().join("wal"));
    let (appender, _deliveries) = storage.appender();
    let bytes = fixture::batch(0);
    let batch =
        Produced { header: BatchHeader::parse(&bytes).unwrap(), bytes, stamp: Stamp::Keep, order_view: None };
    let _ticket = appender.append(storage.open_log(FIRST, settings()), batch);
    assert!(eventually(|| disk.holds_a_write()));
    let seen = [9, 1].map(|seconds| {
        clock.advance(Duration::from_secs(seconds));
        measured()
    });
    disk.release_writes();
    assert_eq!(seen, ["", "disk-hangs"]);
    assert!(eventually(|| measured().is_empty()));
    storage.close().await.unwrap();
}

#[tokio::test]
async fn three_slow_commits_show_for_a_minute() {
    let dir = tempdir().unwrap();
    let disk = SimDisk::recording(dir.path());
    let (storage, conditions, clock) = open(disk.clone(), dir.path(), &fixture::options());
    let mut writer = Writer::new(&storage);
    let log = storage.open_log(FIRST, settings());
    let mut seen = Vec::new();
    // The checkpointer prepares another WAL file meanwhile, whose held write would pass for a commit.
    let active_file = dir.path().join("wal/0000000001.wal");
    writer.write(&log, plain(0)).await;
    for number in 1..=3 {
        disk.hold_writes(&active_file);
        let delay = async {
            assert!(eventually(|| disk.holds_a_write()));
            clock.advance(Duration::from_secs(3));
            disk.release_writes();
        };
        tokio::join!(biased; writer.write(&log, plain(number)), delay);
        seen.push(codes(&conditions));
    }
    assert_eq!(seen, ["", "", "disk-slow"]);
    assert_eq!(conditions.cases("disk-slow")[0].detail, "a write of records took 3 s");
    storage.close().await.unwrap();
    clock.advance(Duration::from_secs(61));
    assert_eq!(codes(&conditions), "");
}

#[tokio::test]
async fn a_replaced_file_shows_for_a_day() {
    let dir = quiet_directory(false).await;
    let options = Options { scrub_interval: Some(Duration::from_millis(20)), ..fixture::options() };
    let (storage, conditions, clock) = open(RealDisk::new(false), dir.path(), &options);
    // The start has verified the list when this returns.
    storage.topics().create(topic(1, 1)).await.unwrap();
    flip(&dir.path().join("topics.list"), 40);
    assert!(eventually(|| {
        clock.advance(Duration::from_secs(1));
        codes(&conditions) == "disk-unreliable"
    }));
    storage.close().await.unwrap();
    clock.advance(25 * HOUR);
    assert_eq!(codes(&conditions), "");
}

#[tokio::test]
async fn a_gap_in_unsynced_records_shows_for_a_day() {
    let dir = tempdir().unwrap();
    let cut = tempdir().unwrap();
    let options = Options { is_buffered: true, ..fixture::options() };
    let (storage, ..) = open(RealDisk::new(false), dir.path(), &options);
    storage.topics().create(topic(1, 1)).await.unwrap();
    let mut writer = Writer::new(&storage);
    let log = storage.open_log(FIRST, settings());
    for number in 0..4 {
        writer.write(&log, plain(number)).await;
    }
    fixture::copy_running(dir.path(), cut.path());
    storage.close().await.unwrap();
    flip(&wal_file(cut.path()), 3 * RECORD + 500);
    Watermark::store(&RealDisk::new(false), &cut.path().join(WAL_MARK), 0).unwrap();
    let (storage, conditions, clock) = open(RealDisk::new(false), cut.path(), &options);
    storage.close().await.unwrap();
    assert_eq!(codes(&conditions), "storage-lost-unsynced-records");
    clock.advance(25 * HOUR);
    assert_eq!(codes(&conditions), "");
}

#[tokio::test]
async fn a_power_cut_moves_groups_back_to_the_end_of_unsynced_records() {
    let [dir, cut, uncommitted] = [(); 3].map(|()| tempdir().unwrap());
    let options = Options { is_buffered: true, ..fixture::options() };
    let (storage, ..) = open(RealDisk::new(false), dir.path(), &options);
    let row = storage.topics().create(topic(1, 1)).await.unwrap();
    let mut writer = Writer::new(&storage);
    let log = storage.open_log(FIRST, settings());
    for number in 0..4 {
        writer.write(&log, plain(number)).await;
    }
    fixture::add_member(&storage).await;
    fixture::copy_running(dir.path(), uncommitted.path());
    let key = OffsetKey { topic: row.id, partition: PartitionIndex(0) };
    let groups = [("workers", 4), ("slow", 1), ("beyond", 9)];
    for (group, offset) in groups {
        let committed = OffsetRow {
            key,
            topic_name: row.name.as_str().into(),
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(0),
            metadata: String::new(),
            committed_at: SystemClock::new().wall(),
            expires_at: None,
        };
        storage.groups().commit_offsets(group, vec![committed]).await.unwrap();
    }
    fixture::copy_running(dir.path(), cut.path());
    storage.close().await.unwrap();
    let mut bytes = fs::read(wal_file(cut.path())).unwrap();
    bytes[3 * RECORD..].fill(0);
    fs::write(wal_file(cut.path()), bytes).unwrap();
    Watermark::store(&RealDisk::new(false), &cut.path().join(WAL_MARK), 0).unwrap();

    for (dir, expected) in [(dir, ([4, 1, 9], 1, "")), (cut, ([2, 1, 2], 0, "storage-lost-unsynced-records"))]
    {
        let (storage, conditions, _) = open(RealDisk::new(false), dir.path(), &fixture::options());
        let mut offsets = [0; 3];
        for (offset, (group, _)) in offsets.iter_mut().zip(groups) {
            *offset = storage.groups().read_offsets(group, vec![key]).await.unwrap()[0].offset.0;
        }
        let members = storage.groups().load_group("workers").await.unwrap().unwrap().members.len();
        storage.close().await.unwrap();
        assert_eq!((offsets, members, codes(&conditions).as_str()), expected);
    }

    // This crash has lost nothing.
    let (storage, conditions, _) = open(RealDisk::new(false), uncommitted.path(), &fixture::options());
    let members = storage.groups().load_group("workers").await.unwrap().unwrap().members.len();
    storage.close().await.unwrap();
    assert_eq!((members, codes(&conditions).as_str()), (1, ""));
}

#[tokio::test]
async fn postponed_checksums_show_until_a_start_adds_them() {
    let dir = tempdir().unwrap();
    fixture::copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/v4"), dir.path());
    let cases_of_a_start = async || {
        let (storage, conditions, _) = open(RealDisk::new(false), dir.path(), &fixture::options());
        storage.close().await.unwrap();
        conditions.cases("storage-lacks-checksums").len()
    };
    let obstacle = dir.path().join("state.db.migrating");
    fs::create_dir(&obstacle).unwrap();
    assert_eq!(cases_of_a_start().await, 1);
    fs::remove_dir(obstacle).unwrap();
    assert_eq!(cases_of_a_start().await, 0);
}

#[tokio::test]
async fn forgotten_producers_show_for_ten_minutes() {
    let root = Path::new("/data");
    let clock = Arc::new(ManualClock::at(SystemClock::new().wall().0));
    let known = KnownLogs { live: [FIRST].into(), deleting: [].into(), next: None };
    let options = Options { producer_bytes: 10 * PRODUCER_BYTES, ..fixture::options() };
    let mut store = Store::beside(
        Arc::new(SimDisk::recording(root)),
        clock.clone(),
        root,
        &known,
        &options,
        Box::new(|_| {}),
    )
    .unwrap();
    let log = store.log(FIRST.0);
    for (ids, expected) in [(0..10, ""), (10..1000, "too-many-producers")] {
        producers::write(&mut store, &log, ids).await;
        assert_eq!(codes(store.store.conditions()), expected);
    }
    clock.advance(HOUR / 6);
    assert_eq!(codes(store.store.conditions()), "");
    store.close();
}
