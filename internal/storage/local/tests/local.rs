//! Tests local storage as the broker uses it: the conformance suite, and the cooperation of logs and state
//! database.

use std::{path::Path, sync::Arc, time::Duration};

use bytes::Bytes;
use ottla_conformance as conformance;
use ottla_records::{
    BatchBuilder, NewRecord, Offset, ProducerEpoch, ProducerId, Sequence, TimestampMs, TopicId,
};
use ottla_storage::{
    LogSettings, ManualClock, NewTopic, SeededRandom, Storage, SystemClock, TopicRow, TopicState,
};
use ottla_storage_local::{
    Environment, LocalStorage, LocalStorageError, Options, RealDisk, RecoveryError, STATE_FILE, Sorting,
    StateDb,
};
use ottla_storage_tools::inspect::{self, Impact};
use ottla_testing_internal::await_sealing;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::fixture::Writer;

const PATIENCE: Duration = Duration::from_secs(60);

fn options() -> Options {
    Options {
        arena_bytes: 16 << 20,
        wal_max: Some(16 << 20),
        wal_file_bytes: 1 << 20,
        checkpoint_interval: Duration::from_millis(10),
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
        random: Arc::new(SeededRandom::new(1)),
        faults: Arc::new(|fault: &str| panic!("{fault}")),
    };
    LocalStorage::open(environment, dir, options)
}

fn open(dir: &Path) -> LocalStorage {
    try_open(dir).unwrap()
}

async fn create(store: &LocalStorage, number: u8, partitions: u32) -> TopicRow {
    store.topics().create(conformance::topic(number, partitions)).await.unwrap()
}

async fn states(store: &LocalStorage) -> Vec<(TopicId, TopicState)> {
    store.topics().load().await.unwrap().iter().map(|row| (row.id, row.state)).collect()
}

/// A batch of 100 kB.
fn batch() -> Bytes {
    let mut builder = BatchBuilder::new();
    let value = vec![b'x'; 100_000];
    builder
        .push(&NewRecord { timestamp: TimestampMs(1), key: None, value: Some(&value), headers: &[] })
        .unwrap();
    builder.build().unwrap()
}

#[tokio::test]
async fn topics_conform() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    timeout(PATIENCE, conformance::topics(store.topics())).await.unwrap();
    store.close().await.unwrap();
}

#[tokio::test]
async fn groups_conform() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    timeout(PATIENCE, conformance::groups(store.groups())).await.unwrap();
    store.close().await.unwrap();
}

#[tokio::test]
async fn logs_conform() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    timeout(PATIENCE, conformance::logs(&store)).await.unwrap();
    store.close().await.unwrap();
}

#[tokio::test]
async fn searches_by_time_conform() {
    // In the first run, all records are in the write-ahead log. In the second, most are in segments.
    for run_bytes in [1 << 20, 1] {
        let dir = tempfile::tempdir().unwrap();
        let store = try_open_with(dir.path(), &Options { run_bytes, ..options() }).unwrap();
        timeout(PATIENCE, conformance::times(&store)).await.unwrap();
        store.close().await.unwrap();
    }
}

#[tokio::test]
async fn unsorted_records_conform() {
    for unsorted_bytes in conform_with(Sorting::Never).await {
        assert!(unsorted_bytes > 0);
    }
}

#[tokio::test]
async fn records_conform_while_they_are_sorted() {
    conform_with(Sorting::Random).await;
}

/// Runs the suites that read records, and never lets them read a tail. Returns the unsorted bytes that each has left.
async fn conform_with(sorting: Sorting) -> [u64; 3] {
    conformance::before_each_read(await_sealing);
    let options = Options { sorting, wal_file_bytes: 64 << 10, ..options() };
    let open = |dir: &TempDir| try_open_with(dir.path(), &options).unwrap();
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    timeout(PATIENCE, conformance::reopening(async || open(&dirs[0]))).await.unwrap();
    let stores = dirs.each_ref().map(open);
    timeout(PATIENCE, conformance::logs(&stores[1])).await.unwrap();
    timeout(PATIENCE, conformance::times(&stores[2])).await.unwrap();
    let unsorted_bytes = stores.each_ref().map(|store| store.sorting_metrics().unwrap().unsorted_bytes);
    for store in stores {
        store.close().await.unwrap();
    }
    unsorted_bytes
}

#[tokio::test]
async fn restarts_conform() {
    let dir = tempfile::tempdir().unwrap();
    timeout(PATIENCE, conformance::reopening(async || open(dir.path()))).await.unwrap();
}

#[tokio::test]
async fn a_data_directory_belongs_to_one() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let refused = try_open(dir.path()).unwrap_err();
    assert!(matches!(refused, LocalStorageError::InUse { .. }), "{refused}");
    assert!(refused.to_string().contains(dir.path().to_str().unwrap()), "{refused}");
    store.close().await.unwrap();
    open(dir.path()).close().await.unwrap();
}

