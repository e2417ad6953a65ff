//! Tests repairs: after each kind of damage, every record that the repair does not list as lost is still at its
//! offset, producers and new appends work, and the check finds nothing.

use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ottla_lean::{LeanSort, SortedMap, SortedSet};
use ottla_records::{
    BatchBuilder, Batches, LeaderEpoch, LogId, NewRecord, Offset, PartitionIndex, TimestampMs, TopicId,
};
use ottla_storage::{Log, NewTopic, OffsetKey, OffsetRow, Random, SeededRandom, Storage};
use ottla_storage_local::{LocalStorage, Options};
use ottla_storage_tools::{
    inspect::{self, Impact, InspectError, Problem},
    offline::StoredData,
    repair::{Repair, RepairError},
};
use ottla_testing_internal::PATIENCE;
use tempfile::TempDir;

use crate::fixture::{
    self, BATCHES, FIRST, SECOND, Writer, batch, build, contents, copy, files_of, open, plain, settings,
    try_open, try_open_with,
};

const BLOCK: usize = 4096;
const NAMES: [&str; 2] = ["orders-0", "orders-1"];

/// The timestamp and value of each record, by offset.
type Content = SortedMap<i64, (i64, Vec<u8>)>;

/// A data directory as a killed broker leaves it: with segments, several frames in the checkpoint, and records
/// that are only in the write-ahead log.
struct Killed {
    dir: TempDir,
    content: [Content; 2],
    ends: [i64; 2],
}

impl Killed {
    async fn new() -> Self {
        Self::with_records(10).await
    }

    /// At least this many entries are in the files of the write-ahead log that a start reads.
    async fn with_records(wanted: u64) -> Self {
        let running = tempfile::tempdir().unwrap();
        build(running.path()).await;
        let store = open(running.path());
        let [first, second] = logs(&store);
        let mut writer = Writer::new(&store);
        let (mut number, began) = (BATCHES, tokio::time::Instant::now());
        let dir = loop {
            for _ in 0..23 {
                writer.write(&first, batch(number)).await;
                writer.write(&second, plain(number)).await;
                number += 1;
            }
            let dir = tempfile::tempdir().unwrap();
            // A checkpoint may be due.
            tokio::time::sleep(Duration::from_millis(50)).await;
            fixture::copy_running(running.path(), dir.path());
            let check = inspect::check(dir.path(), &mut |_| {});
            let is_copied = check.is_ok_and(|summary| summary.problems == 0 && summary.replayed >= wanted);
            // Without the file before it, only the newest file tells where each log ends.
            let has_both_ends = wal_records(dir.path()).pop().unwrap().at > BLOCK;
            if is_copied
                && has_both_ends
                && frames(&checkpoint(dir.path())).len() >= 3
                && active(dir.path()).1 > 5000
            {
                break dir;
            }
            assert!(began.elapsed() < PATIENCE, "no copy has everything that the tests need");
        };
        let ends = [&first, &second].map(|log| log.bounds().high_watermark.0);
        let content = [read_all(&first).await, read_all(&second).await];
        store.close().await.unwrap();
        Self { dir, content, ends }
    }

    fn copy(&self) -> TempDir {
        let dir = tempfile::tempdir().unwrap();
        copy(self.dir.path(), dir.path());
        dir
    }

