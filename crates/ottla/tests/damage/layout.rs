//! The kinds of file and the structures in them, as `docs/internals/formats/` describes them. This uses none of the broker's readers.

use std::ops::Range;

use ottla_records::{LogId, Offset};
use ottla_storage::BLOCK;

use super::snapshot::Snapshot;

/// The end of the name of each kind of file.
pub const KINDS: &[&str] = &[
    ".log",
    ".index",
    ".timeindex",
    ".txnindex",
    ".cleaned",
    ".wal",
    ".directory",
    ".checkpoint",
    "state.db",
    "state.db-wal",
    "state.db-shm",
    "state.db-reserve",
    "wal.mark",
    "checkpoint.mark",
    "state.mark",
    "topics.list",
    "state.db-reserve.1",
    "state.db-reserve.2",
    "scrub",
    "segment.times",
    "clock",
    "lock",
];

/// The sizes in SQLite's files.
const PAGE: usize = 4096;
const JOURNAL_HEADER: usize = 32;
const FRAME_HEADER: usize = 24;

/// The name and the position of each field. A field ends where the next begins.
type Fields = &'static [(&'static str, usize)];

const BATCH: Fields = &[
    ("base offset", 0),
    ("low byte of the base offset", 7),
    ("length", 8),
    ("leader epoch", 12),
    ("magic", 16),
    ("header", 17),
    ("records", 61),
];

pub fn kind_of(path: &str) -> &'static str {
    let kind = KINDS.iter().copied().find(|kind| path.ends_with(kind));
    kind.unwrap_or_else(|| {
        panic!("{path} is a new kind of file: add it to KINDS, and describe its structures")
    })
}

/// The log whose directory has this path.
pub fn log_of(path: &str) -> Option<LogId> {
    path.strip_prefix("logs/")?.split('/').next()?.parse().ok().map(LogId)
}

/// The named ranges of a file.
#[derive(Default)]
pub struct Structures(pub Vec<(String, Range<usize>)>);

impl Structures {
    pub fn of(snapshot: &Snapshot, path: &str) -> Self {
        let bytes = snapshot.bytes(path);
        let mut all = Self::default();
        let every = |len, from| {
            Vec::from_iter((from..bytes.len()).step_by(len).map(|at| at..bytes.len().min(at + len)))
        };
        match kind_of(path) {
            ".log" => {
                let is_cleaned = snapshot.0.contains_key(&path.replace(".log", ".cleaned"));
                all.add_series(if is_cleaned { "cleaned batch" } else { "batch" }, batches(bytes), BATCH);
            }
            ".index" => all.add_series("entry", every(8, 0), &[("offset", 0), ("position", 4)]),
            ".timeindex" => all.add_series("entry", every(12, 0), &[("time", 0), ("offset", 8)]),
            "segment.times" => all.add_series("entry", every(64, 0), &[("segment", 0), ("times", 48)]),
            ".wal" => all.add_wal(snapshot, bytes),
            ".directory" => all.add_series("page", every(BLOCK, 0), &[("header", 0), ("entries", 16)]),
            ".checkpoint" => {
                all.add("header", 0..16, &[("magic", 0), ("version", 8), ("repeated version", 12)]);
                all.add_series("frame", frames(bytes), &[("length", 0), ("header", 4), ("payload", 16)]);
            }
            "state.db" => {
                all.add("header", 0..100, &[("magic", 0), ("sizes", 16), ("counters", 24), ("versions", 60)]);
                for page in every(PAGE, 0) {
                    let name = match bytes[page.start] {
                        b'S' => "first page",
                        2 | 5 => "interior page",
                        10 => "index leaf",
                        13 => "table leaf",
                        _ => "overflow or free page",
                    };
                    all.add(
                        name,
                        page,
                        &[("header", 0), ("content", 12), ("first cells", PAGE - 100), ("end", PAGE - 8)],
                    );
                }
            }
            "state.db-wal" => {
                all.add("header", 0..JOURNAL_HEADER, &[("format", 0), ("salts", 16)]);
                all.add_series(
                    "frame",
                    every(FRAME_HEADER + PAGE, JOURNAL_HEADER),
                    &[("header", 0), ("page", FRAME_HEADER)],
                );
            }
            _ => all.0.push(("content".into(), 0..bytes.len())),
        }
        all.0.retain(|(_, range)| !range.is_empty());
        all
    }

    fn add_wal(&mut self, snapshot: &Snapshot, bytes: &[u8]) {
        let sequence = |file: &[u8]| file.get(16..24).map_or(0, little);
        let (_, checkpoint) = snapshot.matching("checkpoint/*").last().unwrap();
        let payload = &checkpoint[frames(checkpoint).pop().unwrap()][16..];
        let is_sealed = payload
            .rchunks_exact(32)
            .any(|it| (little(&it[..8]), little(&it[16..24])) == (sequence(bytes), bytes.len()));
        if sequence(bytes) < little(&payload[..8]) && !is_sealed {
            return self.add("spare file", 0..bytes.len(), &[("header", 0), ("rest", 56)]);
        }
        let is_newest = snapshot
            .matching("wal/*")
            .all(|(path, other)| !path.ends_with(".wal") || sequence(other) <= sequence(bytes));
        let file = if is_newest {
            "newest file"
        } else if is_sealed {
            "sealed file"
        } else {
            "earlier file"
        };
        self.add(file, 0..56, &[("magic", 0), ("CRC and version", 8), ("header", 16)]);
        let records = records(bytes);
        for entry in records.iter().flat_map(|record| entries(bytes, record)) {
            match entry.kind {
                1 => self.add(if is_sealed { "sealed batch" } else { "batch" }, entry.batch, BATCH),
                2 => self.0.push(("log start".into(), entry.range)),
                _ => self.0.push(("bypassed batch".into(), entry.batch)),
            }
        }
        self.0.push((
            format!("{file}: unused end"),
            records.last().map_or(BLOCK, |last| last.end)..bytes.len(),
        ));
        self.add_series(
            &format!("record of the {file}"),
            records,
            &[("header", 0), ("directory", 48), ("rest", 96)],
        );
    }

