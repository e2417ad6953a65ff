//! Reads batches that are in no segment and not in memory: unsorted, postponed and replayed ones. It also reports their damage.

use std::{io, ops::Range, sync::atomic::Ordering};

use bytes::Bytes;
use ottla_records::Offset;
use ottla_storage::{BLOCK, DiskFile, Log, PartialRead, Read, ReadError, ReadPiece, ReadRequest};
use ottla_storage_files::{
    disk::{AlignedBuffer, RemoteError, is_bad_block},
    segment::Part,
};

use super::{
    content::WRONG_CRC,
    readers::Readers,
    retry::{Attempt, AttemptError},
    wal_run::{COPY_MAX, check, copy_run},
};
use crate::{
    log::{
        LocalLog,
        damage::DamagedFile,
        view::{LogView, TailEntry},
    },
    schedule::Urgency,
};

/// In a remote file, each such block with a batch can cost a request.
const REMOTE_BLOCK: u64 = 64 << 10;
const REMOTE_BLOCKS_MAX: usize = 16;

/// Reads from the WAL.
pub(super) fn read(readers: &Readers, log: &LocalLog, request: ReadRequest) -> Attempt<Read> {
    let nothing = || Ok(Read::new(log.bounds(), Vec::new(), true, request.offset.into()));
    // Even a lookup can cost a request to the bucket.
    if request.max_bytes == 0 && !request.at_least_one {
        return nothing();
    }
    let tail_start = log.view(LogView::tail_start);
    let mut run = log.unflushed_run(readers, request.offset, request.max_bytes.min(COPY_MAX))?;
    run.retain(|entry| entry.base < request.end);
    let bounds = log.bounds();
    let origin = request.offset.into();
    if run.first().is_none_or(|first| first.len as usize > request.max_bytes && !request.at_least_one) {
        return nothing();
    }
    if readers.may_wait_for_bucket() {
        let neighbours = run.chunk_by(|one, next| {
            one.wal.number == next.wal.number && one.at / REMOTE_BLOCK == next.at / REMOTE_BLOCK
        });
        run.truncate(neighbours.take(REMOTE_BLOCKS_MAX).map(<[_]>::len).sum());
    } else {
        readers.load_wanted_files(log.id, &mut run);
    }
    let (bytes, next) = read_run(readers, log, &run)?;
    if run[0].bytes.is_none() {
        readers.files.sealed.consumed_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
    }
    let more = next < bounds.high_watermark.min(request.end);
    // A run also ends where the sealed files end, and at a batch that has just been sealed or sorted. The rest is elsewhere then.
    let is_elsewhere =
        |view: &LogView| next <= view.flushed_end || (tail_start..=view.tail_start()).contains(&next);
    let goes_on = more && (request.max_bytes > COPY_MAX || log.view(is_elsewhere));
    Ok(Read::new(bounds, vec![ReadPiece::Memory(bytes)], more, origin).continued_at(goes_on.then_some(next)))
}

/// The batch that holds `offset`, and maybe those after it within `max_bytes`.
pub(super) fn bytes_at(
    readers: &Readers,
    log: &LocalLog,
    offset: Offset,
    max_bytes: usize,
) -> Attempt<Bytes> {
    Ok(read_run(readers, log, &log.unflushed_run(readers, offset, max_bytes.min(COPY_MAX))?)?.0)
}

/// The result of a read at `offset` for a consumer.
pub(super) fn for_consumer<T>(offset: Offset, result: Attempt<T>) -> Attempt<T, ReadError> {
    result.map_err(|error| {
        error.described(|error| match is_damage(&error) {
            true => ReadError::Damaged { offset, detail: error.to_string().into() },
            false => ReadError::Failed(format!("the write-ahead log at offset {offset}: {error}").into()),
        })
    })
}

/// Reads the batches of a run up to the first one that cannot be read, and returns the offset after them too. Fails if there is none.
fn read_run(readers: &Readers, log: &LocalLog, run: &[TailEntry]) -> Attempt<(Bytes, Offset)> {
    let first = run.first().ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
    if let (Some(bytes), 1) = (&first.bytes, run.len()) {
        return Ok((bytes.clone(), first.next));
    }
    // A consumer that catches up must be several times as fast as the producers.
    if let (bytes, count @ 1..) = copy_run(&readers.files, run, Urgency::AWAITED) {
        return Ok((bytes, run[count - 1].next));
    }
    let alone = read_batch(first).map_err(|error| log.moved_or(first.base, error));
    Ok((alone.inspect_err(|error| note_error(readers, log, first, error))?, first.next))
}

fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData || is_bad_block(error) || RemoteError::is_damage(error)
}

/// Makes it known that the flusher has moved a damaged batch into a segment.
pub(crate) fn note_flushed_damage(log: &LocalLog, offsets: Range<Offset>) {
    if let Some(base) = log.view(|view| Some(view.segment_with(offsets.start)?.base())) {
        log.readers.damage.found(log.id, DamagedFile::Segment(base, Part::Log), offsets, WRONG_CRC);
    }
}

/// Makes it known if a batch cannot be read because it is damaged.
fn note_error(readers: &Readers, log: &LocalLog, entry: &TailEntry, error: &AttemptError<io::Error>) {
    if matches!(error, AttemptError::Failed(error) if is_damage(error)) {
        let file = DamagedFile::Wal(entry.wal.number);
        readers.note_damage(log.id, file, entry.base..entry.next, "a batch differs from what was written");
    }
}

/// Reads a batch from the write-ahead log, and checks it against the batch that was written.
///
/// # Errors
/// If the disk fails, or if the bytes differ from what was written.
pub(crate) fn read_batch(entry: &TailEntry) -> io::Result<Bytes> {
    let (mut blocks, range) = read_blocks(entry, |file, buf, at| file.read_at(buf, at))?;
    check(&mut blocks[range.clone()], entry)?;
    Ok(Bytes::from_owner(blocks).slice(range))
}

/// Reads the blocks that hold a batch, and returns its range in them. Bytes beyond the end of the file are zeros.
pub(crate) fn read_blocks(
    entry: &TailEntry,
    read: fn(&dyn DiskFile, &mut [u8], u64) -> io::Result<usize>,
) -> io::Result<(AlignedBuffer, Range<usize>)> {
    let skipped = entry.at as usize % BLOCK;
    let range = skipped..skipped + entry.len as usize;
    let mut blocks = AlignedBuffer::new(range.end);
    let len = read(entry.wal.file.as_ref(), blocks.as_mut(), entry.at - skipped as u64)?;
    blocks[len..].fill(0);
    Ok((blocks, range))
}
