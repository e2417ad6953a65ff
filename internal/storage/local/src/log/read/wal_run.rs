//! Copies a run of one log's batches out of the WAL's files, where they lie between those of other logs.
//!
//! It first asks the system for all ranges, so that the disk works on them together, and the kernel reads nothing else. That needs
//! the page cache, also for the files of the ring. The copy reports no errors: the caller reads the first missing batch alone.

use std::{io, iter, ops::Range, sync::Arc};

use bytes::Bytes;
use ottla_records::BatchHeader;
use ottla_storage::{Access, BLOCK, DiskFile, FileKind};
use ottla_storage_files::{
    disk::{PIECE, is_cached},
    sealed::SealedBatch,
    wal::{self, WalFile},
};

use super::content::set_epoch;
use crate::{
    log::view::TailEntry,
    schedule::{Scheduler, Urgency},
    segment::SegmentFiles,
};

/// The most bytes to copy at once, except for a single batch.
pub(super) const COPY_MAX: usize = 1 << 20;
/// One read covers batches with at most this gap between them.
const GAP_MAX: u64 = 32 << 10;

/// Opens the first of these batches: at most `max_bytes` in total, but at least one batch. Fails only if the first one does.
pub(crate) fn open_run(
    files: &SegmentFiles,
    batches: &mut dyn Iterator<Item = io::Result<SealedBatch>>,
    max_bytes: usize,
) -> io::Result<Vec<TailEntry>> {
    let mut run = Vec::<TailEntry>::new();
    let mut bytes = 0;
    let mut files_left = files.at_once_max();
    while files_left > 0
        && let Some(batch) = batches.next()
    {
        let entry = batch.and_then(|batch| {
            let wal = match run.last().filter(|last| last.wal.header.sequence == batch.file) {
                Some(last) => last.wal.clone(),
                None => files.sealed.wal_file(batch.file).inspect(|_| files_left -= 1)?,
            };
            TailEntry::from_sealed(&batch, wal).ok_or(io::ErrorKind::InvalidData.into())
        });
        bytes += entry.as_ref().map_or(0, |entry| entry.len as usize);
        if !run.is_empty() && (entry.is_err() || bytes > max_bytes) {
            break;
        }
        run.push(entry?);
    }
    Ok(run)
}

/// Gives a run of the flusher its bytes, and may shorten it. If the first batch cannot be read, only that one stays.
pub(crate) fn fill_run(files: &SegmentFiles, mut run: Vec<TailEntry>) -> Vec<TailEntry> {
    if run.iter().any(|entry| entry.bytes.is_none()) {
        // The flusher has paused already.
        let (mut bytes, count) = copy_run(files, &run, Urgency::Now);
        run[..count].iter_mut().for_each(|entry| entry.bytes = Some(bytes.split_to(entry.len as usize)));
        run.truncate(count.max(1));
    }
    run
}

/// Returns the intact batches at the start of a run, and their number.
pub(super) fn copy_run(files: &SegmentFiles, run: &[TailEntry], urgency: Urgency) -> (Bytes, usize) {
    let mut len = 0;
    let fits = |entry: &&TailEntry| {
        let fits = len == 0 || len + entry.len as usize <= COPY_MAX;
        len += if fits { entry.len as usize } else { 0 };
        fits
    };
    let run = &run[..run.iter().take_while(fits).count()];
    for group in by_file(run).filter(|group| group[0].bytes.is_none()) {
        let mut ranges = stretches(group, u32::MAX).map(range_of);
        let _ = open_cached(files, &group[0].wal)
            .and_then(|file| load(&files.scheduler, urgency, file.as_ref(), &mut ranges));
    }
    let mut copy = RunCopy { bytes: vec![0; len], len: 0, count: 0 };
    let _ = by_file(run).try_for_each(|group| copy.add_group(files, group));
    copy.bytes.truncate(copy.len);
    (copy.bytes.into(), copy.count)
}

/// Divides a run into the batches of each file. A batch in memory is a group of its own.
pub(super) fn by_file(run: &[TailEntry]) -> impl Iterator<Item = &[TailEntry]> {
    run.chunk_by(|one, next| Arc::ptr_eq(&one.wal, &next.wal) && one.bytes.is_none() && next.bytes.is_none())
}

