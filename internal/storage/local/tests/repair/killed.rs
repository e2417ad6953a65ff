//! A killed broker's data directory, and the checks that follow its repair.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_records::Batches;
use ottla_storage::{Log, Storage};
use ottla_storage_local::LocalStorage;
use ottla_storage_tools::{inspect, repair::Repair};
use ottla_testing_internal::{PATIENCE, scratch_dir};
use tempfile::TempDir;

use super::files::{BLOCK, active, checkpoint, frames, wal_records};
use crate::fixture::{
    self, BATCHES, FIRST, SECOND, Writer, batch, build, contents, copy, open, plain, settings,
};

pub const NAMES: [&str; 2] = ["orders-0", "orders-1"];

/// The timestamp and value of each record, by offset.
pub type Content = BTreeMap<i64, (i64, Vec<u8>)>;

/// A data directory as a killed broker leaves it: with segments, several frames in the checkpoint, and records
/// that are only in the write-ahead log.
pub struct Killed {
    pub dir: TempDir,
    pub content: [Content; 2],
    pub ends: [i64; 2],
}

impl Killed {
    pub async fn new() -> Self {
        Self::with_records(10).await
    }

    /// At least this many entries are in the files of the write-ahead log that a start reads.
    pub async fn with_records(wanted: u64) -> Self {
        let running = scratch_dir();
        build(running.path()).await;
        let store = open(running.path());
        let [first, second] = logs(&store);
        let mut writer = Writer::new(&store);
        let mut number = BATCHES;
        let began = tokio::time::Instant::now();
        let dir = loop {
            for _ in 0..23 {
                writer.write(&first, batch(number)).await;
                writer.write(&second, plain(number)).await;
                number += 1;
            }
            let dir = scratch_dir();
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

    pub fn copy(&self) -> TempDir {
        let dir = scratch_dir();
        copy(self.dir.path(), dir.path());
        dir
    }

    /// Damages a copy and repairs it. The damage returns the offsets of each log that may be lost.
    pub async fn check(
        &self,
        what: &str,
        damage: impl FnOnce(&Path) -> [Range<i64>; 2],
    ) -> [BTreeSet<i64>; 2] {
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

        let mut ends = [0, 1].map(|index| next_offset(&text, index).unwrap_or(self.ends[index]));
        assert!(ends[0] >= self.ends[0] && ends[1] >= self.ends[1], "{what}: {text}");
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
    pub async fn retry(&self, damage: impl FnOnce(&Path)) -> i64 {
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

pub fn logs(store: &LocalStorage) -> [Arc<dyn Log>; 2] {
    [FIRST, SECOND].map(|id| store.open_log(id, settings()))
}

pub async fn read_all(log: &Arc<dyn Log>) -> Content {
    let mut content = Content::new();
    let mut offset = log.bounds().log_start.0;
    while offset < log.bounds().high_watermark.0 {
        let before = offset;
        for batch in Batches::new(fixture::read_bytes(log, offset, 1 << 20).await.unwrap()) {
            let Ok(batch) = batch else { break };
            batch.check_crc().unwrap();
            for record in batch.records().unwrap().filter(|_| !batch.header().is_control()) {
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
pub fn listed(text: &str) -> [BTreeSet<i64>; 2] {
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

/// The offset of a log's next record, if the text says that the log skips offsets.
pub fn next_offset(text: &str, log: usize) -> Option<i64> {
    let mut lines = text.lines().filter(|line| line.starts_with(NAMES[log]));
    lines.find_map(|line| line.split_once("new ones begin at ")?.1.parse().ok())
}

/// Checks that no old file has disappeared: each is unchanged in its place, or moved aside.
pub fn assert_kept(dir: &Path, kept: &Path, before: &BTreeMap<PathBuf, Vec<u8>>, what: &str) {
    let after = contents(dir);
    for (path, bytes) in before {
        let aside = kept.join(path.strip_prefix(dir).unwrap());
        let is_there = [path, &aside].into_iter().any(|path| after.get(path) == Some(bytes));
        assert!(is_there, "{what}: {} is gone", path.display());
    }
}

pub const NOTHING: [Range<i64>; 2] = [0..0, 0..0];

pub fn sizes(lost: &[BTreeSet<i64>; 2]) -> [usize; 2] {
    [lost[0].len(), lost[1].len()]
}
