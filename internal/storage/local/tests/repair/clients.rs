//! Producers and consumers go on after a repair.

use std::{fs, time::Duration};

use ottla_records::{BatchHeader, LeaderEpoch, Offset, PartitionIndex, TimestampMs, TopicId};
use ottla_storage::{OffsetKey, OffsetRow, Storage, gaps::SKIPPED_OFFSETS};
use ottla_storage_local::Options;
use ottla_storage_tools::{inspect, repair::Repair};
use ottla_testing_internal::scratch_dir;

use super::{
    files::{change, wal_records},
    killed::{Killed, listed, logs, read_all},
};
use crate::{
    fixture::{self, BATCHES, FIRST, Writer, batch, build, copy, files_of, open, plain, try_open_with},
    watermarks::{RECORD, quiet_directory, wal_file},
};

/// Consumers must not miss new records because they committed an offset after the last one that is left.
#[tokio::test]
async fn new_records_come_after_the_committed_offsets() {
    let killed = Killed::with_records(33).await;
    for has_older_files in [false, true] {
        let dir = killed.copy();
        let store = open(dir.path());
        let committed = killed.ends[1] + 7;
        // Somebody took a timestamp for an offset.
        for (group, offset) in [("fast", committed), ("wrong", 1_700_000_000_000)] {
            store.groups().commit_offsets(group, vec![offset_row(1, offset)]).await.unwrap();
        }
        store.close().await.unwrap();
        if has_older_files {
            fs::remove_file(&wal_records(dir.path()).pop().unwrap().path).unwrap();
            change(&files_of(dir.path(), FIRST, "log")[0], |bytes| bytes[10_000] ^= 1);
        } else {
            fs::remove_dir_all(dir.path().join("wal")).unwrap();
        }
        let repair = Repair::plan(dir.path()).unwrap();
        assert!(listed(&repair.to_string())[1].contains(&(committed - 1)), "{repair}");
        repair.apply().unwrap();
        let store = open(dir.path());
        let [_, second] = logs(&store);
        assert_eq!(Writer::new(&store).write(&second, plain(1)).await.0, committed + SKIPPED_OFFSETS);
        store.close().await.unwrap();
    }
}

/// A later record of the write-ahead log that only moves the log start does not tell where the log ends.
#[tokio::test]
async fn a_deletion_does_not_hide_a_lost_end() {
    let running = quiet_directory(false).await;
    let dir = scratch_dir();
    let options = Options { checkpoint_interval: Duration::from_secs(3600), ..fixture::options() };
    let store = try_open_with(running.path(), &options).unwrap();
    let [first, _] = logs(&store);
    let lost = Writer::new(&store).write(&first, plain(10)).await;
    copy(&running.path().join("checkpoint"), &dir.path().join("checkpoint"));
    fs::copy(running.path().join("checkpoint.mark"), dir.path().join("checkpoint.mark")).unwrap();
    store.delete_records(&first, Offset(1)).await.unwrap();
    store.close().await.unwrap();
    copy(dir.path(), running.path());
    let record = wal_records(running.path()).into_iter().rfind(|it| !it.batches.is_empty()).unwrap();
    change(&record.path, |bytes| bytes[record.at + 30] ^= 1);
    Repair::plan(running.path()).unwrap().apply().unwrap();
    let store = open(running.path());
    let [first, _] = logs(&store);
    assert_eq!(Writer::new(&store).write(&first, plain(11)).await, lost.plus(SKIPPED_OFFSETS));
    store.close().await.unwrap();
}

/// Only the checkpoint knows the end of a log whose records were all deleted.
#[tokio::test]
async fn an_emptied_log_does_not_begin_again_without_the_checkpoint() {
    let dir = scratch_dir();
    build(dir.path()).await;
    let store = open(dir.path());
    let [first, second] = logs(&store);
    let mut writer = Writer::new(&store);
    store.delete_records(&first, first.bounds().high_watermark).await.unwrap();
    for number in 0..40 {
        writer.write(&second, plain(number)).await;
    }
    let end = second.bounds().high_watermark;
    store.close().await.unwrap();
    // The ring would soon reuse the older files.
    let records = wal_records(dir.path());
    let older = records.iter().filter(|it| it.path != records[records.len() - 1].path);
    older.for_each(|record| change(&record.path, |bytes| bytes.fill(0)));
    // Retention removes a small last segment only later.
    ["checkpoint", "logs/1"].into_iter().for_each(|part| fs::remove_dir_all(dir.path().join(part)).unwrap());

    Repair::plan(dir.path()).unwrap().apply().unwrap();
    let store = open(dir.path());
    assert_eq!(logs(&store).map(|log| log.bounds().high_watermark), [Offset(SKIPPED_OFFSETS), end]);
    store.close().await.unwrap();
}

