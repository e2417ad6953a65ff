//! Damage at the end of the WAL, or an older checkpoint, must not pass for the trace of a crash.

use std::{
    fs,
    path::{Path, PathBuf},
};

use ottla_records::{Offset, TopicId};
use ottla_storage::{BLOCK, NewTopic, Storage};
use ottla_storage_files::watermark::{MARKS, WAL_MARK, Watermark};
use ottla_storage_local::{Options, RealDisk};
use ottla_storage_tools::{inspect, repair::Repair};
use ottla_testing_internal::eventually;
use tempfile::{TempDir, tempdir};

use crate::fixture::{self, FIRST, Writer, open, plain, settings, try_open, try_open_with};

/// Each batch of [`quiet_directory`] has a WAL record of this length.
pub const RECORD: usize = BLOCK;

/// A data directory with ten batches that are only in the WAL.
pub async fn quiet_directory(is_killed: bool) -> TempDir {
    let dir = tempdir().unwrap();
    let killed = tempdir().unwrap();
    let store = open(dir.path());
    let id = TopicId([9; 16]);
    let name = "orders".into();
    let topic = NewTopic { id, name, partitions: 1, settings: [].into(), replicas: None };
    store.topics().create(topic).await.unwrap();
    let mut writer = Writer::new(&store);
    let log = store.open_log(FIRST, settings());
    for number in 0..10 {
        writer.write(&log, plain(number)).await;
    }
    if is_killed {
        assert!(eventually(|| wal_mark(dir.path()) == Some(11)));
        fixture::copy_running(dir.path(), killed.path());
    }
    store.close().await.unwrap();
    if is_killed { killed } else { dir }
}

/// The only WAL file that has records.
pub fn wal_file(dir: &Path) -> PathBuf {
    fixture::contents(&dir.join("wal")).into_iter().find(|(_, bytes)| bytes.starts_with(b"OTTLA")).unwrap().0
}

fn change_wal(dir: &Path, change: Change) {
    let path = wal_file(dir);
    let mut bytes = fs::read(&path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn wal_mark(dir: &Path) -> Option<u64> {
    Watermark::read(&RealDisk::new(false), &dir.join(WAL_MARK)).unwrap()
}

type Change = fn(&mut Vec<u8>);

const FLIP_LAST: Change = |bytes| bytes[10 * RECORD + 500] ^= 1;
const KEEP_THREE: Change = |bytes| bytes.truncate(BLOCK + 3 * RECORD);

#[tokio::test]
async fn a_lost_end_of_the_wal_is_named_and_repaired() {
    let cases: [(bool, Change, &str, i64); 6] = [
        (false, FLIP_LAST, "orders-0: offset 9 is lost", 10),
        (true, FLIP_LAST, "orders-0: offset 9 is lost", 10),
        (false, KEEP_THREE, "orders-0: offsets 3 to 9 are lost", 1_000_000_010),
        (true, KEEP_THREE, "gone on from offset 3, so new ones begin at 1000000003", 1_000_000_003),
        (
            false,
            |bytes| bytes[BLOCK + 8 * RECORD..].fill(0),
            "orders-0: offsets 8 to 9 are lost",
            1_000_000_010,
        ),
        (true, |bytes| bytes[..BLOCK].fill(0), "No lost record was found", 10),
    ];
    for (is_killed, change, reported, end) in cases {
        let dir = quiet_directory(is_killed).await;
        change_wal(dir.path(), change);
        let refusal = try_open(dir.path()).unwrap_err().to_string();
        assert!(refusal.starts_with("the write-ahead log is damaged"), "{refusal}");
        assert!(inspect::check(dir.path(), &mut |_| {}).unwrap().refuses_start);
        let repair = Repair::plan(dir.path()).unwrap();
        assert!(repair.to_string().contains(reported), "{repair}");
        repair.apply().unwrap();
        let store = open(dir.path());
        let log = store.open_log(FIRST, settings());
        assert_eq!(fixture::read(&log, 2, 1).await.unwrap(), [2]);
        assert_eq!(log.bounds().high_watermark, Offset(end), "{reported}");
        store.close().await.unwrap();
    }
}

#[tokio::test]
async fn a_record_above_the_watermark_may_be_torn() {
    let dir = quiet_directory(true).await;
    change_wal(dir.path(), FLIP_LAST);
    Watermark::store(&RealDisk::new(false), &dir.path().join(WAL_MARK), 10).unwrap();
    let store = open(dir.path());
    assert_eq!(store.open_log(FIRST, settings()).bounds().high_watermark, Offset(9));
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_start_replaces_damaged_watermarks() {
    let dir = quiet_directory(false).await;
    MARKS.iter().for_each(|name| fs::write(dir.path().join(name), [0xff; 24]).unwrap());
    let store = try_open_with(dir.path(), &Options { is_buffered: true, ..fixture::options() }).unwrap();
    assert_eq!(Writer::new(&store).write(&store.open_log(FIRST, settings()), plain(10)).await, Offset(10));
    store.close().await.unwrap();
    assert_eq!(wal_mark(dir.path()), Some(12));
}

#[tokio::test]
async fn an_older_checkpoint_file_is_refused() {
    let dir = quiet_directory(false).await;
    let older = tempdir().unwrap();
    let checkpoint = dir.path().join("checkpoint");
    fixture::copy(&checkpoint, older.path());
    open(dir.path()).close().await.unwrap();
    fs::remove_dir_all(&checkpoint).unwrap();
    fixture::copy(older.path(), &checkpoint);
    let refusal = try_open(dir.path()).unwrap_err().to_string();
    assert!(refusal.contains("0000000002.checkpoint at byte 0: it is missing"), "{refusal}");
}

#[tokio::test]
async fn a_start_notices_the_damaged_last_write_that_it_drops() {
    let dir = quiet_directory(true).await;
    fs::remove_file(dir.path().join(WAL_MARK)).unwrap();
    let disk = RealDisk::new(false);
    let whole = fs::read(wal_file(dir.path())).unwrap();
    let checkpoint = ottla_storage_files::checkpoint::Checkpoint::default();
    // The magic, the CRC, the file's sequence, the record's number, and a batch.
    for at in [None, Some(0), Some(8), Some(16), Some(24), Some(500)] {
        let mut bytes = whole.clone();
        at.into_iter().for_each(|at| bytes[10 * RECORD + at] ^= 1);
        fs::write(wal_file(dir.path()), bytes).unwrap();
        let scan = ottla_storage_files::wal::scan(&disk, &dir.path().join("wal"), 0, &checkpoint, |_| Ok(()))
            .unwrap();
        assert_eq!(
            (scan.next_lsn, scan.has_torn_end),
            if at.is_some() { (10, true) } else { (11, false) },
            "{at:?}"
        );
    }
}
