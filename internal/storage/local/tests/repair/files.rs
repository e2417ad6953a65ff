//! Finds and changes the parts of files.

use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
};

use ottla_records::LogId;
use ottla_storage_tools::inspect;

pub const BLOCK: usize = 4096;

pub fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

pub fn checkpoint(dir: &Path) -> PathBuf {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(dir.join("checkpoint")).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|it| it == "checkpoint"));
    paths.sort();
    paths.pop().unwrap()
}

/// The active segment of the first log, and how many bytes of it the checkpoint records.
pub fn active(dir: &Path) -> (PathBuf, u64) {
    let mut shown = Vec::new();
    inspect::dump(&checkpoint(dir), &mut shown).unwrap();
    let shown = String::from_utf8(shown).unwrap();
    let line = shown.lines().rfind(|line| line.contains(" log=1 ")).unwrap();
    let value = |name: &str| line.split_once(name).unwrap().1.split(' ').next().unwrap();
    (dir.join(format!("logs/1/{}.log", value("active="))), value("log_bytes=").parse().unwrap())
}

/// The positions of the frames in a checkpoint.
pub fn frames(path: &Path) -> Vec<usize> {
    let bytes = fs::read(path).unwrap();
    let mut at = 16;
    let mut frames = Vec::new();
    while at + 16 <= bytes.len() {
        frames.push(at);
        at += 16 + u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize;
    }
    frames
}

/// A record of the write-ahead log, and the batches in it.
#[derive(Debug)]
pub struct WalRecord {
    pub path: PathBuf,
    pub at: usize,
    pub lsn: u64,
    /// Log, offsets, and the position in the file.
    pub batches: Vec<(LogId, Range<i64>, usize)>,
}

/// All records, the oldest first.
pub fn wal_records(dir: &Path) -> Vec<WalRecord> {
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
                let base = u64_at(entry + 16) as i64;
                let count = u32_at(entry + 36) as i64;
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
    records.sort_by_key(|record| record.lsn);
    records
}

/// The offsets of each log that these records span.
pub fn span<'a>(records: impl IntoIterator<Item = &'a WalRecord>) -> [Range<i64>; 2] {
    let mut span = [const { None::<Range<i64>> }; 2];
    for (log, offsets, _) in records.into_iter().flat_map(|record| &record.batches) {
        let log = &mut span[log.0 as usize - 1];
        let so_far = log.take().unwrap_or(offsets.clone());
        *log = Some(so_far.start.min(offsets.start)..so_far.end.max(offsets.end));
    }
    span.map(Option::unwrap_or_default)
}
