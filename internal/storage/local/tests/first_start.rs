//! The start on an empty directory, up to its first acknowledgements: its cost, and kills and power cuts during it.

use std::{fs, path::Path, sync::Arc};

use ottla_records::LogId;
use ottla_storage::{Disk, Storage};
use ottla_storage_local::{KnownLogs, Options, STATE_FILE, StateDb};
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{Data, Forgets, NOTHING, Op, PowerCut, Recording, SimDisk};

use crate::{
    fixture,
    harness::{Store, batch, settle, simulated},
};

const ROOT: &str = "/data";
const KIB: u64 = 1 << 10;
const ORDINARY: u64 = 8 << 20;

fn new_disk() -> SimDisk {
    SimDisk::recording(Path::new(ROOT))
}

fn open(disk: &SimDisk) -> Result<Store, String> {
    let known = KnownLogs { live: [LogId(1)].into(), ..KnownLogs::default() };
    Store::on(Arc::new(disk.clone()), Path::new(ROOT), &known, &Options::default())
        .map_err(|it| it.to_string())
}

/// Starts, and appends records of these lengths. Each acknowledgement is a mark with the number of records so far.
async fn start_and_append(disk: &SimDisk, lengths: &[u64]) -> Store {
    let mut store = open(disk).unwrap();
    for len in lengths {
        let appended = store.append(&store.log(1), batch(&"x".repeat(*len as usize), 1)).await.unwrap();
        disk.mark(appended.base_offset.0.cast_unsigned() + 1);
    }
    store
}

async fn record(disk: SimDisk, lengths: &[u64]) -> Recording {
    let store = start_and_append(&disk, lengths).await;
    // This allows a cut after the last acknowledgement.
    disk.mark(0);
    let record = disk.record();
    store.close();
    record
}

/// The operations to interrupt. The first zeros of a file stand for its later ones.
fn steps(record: &Recording) -> impl Iterator<Item = usize> {
    (0..record.ops().len())
        .filter(|at| !matches!(record.ops()[*at], Op::Write { at: 1.., data: Data::Zeros(_), .. }))
        .step_by(sample_or_full(5, 1))
}

/// Checks that the store starts after a power cut, and has each acknowledged record.
async fn check_cut(record: &Recording, at: usize, forgets: Forgets<'_>) -> Result<(), String> {
    let cut = PowerCut::new(record, at, forgets);
    let acknowledged = cut.marks().max().unwrap_or(0);
    for seed in 0..8 {
        let image = cut.image(Path::new(ROOT), seed);
        let has = |kind| image.names.keys().any(|path| path.extension().is_some_and(|it| it == kind));
        if has("wal") && !has("checkpoint") {
            return Err(format!("a cut at {at} leaves a directory that the broker refuses as incomplete"));
        }
        let store = open(&SimDisk::from_image(image))?;
        let found = store.try_read_all(&store.log(1)).await.map(|it| it.len() as u64);
        store.try_close()?;
        if found? < acknowledged {
            return Err(format!("a cut at {at} with the seed {seed} loses a record"));
        }
    }
    Ok(())
}

#[test]
fn few_syncs_and_bytes_come_before_the_first_record() {
    simulated(async || {
        let mut syncs = 0;
        let mut bytes = 0;
        for op in record(new_disk(), &[100]).await.ops() {
            match op {
                Op::Write { data, durable, .. } => {
                    syncs += u32::from(*durable);
                    bytes += data.len() as u64;
                    if matches!(data, Data::Bytes(it) if it.starts_with(b"OTTLAWAL")) {
                        break;
                    }
                }
                Op::Sync { .. } | Op::SyncDir(_) => syncs += 1,
                Op::SyncFs => panic!("the start waits for the files of other programs"),
                _ => {}
            }
        }
        // The directories; the checkpoint and its entry; the WAL file, its entry and its header.
        assert_eq!(syncs, 6);
        assert!(bytes < 264 * KIB, "{bytes}");
    });
}

/// The second record does not fit into the short file.
#[tokio::test]
async fn a_power_cut_at_any_moment_loses_no_acknowledged_record() {
    let record = record(new_disk(), &[100, 252 * KIB]).await;
    for at in steps(&record) {
        check_cut(&record, at, NOTHING).await.unwrap();
    }
}

#[tokio::test]
async fn the_start_after_a_kill_syncs_all_that_it_builds_on() {
    let killed = record(new_disk(), &[100]).await;
    for at in steps(&killed) {
        let record = record(SimDisk::after_kill(&killed, at, 1), &[100]).await;
        check_cut(&record, record.ops().len() - 1, NOTHING).await.unwrap();
    }
}

#[tokio::test]
async fn each_forgotten_sync_is_noticed() {
    let record = record(new_disk(), &[100]).await;
    for name in ["data", "0000000001.tmp", "checkpoint", "wal", "0000000001.wal"] {
        let checked = check_cut(&record, record.ops().len() - 1, &|_, path| path.ends_with(name)).await;
        assert!(checked.is_err(), "it went unnoticed that {name} was not synced");
    }
}

#[test]
fn ordinary_files_follow_the_short_one() {
    async fn check(free: u64, records: &[u64], files: &[u64]) {
        let disk = new_disk();
        let wal = Path::new(ROOT).join("wal");
        disk.report_free(free);
        let store = start_and_append(&disk, records).await;
        settle().await;
        let found =
            Vec::from_iter(disk.list(&wal).unwrap().iter().map(|it| disk.file_len(&wal.join(it)).unwrap()));
        store.close();
        assert_eq!(found, files, "{free} bytes are free, and the records have {records:?}");
    }
    simulated(async || {
        check(1 << 40, &[], &[256 * KIB, ORDINARY]).await;
        check(1 << 40, &[100], &[256 * KIB, ORDINARY, ORDINARY]).await;
        check(1 << 40, &[100, 252 * KIB], &[256 * KIB, ORDINARY, ORDINARY]).await;
        check(1 << 40, &[252 * KIB], &[ORDINARY, ORDINARY]).await;
        check(3 * ORDINARY, &[100], &[ORDINARY, ORDINARY]).await;
    });
}

/// The recorded disk does not see SQLite. Each of its commits would cost a sync, and show in the -wal file.
#[tokio::test]
async fn the_database_is_created_without_a_commit_and_replaces_an_unfinished_one() {
    let dir = tempfile::tempdir().unwrap();
    let unfinished = dir.path().join("state.db.migrating");
    fs::write(&unfinished, [7; 5000]).unwrap();
    let store = fixture::open(dir.path());
    let len = |name| fs::metadata(dir.path().join(name)).unwrap().len();
    assert_eq!(len("state.db-wal"), 0);
    assert!(len(STATE_FILE) <= 160 * KIB);
    assert!(!unfinished.exists());
    store.close().await.unwrap();
    assert_eq!(StateDb::check(&dir.path().join(STATE_FILE)).unwrap(), []);
}
