//! Reads the write-ahead log at a start. Determines which records are complete, and whether any are missing.
//!
//! At most one record was in flight when the broker ended, so only the last one can be torn. The first record
//! that fails its checks is the end of the log, unless it lies below the watermark, or a valid record with a higher
//! number follows. In these cases acknowledged records are damaged, and the start must fail. Above the watermark, a
//! power cut can also leave gaps in a buffered last file. Nothing is changed here.

use std::{
    collections::HashSet,
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use ottla_records::{BatchHeader, Outcome};
use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind};
use thiserror::Error;

use super::{
    file::{FILE_LEN, RING_BYTES_MAX, Spare, WalFile, kept_number, number_of, path},
    format::{Entry, FileHeader, FileHeaderError, MAX_RECORD_LEN, RecordHeader, VERSION},
    records::{find_later, read_record},
};
use crate::{
    checkpoint::Checkpoint,
    disk::AlignedBuffer,
    sealed::{directory_number, has_directory},
    watermark::{WAL_MARK, Watermark},
};

/// The most unused files that a start keeps. After a crash, any number of released sealed files can be left.
const SPARES_MAX: usize = (RING_BYTES_MAX / FILE_LEN) as usize;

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
#[derive(Debug, Default)]
pub struct Scan {
    /// Files with records that are still needed, oldest first.
    pub live: Vec<Arc<WalFile>>,
    /// Files that can be reused.
    pub spares: Vec<Spare>,
    /// The files that are neither needed nor reused.
    pub superfluous: Vec<PathBuf>,
    /// The log sequence number of the next record.
    pub next_lsn: u64,
    /// The sequence of the next file.
    pub next_sequence: u64,
    /// The range of the last record in the last live file; empty if that file has none.
    pub last_record: Range<u64>,
    /// Whether a power cut has lost an unsynced record, but not all later ones.
    pub has_gap: bool,
    /// Whether the remains of another record follow the last one after a crash. They may also be those of a damaged record.
    pub has_torn_end: bool,
    /// The highest number of a sealed or kept file.
    pub last_outside_ring: u64,
}

/// An entry of a complete record.
#[derive(Debug)]
pub struct Replayed<'a> {
    pub file: &'a Arc<WalFile>,
    /// Position of the record in its file.
    pub record_at: u64,
    pub entry: &'a Entry,
    /// The batch header, if the entry is an append.
    pub header: Option<BatchHeader>,
    /// The outcome, if the batch is the marker of a transaction.
    pub outcome: Option<Outcome>,
}