/// Without the checkpoint and the last segments, only the groups tell how far a log has come.
#[tokio::test]
async fn a_log_without_a_trace_of_its_end_begins_after_every_committed_offset() {
    for (keeps_first_segment, committed) in [(false, 5 * SKIPPED_OFFSETS), (true, 300)] {
        let dir = scratch_dir();
        build(dir.path()).await;
        let store = open(dir.path());
        let [_, second] = logs(&store);
        let mut writer = Writer::new(&store);
        for number in 0..40 {
            writer.write(&second, plain(number)).await;
        }
        store.groups().commit_offsets("fast", vec![offset_row(0, committed)]).await.unwrap();
        store.close().await.unwrap();
        let records = wal_records(dir.path());
        let older = records.iter().filter(|it| it.path != records[records.len() - 1].path);
        older.for_each(|record| change(&record.path, |bytes| bytes.fill(0)));
        fs::remove_dir_all(dir.path().join("checkpoint")).unwrap();
        for suffix in ["log", "index", "timeindex"] {
            let lost = files_of(dir.path(), FIRST, suffix).split_off(keeps_first_segment.into());
            lost.iter().for_each(|path| fs::remove_file(path).unwrap());
        }

        Repair::plan(dir.path()).unwrap().apply().unwrap();
        inspect::check(dir.path(), &mut |problem| panic!("{problem}")).unwrap();
        let store = open(dir.path());
        let [first, _] = logs(&store);
        assert_eq!(Writer::new(&store).write(&first, plain(0)).await.0, committed + SKIPPED_OFFSETS);
        store.close().await.unwrap();
    }
}

/// librdkafka commits the offset behind a marker, but not behind an empty batch.
#[tokio::test]
async fn a_log_whose_end_is_lost_ends_with_a_marker() {
    for (lost, end) in [(500..501, 10), (0..RECORD, 10 + SKIPPED_OFFSETS)] {
        let dir = quiet_directory(false).await;
        change(&wal_file(dir.path()), |bytes| bytes[10 * RECORD..][lost].fill(1));
        Repair::plan(dir.path()).unwrap().apply().unwrap();
        assert!(!Repair::plan(dir.path()).unwrap().is_needed());
        let store = open(dir.path());
        let [first, _] = logs(&store);
        let last = BatchHeader::parse(&fixture::read_bytes(&first, end - 1, 1).await.unwrap()).unwrap();
        assert_eq!(
            (last.is_control(), last.base_offset.0, first.bounds().last_stable.0),
            (true, end - 1, end)
        );
        assert_eq!(read_all(&first).await.len(), 9);
        store.close().await.unwrap();
    }
}

/// If the end of the write-ahead log is missing, the broker cannot know a producer's last batch.
#[tokio::test]
async fn a_producer_goes_on_without_the_write_ahead_log() {
    let killed = Killed::new().await;
    let dir = killed.copy();
    fs::remove_dir_all(dir.path().join("wal")).unwrap();
    let repair = Repair::plan(dir.path()).unwrap();
    repair.apply().unwrap();
    let store = open(dir.path());
    let [first, _] = logs(&store);
    let end = first.bounds().high_watermark;
    let next = killed.ends[0] / fixture::RECORDS + 3;
    assert_eq!(Writer::new(&store).write(&first, batch(next)).await, end);
    store.close().await.unwrap();
}

