//! A repair loses only the damaged records, and lists only these.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::MetadataExt,
    path::Path,
    time::Duration,
};

use bytes::Bytes;
use ottla_records::{BatchBuilder, LogId, NewRecord, TimestampMs, TopicId};
use ottla_storage::{NewTopic, Storage};
use ottla_storage_local::Options;
use ottla_storage_tools::{inspect, repair::Repair};
use ottla_testing_internal::scratch_dir;

use super::{
    files::{BLOCK, WalRecord, active, change, checkpoint, frames, span, wal_records},
    killed::{Content, Killed, NOTHING, logs, read_all, sizes},
};
use crate::fixture::{
    self, FIRST, Writer, build, copy, files_of, open, plain, settings, try_open, try_open_with,
};

#[tokio::test]
async fn a_damaged_write_ahead_log_loses_only_what_was_damaged() {
    let killed = Killed::new().await;
    // A segment may already hold a batch that is damaged here.
    let batches = |lost: &[BTreeSet<i64>; 2]| lost[0].len().div_ceil(3) + lost[1].len();
    let newest = |dir: &Path, back: usize| {
        let mut records = wal_records(dir);
        records.swap_remove(records.len() - 1 - back)
    };
    let damage = |dir: &Path| {
        let record = newest(dir, 4);
        let (_, _, at) = record.batches[0];
        change(&record.path, |bytes| bytes[at + 100] ^= 1);
        assert!(try_open(dir).is_err(), "the broker starts");
        span([&record])
    };
    let lost = killed.check("a batch", damage).await;
    assert!(batches(&lost) <= 1, "{lost:?}");
    // Alone, damage to the last record looks like a write that was interrupted. A repair does not rely on that.
    let damage = |dir: &Path| {
        let damaged = [newest(dir, 4), newest(dir, 0)];
        for record in &damaged {
            change(&record.path, |bytes| bytes[record.batches[0].2 + 100] ^= 1);
        }
        span(&damaged)
    };
    let lost = killed.check("the last batch", damage).await;
    assert!(batches(&lost) <= 2, "{lost:?}");
    let damage = |dir: &Path| {
        let record = newest(dir, 5);
        change(&record.path, |bytes| bytes[record.at + 30] ^= 1);
        assert!(try_open(dir).is_err(), "the broker starts");
        span([&record])
    };
    let lost = killed.check("a record header", damage).await;
    assert!(batches(&lost) <= 1, "{lost:?}");
}

