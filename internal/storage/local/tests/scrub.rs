//! The scrubber finds damage that nobody reads, and the store lists it until it is gone.

use std::{
    fs::{self, File},
    ops::Range,
    os::unix::fs::FileExt,
    path::Path,
    time::Duration,
};

use ottla_records::Offset;
use ottla_storage::{Clock, DamageReport, ReadError, ReadRequest, Storage, SystemClock};
use ottla_storage_local::{LocalStorage, Options};
use ottla_storage_tools::{backup, inspect, repair::Repair};
use ottla_testing_internal::eventually;
use tempfile::{TempDir, tempdir};

use crate::{
    conditions::codes,
    fixture::{self, FIRST, SECOND, Writer, files_of, open, plain, settings},
    watermarks::{RECORD, quiet_directory, wal_file},
};

async fn directory() -> TempDir {
    let dir = tempdir().unwrap();
    fixture::build(dir.path()).await;
    dir
}

fn open_scrubbing(dir: &Path) -> LocalStorage {
    let options = Options { scrub_interval: Some(Duration::from_millis(20)), ..fixture::options() };
    fixture::try_open_with(dir, &options).unwrap()
}

pub fn flip(path: &Path, at: usize) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at as u64).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at as u64).unwrap();
}

fn report(store: &LocalStorage) -> DamageReport {
    store.damage().unwrap()
}

/// The offsets of the only entry in the list of damage.
fn damaged(store: &LocalStorage) -> Option<Range<i64>> {
    let mut damage = report(store).damage;
    assert!(damage.len() <= 1, "{damage:?}");
    damage.pop()?.records.map(|(_, offsets)| offsets.start.0..offsets.end.0)
}

/// Waits for a round that begins after this call.
fn await_round(store: &LocalStorage) {
    for _ in 0..2 {
        let before = report(store).scrubbed_at;
        assert!(eventually(|| report(store).scrubbed_at > before));
    }
}

#[tokio::test]
async fn unread_damage_is_listed_until_it_is_repaired() {
    let dir = directory().await;
    let store = open_scrubbing(dir.path());
    await_round(&store);
    assert_eq!(report(&store).damage, []);
    flip(&files_of(dir.path(), FIRST, "log")[0], fixture::batch(0).len() + 100);
    await_round(&store);
    assert_eq!(damaged(&store), Some(3..6));
    assert_eq!(report(&store).damage[0].file, "logs/1/00000000000000000000.log");
    store.close().await.unwrap();

    let store = open(dir.path());
    assert_eq!(damaged(&store), Some(3..6));
    store.close().await.unwrap();
    Repair::plan(dir.path()).unwrap().apply().unwrap();
    let store = open_scrubbing(dir.path());
    assert_eq!(damaged(&store), None);
    await_round(&store);
    assert_eq!(report(&store).damage, []);
    store.close().await.unwrap();
}