/// The broker would refuse the next batch of a producer if it remembered one before the lost ones.
#[tokio::test]
async fn a_producer_goes_on_after_its_lost_batches() {
    let killed = Killed::new().await;
    for has_checkpoint in [true, false] {
        let dir = killed.copy();
        let records = wal_records(dir.path());
        let of_first = records.iter().rev().filter(|record| record.batches[0].0 == FIRST);
        for record in of_first.take(2) {
            change(&record.path, |bytes| bytes[record.batches[0].2 + 100] ^= 1);
        }
        if !has_checkpoint {
            fs::remove_dir_all(dir.path().join("checkpoint")).unwrap();
        }
        let repair = Repair::plan(dir.path()).unwrap();
        repair.apply().unwrap();
        let store = open(dir.path());
        let [first, _] = logs(&store);
        let next = killed.ends[0] / fixture::RECORDS;
        assert_eq!(Writer::new(&store).write(&first, batch(next)).await.0, killed.ends[0]);
        store.close().await.unwrap();
    }
}

/// The checkpoint knows the first of two lost batches, but not the second.
#[tokio::test]
async fn a_producer_repeats_no_batch_and_goes_on_if_the_checkpoint_is_between_its_lost_batches() {
    let running = scratch_dir();
    let dir = scratch_dir();
    build(running.path()).await;
    let options = Options { checkpoint_interval: Duration::from_secs(3600), ..Options::default() };
    for number in [BATCHES, BATCHES + 1] {
        let store = try_open_with(running.path(), &options).unwrap();
        let [first, second] = logs(&store);
        let mut writer = Writer::new(&store);
        writer.write(&first, batch(number)).await;
        writer.write(&second, plain(number)).await;
        if number == BATCHES {
            // A checkpoint takes the producers of a log whose start has moved.
            store.delete_records(&first, Offset(1)).await.unwrap();
        } else {
            fixture::copy_running(running.path(), dir.path());
        }
        store.close().await.unwrap();
    }
    let records = wal_records(dir.path());
    for record in records.iter().rev().filter(|it| it.batches.iter().any(|batch| batch.0 == FIRST)).take(2) {
        change(&record.path, |bytes| bytes[record.batches[0].2 + 100] ^= 1);
    }
    let repair = Repair::plan(dir.path()).unwrap();
    let text = repair.to_string();
    assert!(text.contains("orders-0: offsets 300 to 305 are lost (6)"), "{text}");
    repair.apply().unwrap();
    open(dir.path()).close().await.unwrap();
    let store = open(dir.path());
    let [first, _] = logs(&store);
    let mut writer = Writer::new(&store);
    for number in [BATCHES - 4, BATCHES - 1, BATCHES + 2, BATCHES + 2] {
        assert_eq!(writer.write(&first, batch(number)).await.0, number * fixture::RECORDS);
    }
    let producers = store.producers(&first).await;
    assert!(producers[0].batches.iter().all(|it| it.first_sequence.0 >= 0), "it may skip sequences again");
    store.close().await.unwrap();
}

/// An old checkpoint knows the producer, and its later batches have been deleted since.
#[tokio::test]
async fn a_producer_goes_on_after_its_deleted_batches() {
    let dir = scratch_dir();
    let old = scratch_dir();
    build(dir.path()).await;
    copy(&dir.path().join("checkpoint"), old.path());
    let options = Options { wal_max: Some(512 << 10), ..fixture::options() };
    let store = try_open_with(dir.path(), &options).unwrap();
    let [first, _] = logs(&store);
    let mut writer = Writer::new(&store);
    writer.write(&first, batch(BATCHES)).await;
    // These overwrite the batch in the write-ahead log.
    for number in 0..300 {
        writer.write(&first, plain(number)).await;
    }
    store.delete_records(&first, Offset(500)).await.unwrap();
    let end = first.bounds().high_watermark;
    store.close().await.unwrap();
    open(dir.path()).close().await.unwrap();
    fs::remove_dir_all(dir.path().join("checkpoint")).unwrap();
    copy(old.path(), &dir.path().join("checkpoint"));

    Repair::plan(dir.path()).unwrap().apply().unwrap();
    let store = open(dir.path());
    let [first, _] = logs(&store);
    assert_eq!(Writer::new(&store).write(&first, batch(BATCHES + 1)).await, end);
    store.close().await.unwrap();
}

fn offset_row(partition: i32, offset: i64) -> OffsetRow {
    OffsetRow {
        key: OffsetKey { topic: TopicId([9; 16]), partition: PartitionIndex(partition) },
        topic_name: "orders".into(),
        offset: Offset(offset),
        leader_epoch: LeaderEpoch(0),
        metadata: String::new(),
        committed_at: TimestampMs(1),
        expires_at: None,
    }
}
