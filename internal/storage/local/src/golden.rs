//! Compares the persisted formats with files that earlier versions wrote. Each file is decoded and encoded again,
//! and every byte must match.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::BytesMut;
use ottla_records::{LogId, Offset};
use ottla_storage::{BLOCK, Disk, LogSettings};
use ottla_storage_files::{
    checkpoint::{decode_frames, encode_frame, encode_header},
    disk::RealDisk,
    segment::{Part, parse_name},
    wal::{FileHeader, FileHeaderError, RecordHeader, read_record, scan},
};
use ottla_storage_state::StateDb;
use rusqlite::Connection;

use crate::segment::{SegmentFiles, rebuild};

fn golden(part: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/v1").join(part)
}

fn files(part: &str) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(golden(part)).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

#[test]
fn the_write_ahead_log() {
    let mut records = 0;
    let mut kinds = [0, 0];
    for path in files("wal") {
        let bytes = fs::read(&path).unwrap();
        let header = match FileHeader::decode(&bytes[..BLOCK]) {
            Err(FileHeaderError::Unused) => continue,
            header => header.unwrap(),
        };
        let mut block = vec![0xff; BLOCK];
        header.encode(&mut block);
        assert_eq!(block, bytes[..BLOCK], "{}", path.display());
        let mut at = BLOCK;
        let mut lsn = header.first_lsn;
        while let Some(record) = bytes.get(at..).and_then(|rest| read_record(rest, &header, lsn)) {
            let entries: Vec<_> = record.entries.into_iter().map(|(entry, _)| entry).collect();
            let len = RecordHeader::padded_len(entries.len());
            let written = RecordHeader::peek(&bytes[at..]).unwrap();
            let mut again = vec![0xff; len];
            written.encode(header.salt, entries.iter(), &mut again);
            assert_eq!(again, bytes[at..at + len], "{} at {at}", path.display());
            for entry in &entries {
                kinds[usize::from(matches!(entry, ottla_storage_files::wal::Entry::LogStart { .. }))] += 1;
            }
            at += record.len;
            lsn += 1;
            records += 1;
        }
    }
    assert!(records > 3 && kinds[0] > 3 && kinds[1] > 0, "{records} records, {kinds:?}");
}

#[test]
fn a_newer_write_ahead_log_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let newest = files("wal").pop().unwrap();
    let path = dir.path().join(newest.file_name().unwrap());
    let mut bytes = fs::read(newest).unwrap();
    bytes[12] = 4;
    let crc = crc32c::crc32c(&bytes[12..56]);
    bytes[8..12].copy_from_slice(&crc.to_le_bytes());
    fs::write(&path, bytes).unwrap();
    let refused = scan(&RealDisk::new(false), dir.path(), 32 << 10, &Default::default(), |_| Ok(()))
        .unwrap_err()
        .to_string();
    let expected = format!("{} was written by a newer version of ottla (format 4; ", path.display());
    assert!(refused.starts_with(&expected) && refused.contains("start that version again"), "{refused}");
}

#[test]
fn the_checkpoint() {
    // Earlier versions have other headers.
    check_checkpoint("checkpoint", 16);
    check_checkpoint("../v4/checkpoint", 16);
    check_checkpoint("../unsorted/checkpoint", 0);
}

fn check_checkpoint(dir: &str, from: usize) {
    let paths = files(dir);
    assert_eq!(paths.len(), 1);
    let bytes = fs::read(&paths[0]).unwrap();
    let mut again = BytesMut::new();
    encode_header(&mut again);
    let mut number = 0;
    let end = decode_frames(&bytes, &paths[0], |_, frame| {
        encode_frame(number, &frame, &mut again);
        number += 1;
    });
    assert_eq!(end.unwrap(), bytes.len());
    assert!(number > 1, "{number} frames");
    assert_eq!(again[from..], bytes[from..]);
}

#[test]
fn the_indexes_of_segments() {
    let mut compared = 0;
    for log in [LogId(1), LogId(2)] {
        let names = files(&format!("logs/{log}"));
        let logs: Vec<_> = names.iter().filter(|path| path.extension().unwrap() == "log").collect();
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(log.to_string())).unwrap();
        let root = dir.path().to_path_buf();
        let there = SegmentFiles::new(Arc::new(RealDisk::new(false)), root, 10.try_into().unwrap());
        // The last segment is still active, so its time index lacks the final entry.
        let (active, closed) = logs.split_last().unwrap();
        for (path, is_closed) in closed.iter().map(|path| (path, true)).chain([(active, false)]) {
            let (base, _) = parse_name(Path::new(path.file_name().unwrap())).unwrap();
            fs::copy(path, there.path(log, base, Part::Log)).unwrap();
            let settings = LogSettings { index_interval_bytes: 1024, ..LogSettings::default() };
            let len = fs::metadata(path).unwrap().len();
            rebuild(&there, log, base, len, &settings, is_closed).unwrap();
            for part in [Part::Index, Part::TimeIndex] {
                let written = fs::read(path.with_extension(part.suffix())).unwrap();
                assert!(!written.is_empty(), "{}", path.display());
                assert_eq!(fs::read(there.path(log, base, part)).unwrap(), written, "{}", path.display());
                compared += 1;
            }
        }
    }
    assert!(compared > 8, "{compared} indexes");
    assert_eq!(parse_name(Path::new("00000000000000000012.index")), Some((Offset(12), Part::Index)));
}

/// SQLite may arrange its pages freely. The stored schema must not change, and an older database must be
/// migrated to it.
#[test]
fn the_state_database() {
    let schema = |path: &Path| -> Vec<(String, String)> {
        let db = Connection::open(path).unwrap();
        let mut rows = db.prepare("SELECT name, coalesce(sql, '') FROM sqlite_schema ORDER BY name").unwrap();
        rows.query_map([], |row| Ok((row.get(0)?, row.get(1)?))).unwrap().collect::<Result<_, _>>().unwrap()
    };
    let open = |path: &Path| StateDb::open(path, Arc::new(|fault: &str| panic!("{fault}"))).unwrap().close();
    let dir = tempfile::tempdir().unwrap();
    let [first, second, new] = ["v1.db", "v2.db", "new.db"].map(|name| dir.path().join(name));
    fs::copy(golden("state.db"), &first).unwrap();
    fs::copy(golden("../v2/state.db"), &second).unwrap();
    open(&new);
    let current = dir.path().join("v4.db");
    fs::copy(golden("../v4/state.db"), &current).unwrap();
    // The tables of queues and of the registry belong to no version.
    assert!(schema(&current).iter().all(|it| schema(&new).contains(it)));
    for path in [&first, &second, &current] {
        assert_ne!(schema(path), schema(&new));
        open(path);
        assert_eq!(schema(path), schema(&new));
        assert!(RealDisk::new(false).file_len(path).unwrap() > 0);
        assert_eq!(StateDb::check(path).unwrap(), []);
    }
}