/// No cache keeps a file of the ring open, because the ring may remove it.
pub(super) fn open_cached(files: &SegmentFiles, wal: &WalFile) -> io::Result<Arc<dyn DiskFile>> {
    match files.sealed.wal_file(wal.header.sequence) {
        Ok(sealed) => Ok(sealed.file.clone()),
        Err(_) => {
            files.disk().open(&wal::path(files.sealed.dir(), wal.number), Access::Read, FileKind::Cached)
        }
    }
}

/// Starts to load ranges into the page cache. While that is paced, it waits for each piece.
pub(crate) fn load(
    scheduler: &Scheduler,
    urgency: Urgency,
    file: &dyn DiskFile,
    ranges: &mut dyn Iterator<Item = Range<u64>>,
) -> io::Result<()> {
    // The kernel shortens a longer request to what the disk takes at once.
    let split = |Range { start, end }| {
        (start..end).step_by(PIECE).map(move |at: u64| at..u64::min(end, at + PIECE as u64))
    };
    let is_due = |piece: &Range<u64>| !scheduler.paces(urgency) || !is_cached(file, piece.clone());
    let mut pieces = ranges.flat_map(split).filter(is_due).peekable();
    while pieces.peek().is_some() {
        let piece_bytes = scheduler.piece_bytes();
        let is_paced = scheduler.pace(piece_bytes, urgency);
        let mut bytes = 0;
        while let Some(Range { start, end }) = pieces.next() {
            file.start_reading(start, end - start)?;
            bytes += (end - start) as usize;
            if !is_paced {
                break;
            }
            if bytes >= piece_bytes || pieces.peek().is_none() {
                file.read_at(&mut [0], end - 1)?;
                break;
            }
        }
    }
    Ok(())
}

/// The part of a file from the first of these batches to the last.
pub(super) fn range_of(batches: &[TailEntry]) -> Range<u64> {
    batches.first().zip(batches.last()).map_or(0..0, |(first, last)| first.at..last.at + u64::from(last.len))
}

/// Fails if a batch differs from what was written. Restores the leader epoch, which the CRC does not cover.
pub(super) fn check(batch: &mut [u8], entry: &TailEntry) -> io::Result<()> {
    let is_same = BatchHeader::parse(batch).is_ok_and(|header| {
        (header.crc, header.base_offset, header.length) == (entry.crc, entry.base, batch.len())
            && header.crc_matches(batch)
    });
    if !is_same {
        let message =
            format!("the write-ahead log is damaged in file {:010}.wal at {}", entry.wal.number, entry.at);
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    set_epoch(batch, entry.epoch);
    Ok(())
}

/// Divides batches of one file into those that one read covers. A batch longer than `len_max` begins a new read.
fn stretches(mut rest: &[TailEntry], len_max: u32) -> impl Iterator<Item = &[TailEntry]> {
    iter::from_fn(move || {
        let limit = rest.first()?.at + PIECE as u64;
        let is_near = |pair: &&[TailEntry]| {
            let gap = pair[1].at.checked_sub(range_of(&pair[..1]).end);
            gap.is_some_and(|gap| gap <= GAP_MAX) && range_of(pair).end <= limit && pair[1].len <= len_max
        };
        let count = 1 + rest.windows(2).take_while(is_near).count();
        rest.split_off(..count)
    })
}

/// The buffer for a run. It begins with `count` intact batches of `len` bytes in total.
struct RunCopy {
    bytes: Vec<u8>,
    len: usize,
    count: usize,
}

impl RunCopy {
    fn add_group(&mut self, files: &SegmentFiles, group: &[TailEntry]) -> io::Result<()> {
        if let Some(bytes) = &group[0].bytes {
            self.bytes[self.len..][..bytes.len()].copy_from_slice(bytes);
            self.len += bytes.len();
            self.count += 1;
            return Ok(());
        }
        let file = open_cached(files, &group[0].wal)?;
        let mut window = Vec::new();
        // For small batches, a second copy is cheaper than a call for each.
        for stretch in stretches(group, BLOCK as u32) {
            let Range { start, end } = range_of(stretch);
            let has_window = stretch.len() > 1;
            if has_window {
                window.resize((end - start) as usize, 0);
                file.read_at(&mut window, start)?;
            }
            for entry in stretch {
                let batch = &mut self.bytes[self.len..][..entry.len as usize];
                if has_window {
                    batch.copy_from_slice(&window[(entry.at - start) as usize..][..batch.len()]);
                } else {
                    file.read_at(batch, start)?;
                }
                check(batch, entry)?;
                self.len += batch.len();
                self.count += 1;
            }
        }
        Ok(())
    }
}