#[tokio::test]
async fn the_row_of_a_deleted_topic_goes_after_its_last_log() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let doomed = create(&store, 1, 3).await;
    let other = create(&store, 2, 1).await;
    let mut writer = Writer::new(&store);
    let logs: Vec<_> = doomed.logs.iter().map(|id| store.open_log(*id, LogSettings::default())).collect();
    for log in &logs {
        writer.write(log, batch()).await;
    }
    assert!(store.topics().mark_deleting(doomed.id).await.unwrap());
    for log in &logs {
        store.delete_log(log).await.unwrap();
    }
    assert_eq!(
        states(&store).await,
        [(doomed.id, TopicState::Deleting), (other.id, TopicState::Live)],
        "the write-ahead log still names the logs"
    );
    let log = store.open_log(other.logs[0], LogSettings::default());
    let gone = async {
        while states(&store).await.len() == 2 {
            writer.write(&log, batch()).await;
        }
    };
    timeout(PATIENCE, gone).await.unwrap();
    assert_eq!(states(&store).await, [(other.id, TopicState::Live)]);
    store.close().await.unwrap();

    let store = open(dir.path());
    let there = store.open_log(other.logs[0], LogSettings::default()).bounds().high_watermark;
    assert_eq!(there, log.bounds().high_watermark);
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_deletion_that_a_stop_broke_off_is_finished_by_the_next_start() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let doomed = create(&store, 1, 2).await;
    let other = create(&store, 2, 1).await;
    let mut writer = Writer::new(&store);
    for id in &doomed.logs {
        writer.write(&store.open_log(*id, LogSettings::default()), batch()).await;
    }
    assert!(store.topics().mark_deleting(doomed.id).await.unwrap());
    store.close().await.unwrap();

    let store = open(dir.path());
    assert_eq!(states(&store).await, [(doomed.id, TopicState::Deleting), (other.id, TopicState::Live)]);
    for id in &doomed.logs {
        assert!(!dir.path().join(format!("logs/{id}")).exists());
    }
    let mut writer = Writer::new(&store);
    let log = store.open_log(other.logs[0], LogSettings::default());
    let gone = async {
        while states(&store).await.len() == 2 {
            writer.write(&log, batch()).await;
        }
    };
    timeout(PATIENCE, gone).await.unwrap();
    store.close().await.unwrap();
    assert_eq!(StateDb::check(&dir.path().join(STATE_FILE)).unwrap(), []);
}

#[tokio::test]
async fn a_lost_state_database_is_not_taken_for_an_empty_one() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let row = create(&store, 1, 1).await;
    let log = store.open_log(row.logs[0], LogSettings::default());
    assert_eq!(Writer::new(&store).write(&log, batch()).await, Offset(0));
    store.close().await.unwrap();
    std::fs::remove_file(dir.path().join(STATE_FILE)).unwrap();
    let refused = try_open(dir.path()).unwrap_err();
    assert!(matches!(refused, LocalStorageError::StateMissing { .. }), "{refused}");
    // The state database of another broker must be refused too.
    let other = tempfile::tempdir().unwrap();
    open(other.path()).close().await.unwrap();
    std::fs::copy(other.path().join(STATE_FILE), dir.path().join(STATE_FILE)).unwrap();
    let refused = try_open(dir.path()).unwrap_err();
    assert!(refused.to_string().contains("older"), "{refused}");
}

/// Newer logs must not be ignored. Otherwise new topics get their ids.
#[tokio::test]
async fn a_state_database_that_is_older_than_the_logs_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).close().await.unwrap();
    let state = dir.path().join(STATE_FILE);
    let backup = dir.path().join("backup");
    std::fs::copy(&state, &backup).unwrap();
    let store = open(dir.path());
    let row = create(&store, 1, 1).await;
    let log = store.open_log(row.logs[0], LogSettings::default());
    let mut writer = Writer::new(&store);
    let files = dir.path().join("logs/1");
    while !files.exists() {
        writer.write(&log, batch()).await;
    }
    store.close().await.unwrap();
    let end = log.bounds().high_watermark;

    let newer = dir.path().join("newer");
    std::fs::rename(&state, &newer).unwrap();
    std::fs::copy(&backup, &state).unwrap();
    // Either file would reveal it first. The data of version 0.3.0 has neither.
    for name in ["state.mark", "topics.list"] {
        std::fs::remove_file(dir.path().join(name)).unwrap();
    }
    let refused = try_open(dir.path()).unwrap_err();
    let outdated = LocalStorageError::Logs(RecoveryError::StateOutdated { log: row.logs[0] });
    assert_eq!(refused.to_string(), outdated.to_string());
    let mut refuses_start = false;
    inspect::check(dir.path(), &mut |problem| {
        refuses_start |= problem.path == files && problem.impact == Impact::RefusesStart;
    })
    .unwrap();
    assert!(refuses_start);
    // Without the directory, the checkpoint still expects the segments of the log. The next topic would get its
    // id.
    let moved = dir.path().join("moved");
    std::fs::rename(&files, &moved).unwrap();
    assert_eq!(try_open(dir.path()).unwrap_err().to_string(), outdated.to_string());
    assert!(inspect::check(dir.path(), &mut |_| {}).unwrap().refuses_start);
    std::fs::rename(&moved, &files).unwrap();

    std::fs::rename(&newer, &state).unwrap();
    let store = open(dir.path());
    assert_eq!(store.open_log(row.logs[0], LogSettings::default()).bounds().high_watermark, end);
    store.close().await.unwrap();
}