/// Reads all records in order, starting with the file that the checkpoint names, or with the first file
/// if it names none. Files of `file_len` bytes that are not needed become spares. After a clean shutdown, no file
/// may have gaps.
pub fn scan(
    disk: &dyn Disk,
    dir: &Path,
    file_len: u64,
    checkpoint: &Checkpoint,
    mut replayed: impl FnMut(Replayed<'_>) -> Result<(), WalError>,
) -> Result<Scan, WalError> {
    let durable_end = read_durable_end(disk, dir)?;
    let mut scan = list(disk, dir, file_len, checkpoint)?;
    check_sequences(dir, checkpoint.replay_from, &scan)?;
    for (index, file) in scan.live.iter().enumerate() {
        if index == 0 {
            scan.next_lsn = file.header.first_lsn;
        }
        if file.header.first_lsn != scan.next_lsn {
            let what = format!(
                "it begins with record {}, but {} was expected",
                file.header.first_lsn, scan.next_lsn
            );
            return Err(damaged(dir, file.number, 0, what));
        }
        let may_have_gaps = file.header.is_buffered && !checkpoint.clean && index + 1 == scan.live.len();
        let rest;
        (scan.next_lsn, scan.last_record, rest) =
            scan_file(dir, file, scan.next_lsn, may_have_gaps.then_some(durable_end), &mut replayed)?;
        scan.has_gap = rest == Rest::Gap;
        scan.has_torn_end = rest == Rest::Torn && !checkpoint.clean;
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

/// Opens all files that are neither sealed nor kept, and reads their headers.
fn list(disk: &dyn Disk, dir: &Path, file_len: u64, checkpoint: &Checkpoint) -> Result<Scan, WalError> {
    let io = |path: &Path| {
        let path = path.to_path_buf();
        move |error| WalError::Io { path, error }
    };
    let mut scan = Scan { next_lsn: 1, next_sequence: 1, ..Scan::default() };
    // Files with a damaged header: the file number, and the sequence in the first record.
    let mut headless: Vec<(u64, u64)> = Vec::new();
    let mut unseen: HashSet<u64> = checkpoint.sealed.iter().map(|file| file.number).collect();
    let names = disk.list(dir).map_err(io(dir))?;
    let kept: HashSet<u64> = names.iter().filter_map(|name| kept_number(name)).collect();
    scan.last_outside_ring = unseen.iter().chain(&kept).copied().max().unwrap_or(0);
    for name in names {
        if directory_number(&name).is_some_and(|number| !has_directory(&checkpoint.sealed, number)) {
            scan.superfluous.push(dir.join(&name));
        }
        let Some(number) = number_of(&name).filter(|number| !unseen.remove(number) && !kept.contains(number))
        else {
            continue;
        };
        let path = dir.join(&name);
        let file = disk.open(&path, Access::Write, FileKind::Durable).map_err(io(&path))?;
        let len = file.len().map_err(io(&path))?;
        let header = read_header(file.as_ref()).map_err(io(&path))?;
        if let Ok(header) = header {
            scan.next_sequence = scan.next_sequence.max(header.sequence.saturating_add(1));
        }
        match header {
            Ok(header) if header.sequence >= checkpoint.replay_from => {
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
                    let first = read_aligned(file.as_ref(), BLOCK as u64, BLOCK).map_err(io(&path))?;
                    headless.extend(RecordHeader::peek(&first).map(|record| (number, record.file_sequence)));
                }
                if len == file_len && scan.spares.len() < SPARES_MAX {
                    scan.spares.push(Spare { file, number, len });
                } else {
                    scan.superfluous.push(path);
                }
            }
        }
    }
    // The checkpoint may be the outdated part. Recovery would then cut the only copy of these records off their segments.
    if let Some(number) = unseen.into_iter().min() {
        let what = "the file is missing, and the checkpoint lists records in it";
        return Err(damaged(dir, number, 0, what.into()));
    }
    scan.live.sort_by_key(|file| file.header.sequence);
    // If power fails while a header is being written, the file has no record of that use. This file has one, so
    // its header was complete and is damaged now.
    if let Some((number, _)) = headless.iter().find(|(_, sequence)| *sequence >= scan.next_sequence) {
        return Err(damaged(dir, *number, 0, "the file header is damaged".into()));
    }
    Ok(scan)
}

/// Reads the header of a file.
pub fn read_header(file: &dyn DiskFile) -> io::Result<Result<FileHeader, FileHeaderError>> {
    Ok(FileHeader::decode(&read_aligned(file, 0, BLOCK)?))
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

/// The content of a file after its last complete record.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Rest {
    Unused,
    Torn,
    /// A record is missing, and a later one is intact.
    Gap,
}

/// Reads the records of a file. Returns the number of the next record, the range of the last one, and the content
/// after it. A power cut may have lost any record from the number `gaps_from` on.
fn scan_file(
    dir: &Path,
    file: &Arc<WalFile>,
    mut lsn: u64,
    gaps_from: Option<u64>,
    replayed: &mut impl FnMut(Replayed<'_>) -> Result<(), WalError>,
) -> Result<(u64, Range<u64>, Rest), WalError> {
    if file.header.file_len > LONGEST_FILE {
        let what = format!("it has {} bytes, more than a WAL file can have", file.header.file_len);
        return Err(damaged(dir, file.number, 0, what));
    }
    let bytes = read_blocks(file.file.as_ref(), file.header.file_len)
        .map_err(|error| WalError::Io { path: path(dir, file.number), error })?;
    let mut at = BLOCK;
    let mut last = 0..0;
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
            return Ok((lsn, last, Rest::Gap));
        }
        let what = format!("record {lsn} is damaged, but a later one at byte {later} is intact");
        return Err(damaged(dir, file.number, at as u64, what));
    }
    let is_torn = RecordHeader::has_begun(&bytes[at.min(bytes.len())..], file.header.sequence, lsn);
    Ok((lsn, last, if is_torn { Rest::Torn } else { Rest::Unused }))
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
    let mut piece = AlignedBuffer::new(len);
    let read = file.read_at(&mut piece[..len], at)?;
    Ok(Bytes::from_owner(piece).slice(..read))
}

fn damaged(dir: &Path, number: u64, at: u64, what: String) -> WalError {
    WalError::Damaged { path: path(dir, number), at, what }
}
