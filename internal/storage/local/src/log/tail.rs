//! Reads batches of the tail that are not in memory. After a start, these are all the batches that were
//! replayed.
//!
//! Several small batches are read at once if they lie close together in the write-ahead log.

use std::{io, ops::Range, sync::Arc};

use bytes::Bytes;
use ottla_records::{BatchHeader, Offset, batch::HEADER_SIZE};
use ottla_storage::{BLOCK, Read, ReadError, ReadPiece, ReadRequest};

use super::{
    LocalLog,
    content::{WRONG_CRC, set_epoch},
    view::{Location, LogView, TailEntry},
};
use crate::{arena::Piece, bad_blocks::is_bad_block, known_damage::DamagedFile, segment::files::Part};

/// The most bytes of the write-ahead log to read at once, unless one batch is longer.
const WINDOW: u64 = 256 << 10;
/// Batches with a larger gap between them are read one by one.
const GAP_MAX: u64 = 32 << 10;
/// The most bytes to copy at once, except for a single batch.
const COPY_MAX: usize = 1 << 20;
/// The most batches in one response.
const BATCHES_MAX: usize = 4096;
/// The most disk reads for one response. More would delay other readers.
const READS_MAX: usize = 64;
/// The bytes of a batch's base offset, length, leader epoch and magic byte.
const BEFORE_CRC: usize = 17;

/// Reads batches of the tail that are not in memory. `None` if they have moved into a segment meanwhile.
pub(super) fn read(log: &LocalLog, request: ReadRequest) -> Result<Option<Read>, ReadError> {
    let (bounds, mut entries) = log.with(|view| {
        let entries = match view.location(request.offset) {
            Some(Location::Tail(first)) => view.run_from(first, request.max_bytes.min(COPY_MAX), BATCHES_MAX),
            _ => Vec::new(),
        };
        (view.bounds(), entries)
    });
    entries.retain(|entry| entry.base < request.end);
    let Some(first) = entries.first() else { return Ok(None) };
    if first.len as usize > request.max_bytes && !request.at_least_one {
        return Ok(Some(Read { bounds, pieces: Vec::new(), more: true, origin: request.offset.into() }));
    }
    let (bytes, count) = read_batches(&entries)
        .inspect_err(|error| note_error(log, first, error))
        .map_err(|error| ReadError::Damaged { offset: first.base, detail: error.to_string().into() })?;
    let more = entries[count - 1].next < bounds.high_watermark.min(request.end);
    Ok(Some(Read { bounds, pieces: vec![ReadPiece::Memory(bytes)], more, origin: request.offset.into() }))
}

/// A batch of the tail, from memory or from the write-ahead log.
pub(super) fn bytes_of(log: &LocalLog, entry: &TailEntry) -> io::Result<Bytes> {
    entry
        .bytes
        .clone()
        .map_or_else(|| read_batch(entry), Ok)
        .inspect_err(|error| note_error(log, entry, error))
}

/// A batch for the flusher, and whether it is intact. A damaged one keeps its bytes, so that its log can go on. It gets a
/// header that leads readers to the next batch, and the CRC that was written.
///
/// # Errors
/// If the disk fails. That may pass, so the batch must stay in the write-ahead log.
pub(crate) fn batch_to_flush(entry: &TailEntry) -> io::Result<(Bytes, bool)> {
    match entry.bytes.clone().map_or_else(|| read_batch(entry), Ok) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {}
        read => return Ok((read?, true)),
    }
    let (window, start) = read_window(entry, entry)?;
    let mut batch = window.as_slice()[(entry.at - start) as usize..][..entry.len as usize].to_vec();
    let known = BatchHeader::empty(entry.base, (entry.next.0 - entry.base.0) as i32, entry.epoch);
    // A damaged length or magic byte must not cost the other fields. The CRC covers neither.
    batch[..BEFORE_CRC].copy_from_slice(&known.to_bytes()[..BEFORE_CRC]);
    let header = BatchHeader {
        length: batch.len(),
        crc: entry.crc,
        last_offset_delta: known.last_offset_delta,
        max_timestamp: entry.max_timestamp,
        ..BatchHeader::parse(&batch).unwrap_or(known)
    };
    batch[..HEADER_SIZE].copy_from_slice(&header.to_bytes());
    let is_intact = header.crc_matches(&batch);
    Ok((batch.into(), is_intact))
}

/// Makes it known that the flusher has moved a damaged batch into a segment.
pub(crate) fn note_flushed_damage(log: &LocalLog, offsets: Range<Offset>) {
    let base = log.with(|view| match view.location(offsets.start)? {
        Location::Segment(at) => Some(view.segments[at].base()),
        Location::Tail(_) | Location::End => None,
    });
    if let Some(base) = base {
        log.readers.damage.found(log.id, DamagedFile::Segment(base, Part::Log), offsets, WRONG_CRC);
    }
}