#[tokio::test]
async fn a_missing_write_ahead_log_leaves_the_segments() {
    // A file has space for 31 records, so the last two are needed.
    let killed = Killed::with_records(33).await;
    let file = |dir: &Path| wal_records(dir).pop().unwrap().path;
    let damage = |dir: &Path| {
        let records = wal_records(dir);
        let last = file(dir);
        let before = &records.iter().rfind(|record| record.path != last).unwrap().path;
        fs::remove_file(before).unwrap();
        assert!(try_open(dir).is_err(), "the broker starts");
        span(records.iter().filter(|record| record.path == *before))
    };
    // The segments may already hold everything in this file.
    killed.check("a file", damage).await;
    let damage = |dir: &Path| {
        change(&file(dir), |bytes| bytes[..512].fill(9));
        assert!(try_open(dir).is_err(), "the broker starts");
        NOTHING
    };
    killed.check("a file header", damage).await;
    let whole = |dir: &Path| span(&wal_records(dir));
    let damage = |dir: &Path| {
        let lost = whole(dir);
        fs::remove_dir_all(dir.join("wal")).unwrap();
        assert!(try_open(dir).is_err(), "the broker starts");
        lost
    };
    // Nothing tells how many records the log had.
    let dir = killed.copy();
    let allowed = damage(dir.path());
    let repair = Repair::plan(dir.path()).unwrap();
    assert!(repair.to_string().contains("A part of the write-ahead log is missing"), "{repair}");
    repair.apply().unwrap();
    inspect::check(dir.path(), &mut |problem| panic!("{problem}")).unwrap();
    let store = open(dir.path());
    for (index, log) in logs(&store).iter().enumerate() {
        let found = read_all(log).await;
        assert!(log.bounds().high_watermark.0 > killed.ends[index]);
        let before = |content: &Content| content.range(..allowed[index].start).count();
        assert_eq!(before(&found), before(&killed.content[index]));
        assert!(found.iter().all(|(offset, record)| killed.content[index][offset] == *record));
    }
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_damaged_checkpoint_loses_no_record() {
    let killed = Killed::new().await;
    for frame in [0, 1] {
        let damage = |dir: &Path| {
            let path = checkpoint(dir);
            let at = frames(&path)[frame];
            change(&path, |bytes| bytes[at + 20] ^= 1);
            assert!(try_open(dir).is_err(), "the broker starts");
            NOTHING
        };
        killed.check(&format!("frame {frame}"), damage).await;
        let offset = killed.retry(|dir| _ = damage(dir)).await;
        assert_eq!(offset, killed.ends[0] - fixture::RECORDS, "frame {frame}: the batch was written twice");
    }
    let damage = |dir: &Path| {
        fs::remove_dir_all(dir.join("checkpoint")).unwrap();
        assert!(try_open(dir).is_err(), "the broker starts");
        NOTHING
    };
    killed.check("no checkpoint", damage).await;
}

#[tokio::test]
async fn the_padding_of_the_last_segment_is_no_damage_without_a_checkpoint() {
    let killed = Killed::new().await;
    let dir = scratch_dir();
    let damage = |dir: &Path| {
        let last = files_of(dir, FIRST, "log").pop().unwrap();
        change(&last, |bytes| bytes.extend([0; 5000]));
        fs::remove_dir_all(dir.join("checkpoint")).unwrap();
        last
    };
    copy(killed.dir.path(), dir.path());
    let last = damage(dir.path());
    inspect::check(dir.path(), &mut |problem| assert!(problem.path != last, "{problem}")).unwrap();
    let inode = fs::metadata(&last).unwrap().ino();
    Repair::plan(dir.path()).unwrap().apply().unwrap();
    assert_eq!(fs::metadata(&last).unwrap().ino(), inode, "the segment was copied");
    let loses_nothing = |dir: &Path| {
        damage(dir);
        NOTHING
    };
    killed.check("padding", loses_nothing).await;
}

#[tokio::test]
async fn damaged_segments_keep_their_other_records() {
    let killed = Killed::new().await;
    let base = |path: &Path| path.file_stem().unwrap().to_str().unwrap().parse::<i64>().unwrap();
    let segment = |dir: &Path, back: usize| {
        let mut paths = files_of(dir, FIRST, "log");
        let next = base(&paths[paths.len() - back]);
        let path = paths.swap_remove(paths.len() - 1 - back);
        let range = base(&path)..next;
        (path, range)
    };
    let lost = killed
        .check("a batch in a closed segment", |dir| {
            let (path, range) = segment(dir, 2);
            change(&path, |bytes| bytes[10_000] ^= 1);
            [range, 0..0]
        })
        .await;
    assert!(sizes(&lost) == [3, 0] || sizes(&lost) == [0, 0], "{lost:?}");
    killed
        .check("a closed segment", |dir| {
            let (path, range) = segment(dir, 2);
            fs::remove_file(path).unwrap();
            assert!(try_open(dir).is_err(), "the broker starts");
            [range, 0..0]
        })
        .await;
    killed
        .check("a closed segment with its indexes", |dir| {
            let (path, range) = segment(dir, 2);
            for suffix in ["log", "index", "timeindex"] {
                fs::remove_file(path.with_extension(suffix)).unwrap();
            }
            [range, 0..0]
        })
        .await;
    killed
        .check("the active segment, cut", |dir| {
            let (path, len) = active(dir);
            change(&path, |bytes| bytes.truncate(len as usize / 2));
            assert!(try_open(dir).is_err(), "the broker starts");
            [base(&path)..killed.ends[0], 0..0]
        })
        .await;
    killed
        .check("the active segment", |dir| {
            let (path, _) = active(dir);
            fs::remove_file(&path).unwrap();
            assert!(try_open(dir).is_err(), "the broker starts");
            [base(&path)..killed.ends[0], 0..0]
        })
        .await;
    killed
        .check("all segments of a log", |dir| {
            fs::remove_dir_all(dir.join("logs/1")).unwrap();
            assert!(try_open(dir).is_err(), "the broker starts");
            [0..killed.ends[0], 0..0]
        })
        .await;
}

/// An interrupted write can stay in its file, while the next file begins with another record of the same number.
#[tokio::test]
async fn an_interrupted_write_is_not_listed_as_lost() {
    // Without checkpoints, no file is reused and the last write can pass for an interrupted one.
    let options = Options { checkpoint_interval: Duration::from_secs(3600), ..fixture::options() };
    let running = scratch_dir();
    let dir = scratch_dir();
    build(running.path()).await;
    let store = try_open_with(running.path(), &options).unwrap();
    let [first, _] = logs(&store);
    let mut writer = Writer::new(&store);
    writer.write(&first, plain(0)).await;
    if wal_records(running.path()).pop().unwrap().at == BLOCK {
        writer.write(&first, plain(1)).await;
    }
    fixture::copy_running(running.path(), dir.path());
    store.close().await.unwrap();
    let torn = wal_records(dir.path()).pop().unwrap();
    change(&torn.path, |bytes| bytes[torn.batches[0].2 + 100] ^= 1);
    // The watermark would show that the write was complete.
    fs::remove_file(dir.path().join("wal.mark")).unwrap();

    let store = try_open_with(dir.path(), &options).unwrap();
    let [_, second] = logs(&store);
    let mut writer = Writer::new(&store);
    for _ in 0..2 {
        writer.write(&second, long_batch()).await;
    }
    store.close().await.unwrap();
    assert_eq!(wal_records(dir.path()).iter().filter(|record| record.lsn == torn.lsn).count(), 2);
    let repair = Repair::plan(dir.path()).unwrap();
    assert!(!repair.is_needed(), "{repair}");
}

/// A batch that fills a whole file of the write-ahead log.
fn long_batch() -> Bytes {
    let mut builder = BatchBuilder::new();
    let value = vec![b'v'; 120_000];
    builder
        .push(&NewRecord { timestamp: TimestampMs(1), value: Some(&value), ..NewRecord::default() })
        .unwrap();
    builder.build().unwrap()
}

/// Files of the write-ahead log that are no longer needed still contain batches of deleted topics.
#[tokio::test]
async fn deleted_topics_are_not_listed_as_lost() {
    let killed = Killed::new().await;
    let dir = killed.copy();
    // The broker may reuse the file with the old batch at any time.
    for attempt in 0.. {
        assert!(attempt < 30, "the old batch was always overwritten");
        let log = delete_a_topic(dir.path(), TopicId([100 + attempt; 16])).await;
        let is_old = |record: &WalRecord| record.batches.iter().any(|(id, ..)| *id == log);
        if wal_records(dir.path()).iter().any(is_old) {
            break;
        }
    }
    change(&files_of(dir.path(), FIRST, "log")[0], |bytes| bytes[10_000] ^= 1);
    let repair = Repair::plan(dir.path()).unwrap();
    assert!(repair.is_needed() && !repair.to_string().contains("belongs to no topic"), "{repair}");
}

/// Creates a topic with one record and deletes it. Returns its log once the broker has forgotten it.
async fn delete_a_topic(dir: &Path, id: TopicId) -> LogId {
    let store = open(dir);
    let topic = NewTopic { id, name: "old".into(), partitions: 1, settings: BTreeMap::new(), replicas: None };
    let row = store.topics().create(topic).await.unwrap();
    let mut writer = Writer::new(&store);
    let old = store.open_log(row.logs[0], settings());
    writer.write(&old, plain(0)).await;
    assert!(store.topics().mark_deleting(id).await.unwrap());
    store.delete_log(&old).await.unwrap();
    let [_, second] = logs(&store);
    let is_listed = || {
        let mut shown = Vec::new();
        inspect::dump(&dir.join("state.db"), &mut shown).unwrap();
        String::from_utf8(shown).unwrap().contains("name=\"old\"")
    };
    while is_listed() {
        writer.write(&second, plain(0)).await;
    }
    store.close().await.unwrap();
    row.logs[0]
}