/// An earlier version removed such logs from the checkpoint, so the directory is all that is left of them.
#[tokio::test]
async fn a_log_that_only_has_a_directory_can_be_moved_away() {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).close().await.unwrap();
    let log = dir.path().join("logs/6");
    std::fs::create_dir(&log).unwrap();
    let refused = try_open(dir.path()).unwrap_err();
    assert!(
        matches!(&refused, LocalStorageError::Logs(RecoveryError::LogNotListed { dir }) if *dir == log),
        "{refused}"
    );
    std::fs::rename(&log, dir.path().join("moved")).unwrap();
    open(dir.path()).close().await.unwrap();
}

/// A file named after a year must not pass for a log.
#[tokio::test]
async fn other_names_in_the_directory_of_the_logs_are_ignored() {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).close().await.unwrap();
    std::fs::write(dir.path().join("logs/2026"), "notes").unwrap();
    for name in ["+99", "0099", "lost+found"] {
        std::fs::create_dir(dir.path().join("logs").join(name)).unwrap();
    }
    let summary = inspect::check(dir.path(), &mut |problem| panic!("{problem}")).unwrap();
    assert_eq!(summary.unknown_files, 4);
    open(dir.path()).close().await.unwrap();
}

/// SQLite keeps the -wal file beside the target of the link. A start must look for it there. Otherwise it
/// misses the topic and gives it an empty log.
#[tokio::test]
async fn a_state_database_behind_a_link_keeps_topics_and_records_after_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let target = tempfile::tempdir().unwrap();
    open(dir.path()).close().await.unwrap();
    let link = dir.path().join(STATE_FILE);
    let file = target.path().join("moved.db");
    std::fs::copy(&link, &file).unwrap();
    std::fs::remove_file(&link).unwrap();
    std::os::unix::fs::symlink(&file, &link).unwrap();

    let store = open(dir.path());
    let row = create(&store, 1, 1).await;
    let log = store.open_log(row.logs[0], LogSettings::default());
    Writer::new(&store).write(&log, batch()).await;
    // The state after a kill: the topic is only in the -wal file.
    let wal = target.path().join("moved.db-wal");
    let left_file = std::fs::read(&file).unwrap();
    let left_wal = std::fs::read(&wal).unwrap();
    store.close().await.unwrap();
    std::fs::write(&file, left_file).unwrap();
    std::fs::write(&wal, left_wal).unwrap();

    assert_eq!(StateDb::read_topics(&link).unwrap(), std::slice::from_ref(&row));
    let store = open(dir.path());
    assert_eq!(states(&store).await, [(row.id, TopicState::Live)]);
    let log = store.open_log(row.logs[0], LogSettings::default());
    assert_eq!(log.bounds().high_watermark, Offset(1));
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_name_is_free_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let old = create(&store, 1, 1).await;
    let log = store.open_log(old.logs[0], LogSettings::default());
    let mut writer = Writer::new(&store);
    writer.write(&log, batch()).await;
    assert!(store.topics().mark_deleting(old.id).await.unwrap());
    store.delete_log(&log).await.unwrap();
    let new = NewTopic { id: TopicId([99; 16]), ..conformance::topic(1, 1) };
    let new = store.topics().create(new).await.unwrap();
    assert_eq!(new.name, old.name);
    let log = store.open_log(new.logs[0], LogSettings::default());
    assert_eq!(log.bounds().high_watermark, Offset(0));
    assert_eq!(writer.write(&log, batch()).await, Offset(0));
    store.close().await.unwrap();
}

#[tokio::test]
async fn no_producer_expires_before_the_broker_sets_the_time() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::at(1_700_000_000_000));
    let environment = Environment {
        disk: Arc::new(RealDisk::probe(dir.path()).unwrap()),
        clock: clock.clone(),
        random: Arc::new(SeededRandom::new(1)),
        faults: Arc::new(|fault: &str| panic!("{fault}")),
    };
    let store = LocalStorage::open(environment, dir.path(), &options()).unwrap();
    let log = store.open_log(create(&store, 1, 1).await.logs[0], LogSettings::default());
    let mut builder = BatchBuilder::new().producer(ProducerId(1), ProducerEpoch(0), Sequence(0));
    builder.push(&NewRecord::default()).unwrap();
    Writer::new(&store).write(&log, builder.build().unwrap()).await;
    let expires_within = async |rounds| {
        for _ in 0..rounds {
            clock.advance(options().producer_expiration);
            sleep(Duration::from_millis(20)).await;
            if store.producers(&log).await.is_empty() {
                return true;
            }
        }
        false
    };
    assert!(!expires_within(60).await);
    store.set_producer_expiration(Duration::from_secs(1));
    assert!(expires_within(3000).await);
    store.close().await.unwrap();
}
