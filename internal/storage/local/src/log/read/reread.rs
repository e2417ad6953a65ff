//! Re-reads records that the caller has read before and dropped. Meanwhile they may have moved from the
//! write-ahead log into a segment. Their bytes and their order are the same, and they are checked like any other read.

use std::{
    io, iter,
    ops::Range,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use ottla_records::{Offset, batch::HEADER_SIZE};
use ottla_storage::{DiskFile as _, IoPermission, Log as _, ReadError, ReadOrigin};
use ottla_storage_files::{
    disk::RemoteError,
    segment::{Part, Walk, may_follow},
};

use super::{
    content::{SegmentError, check_crc},
    fetch::SegmentOrigin,
    large_batches::BatchId,
    readers::Readers,
    retry::{Attempt, AttemptError},
    seek::Seek,
    segment_range::LARGE_BATCH,
    tail,
    wal_run::{load, open_cached},
};
use crate::{
    log::{LocalLog, view::Location},
    schedule::Urgency,
    segment::Segment,
};

/// Where the requested bytes begin.
enum StartPoint {
    /// Among the batches that are in no segment.
    Unflushed,
    /// In segments, each with its length. The offset is the one after the last segment.
    Segments(Vec<(Arc<Segment>, u64)>, Offset),
}

/// The position of the requested bytes relative to a list of segments.
enum SegmentPosition {
    /// In a segment, this many bytes after the start of a batch.
    In(SegmentOrigin, u64),
    /// After the last segment: the number of bytes to skip there.
    Behind(u64),
}

/// A [`SegmentOrigin`] that keeps no file open. A segment holds its files once compaction has replaced it.
struct ReleasedOrigin {
    segment: Weak<Segment>,
    at: u64,
    base: Offset,
}

/// See [`Log::release_files`](ottla_storage::Log::release_files).
pub(crate) fn release_files(origin: &mut ReadOrigin) {
    if let Some(SegmentOrigin { segment, at, base, .. }) =
        origin.source.as_ref().and_then(|it| it.downcast_ref())
    {
        let released = ReleasedOrigin { segment: Arc::downgrade(segment), at: *at, base: *base };
        origin.source = Some(Arc::new(released));
    }
}

impl Readers {
    /// Reads up to `len` bytes. Begins `skip` bytes after the origin of the first read.
    pub(crate) fn read_again_blocking(
        &self,
        log: &LocalLog,
        ReadOrigin { mut offset, source }: ReadOrigin,
        mut skip: u64,
        len: usize,
    ) -> Attempt<Bytes, ReadError> {
        // It may load a whole batch, so it never runs as a small read.
        if self.may_wait_for_bucket() && !self.is_unrestricted() {
            return Err(AttemptError::NeedsBucket);
        }
        if let Some(origin) = source.as_ref().and_then(|it| it.downcast_ref::<SegmentOrigin>()) {
            return self.copy(log, origin, skip, len);
        }
        if let Some(ReleasedOrigin { segment, at, base }) = source.as_ref().and_then(|it| it.downcast_ref()) {
            if log.is_deleted() {
                return Err(ReadError::Deleted.into());
            }
            let segment = segment.upgrade().ok_or(ReadError::OutOfRange { offset, bounds: log.bounds() })?;
            return self.copy(log, &SegmentOrigin { segment, at: *at, base: *base, file: None }, skip, len);
        }
        // Unlike `retry`, this loop has no limit: the offset advances, and the flusher may overtake it each time.
        loop {
            match start(log, offset)? {
                StartPoint::Unflushed => {
                    match tail::for_consumer(offset, from_unflushed(self, log, offset, skip, len)) {
                        Ok(Some(bytes)) => return Ok(bytes),
                        Ok(None) => return Err(ReadError::OutOfRange { offset, bounds: log.bounds() }.into()),
                        Err(AttemptError::Moved) => {}
                        Err(error) => return Err(error),
                    }
                }
                StartPoint::Segments(segments, end) => match self.find(&segments, offset, skip)? {
                    SegmentPosition::In(origin, skip) => return self.copy(log, &origin, skip, len),
                    // The bytes are in the WAL, or were there a moment ago.
                    SegmentPosition::Behind(left) => (offset, skip) = (end, left),
                },
            }
        }
    }

    fn find(
        &self,
        segments: &[(Arc<Segment>, u64)],
        offset: Offset,
        mut skip: u64,
    ) -> Attempt<SegmentPosition, ReadError> {
        for (segment, len) in segments {
            let (at, base) =
                self.position(segment, *len, offset).map_err(|error| self.failure(segment, offset, error))?;
            if skip < len - at {
                let origin = SegmentOrigin { segment: segment.clone(), at, base, file: None };
                return Ok(SegmentPosition::In(origin, skip));
            }
            skip -= len - at;
        }
        Ok(SegmentPosition::Behind(skip))
    }

    /// The position and the base offset of the first batch from `offset` on, in the first `len` bytes of a segment.
    fn position(
        &self,
        segment: &Arc<Segment>,
        len: u64,
        offset: Offset,
    ) -> Result<(u64, Offset), SegmentError> {
        if offset <= segment.base() {
            return Ok((0, segment.base()));
        }
        let log = &self.open_log(segment)?;
        let index = self.index(segment, Part::Index)?;
        let found = Seek::waiting(log, index.as_ref()).seek(offset, len)?;
        Ok((found.at, found.header.base_offset))
    }

    fn copy(
        &self,
        log: &LocalLog,
        origin: &SegmentOrigin,
        skip: u64,
        len: usize,
    ) -> Attempt<Bytes, ReadError> {
        let segment = &origin.segment;
        let mut offset = origin.base;
        let from = origin.at.saturating_add(skip);
        let to = segment.len().min(from.saturating_add(len as u64));
        if from >= to {
            return Err(ReadError::OutOfRange { offset, bounds: log.bounds() }.into());
        }
        let copied = self.copy_range(log, origin, from..to, &mut offset);
        // The disk limit frees the start of a file that nobody holds. Those bytes then read as zeros.
        if origin.at < segment.hole_len() {
            return Err(ReadError::OutOfRange { offset: origin.base, bounds: log.bounds() }.into());
        }
        copied.map_err(|error| self.failure(segment, offset, error))
    }

    /// Reads the start of a range, or all of it. Moves `offset` past the batches before the range.
    fn copy_range(
        &self,
        log: &LocalLog,
        origin: &SegmentOrigin,
        Range { start, end }: Range<u64>,
        offset: &mut Offset,
    ) -> Result<Bytes, SegmentError> {
        let segment = &origin.segment;
        let file = match &origin.file {
            Some(file) => self.log_file(segment, file.clone(), 0),
            None => self.open_log(segment)?,
        };
        if let Some(bytes) = file.read_trusted(start, end, true)? {
            return Ok(bytes.into());
        }
        // Only whole batches can be checked. The previous call has usually checked those up to here.
        let checked_end = segment.checked().end_of(start).filter(|it| it.at == start);
        let mut at;
        (at, *offset) = checked_end.map_or((origin.at, origin.base), |it| (it.at, it.offset));
        let mut headers = Walk::headers(&file, at, segment.len()).with_gaps(segment.has_gaps());
        let first = loop {
            let header = match headers.next_header() {
                Ok(Some((_, header))) if may_follow(*offset, header.base_offset, segment.has_gaps()) => {
                    header
                }
                Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error.into()),
                _ => return Err(SegmentError::damaged(at, "a batch header is invalid")),
            };
            if at + header.length as u64 > start {
                break header;
            }
            at += header.length as u64;
            *offset = header.next_offset();
        };
        // The read of the header has checked the batch. Another check would download all of it for each part.
        if self.may_wait_for_bucket()
            && start >= at + HEADER_SIZE as u64
            && let Some(remote) = file.inner.with_permission(IoPermission::ReadBucketStrictly)
        {
            let mut bytes = vec![0; (end.min(at + first.length as u64) - start) as usize];
            match remote.read_at(&mut bytes, start) {
                Ok(read) if read == bytes.len() => return Ok(bytes.into()),
                Err(error) if !RemoteError::is_damage(&error) => return Err(error.into()),
                _ => {}
            }
        }
        let id = BatchId { log: log.id, base: first.base_offset, crc: first.crc, len: first.length };
        if first.length > LARGE_BATCH {
            let part = (start - at) as usize..(end - at) as usize;
            if let Some(bytes) =
                self.large_batches.read_part(id, part, &|buf, skip| file.read_at(buf, at + skip))
            {
                return Ok(bytes);
            }
            check_crc(&file, at, &first)?;
        }
        let (bytes, good) = self.read_checked(log, &file, (at, &first), end.max(at + first.length as u64))?;
        if first.length > LARGE_BATCH {
            self.large_batches.remember(id, &bytes[..good]);
        }
        // The caller has reserved memory only for the range.
        let wanted = bytes.get((start - at) as usize..good.min((end - at) as usize));
        wanted.map(Bytes::copy_from_slice).ok_or(SegmentError::damaged(at, "a batch has changed"))
    }
}

