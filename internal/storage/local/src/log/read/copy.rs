//! Reads batches for the copy in the bucket, on the copier's own thread.
//!
//! Unlike a consumer, the copier also gets empty batches and those before the log start. Its reads do not refill the
//! allowance for cached writes.

use std::{io::ErrorKind, ops::Range, sync::Arc};

use ottla_records::Offset;
use ottla_storage::{Log, ReadError, ReadPiece, ReadRequest};
use ottla_storage_files::{
    disk::PIECE,
    segment::{Part, whole_batches},
};

use super::{
    content::{SegmentError, check_crc},
    retry::{Attempt, AttemptError, retry},
    seek::{FoundBatch, Seek},
    segment_range::LARGE_BATCH,
    tail,
};
use crate::{
    log::{LocalLog, view::Location},
    schedule::Urgency,
    segment::Segment,
};

/// The content of a log from the wanted offset on.
pub(crate) enum CopyRead {
    /// Whole, verified batches.
    Batches {
        bytes: Vec<u8>,
        next: Offset,
    },
    Damaged {
        next: Offset,
    },
    /// The batch was removed or compacted, or its log is deleted.
    Gone,
}

impl LocalLog {
    /// Reads the first batches of a range that is not empty. Both of its ends must lie between batches.
    pub(crate) fn read_for_copy(&self, offsets: &Range<Offset>) -> Result<CopyRead, ReadError> {
        let read = retry("its records keep moving", || {
            let located = self.view(|view| match view.location(offsets.start)? {
                Location::Segment(at) => Some(Some((view.segments[at].clone(), view.segment_end(at)))),
                _ => Some(None),
            });
            match located.filter(|_| !self.is_deleted()) {
                None => Ok(CopyRead::Gone),
                Some(None) => self.copy_unflushed(offsets),
                Some(Some((segment, end))) => {
                    self.copy_flushed(&segment, &(offsets.start..offsets.end.min(end)))
                }
            }
        });
        if self.is_deleted() { Ok(CopyRead::Gone) } else { Ok(read?) }
    }

    fn copy_unflushed(&self, offsets: &Range<Offset>) -> Attempt<CopyRead, ReadError> {
        let request = ReadRequest { end: offsets.end, ..ReadRequest::new(offsets.start, PIECE) };
        match tail::for_consumer(offsets.start, tail::read(&self.readers, self, request)) {
            Err(AttemptError::Failed(ReadError::Damaged { .. })) => {
                Ok(damaged(offsets, tail::for_consumer(offsets.start, self.after_unflushed(offsets.start))?))
            }
            read => match read?.pieces.pop() {
                // This copies a batch of the arena, which a slow upload must not keep from producers.
                Some(ReadPiece::Memory(bytes)) => batches_in(offsets, bytes.into()),
                _ => Err(AttemptError::Moved),
            },
        }
    }

    /// The offset of the next batch after a damaged one.
    fn after_unflushed(&self, offset: Offset) -> Attempt<Offset> {
        match self.unflushed(&self.readers, offset).next().unwrap_or(Err(AttemptError::Moved)) {
            // A rebuilt directory lacks the batches of a damaged record.
            Err(AttemptError::Failed(error)) if error.kind() == ErrorKind::InvalidData => {
                let unsorted = self.view(|view| view.unsorted).ok_or(error)?;
                let later = self.readers.files.sealed.next_listed(self.id, unsorted, offset)?;
                Ok(later.map_or(unsorted.end, |batch| batch.base))
            }
            listed => listed.map(|batch| batch.next),
        }
    }

    fn copy_flushed(&self, segment: &Arc<Segment>, offsets: &Range<Offset>) -> Attempt<CopyRead, ReadError> {
        if segment.has_gaps() {
            return Ok(CopyRead::Gone);
        }
        let error = match self.read_verified(segment, offsets.start) {
            Ok(bytes) => return batches_in(offsets, bytes),
            Err(error) => error,
        };
        let (is_listed, log_start) = self.view(|view| (view.end_of(segment).is_some(), view.log_start));
        let next = match &error {
            _ if !is_listed => return Err(AttemptError::Moved),
            // Deleted batches can be dropped before they reach their segment.
            SegmentError::Damaged { .. } if offsets.start < log_start => return Ok(CopyRead::Gone),
            SegmentError::Damaged { readable, .. } => Some(readable.unwrap_or(offsets.end)),
            SegmentError::Io(error) if error.kind() == ErrorKind::NotFound => Some(offsets.end),
            _ => None,
        };
        let failure = self.readers.failure(segment, offsets.start, error);
        next.map(|next| damaged(offsets, next)).ok_or(failure)
    }

    fn read_verified(&self, segment: &Arc<Segment>, offset: Offset) -> Result<Vec<u8>, SegmentError> {
        let readers = &self.readers;
        let len = segment.len();
        let mut file = readers.open_log(segment)?;
        file.set_urgency(Urgency::CATCH_UP);
        let index = readers.index(segment, Part::Index)?;
        let seek = Seek::waiting(&file, index.as_ref());
        let read = |FoundBatch { at, header, .. }| {
            if header.length > LARGE_BATCH {
                check_crc(&file, at, &header)?;
            }
            let end = len.min(at + PIECE as u64).max(at + header.length as u64);
            readers.read_checked(self, &file, (at, &header), end)
        };
        let (mut bytes, verified) = match read(seek.seek(offset, len)?) {
            Err(SegmentError::Damaged { at, what, .. }) => read(seek.seek_past(at, what, offset)?)?,
            read => read?,
        };
        bytes.truncate(verified);
        Ok(bytes)
    }
}

/// Cuts off the batches after the range. `Moved` unless the first batch begins the range.
fn batches_in(offsets: &Range<Offset>, mut bytes: Vec<u8>) -> Attempt<CopyRead, ReadError> {
    let mut len = 0;
    let mut next = offsets.start;
    for (header, _) in whole_batches(&bytes) {
        if next >= offsets.end || header.base_offset != next {
            break;
        }
        len += header.length;
        next = header.next_offset();
    }
    bytes.truncate(len);
    (len > 0).then_some(CopyRead::Batches { bytes, next }).ok_or(AttemptError::Moved)
}

fn damaged(offsets: &Range<Offset>, next: Offset) -> CopyRead {
    CopyRead::Damaged { next: next.max(offsets.start.plus(1)).min(offsets.end) }
}