#[tokio::test]
async fn damage_ends_when_the_file_is_restored_or_the_records_are_deleted() {
    let dir = directory().await;
    let store = open_scrubbing(dir.path());
    for expected in [Some(0..3), None, Some(0..3)] {
        flip(&files_of(dir.path(), FIRST, "log")[0], 100);
        await_round(&store);
        assert_eq!(damaged(&store), expected);
    }
    store.delete_records(&store.open_log(FIRST, settings()), Offset(3)).await.unwrap();
    assert_eq!(damaged(&store), None);
    assert_eq!(backup(dir.path(), tempdir().unwrap().path()).unwrap().topics, 1);
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_restart_continues_the_round() {
    let dir = directory().await;
    // The round has reached offset 1 of log 1.
    let mut progress = b"OTTLASCR\x01\0\0\0".to_vec();
    let now = SystemClock::new().wall();
    progress.extend([now.0, -1, 1, 1].into_iter().flat_map(i64::to_le_bytes));
    progress.extend(crc32c::crc32c(&progress).to_le_bytes());
    fs::write(dir.path().join("scrub"), progress).unwrap();
    files_of(dir.path(), FIRST, "log")[..2].iter().for_each(|segment| flip(segment, 100));
    let options = Options { scrub_interval: Some(Duration::from_secs(3600)), ..fixture::options() };
    let store = fixture::try_open_with(dir.path(), &options).unwrap();
    assert!(eventually(|| report(&store).scrubbed_at.is_some()));
    assert_eq!(damaged(&store), Some(63..66), "the round had passed the first segment");
    let ended_at = report(&store).scrubbed_at;
    store.close().await.unwrap();
    let store = open(dir.path());
    assert_eq!(report(&store).scrubbed_at, ended_at);
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_missing_first_segment_is_damage() {
    let dir = directory().await;
    for suffix in ["log", "index", "timeindex"] {
        fs::remove_file(&files_of(dir.path(), FIRST, suffix)[0]).unwrap();
    }
    let store = open(dir.path());
    assert_eq!(damaged(&store), Some(0..63));
    let read = fixture::read(&store.open_log(FIRST, settings()), 0, 1).await;
    assert!(matches!(read, Err(ReadError::Damaged { .. })), "{read:?}");
    store.close().await.unwrap();
    assert!(Repair::plan(dir.path()).unwrap().apply().unwrap().is_some());
    let store = open(dir.path());
    assert_eq!(damaged(&store), None);
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_batch_whose_only_copy_is_in_the_wal_is_listed() {
    let dir = quiet_directory(false).await;
    let store = open_scrubbing(dir.path());
    flip(&wal_file(dir.path()), 5 * RECORD + 500);
    await_round(&store);
    assert_eq!(damaged(&store), Some(4..5));
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_damaged_batch_moves_from_the_wal_into_a_segment_and_its_log_goes_on() {
    for (at, len) in [(5 * RECORD + 500, 1), (5 * RECORD, RECORD)] {
        let dir = quiet_directory(false).await;
        let store = open(dir.path());
        let wal = File::options().write(true).open(wal_file(dir.path())).unwrap();
        wal.write_all_at(&vec![0xff; len], at as u64).unwrap();
        let mut writer = Writer::new(&store);
        let log = store.open_log(FIRST, settings());
        for number in 10..600 {
            writer.write(&log, plain(number)).await;
        }
        assert!(eventually(|| damaged(&store) == Some(4..5)));
        for offset in 3..6 {
            let request =
                ReadRequest { offset: Offset(offset), end: Offset(600), max_bytes: 1, at_least_one: true };
            assert_eq!(log.clone().read(request).await.is_ok(), offset != 4);
        }
        drop((writer, log));
        store.close().await.unwrap();
        let store = open(dir.path());
        assert_eq!(damaged(&store), Some(4..5));
        store.close().await.unwrap();
    }
}

#[tokio::test]
async fn a_batch_whose_length_and_magic_byte_are_damaged_in_the_wal_reaches_its_segment_intact() {
    let dir = quiet_directory(false).await;
    let store = open(dir.path());
    let mut record = vec![0; RECORD];
    let wal = File::options().read(true).write(true).open(wal_file(dir.path())).unwrap();
    wal.read_exact_at(&mut record, 5 * RECORD as u64).unwrap();
    let batch = record.windows(17).position(|it| it[..8] == 4_i64.to_be_bytes() && it[16] == 2).unwrap();
    wal.write_all_at(&[0xff; 17], (5 * RECORD + batch) as u64).unwrap();
    let mut writer = Writer::new(&store);
    let log = store.open_log(FIRST, settings());
    for number in 10..600 {
        writer.write(&log, plain(number)).await;
    }
    assert!(eventually(|| (log.memory().records as u64) < log.size() / 2));
    assert!(log.clone().read(ReadRequest::new(Offset(4), 1 << 20)).await.unwrap().bytes() > 0);
    drop((writer, log));
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_damaged_wal_file_and_checkpoint_are_replaced_from_memory() {
    let dir = quiet_directory(false).await;
    let store = open_scrubbing(dir.path());
    let checkpoint = dir.path().join("checkpoint/0000000002.checkpoint");
    flip(&checkpoint, 40);
    assert!(eventually(|| !checkpoint.exists()));
    Writer::new(&store).write(&store.open_log(FIRST, settings()), plain(10)).await;
    flip(&wal_file(dir.path()), 11 * RECORD + 500);
    await_round(&store);
    assert!(eventually(|| report(&store).damage.is_empty()));
    assert_eq!(store.logs().conditions().cases("disk-unreliable").len(), 2);
    store.close().await.unwrap();
    assert_eq!(inspect::check(dir.path(), &mut |problem| panic!("{problem}")).unwrap().batches, 11);
}

#[tokio::test]
async fn a_busy_store_has_no_false_alarms() {
    let dir = directory().await;
    let store = open_scrubbing(dir.path());
    let mut writer = Writer::new(&store);
    let log = store.open_log(SECOND, settings());
    for number in 0..1500 {
        let offset = writer.write(&log, plain(number)).await;
        if number % 200 == 0 {
            store.delete_records(&log, offset).await.unwrap();
        }
        assert_eq!(report(&store).damage, []);
    }
    await_round(&store);
    assert_eq!(codes(store.logs().conditions()), "");
    assert_eq!(report(&store).damage, []);
    store.close().await.unwrap();
}