    /// Damages a copy and repairs it. The damage returns the offsets of each log that may be lost.
    async fn check(&self, what: &str, damage: impl FnOnce(&Path) -> [Range<i64>; 2]) -> [SortedSet<i64>; 2] {
        let dir = self.copy();
        let allowed = damage(dir.path());
        let before = contents(dir.path());
        let repair = Repair::plan(dir.path()).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert!(repair.is_needed(), "{what}");
        assert_eq!(contents(dir.path()), before, "{what}: the plan changed a file");
        let text = repair.to_string();
        let lost = listed(&text);
        for (lost, allowed) in lost.iter().zip(&allowed) {
            assert!(lost.iter().all(|offset| allowed.contains(offset)), "{what}: {allowed:?}: {text}");
        }
        let kept = repair.apply().unwrap().unwrap();
        assert!(text.contains(&kept.display().to_string()), "{what}: {text}");
        assert_kept(dir.path(), &kept, &before, what);
        inspect::check(dir.path(), &mut |problem| panic!("{what}: {problem}")).unwrap();
        let again = Repair::plan(dir.path()).unwrap();
        assert!(!again.is_needed(), "{what}: {again}");
        drop(again);

        let mut ends = self.ends;
        for start in 0..2 {
            let store = open(dir.path());
            let logs = logs(&store);
            for (index, log) in logs.iter().enumerate() {
                let mut expected = self.content[index].clone();
                expected.retain(|offset, _| !lost[index].contains(offset));
                let mut found = read_all(log).await;
                assert_eq!(log.bounds().high_watermark.0, ends[index], "{what}: {}", NAMES[index]);
                found.retain(|offset, _| *offset < self.ends[index]);
                let offsets = |content: &Content| content.keys().copied().collect::<Vec<i64>>();
                assert_eq!(offsets(&found), offsets(&expected), "{what}: {}", NAMES[index]);
                assert!(found == expected, "{what}: {}: another record", NAMES[index]);
            }
            let mut writer = Writer::new(&store);
            let written = writer.write(&logs[1], plain(start)).await;
            assert_eq!(written.0, ends[1], "{what}");
            ends[1] += 1;
            store.close().await.unwrap();
            inspect::check(dir.path(), &mut |problem| panic!("{what}: {problem}")).unwrap();
        }
        lost
    }

    /// Damages and repairs a copy. Then sends the last batch of the first log again. Returns its offset.
    async fn retry(&self, damage: impl FnOnce(&Path)) -> i64 {
        let dir = self.copy();
        damage(dir.path());
        Repair::plan(dir.path()).unwrap().apply().unwrap();
        let store = open(dir.path());
        let [first, _] = logs(&store);
        let number = self.ends[0] / fixture::RECORDS - 1;
        let offset = Writer::new(&store).write(&first, batch(number)).await;
        store.close().await.unwrap();
        offset.0
    }
}

fn logs(store: &LocalStorage) -> [Arc<dyn Log>; 2] {
    [FIRST, SECOND].map(|id| store.open_log(id, settings()))
}

async fn read_all(log: &Arc<dyn Log>) -> Content {
    let (mut content, mut offset) = (Content::new(), log.bounds().log_start.0);
    while offset < log.bounds().high_watermark.0 {
        let before = offset;
        for batch in Batches::new(fixture::read_bytes(log, offset, 1 << 20).await.unwrap()) {
            let Ok(batch) = batch else { break };
            batch.check_crc().unwrap();
            for record in batch.records().unwrap() {
                let record = record.unwrap();
                content.insert(record.offset.0, (record.timestamp.0, record.value.unwrap().to_vec()));
            }
            offset = batch.header().next_offset().0;
        }
        assert!(offset > before, "the read at {before} returned no batch");
    }
    content
}

/// The offsets of each log that the text lists as lost.
fn listed(text: &str) -> [SortedSet<i64>; 2] {
    NAMES.map(|name| {
        let lines = text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(": offset"));
        let lost = lines.filter(|line| line.contains("lost ("));
        lost.flat_map(|line| {
            let numbers: Vec<i64> =
                line.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse().ok()).collect();
            let (first, last) = (numbers[0], numbers[numbers.len() - 2]);
            assert_eq!(last - first + 1, numbers[numbers.len() - 1], "{line}");
            first..=last
        })
        .collect()
    })
}

/// Checks that no old file has disappeared: each is unchanged in its place, or moved aside.
fn assert_kept(dir: &Path, kept: &Path, before: &SortedMap<PathBuf, Vec<u8>>, what: &str) {
    let after = contents(dir);
    for (path, bytes) in before {
        let aside = kept.join(path.strip_prefix(dir).unwrap());
        let is_there = [path, &aside].into_iter().any(|path| after.get(path) == Some(bytes));
        assert!(is_there, "{what}: {} is gone", path.display());
    }
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn checkpoint(dir: &Path) -> PathBuf {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(dir.join("checkpoint")).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|it| it == "checkpoint"));
    paths.lean_sort();
    paths.pop().unwrap()
}

/// The active segment of the first log, and how many bytes of it the checkpoint records.
fn active(dir: &Path) -> (PathBuf, u64) {
    let mut shown = Vec::new();
    inspect::dump(&checkpoint(dir), &mut shown).unwrap();
    let shown = String::from_utf8(shown).unwrap();
    let line = shown.lines().rfind(|line| line.contains(" log=1 ")).unwrap();
    let value = |name: &str| line.split_once(name).unwrap().1.split(' ').next().unwrap();
    (dir.join(format!("logs/1/{}.log", value("active="))), value("log_bytes=").parse().unwrap())
}