/// Makes it known if a batch cannot be read because it is damaged.
fn note_error(log: &LocalLog, entry: &TailEntry, error: &io::Error) {
    if error.kind() == io::ErrorKind::InvalidData || is_bad_block(error) {
        let file = DamagedFile::Wal(entry.wal.number);
        log.readers.damage.found(
            log.id,
            file,
            entry.base..entry.next,
            "a batch differs from what was written",
        );
    }
}

/// Reads consecutive batches of a log, up to the first one that cannot be read. Returns their bytes and their
/// number, which is at least 1.
///
/// # Errors
/// If the first batch cannot be read: the disk fails, or the bytes differ from what was written.
fn read_batches(entries: &[TailEntry]) -> io::Result<(Bytes, usize)> {
    if let [entry] = entries {
        return Ok((read_batch(entry)?, 1));
    }
    let mut bytes = Vec::with_capacity(entries.iter().map(|entry| entry.len as usize).sum());
    let (mut done, mut reads) = (0, 0);
    while let Some(entry) = entries.get(done) {
        if let Some(batch) = &entry.bytes {
            bytes.extend_from_slice(batch);
            done += 1;
            continue;
        }
        if reads == READS_MAX {
            break;
        }
        reads += 1;
        let run = &entries[done..done + neighbours(&entries[done..])];
        let added = read_run(run, |batch| {
            bytes.extend_from_slice(batch);
            done += 1;
        });
        match added {
            // The next read starts at this batch and returns the error.
            Err(_) if done > 0 => break,
            // The bad block may belong to a later batch.
            Err(error) if is_bad_block(&error) => return Ok((read_batch(entry)?, 1)),
            added => added?,
        }
    }
    Ok((bytes.into(), done))
}

/// Reads a batch from the write-ahead log, and checks it against the batch that was written.
///
/// # Errors
/// If the disk fails, or if the bytes differ from what was written.
pub(crate) fn read_batch(entry: &TailEntry) -> io::Result<Bytes> {
    let (mut window, start) = read_window(entry, entry)?;
    let range = check(window.as_mut_slice(), start, entry)?;
    Ok(window.freeze().slice(range))
}

/// How many batches from the first one on lie close together in one file.
fn neighbours(entries: &[TailEntry]) -> usize {
    let Some(first) = entries.first() else { return 0 };
    let mut end = first.at + u64::from(first.len);
    let near = |entry: &&TailEntry| {
        let follows = entry.bytes.is_none() && Arc::ptr_eq(&entry.wal, &first.wal) && entry.at >= end;
        let near = follows && entry.at - end <= GAP_MAX;
        end = entry.at + u64::from(entry.len);
        near && end - first.at <= WINDOW
    };
    1 + entries[1..].iter().take_while(near).count()
}

/// Reads neighbouring batches at once, and calls `each` with every one of them.
fn read_run(run: &[TailEntry], mut each: impl FnMut(&[u8])) -> io::Result<()> {
    let [first, ..] = run else { return Ok(()) };
    let (mut window, start) = read_window(first, run.last().unwrap_or(first))?;
    for entry in run {
        let range = check(window.as_mut_slice(), start, entry)?;
        each(&window.as_slice()[range]);
    }
    Ok(())
}

/// Reads the blocks from the start of one batch to the end of another. Also returns their position in the
/// file. Bytes beyond its end are zeros.
fn read_window(first: &TailEntry, last: &TailEntry) -> io::Result<(Piece, u64)> {
    let start = first.at / BLOCK as u64 * BLOCK as u64;
    let len = usize::try_from(last.at + u64::from(last.len) - start).map_err(io::Error::other)?;
    let mut window = Piece::standalone(len);
    let read = first.wal.file.read_at(window.as_mut_slice(), start)?;
    window.as_mut_slice()[read..].fill(0);
    Ok((window, start))
}

/// The range of a batch in `bytes`, which begin at position `start` of the file. Fails if the batch differs
/// from what was written. Restores the leader epoch, which the CRC does not cover.
fn check(bytes: &mut [u8], start: u64, entry: &TailEntry) -> io::Result<Range<usize>> {
    let at = usize::try_from(entry.at - start).map_err(io::Error::other)?;
    let range = at..at + entry.len as usize;
    let batch = bytes.get_mut(range.clone()).ok_or_else(|| damaged(entry))?;
    let header = BatchHeader::parse(batch).map_err(|_| damaged(entry))?;
    let same = header.crc == entry.crc
        && header.base_offset == entry.base
        && header.length == batch.len()
        && header.crc_matches(batch);
    set_epoch(batch, entry.epoch);
    if same { Ok(range) } else { Err(damaged(entry)) }
}

fn damaged(entry: &TailEntry) -> io::Error {
    let message =
        format!("the write-ahead log is damaged in file {:010}.wal at {}", entry.wal.number, entry.at);
    io::Error::new(io::ErrorKind::InvalidData, message)
}

impl LogView {
    /// Reads the batches that are in no segment yet from the WAL.
    pub fn read_tail(&self) -> impl Iterator<Item = io::Result<Bytes>> {
        self.tail.iter().map(read_batch)
    }
}
