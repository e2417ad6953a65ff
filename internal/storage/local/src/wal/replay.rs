//! Reads the write-ahead log at a start. Determines which records are complete, and whether any are missing.
//!
//! At most one record was in flight when the broker ended, so only the last one can be torn. The first record
//! that fails its checks is the end of the log, unless it lies below the watermark, or a valid record with a higher
//! number follows. In these cases acknowledged records are damaged, and the start must fail. Above the watermark, a
//! power cut can also leave gaps in a buffered last file. Nothing is changed here.

use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use ottla_lean::LeanSort;
use ottla_records::{BatchHeader, Outcome};
use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind};
use thiserror::Error;

use crate::{
    arena::Piece,
    wal_files::{
        format::{AppendEntry, Entry, FileHeader, FileHeaderError, MAX_RECORD_LEN, RecordHeader, VERSION},
        ring::{Spare, WalFile, number_of, path},
    },
    watermark::{WAL_MARK, Watermark},
};

/// Why the write-ahead log cannot be replayed.
#[derive(Debug, Error)]
pub enum WalError {
    /// A file or directory could not be read.
    #[error("cannot read {}: {error}; nothing was changed; check the disk and the permissions, then start again", path.display())]
    Io {
        /// File or directory.
        path: PathBuf,
        error: io::Error,
    },
    /// A newer version of Ottla wrote it.
    #[error(
        "{} was written by a newer version of ottla (format {version}; this version supports up to \
         {VERSION}): start that version again, or restore the data directory from a backup made before the \
         upgrade",
        path.display()
    )]
    Newer {
        path: PathBuf,
        /// Its format version.
        version: u32,
    },
    /// Acknowledged records are damaged or missing.
    #[error(
        "the write-ahead log is damaged: {} at byte {at}: {what}; nothing was changed; restore the data \
         directory from a backup, or the file from the disk's redundancy; `ottla storage repair` keeps what is \
         intact",
        path.display()
    )]
    Damaged {
        path: PathBuf,
        /// The byte at which the damage begins.
        at: u64,
        /// The fault at that place.
        what: String,
    },
}

/// The result of a scan.
#[derive(Debug)]
pub(crate) struct Scan {
    /// Files with records that are still needed, oldest first.
    pub(crate) live: Vec<Arc<WalFile>>,
    /// Files that can be reused.
    pub(crate) spares: Vec<Spare>,
    /// Numbers of the files that are not needed and cannot be reused because of their length.
    pub(crate) superfluous: Vec<u64>,
    /// The log sequence number of the next record.
    pub(crate) next_lsn: u64,
    /// The sequence of the next file.
    pub(crate) next_sequence: u64,
    /// The range of the last record in the last live file; empty if that file has none.
    pub(crate) last_record: Range<u64>,
    /// Whether a power cut has lost an unsynced record, but not all later ones.
    pub(crate) has_gap: bool,
}

/// An entry of a complete record.
#[derive(Debug)]
pub(crate) struct Replayed<'a> {
    pub(crate) file: &'a Arc<WalFile>,
    /// Position of the record in its file.
    pub(crate) record_at: u64,
    pub(crate) entry: &'a Entry,
    /// The batch header, if the entry is an append.
    pub(crate) header: Option<BatchHeader>,
    /// The outcome, if the batch is the marker of a transaction.
    pub(crate) outcome: Option<Outcome>,
}