/// The positions of the frames in a checkpoint.
fn frames(path: &Path) -> Vec<usize> {
    let bytes = fs::read(path).unwrap();
    let (mut at, mut frames) = (16, Vec::new());
    while at + 16 <= bytes.len() {
        frames.push(at);
        at += 16 + u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize;
    }
    frames
}

/// A record of the write-ahead log, and the batches in it.
#[derive(Debug)]
struct WalRecord {
    path: PathBuf,
    at: usize,
    lsn: u64,
    /// Log, offsets, and the position in the file.
    batches: Vec<(LogId, Range<i64>, usize)>,
}

/// All records, the oldest first.
fn wal_records(dir: &Path) -> Vec<WalRecord> {
    let mut records = Vec::new();
    for entry in fs::read_dir(dir.join("wal")).unwrap() {
        let path = entry.unwrap().path();
        let bytes = fs::read(&path).unwrap();
        let u64_at = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap());
        let u32_at = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize;
        for at in (BLOCK..bytes.len()).step_by(BLOCK) {
            if &bytes[at..at + 8] != b"OTTLAREC" || u64_at(at + 16) != u64_at(16) {
                continue;
            }
            let entries =
                (0..u32_at(at + 32)).map(|index| at + 48 + 48 * index).filter(|entry| bytes[*entry] == 1);
            let batches = entries.map(|entry| {
                let (base, count) = (u64_at(entry + 16) as i64, u32_at(entry + 36) as i64);
                (LogId(u64_at(entry + 8)), base..base + count, at + u32_at(entry + 24))
            });
            records.push(WalRecord {
                path: path.clone(),
                at,
                lsn: u64_at(at + 24),
                batches: batches.collect(),
            });
        }
    }
    records.lean_sort_by_key(|record| record.lsn);
    records
}

/// The offsets of each log that these records span.
fn span<'a>(records: impl IntoIterator<Item = &'a WalRecord>) -> [Range<i64>; 2] {
    let mut span = [const { None::<Range<i64>> }; 2];
    for (log, offsets, _) in records.into_iter().flat_map(|record| &record.batches) {
        let log = &mut span[log.0 as usize - 1];
        let so_far = log.take().unwrap_or(offsets.clone());
        *log = Some(so_far.start.min(offsets.start)..so_far.end.max(offsets.end));
    }
    span.map(Option::unwrap_or_default)
}

const NOTHING: [Range<i64>; 2] = [0..0, 0..0];

fn sizes(lost: &[SortedSet<i64>; 2]) -> [usize; 2] {
    [lost[0].len(), lost[1].len()]
}

