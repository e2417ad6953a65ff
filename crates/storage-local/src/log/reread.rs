//! Re-reads records that the caller has read before and dropped. Meanwhile they may have moved from the
//! write-ahead log into a segment. Their bytes and their order are the same.

use std::{io, sync::Arc};

use bytes::Bytes;
use ottla_records::Offset;
use ottla_storage::{Log as _, ReadError, ReadOrigin};

use super::{
    LocalLog,
    content::SegmentError,
    read::{Readers, Waiting},
    seek::Seek,
    tail::read_batch,
    view::{Place, TailEntry},
};
use crate::segment::{Segment, files::Part};

/// Where the requested bytes begin.
enum StartPoint {
    /// In the tail: the batch, and the number of bytes to skip in it.
    Tail(TailEntry, usize),
    /// In segments, each with its length. The offset is the one after the last segment.
    Segments(Vec<(Arc<Segment>, u64)>, Offset),
}

/// The position of the requested bytes relative to a list of segments.
enum SegmentPosition<'a> {
    /// In this segment: the first position, and the end of the segment.
    In(&'a Segment, u64, u64),
    /// After the last segment: the number of bytes to skip there.
    Behind(u64),
}

impl Readers {
    /// Reads up to `len` bytes. Begins `skip` bytes after the origin of the first read.
    pub(super) fn read_again_blocking(
        &self,
        log: &LocalLog,
        ReadOrigin { mut offset, source }: ReadOrigin,
        mut skip: u64,
        len: usize,
    ) -> Result<Bytes, ReadError> {
        if let Some(segment) = source.and_then(|source| source.downcast::<Segment>().ok()) {
            let at =
                self.position(&segment, segment.len(), offset).map_err(|error| error.at(&segment, offset))?;
            return self.copy(&segment, at + skip, segment.len(), len);
        }
        loop {
            match start(log, offset, skip)? {
                StartPoint::Tail(entry, at) => return from_tail(&entry, at, len),
                StartPoint::Segments(segments, end) => match self.find(&segments, offset, skip)? {
                    SegmentPosition::In(segment, at, end) => return self.copy(segment, at, end, len),
                    // The bytes are in the tail, or were there a moment ago.
                    SegmentPosition::Behind(left) => (offset, skip) = (end, left),
                },
            }
        }
    }

    fn find<'a>(
        &self,
        segments: &'a [(Arc<Segment>, u64)],
        offset: Offset,
        skip: u64,
    ) -> Result<SegmentPosition<'a>, ReadError> {
        let Some((first, first_len)) = segments.first() else { return Ok(SegmentPosition::Behind(skip)) };
        let at = self.position(first, *first_len, offset).map_err(|error| error.at(first, offset))?;
        let mut at = at.saturating_add(skip);
        for (segment, len) in segments {
            if at < *len {
                return Ok(SegmentPosition::In(segment, at, *len));
            }
            at -= len;
        }
        Ok(SegmentPosition::Behind(at))
    }

    /// The position of the batch that holds `offset` in the first `len` bytes of a segment.
    fn position(&self, segment: &Segment, len: u64, offset: Offset) -> Result<u64, SegmentError> {
        let file = self.files.of(segment, Part::Log)?;
        let index = self.index(segment, Waiting::Allowed)?;
        let (log, index) = (file.as_ref(), index.as_deref());
        let seek = Seek { segment, log, index, may_wait: true, interval: u64::MAX };
        Ok(seek.seek(offset, len)?.at)
    }

    fn copy(&self, segment: &Segment, at: u64, end: u64, len: usize) -> Result<Bytes, ReadError> {
        let failed = |error: io::Error| {
            ReadError::Failed(format!("a segment of log {}: {error}", segment.log()).into())
        };
        let file = self.files.of(segment, Part::Log).map_err(failed)?;
        let len = usize::try_from(end - at).unwrap_or(usize::MAX).min(len);
        let mut bytes = vec![0; len];
        if file.read_at(&mut bytes, at).map_err(failed)? < len {
            return Err(failed(io::ErrorKind::UnexpectedEof.into()));
        }
        Ok(Bytes::from(bytes))
    }
}

fn start(log: &LocalLog, offset: Offset, skip: u64) -> Result<StartPoint, ReadError> {
    if log.is_deleted() {
        return Err(ReadError::Deleted);
    }
    log.with(|view| {
        let bounds = view.bounds();
        match view.place(offset) {
            // The batches of a cleaned segment are not those that were read from the tail.
            Some(Place::Segment(at)) if offset >= bounds.log_start && !view.segments[at].has_gaps() => {
                let segments = view.segments[at..].iter().map(|segment| (segment.clone(), segment.len()));
                Ok(StartPoint::Segments(segments.collect(), view.flushed_end))
            }
            Some(Place::Tail(first)) => {
                let mut left = skip;
                for entry in view.tail.range(first..) {
                    match left.checked_sub(u64::from(entry.len)) {
                        Some(behind) => left = behind,
                        None => {
                            return Ok(StartPoint::Tail(
                                entry.clone(),
                                usize::try_from(left).unwrap_or(usize::MAX),
                            ));
                        }
                    }
                }
                Err(ReadError::OutOfRange { offset, bounds })
            }
            _ => Err(ReadError::OutOfRange { offset, bounds }),
        }
    })
}

fn from_tail(entry: &TailEntry, at: usize, len: usize) -> Result<Bytes, ReadError> {
    let bytes = match &entry.bytes {
        Some(bytes) => bytes.clone(),
        None => read_batch(entry)
            .map_err(|error| ReadError::Damaged { offset: entry.base, detail: error.to_string().into() })?,
    };
    Ok(bytes.slice(at..bytes.len().min(at.saturating_add(len))))
}