    /// The last of a series has a name of its own, because damage there looks like a torn write.
    fn add_series(&mut self, name: &str, mut series: Vec<Range<usize>>, fields: Fields) {
        series.pop().into_iter().for_each(|last| self.add(&format!("last {name}"), last, fields));
        series.into_iter().for_each(|range| self.add(name, range, fields));
    }

    fn add(&mut self, name: &str, range: Range<usize>, fields: Fields) {
        for (index, (field, at)) in fields.iter().enumerate() {
            let end = fields.get(index + 1).map_or(range.end, |(_, next)| range.start + next);
            self.0.push((format!("{name}: {field}"), range.start + at..end));
        }
    }
}

/// The batches whose bytes or whose WAL record differ in `damaged`. A repair may lose only these.
pub fn touched_batches(intact: &Snapshot, damaged: &Snapshot) -> Vec<(LogId, Offset)> {
    let mut touched = Vec::new();
    for (path, bytes) in intact.0.iter().filter(|(path, bytes)| damaged.bytes(path) != *bytes) {
        let differs =
            |range: &Range<usize>| damaged.bytes(path).get(range.clone()) != bytes.get(range.clone());
        if path.ends_with(".log") {
            let bases = batches(bytes).into_iter().filter(differs).map(|batch| big(&bytes[batch][..8]));
            touched.extend(bases.map(|base| (log_of(path).unwrap(), Offset(base as i64))));
        } else if path.ends_with(".wal") {
            let entries =
                records(bytes).into_iter().filter(differs).flat_map(|record| entries(bytes, &record));
            touched.extend(entries.map(|entry| (entry.log, entry.offset)));
        }
    }
    touched
}

/// The batches of a log in its segments and in the WAL.
pub fn stored_batches(snapshot: &Snapshot, log: LogId) -> Vec<&[u8]> {
    let mut stored = Vec::new();
    for (path, bytes) in snapshot.0.iter() {
        if path.ends_with(".log") && log_of(path) == Some(log) {
            stored.extend(batches(bytes).into_iter().map(|batch| &bytes[batch]));
        } else if path.ends_with(".wal") {
            let entries = records(bytes).into_iter().flat_map(|record| entries(bytes, &record));
            stored.extend(entries.filter(|entry| entry.log == log).map(|entry| &bytes[entry.batch]));
        }
    }
    stored
}

/// Whether `wal.mark` covers every record of the WAL.
pub fn is_wal_marked(snapshot: &Snapshot) -> bool {
    let mark = snapshot.bytes("wal.mark").get(12..20).map_or(0, little);
    snapshot
        .matching("wal/*")
        .all(|(_, file)| records(file).into_iter().all(|record| little(&file[record][24..32]) < mark))
}

/// The whole batches of a segment or of a read.
pub fn batches(bytes: &[u8]) -> Vec<Range<usize>> {
    series(bytes, 0, &|rest| Some(12 + big(rest.get(8..12)?)).filter(|len| *len > 12))
}

fn frames(checkpoint: &[u8]) -> Vec<Range<usize>> {
    series(checkpoint, 16, &|rest| Some(16 + little(rest.get(..4)?)))
}

/// The records of the latest use of a WAL file.
fn records(file: &[u8]) -> Vec<Range<usize>> {
    series(file, BLOCK, &|rest| {
        (rest.starts_with(b"OTTLAREC") && rest[16..24] == file[16..24]).then(|| little(&rest[12..16]))
    })
}

struct WalEntry {
    range: Range<usize>,
    kind: u8,
    log: LogId,
    offset: Offset,
    batch: Range<usize>,
}

fn entries(file: &[u8], record: &Range<usize>) -> Vec<WalEntry> {
    let entry = |number| {
        let at = record.start + 48 * number;
        let field = |range: Range<usize>| little(&file[at..][range]);
        let batch = record.start + field(24..28);
        WalEntry {
            range: at..at + 48,
            kind: file[at],
            log: LogId(field(8..16) as u64),
            offset: Offset(field(16..24) as i64),
            batch: batch..batch + field(28..32),
        }
    };
    (1..=little(&file[record.start..][32..36])).map(entry).collect()
}

/// Consecutive structures, each of which tells its length.
fn series(bytes: &[u8], mut at: usize, len_of: &dyn Fn(&[u8]) -> Option<usize>) -> Vec<Range<usize>> {
    let mut all = Vec::new();
    while let Some(len) = bytes.get(at..).and_then(len_of).filter(|len| at + len <= bytes.len()) {
        all.push(at..at + len);
        at += len;
    }
    all
}

fn big(bytes: &[u8]) -> usize {
    bytes.iter().fold(0, |number, byte| number << 8 | usize::from(*byte))
}

fn little(bytes: &[u8]) -> usize {
    bytes.iter().rfold(0, |number, byte| number << 8 | usize::from(*byte))
}