fn start(log: &LocalLog, offset: Offset) -> Result<StartPoint, ReadError> {
    if log.is_deleted() {
        return Err(ReadError::Deleted);
    }
    log.view(|view| {
        let bounds = view.bounds();
        match view.location(offset) {
            // The batches of a cleaned segment are not those that were read from the tail.
            Some(Location::Segment(at))
                if (bounds.log_start..view.flushed_end).contains(&offset)
                    && !view.segments[at].has_gaps() =>
            {
                let segments = view.segments[at..].iter().map(|segment| (segment.clone(), segment.len()));
                Ok(StartPoint::Segments(segments.collect(), view.flushed_end))
            }
            Some(Location::Tail(_) | Location::Sealed(_)) => Ok(StartPoint::Unflushed),
            _ => Err(ReadError::OutOfRange { offset, bounds }),
        }
    })
}

/// `None` if the log ends before the bytes.
fn from_unflushed(
    readers: &Readers,
    log: &LocalLog,
    offset: Offset,
    mut skip: u64,
    len: usize,
) -> Attempt<Option<Bytes>> {
    for batch in log.unflushed(readers, offset) {
        let batch = batch?;
        if skip < batch.len.into() {
            let at = skip as usize;
            let end = len.saturating_add(skip as usize);
            if batch.len as usize > LARGE_BATCH {
                return from_large_unflushed(readers, log, batch.base, at..end);
            }
            let bytes = tail::bytes_at(readers, log, batch.base, end)?;
            // The caller has reserved memory only for the range.
            return Ok(bytes.get(at..bytes.len().min(end)).map(Bytes::copy_from_slice));
        }
        skip -= u64::from(batch.len);
    }
    Ok(None)
}

