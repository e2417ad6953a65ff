//! Large runs that bypass the write-ahead log. `power_cut`, `faults`, `model` and `backup` cover them too.

use std::{
    collections::BTreeMap,
    fs,
    num::NonZeroUsize,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_records::{LogId, Offset, TopicId};
use ottla_storage::{AppendError, BLOCK, Disk, Log, LogSettings, ManualClock, NewTopic, Storage};
use ottla_storage_local::{KnownLogs, Options};
use ottla_storage_tools::{inspect, repair::Repair};
use ottla_testing_internal::{Data, FailingDisk, Failure, Op, PATIENCE, SimDisk, within};

use crate::fixture::{self, FIRST, RECORDS, Writer};
use crate::harness::{Store, batch};

fn open(disk: &SimDisk, options: &Options) -> Store {
    let known = KnownLogs { live: [LogId(1), LogId(2)].into(), ..KnownLogs::default() };
    Store::on(Arc::new(disk.clone()), Path::new("/data"), &known, options).unwrap()
}

/// The file with the first record. The checkpointer writes zeros to others meanwhile.
fn active_wal(disk: &SimDisk) -> PathBuf {
    let is_record =
        |op: &Op| matches!(op, Op::Write { data: Data::Bytes(bytes), .. } if bytes.starts_with(b"OTTLAREC"));
    disk.record().iter().find(|(op, _)| is_record(op)).unwrap().1.into()
}

#[tokio::test]
async fn large_batches_are_written_once_and_hold_up_only_their_own_log() {
    let disk = SimDisk::recording(Path::new("/data"));
    let mut store = open(&disk, &Options::default());
    let busy = store.log(1);
    let quiet = store.log(2);
    store.append(&busy, batch("first", 1)).await.unwrap();

    // The large batches queue up behind a commit, and then wait for their segment.
    disk.hold_writes(&active_wal(&disk));
    let mut tickets = vec![store.start(&busy, batch("second", 1))];
    assert!(within(PATIENCE, async || disk.holds_a_write()).await);
    let large = "x".repeat(600_000);
    tickets.extend((0..4).map(|_| store.start(&busy, batch(&large, 1))));
    disk.hold_writes(Path::new("/data/logs/1"));
    store.append(&quiet, batch("passes", 1)).await.unwrap();
    tickets.push(store.start(&busy, batch("last", 1)));
    store.append(&quiet, batch("passes too", 1)).await.unwrap();
    assert_eq!(busy.bounds().high_watermark, Offset(2));

    disk.release_writes();
    for (ticket, offset) in tickets.into_iter().zip(1..) {
        assert_eq!(store.finish(ticket).await.unwrap().base_offset, Offset(offset));
    }
    let values = Vec::from_iter(store.read_all(&busy).await.into_iter().map(|(_, value, _)| value));
    assert!(values == ["first", "second", &large, &large, &large, &large, "last"]);
    let bytes = |op: &Op| match op {
        Op::Write { data: Data::Bytes(bytes), .. } => bytes.len(),
        _ => 0,
    };
    let written: usize = disk.record().ops().iter().map(bytes).sum();
    assert!((2_400_000..2_500_000).contains(&written), "{written}");
    store.close();
}

/// Appends one batch to each log, while a commit holds up the WAL thread. So it finds all of them at once.
async fn append_together(disk: &SimDisk, store: &mut Store, logs: Range<u64>, value: &str) {
    let other = store.log(1000);
    store.append(&other, batch("first", 1)).await.unwrap();
    disk.hold_writes(&active_wal(disk));
    let mut tickets = vec![store.start(&other, batch("second", 1))];
    assert!(within(PATIENCE, async || disk.holds_a_write()).await);
    tickets.extend(logs.map(|id| store.start(&store.log(id), batch(value, 1))));
    disk.release_writes();
    for ticket in tickets {
        store.finish(ticket).await.unwrap();
    }
}

fn with_short_runs() -> Options {
    Options {
        bypass_bytes: Some(12 << 10),
        direct_min_bytes: 12 << 10,
        unread_cached_bytes: 0,
        checkpoint_interval: Duration::from_secs(3600),
        ..Options::default()
    }
}

fn first_segment(id: u64) -> PathBuf {
    format!("/data/logs/{id}/00000000000000000000.log").into()
}

#[tokio::test]
async fn runs_of_more_logs_than_threads_are_written_once() {
    let disk = SimDisk::recording(Path::new("/data"));
    let options = with_short_runs();
    let mut store = open(&disk, &options);
    let values = ["a", "b"].map(|letter| letter.repeat(15_000));
    for value in &values {
        append_together(&disk, &mut store, 1..21, value).await;
    }
    let record = disk.record();
    for id in 1..21 {
        // W is a write of records, and S a sync.
        let steps =
            record.iter().filter(|(_, path)| *path == first_segment(id)).filter_map(|(op, _)| match op {
                Op::Write { .. } => Some('W'),
                Op::Sync { .. } => Some('S'),
                _ => None,
            });
        assert_eq!(String::from_iter(steps), "WSWS");
    }
    for op in record.ops() {
        if let Op::Write { data: Data::Bytes(bytes), .. } = op
            && bytes.starts_with(b"OTTLAREC")
        {
            assert_eq!(bytes.len(), BLOCK, "the headers share one block with the directory");
        }
    }

    let known = KnownLogs { live: (1..21).chain([1000]).map(LogId).collect(), ..KnownLogs::default() };
    let killed = Store::on(Arc::new(SimDisk::from_image(disk.image())), Path::new("/data"), &known, &options);
    for store in [killed.unwrap(), store] {
        for id in 1..21 {
            assert!(store.read_all(&store.log(id)).await.iter().map(|(_, value, _)| value).eq(&values));
        }
        store.close();
    }
}

#[tokio::test]
async fn the_padding_of_a_segment_goes_after_its_last_write_and_at_the_stop() {
    let disk = SimDisk::recording(Path::new("/data"));
    let clock = Arc::new(ManualClock::at(0));
    let options = with_short_runs();
    let root = Path::new("/data");
    let known = KnownLogs::default();
    let mut store =
        Store::beside(Arc::new(disk.clone()), clock.clone(), root, &known, &options, Box::new(drop)).unwrap();
    let value = "a".repeat(15_000);
    let len = batch(&value, 1).len() as u64;
    let lens = || [1, 2].map(|id| disk.file_len(&first_segment(id)).unwrap());
    append_together(&disk, &mut store, 1..3, &value).await;
    assert_eq!(lens(), [len.next_multiple_of(BLOCK as u64); 2]);
    let is_trimmed = async || {
        clock.advance(Duration::from_secs(1));
        lens() == [len; 2]
    };
    assert!(within(PATIENCE, is_trimmed).await);

    append_together(&disk, &mut store, 1..3, &value).await;
    assert_eq!(lens(), [(2 * len).next_multiple_of(BLOCK as u64); 2]);
    assert!(store.read_all(&store.log(1)).await == [(0, value.clone(), 1), (1, value.clone(), 1)]);
    store.close();
    assert_eq!(lens(), [2 * len; 2]);
}

/// Syncing all of them at once would need more descriptors than the process may have.
#[tokio::test]
async fn a_run_after_many_unsynced_segments_opens_only_a_few_at_a_time() {
    let disk = SimDisk::recording(Path::new("/data"));
    let options = Options {
        max_open_files: NonZeroUsize::new(16).unwrap(),
        bypass_bytes: Some(2000),
        ..with_short_runs()
    };
    let mut store = open(&disk, &options);
    let log = store.store.open_log(LogId(1), LogSettings { segment_bytes: 100, ..LogSettings::default() });
    for _ in 0..100 {
        store.append(&log, batch("small", 1)).await.unwrap();
    }
    store.append(&log, batch(&"x".repeat(3000), 1)).await.unwrap();
    assert!(disk.record().ops().iter().filter(|op| matches!(op, Op::Sync { .. })).count() > 300);
    assert!(disk.most_open_files() < 32, "{}", disk.most_open_files());
    store.close();
}

#[tokio::test]
async fn a_run_that_finds_the_disk_full_takes_the_wal() {
    // The disk fills up at each step of the runs in turn.
    for steps in 0..14 {
        let disk = SimDisk::recording(Path::new("/data"));
        let failing = FailingDisk::new(Arc::new(disk.clone()), Failure::Full(1), u64::MAX)
            .only_below(Path::new("/data/logs"));
        let options = with_short_runs();
        let mut store =
            Store::on(Arc::new(failing.clone()), Path::new("/data"), &KnownLogs::default(), &options)
                .unwrap();
        let values = ["a", "b", "c"].map(|letter| letter.repeat(15_000));
        append_together(&disk, &mut store, 1..5, &values[0]).await;
        failing.fail_after(steps);
        append_together(&disk, &mut store, 1..5, &values[1]).await;
        failing.mend();
        append_together(&disk, &mut store, 1..5, &values[2]).await;
        store.close();
        let known = KnownLogs { live: (1..5).chain([1000]).map(LogId).collect(), ..KnownLogs::default() };
        let store = Store::on(Arc::new(disk), Path::new("/data"), &known, &options).unwrap();
        for id in 1..5 {
            assert!(
                store.read_all(&store.log(id)).await.iter().map(|(_, value, _)| value).eq(&values),
                "{steps}"
            );
        }
        store.close();
    }
}

#[tokio::test]
async fn a_buffered_store_acknowledges_without_a_sync_and_survives_a_kill() {
    let disk = SimDisk::recording(Path::new("/data"));
    let mut store = open(&disk, &Options { is_buffered: true, ..Options::default() });
    let log = store.log(1);
    store.append(&log, batch("first", 1)).await.unwrap();
    let before = disk.record().ops().len();
    store.append(&log, batch("second", 1)).await.unwrap();
    let record = disk.record();
    let ops = Vec::from_iter(record.iter().skip(before).filter(|(_, path)| *path == active_wal(&disk)));
    assert!(matches!(ops[..], [(Op::Write { durable: false, .. }, _)]));

    let restarted = open(&SimDisk::from_image(disk.image()), &Options::default());
    assert_eq!(
        restarted.read_all(&restarted.log(1)).await,
        [(0, "first".into(), 1), (1, "second".into(), 1)]
    );
    restarted.close();
    store.close();
}

#[tokio::test]
async fn a_gap_in_a_buffered_wal_is_damage_after_a_clean_shutdown() {
    let disk = SimDisk::recording(Path::new("/data"));
    let mut store = open(&disk, &Options { is_buffered: true, ..Options::default() });
    for value in ["one", "two", "six"] {
        store.append(&store.log(1), batch(value, 1)).await.unwrap();
    }
    let without_second = || {
        let mut image = disk.image();
        let inode = image.names[&active_wal(&disk)].unwrap();
        image.contents.get_mut(&inode).unwrap()[2 * BLOCK] ^= 1;
        SimDisk::from_image(image)
    };
    let cut = without_second();
    store.close();
    let known = KnownLogs { live: [LogId(1)].into(), ..KnownLogs::default() };
    let refused = Store::on(Arc::new(without_second()), Path::new("/data"), &known, &Options::default());
    assert!(refused.err().unwrap().to_string().contains("record 2 is damaged"));

    // After a power cut, the log ends at the gap, and the record behind it never returns.
    let mut store = open(&cut, &Options { is_buffered: true, ..Options::default() });
    store.append(&store.log(1), batch("new", 1)).await.unwrap();
    store.close();
    let store = open(&cut, &Options::default());
    assert_eq!(store.read_all(&store.log(1)).await, [(0, "one".into(), 1), (1, "new".into(), 1)]);
    store.close();
}

#[tokio::test]
async fn a_run_whose_commit_finds_the_disk_full_leaves_nothing() {
    let disk = SimDisk::recording(Path::new("/data"));
    let failing = FailingDisk::new(Arc::new(disk.clone()), Failure::Full(u64::MAX), u64::MAX)
        .only_below(Path::new("/data/wal"));
    let options = Options { bypass_bytes: Some(0), ..Options::default() };
    let mut store =
        Store::on(Arc::new(failing.clone()), Path::new("/data"), &KnownLogs::default(), &options).unwrap();
    let log = store.log(1);
    store.append(&log, batch("first", 1)).await.unwrap();
    failing.fail_from_now();
    assert_eq!(store.append(&log, batch("refused", 5)).await, Err(AppendError::DiskFull));
    failing.mend();
    store.append(&log, batch("second", 1)).await.unwrap();
    assert_eq!(disk.file_len(&first_segment(1)).unwrap(), batch("first", 1).len() as u64);
    assert_eq!(store.read_all(&log).await, [(0, "first".into(), 1), (1, "second".into(), 1)]);
    store.close();
}

#[tokio::test]
async fn check_and_repair_know_the_runs_that_no_checkpoint_records() {
    let running = tempfile::tempdir().unwrap();
    let killed = tempfile::tempdir().unwrap();
    let options = Options {
        bypass_bytes: Some(0),
        checkpoint_interval: Duration::from_secs(3600),
        ..Options::default()
    };
    let store = fixture::try_open_with(running.path(), &options).unwrap();
    let topic = NewTopic {
        id: TopicId([9; 16]),
        name: "orders".into(),
        partitions: 1,
        settings: BTreeMap::new(),
        replicas: None,
    };
    store.topics().create(topic).await.unwrap();
    let log = store.open_log(FIRST, fixture::settings());
    let mut writer = Writer::new(&store);
    for number in 0..30 {
        writer.write(&log, fixture::batch(number)).await;
    }
    fixture::copy_running(running.path(), killed.path());
    store.close().await.unwrap();
    assert_eq!(inspect::check(killed.path(), &mut |problem| panic!("{problem}")).unwrap().batches, 30);
    assert!(!Repair::plan(killed.path()).unwrap().is_needed());

    // Damage the last batch of the closed segment, and then that of the active one.
    for (segment, lost) in [(0, 20), (1, 29)] {
        let dir = tempfile::tempdir().unwrap();
        fixture::copy(killed.path(), dir.path());
        let path = &fixture::files_of(dir.path(), FIRST, "log")[segment];
        let mut bytes = fs::read(path).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(path, bytes).unwrap();
        assert_eq!(inspect::check(dir.path(), &mut |_| {}).unwrap().problems, 1);
        Repair::plan(dir.path()).unwrap().apply().unwrap();
        inspect::check(dir.path(), &mut |problem| panic!("{problem}")).unwrap();

        let store = fixture::open(dir.path());
        let log = store.open_log(FIRST, fixture::settings());
        assert_eq!(log.bounds().high_watermark, Offset(30 * RECORDS));
        for number in 0..30 {
            let read = fixture::read_bytes(&log, number * RECORDS, 1).await.unwrap();
            assert_eq!(read[16..] == fixture::batch(number)[16..], number != lost, "batch {number}");
        }
        store.close().await.unwrap();
    }
}