/// Reads all records in order, starting with the file that has sequence `replay_from`, or with the first file
/// if that is 0. Files of `file_len` bytes that are not needed become spares. After a clean shutdown, no file
/// may have gaps.
pub(crate) fn scan(
    disk: &dyn Disk,
    dir: &Path,
    file_len: u64,
    replay_from: u64,
    was_clean: bool,
    mut replayed: impl FnMut(Replayed<'_>) -> Result<(), WalError>,
) -> Result<Scan, WalError> {
    let durable_end = read_durable_end(disk, dir)?;
    let mut scan = list(disk, dir, file_len, replay_from)?;
    check_sequences(dir, replay_from, &scan)?;
    for (index, file) in scan.live.iter().enumerate() {
        if index == 0 {
            scan.next_lsn = file.header.first_lsn;
        }
        if file.header.first_lsn != scan.next_lsn {
            return Err(damaged(
                dir,
                file.number,
                0,
                format!(
                    "it begins with record {}, but {} was expected",
                    file.header.first_lsn, scan.next_lsn
                ),
            ));
        }
        let may_have_gaps = file.header.is_buffered && !was_clean && index + 1 == scan.live.len();
        (scan.next_lsn, scan.last_record, scan.has_gap) =
            scan_file(dir, file, scan.next_lsn, may_have_gaps.then_some(durable_end), &mut replayed)?;
    }
    if scan.next_lsn < durable_end {
        let what = format!(
            "record {} is damaged or missing, but {WAL_MARK} says that the records up to {} were durable",
            scan.next_lsn,
            durable_end - 1
        );
        return Err(match scan.live.last() {
            Some(last) => damaged(dir, last.number, scan.last_record.end.max(BLOCK as u64), what),
            None => WalError::Damaged { path: dir.to_path_buf(), at: 0, what },
        });
    }
    Ok(scan)
}

/// Reads the watermark of the log in `dir`. All records before this one were durable.
pub fn read_durable_end(disk: &dyn Disk, dir: &Path) -> Result<u64, WalError> {
    let path = dir.with_file_name(WAL_MARK);
    Ok(Watermark::read(disk, &path).map_err(|error| WalError::Io { path, error })?.unwrap_or(0))
}

/// Opens all files and reads their headers.
fn list(disk: &dyn Disk, dir: &Path, file_len: u64, replay_from: u64) -> Result<Scan, WalError> {
    let io = |path: &Path| {
        let path = path.to_path_buf();
        move |error| WalError::Io { path, error }
    };
    let mut scan = Scan {
        live: Vec::new(),
        spares: Vec::new(),
        superfluous: Vec::new(),
        next_lsn: 1,
        next_sequence: 1,
        last_record: 0..0,
        has_gap: false,
    };
    // Files with a damaged header: the file number, and the sequence in the first record.
    let mut headless: Vec<(u64, u64)> = Vec::new();
    for name in disk.list(dir).map_err(io(dir))? {
        let Some(number) = number_of(&name) else { continue };
        let path = dir.join(&name);
        let file = disk.open(&path, Access::Write, FileKind::Durable).map_err(io(&path))?;
        let len = file.len().map_err(io(&path))?;
        let header = read_header(file.as_ref()).map_err(io(&path))?;
        match header {
            Ok(header) if header.sequence >= replay_from => {
                scan.next_sequence = scan.next_sequence.max(header.sequence.saturating_add(1));
                let header = FileHeader { file_len: header.file_len.min(len), ..header };
                scan.live.push(Arc::new(WalFile { file, header, number }));
            }
            Err(FileHeaderError::Newer(version)) => {
                return Err(WalError::Newer { path, version });
            }
            // Either the file is no longer needed, was never used, or power failed when its use began. The
            // sequences of the other files show whether any file is missing.
            Ok(_) | Err(FileHeaderError::Unused | FileHeaderError::Damaged) => {
                if header == Err(FileHeaderError::Damaged) {
                    let first = read_block(file.as_ref(), BLOCK as u64).map_err(io(&path))?;
                    headless.extend(RecordHeader::peek(&first).map(|record| (number, record.file_sequence)));
                }
                if let Ok(header) = header {
                    scan.next_sequence = scan.next_sequence.max(header.sequence.saturating_add(1));
                }
                if len == file_len {
                    scan.spares.push(Spare { file, number, len });
                } else {
                    scan.superfluous.push(number);
                }
            }
        }
    }
    scan.live.lean_sort_by_key(|file| file.header.sequence);
    // If power fails while a header is being written, the file has no record of that use. This file has one, so
    // its header was complete and is damaged now.
    if let Some((number, _)) = headless.iter().find(|(_, sequence)| *sequence >= scan.next_sequence) {
        return Err(damaged(dir, *number, 0, "the file header is damaged".into()));
    }
    Ok(scan)
}

/// Reads the header of a file.
pub fn read_header(file: &dyn DiskFile) -> io::Result<Result<FileHeader, FileHeaderError>> {
    Ok(FileHeader::decode(&read_block(file, 0)?))
}

fn read_block(file: &dyn DiskFile, at: u64) -> io::Result<Bytes> {
    let mut piece = Piece::standalone(BLOCK);
    let read = file.read_at(&mut piece.as_mut_slice()[..BLOCK], at)?;
    Ok(piece.freeze().slice(..read))
}

/// Checks that every file from the first needed one on exists.
fn check_sequences(dir: &Path, replay_from: u64, scan: &Scan) -> Result<(), WalError> {
    for (expected, file) in (replay_from.max(1)..).zip(&scan.live) {
        if file.header.sequence != expected {
            let what = format!("the file with sequence {expected} is missing or its header is damaged");
            return Err(damaged(dir, file.number, 0, what));
        }
    }
    if replay_from > 0 && scan.live.is_empty() {
        let what = format!("the file with sequence {replay_from} is missing or its header is damaged");
        return Err(WalError::Damaged { path: dir.to_path_buf(), at: 0, what });
    }
    Ok(())
}

/// Reads the records of a file. Returns the number of the next record, the range of the last one, and whether a gap
/// follows it. A power cut may have lost any record from the number `gaps_from` on.
fn scan_file(
    dir: &Path,
    file: &Arc<WalFile>,
    mut lsn: u64,
    gaps_from: Option<u64>,
    replayed: &mut impl FnMut(Replayed<'_>) -> Result<(), WalError>,
) -> Result<(u64, Range<u64>, bool), WalError> {
    if file.header.file_len > LONGEST_FILE {
        let what = format!("it has {} bytes, more than a WAL file can have", file.header.file_len);
        return Err(damaged(dir, file.number, 0, what));
    }
    let bytes = read_blocks(file.file.as_ref(), file.header.file_len)
        .map_err(|error| WalError::Io { path: path(dir, file.number), error })?;
    let (mut at, mut last) = (BLOCK, 0..0);
    while let Some(record) = read_record(&bytes[at.min(bytes.len())..], &file.header, lsn) {
        for (entry, header) in &record.entries {
            let outcome = match (entry, header) {
                (Entry::Append(append), Some(header)) => {
                    Outcome::of(header, &bytes[at + append.position as usize..])
                }
                _ => None,
            };
            replayed(Replayed { file, record_at: at as u64, entry, header: *header, outcome })?;
        }
        last = at as u64..(at + record.len) as u64;
        at += record.len;
        lsn += 1;
    }
    if let Some(later) = find_later(&bytes, at, &file.header, lsn) {
        if gaps_from.is_some_and(|from| lsn >= from) {
            return Ok((lsn, last, true));
        }
        let what = format!("record {lsn} is damaged, but a later one at byte {later} is intact");
        return Err(damaged(dir, file.number, at as u64, what));
    }
    Ok((lsn, last, false))
}

/// The longest possible file in bytes: one that holds a single record of the maximum length.
pub const LONGEST_FILE: u64 = (MAX_RECORD_LEN + BLOCK) as u64;

/// Reads the first `len` bytes of a file, rounded down to whole blocks.
pub fn read_blocks(file: &dyn DiskFile, len: u64) -> io::Result<Bytes> {
    let len = usize::try_from(len).unwrap_or(usize::MAX) / BLOCK * BLOCK;
    let bytes = read_aligned(file, 0, len)?;
    Ok(bytes.slice(..bytes.len() / BLOCK * BLOCK))
}

/// Reads at most `len` bytes into memory that suits direct I/O.
pub fn read_aligned(file: &dyn DiskFile, at: u64, len: usize) -> io::Result<Bytes> {
    let mut piece = Piece::standalone(len);
    let read = file.read_at(&mut piece.as_mut_slice()[..len], at)?;
    Ok(piece.freeze().slice(..read))
}

/// Searches for a record after the invalid one at `at`, with number `lsn` or higher and a valid header.
/// Returns its position.
pub fn find_later(bytes: &[u8], at: usize, file: &FileHeader, lsn: u64) -> Option<usize> {
    let mut later = (at + BLOCK..bytes.len()).step_by(BLOCK);
    later.find(|&later| read_any_record(&bytes[later..], file, lsn))
}

/// A complete record.
pub struct Record {
    /// Length in bytes.
    pub len: usize,
    /// The entries. Each append comes with its batch header.
    pub entries: Vec<(Entry, Option<BatchHeader>)>,
}

/// Reads the record with number `lsn`. `None` if it is missing or incomplete.
pub fn read_record(bytes: &[u8], file: &FileHeader, lsn: u64) -> Option<Record> {
    let header = RecordHeader::peek(bytes)?;
    if header.lsn != lsn {
        return None;
    }
    check_record(bytes, file, &header)
}

/// Whether a record with number `lsn` or higher and a valid header begins here.
fn read_any_record(bytes: &[u8], file: &FileHeader, lsn: u64) -> bool {
    RecordHeader::peek(bytes)
        .is_some_and(|header| header.lsn >= lsn && check_directory(bytes, file, &header).is_some())
}

fn check_directory(bytes: &[u8], file: &FileHeader, header: &RecordHeader) -> Option<Vec<Entry>> {
    let same_file = header.file_sequence == file.sequence;
    if !same_file {
        return None;
    }
    header.directory(file.salt, bytes.get(..RecordHeader::padded_len(header.entries as usize))?)
}

fn check_record(bytes: &[u8], file: &FileHeader, header: &RecordHeader) -> Option<Record> {
    let entries = check_directory(bytes, file, header)?;
    let bytes = bytes.get(..header.len as usize)?;
    let checked = |entry: Entry| match &entry {
        Entry::Append(append) => Some((entry, Some(check_batch(bytes, append)?))),
        Entry::LogStart { .. } => Some((entry, None)),
    };
    let entries = entries.into_iter().map(checked).collect::<Option<Vec<_>>>()?;
    Some(Record { len: header.len as usize, entries })
}

/// Checks the batch that an entry refers to, and returns its header.
fn check_batch(record: &[u8], append: &AppendEntry) -> Option<BatchHeader> {
    let start = append.position as usize;
    let batch = record.get(start..start.checked_add(append.len as usize)?)?;
    let header = BatchHeader::parse(batch).ok()?;
    let same = header.base_offset == append.base_offset
        && header.leader_epoch == append.epoch
        && i64::from(header.last_offset_delta) + 1 == i64::from(append.count);
    let is_intact = match append.bypassed {
        Some(_) => crc32c::crc32c(batch) == append.crc,
        None => header.length == batch.len() && header.crc == append.crc && header.crc_matches(batch),
    };
    (same && is_intact).then_some(header)
}

/// Calls `each` with the position and header of every record of a file whose header is intact, and with its
/// entries, also after damage. An append has no batch header if its batch is damaged.
pub fn salvage_records(
    bytes: &[u8],
    file: &FileHeader,
    mut each: impl FnMut(usize, RecordHeader, Vec<(Entry, Option<BatchHeader>)>),
) {
    let mut at = BLOCK;
    while at < bytes.len() {
        let rest = &bytes[at..];
        let record = RecordHeader::peek(rest).and_then(|it| Some((it, check_directory(rest, file, &it)?)));
        let Some((header, entries)) = record else {
            at += BLOCK;
            continue;
        };
        let record = &rest[..rest.len().min(header.len as usize)];
        let checked = |entry: Entry| match &entry {
            Entry::Append(append) => (entry, check_batch(record, append)),
            Entry::LogStart { .. } => (entry, None),
        };
        each(at, header, entries.into_iter().map(checked).collect());
        at += header.len as usize;
    }
}

fn damaged(dir: &Path, number: u64, at: u64, what: String) -> WalError {
    WalError::Damaged { path: path(dir, number), at, what }
}