/// Reads a range of the batch that begins at `base`, up to the end of that batch.
fn from_large_unflushed(
    readers: &Readers,
    log: &LocalLog,
    base: Offset,
    part: Range<usize>,
) -> Attempt<Option<Bytes>> {
    let Readers { files, large_batches, .. } = readers;
    let first = log.unflushed_run(readers, base, 0)?.into_iter().next();
    let entry = first.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?;
    let id = BatchId { log: log.id, base, crc: entry.crc, len: entry.len as usize };
    let copy_part = |batch: &[u8]| batch.get(part.start..part.end.min(id.len)).map(Bytes::copy_from_slice);
    if let Some(batch) = &entry.bytes {
        return Ok(copy_part(batch));
    }
    let read_at = |buf: &mut [u8], skip: u64| {
        let file = open_cached(files, &entry.wal)?;
        let at = entry.at + skip;
        load(&files.scheduler, Urgency::AWAITED, file.as_ref(), &mut iter::once(at..at + buf.len() as u64))?;
        file.read_at(buf, at)
    };
    if let Some(bytes) = large_batches.read_part(id, part.clone(), &read_at) {
        return Ok(Some(bytes));
    }
    // This fails if another thread must read the file from the bucket. This one then must not allocate the whole batch.
    entry.wal.file.read_at(&mut [], 0)?;
    let batch = tail::bytes_at(readers, log, base, 0)?;
    large_batches.remember(id, &batch);
    Ok(copy_part(&batch))
}
