//! The daily erasure of the write-ahead log.

use std::{fs, path::Path, sync::Arc, time::Duration};

use ottla_records::{LogId, Offset};
use ottla_storage::{BLOCK, Disk, Log, LogSettings, ManualClock};
use ottla_storage_files::disk::read_file;
use ottla_storage_local::{KnownLogs, Options, RealDisk};
use ottla_testing_internal::{NOTHING, PATIENCE, PowerCut, SimDisk, scratch_dir, within};

use crate::harness::{Store, batch, expected};

const ROOT: &str = "/data";
const HOUR: Duration = Duration::from_secs(3600);
const VALUE: &str = "a record that nobody may find in the files of the write-ahead log";

fn open(disk: Arc<dyn Disk>, root: &Path) -> (Store, Arc<ManualClock>) {
    // The batches of the harness have this time.
    let clock = Arc::new(ManualClock::at(1_000_000));
    let known = KnownLogs { live: [LogId(1), LogId(2)].into(), ..KnownLogs::default() };
    let options = Options { arena_bytes: 16 << 20, wal_file_bytes: 64 << 10, ..Options::default() };
    (Store::beside(disk, clock.clone(), root, &known, &options, Box::new(|_| {})).unwrap(), clock)
}

/// For each WAL file, whether it has a header, and whether it has a record.
fn contents(disk: &dyn Disk, root: &Path) -> Vec<(bool, bool)> {
    let dir = root.join("wal");
    let files = disk.list(&dir).unwrap().into_iter().filter_map(|name| read_file(disk, &dir.join(name)).ok());
    let has_header = |bytes: &[u8]| bytes.iter().take(BLOCK).any(|byte| *byte != 0);
    files
        .map(|it| (has_header(&it), it.windows(VALUE.len()).any(|bytes| bytes == VALUE.as_bytes())))
        .collect()
}

fn count_with_records(disk: &dyn Disk, root: &Path) -> usize {
    contents(disk, root).iter().filter(|(_, has_record)| *has_record).count()
}

/// Lets the time pass in small steps, so that the pauses of the store end.
async fn wait_until(clock: &ManualClock, is_done: impl Fn() -> bool) {
    let step = async || {
        clock.advance(Duration::from_secs(2));
        is_done()
    };
    assert!(within(PATIENCE, step).await);
}

#[tokio::test]
async fn expired_records_leave_a_quiet_log_within_a_day_and_others_stay() {
    let root = Path::new(ROOT);
    let disk = SimDisk::recording(Path::new(ROOT));
    let (mut store, clock) = open(Arc::new(disk.clone()), root);
    let expiring = LogSettings { retention_age: Some(HOUR / 2), ..LogSettings::default() };
    let old = store.store.open_log(LogId(1), expiring);
    let kept = store.log(2);
    for (round, wait) in (1..).zip([HOUR, 24 * HOUR, 24 * HOUR]) {
        store.append(&old, batch(VALUE, 1)).await.unwrap();
        store.append(&kept, batch(VALUE, 1)).await.unwrap();
        assert_eq!(count_with_records(&disk, root), 1);
        clock.advance(wait);
        wait_until(&clock, || {
            old.bounds().log_start == Offset(round) && count_with_records(&disk, root) == 0
        })
        .await;
    }
    assert_eq!(store.read_all(&kept).await, [0, 1, 2].map(|offset| expected((offset, VALUE, 1))));
    store.close();
}

#[tokio::test]
async fn a_power_cut_at_any_step_keeps_the_record_and_leaves_no_header_over_zeros() {
    let root = Path::new(ROOT);
    let disk = SimDisk::recording(Path::new(ROOT));
    let (mut store, clock) = open(Arc::new(disk.clone()), root);
    let log = store.log(1);
    store.append(&log, batch(VALUE, 1)).await.unwrap();
    let first = disk.record().ops().len();
    clock.advance(HOUR);
    wait_until(&clock, || count_with_records(&disk, root) == 0).await;
    store.close();
    let record = disk.record();
    for (at, choice) in (first..=record.ops().len()).flat_map(|at| (0..4).map(move |choice| (at, choice))) {
        let disk = SimDisk::from_image(PowerCut::new(&record, at, NOTHING).image(root, choice));
        // Only the active file may be empty. A backup would take another one for a damaged file.
        let empty = contents(&disk, root).into_iter().filter(|it| *it == (true, false)).count();
        assert!(empty <= 1, "after step {at}");
        let (mut store, _) = open(Arc::new(disk), root);
        let log = store.log(1);
        store.append(&log, batch("next", 1)).await.unwrap();
        assert_eq!(
            store.read_all(&log).await,
            [(0, VALUE, 1), (1, "next", 1)].map(expected),
            "after step {at}"
        );
        store.close();
    }
}

#[tokio::test]
async fn a_file_with_a_hard_link_is_not_erased() {
    let dir = scratch_dir();
    let disk = Arc::new(RealDisk::new(false));
    let root = dir.path().join("data");
    let copy = dir.path().join("copy");
    fs::create_dir(&root).unwrap();
    fs::create_dir_all(copy.join("wal")).unwrap();
    let (mut store, clock) = open(disk.clone(), &root);
    let log = store.log(1);
    store.append(&log, batch(VALUE, 1)).await.unwrap();
    let files = fs::read_dir(root.join("wal")).unwrap().map(|entry| entry.unwrap().path());
    let holds_value = |path: &Path| String::from_utf8_lossy(&fs::read(path).unwrap()).contains(VALUE);
    let linked = files.into_iter().find(|path| holds_value(path)).unwrap();
    fs::hard_link(linked, copy.join("wal/1.wal")).unwrap();
    // This batch does not fit into the linked file. Its own file is erased, so the round has passed both.
    store.append(&log, batch(&VALUE.repeat(880), 1)).await.unwrap();
    assert_eq!(count_with_records(&*disk, &root), 2);
    clock.advance(HOUR);
    wait_until(&clock, || count_with_records(&*disk, &root) < 2).await;
    store.close();
    assert_eq!(contents(&*disk, &copy), [(true, true)]);
}