#[tokio::test]
async fn a_damaged_write_ahead_log_loses_only_what_was_damaged() {
    let killed = Killed::new().await;
    // A segment may already hold a batch that is damaged here.
    let batches = |lost: &[SortedSet<i64>; 2]| lost[0].len().div_ceil(3) + lost[1].len();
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
        let (records, last) = (wal_records(dir), file(dir));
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
    // Nothing tells how many records the log had, so this cannot compare the ends.
    let dir = killed.copy();
    let allowed = damage(dir.path());
    let repair = Repair::plan(dir.path()).unwrap();
    assert!(repair.to_string().contains("A part of the write-ahead log is missing"), "{repair}");
    repair.apply().unwrap();
    inspect::check(dir.path(), &mut |problem| panic!("{problem}")).unwrap();
    let store = open(dir.path());
    for (index, log) in logs(&store).iter().enumerate() {
        let found = read_all(log).await;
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
    let (killed, dir) = (Killed::new().await, tempfile::tempdir().unwrap());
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

/// Damages random files. The variable `OTTLA_REPAIRS` sets how often.
#[tokio::test]
async fn random_damage_can_be_repaired() {
    let killed = Killed::with_records(33).await;
    let count = std::env::var("OTTLA_REPAIRS").map_or(4, |count| count.parse().unwrap());
    for seed in 0..count {
        let random = SeededRandom::new(seed);
        let dir = killed.copy();
        let newest = wal_records(dir.path()).pop().unwrap().path;
        let newest_bytes = fs::read(&newest).unwrap();
        let what = damage_randomly(dir.path(), &random);
        // A start cannot tell a lost end of the write-ahead log from one that was never written.
        let has_end = fs::read(&newest).is_ok_and(|bytes| bytes == newest_bytes);
        let what = format!("seed {seed}: {what}");
        let before = contents(dir.path());
        let repair = match Repair::plan(dir.path()) {
            // The version in the header of a checkpoint has no checksum.
            Err(error) if error.to_string().contains("newer version") => continue,
            repair => repair.unwrap_or_else(|error| panic!("{what}: {error}")),
        };
        let text = repair.to_string();
        if let Some(kept) = repair.apply().unwrap_or_else(|error| panic!("{what}: {error}")) {
            assert_kept(dir.path(), &kept, &before, &what);
            assert_readable(dir.path(), &format!("{what}\n{text}"));
        }
        let lost = listed(&text);
        let store = try_open(dir.path()).unwrap_or_else(|error| panic!("{what}: {error}\n{text}"));
        for (index, log) in logs(&store).iter().enumerate() {
            let found = read_all(log).await;
            let bounds = log.bounds();
            for (offset, record) in &killed.content[index] {
                let is_expected = !lost[index].contains(offset) && *offset >= bounds.log_start.0;
                // Without a trace of the last records, the log may end early.
                let is_expected = is_expected && *offset < bounds.high_watermark.0;
                let name = NAMES[index];
                assert!(
                    found.get(offset) == is_expected.then_some(record),
                    "{what}: {name} at {offset}\n{text}"
                );
            }
            let is_whole = bounds.high_watermark.0 == killed.ends[index];
            assert!(
                is_whole || !has_end,
                "{what}: {} ends at {}\n{text}",
                NAMES[index],
                bounds.high_watermark
            );
        }
        store.close().await.unwrap();
        assert_readable(dir.path(), &format!("{what}\n{text}"));
    }
}

/// Checks that a broker starts and can read every record. It rebuilds indexes by itself.
fn assert_readable(dir: &Path, what: &str) {
    let mut report = |problem: &Problem| assert_eq!(problem.impact, Impact::Rebuilt, "{what}: {problem}");
    inspect::check(dir, &mut report).unwrap();
}

/// Damages one to three files. Returns what it did.
fn damage_randomly(dir: &Path, random: &SeededRandom) -> String {
    let below = |limit: usize| random.next_u64() as usize % limit.max(1);
    let mut done = String::new();
    for _ in 0..1 + below(3) {
        let part = ["wal", "checkpoint", "logs/1", "logs/2"][below(4)];
        let paths: Vec<PathBuf> = contents(&dir.join(part)).into_keys().collect();
        let Some(path) = paths.get(below(paths.len())) else { continue };
        let len = fs::metadata(path).unwrap().len() as usize;
        let at = below(len);
        let name = path.strip_prefix(dir).unwrap().display();
        match below(6) {
            0 => {
                fs::remove_file(path).unwrap();
                done += &format!("{name} removed; ");
            }
            1 => {
                change(path, |bytes| bytes.truncate(at));
                done += &format!("{name} cut at {at}; ");
            }
            2 => {
                let end = len.min(at + below(20_000));
                change(path, |bytes| bytes[at..end].fill(0));
                done += &format!("{name} zero from {at} to {end}; ");
            }
            _ if len > 0 => {
                change(path, |bytes| bytes[at] ^= 1 << below(8));
                done += &format!("{name} flipped at {at}; ");
            }
            _ => {}
        }
    }
    done
}

/// The rows of the topics may have been only in the journal of the state database.
#[tokio::test]
async fn a_used_state_database_alone_is_not_taken_for_a_new_directory() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.topics().cluster_id("a-cluster").await.unwrap();
    store.close().await.unwrap();
    drop(store);
    for part in ["wal", "checkpoint", "logs"] {
        fs::remove_dir_all(dir.path().join(part)).unwrap();
    }
    let error = StoredData::open(dir.path()).err().unwrap().to_string();
    assert!(error.contains("missing"), "{error}");
}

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
            let row = OffsetRow {
                key: OffsetKey { topic: TopicId([9; 16]), partition: PartitionIndex(1) },
                topic_name: "orders".into(),
                offset: Offset(offset),
                leader_epoch: LeaderEpoch(0),
                metadata: String::new(),
                committed_at: TimestampMs(1),
                expires_at: None,
            };
            store.groups().commit_offsets(group, vec![row]).await.unwrap();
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
        assert_eq!(Writer::new(&store).write(&second, plain(1)).await.0, committed);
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
    assert!(repair.to_string().contains("orders-0: 1 idempotent producer is forgotten"), "{repair}");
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
        let text = repair.to_string();
        // The checkpoint may know the producer's last batch although the batch is lost.
        // The segments may already hold the damaged batches.
        let may_know = has_checkpoint || text.contains("No lost record");
        assert!(may_know || text.contains("orders-0: 1 idempotent producer is forgotten"), "{text}");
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
async fn a_producer_is_forgotten_if_the_checkpoint_is_between_its_lost_batches() {
    let (running, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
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
    assert!(text.contains("orders-0: 1 idempotent producer is forgotten"), "{text}");
    repair.apply().unwrap();
    let store = open(dir.path());
    let [first, _] = logs(&store);
    assert_eq!(Writer::new(&store).write(&first, batch(BATCHES + 2)).await, Offset(306));
    store.close().await.unwrap();
}

/// An old checkpoint knows the producer, and its later batches have been deleted since.
#[tokio::test]
async fn a_producer_goes_on_after_its_deleted_batches() {
    let (dir, old) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    build(dir.path()).await;
    copy(&dir.path().join("checkpoint"), old.path());
    let options = Options { wal_max: Some(512 << 10), ..fixture::options() };
    let store = try_open_with(dir.path(), &options).unwrap();
    let ([first, _], mut writer) = (logs(&store), Writer::new(&store));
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

/// An interrupted write can stay in its file, while the next file begins with another record of the same number.
#[tokio::test]
async fn an_interrupted_write_is_not_listed_as_lost() {
    // Without checkpoints, no file is reused and the last write can pass for an interrupted one.
    let options = Options { checkpoint_interval: Duration::from_secs(3600), ..fixture::options() };
    let (running, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    build(running.path()).await;
    let store = try_open_with(running.path(), &options).unwrap();
    let ([first, _], mut writer) = (logs(&store), Writer::new(&store));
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
    let ([_, second], mut writer) = (logs(&store), Writer::new(&store));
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

/// A copy can lack the lock file. Then a broker can start after the losses were listed.
#[tokio::test]
async fn records_written_after_the_plan_stay() {
    let killed = Killed::new().await;
    let dir = killed.copy();
    change(&files_of(dir.path(), FIRST, "log")[0], |bytes| bytes[10_000] ^= 1);
    fs::remove_file(dir.path().join("lock")).unwrap();
    let repair = Repair::plan(dir.path()).unwrap();
    let store = open(dir.path());
    let [_, second] = logs(&store);
    assert_eq!(Writer::new(&store).write(&second, plain(1)).await.0, killed.ends[1]);
    store.close().await.unwrap();
    repair.apply().unwrap().unwrap();
    let store = open(dir.path());
    let [_, second] = logs(&store);
    assert_eq!(second.bounds().high_watermark.0, killed.ends[1] + 1);
    store.close().await.unwrap();
}

#[tokio::test]
async fn a_directory_that_needs_no_repair_stays_as_it_is() {
    let killed = Killed::new().await;
    let dir = killed.copy();
    let before = contents(dir.path());
    let repair = Repair::plan(dir.path()).unwrap();
    assert!(!repair.is_needed(), "{repair}");
    assert_eq!(repair.apply().unwrap(), None);
    assert_eq!(contents(dir.path()), before);
    let new = tempfile::tempdir().unwrap();
    open(new.path()).close().await.unwrap();
    assert!(!Repair::plan(new.path()).unwrap().is_needed());
}

#[tokio::test]
async fn some_directories_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let refused = |dir: &Path| Repair::plan(dir).unwrap_err();
    assert!(matches!(refused(dir.path()), RepairError::Inspect(InspectError::NoDataDirectory { .. })));
    build(dir.path()).await;
    let store = open(dir.path());
    assert!(matches!(refused(dir.path()), RepairError::Inspect(InspectError::InUse { .. })));
    store.close().await.unwrap();
    change(&checkpoint(dir.path()), |bytes| bytes[8] = 9);
    assert!(refused(dir.path()).to_string().contains("written by a newer version"));
}
