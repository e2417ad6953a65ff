//! Checks the bytes that are read from segments, and describes the errors of reading them.
//!
//! The CRC of a batch covers neither its base offset nor its leader epoch. The offset must follow the previous batch, or match the
//! [digest](ottla_storage_files::segment::Digest). The epoch comes from the log's history, so a wrong one is corrected in the copy.

use std::io;

use ottla_records::{
    BatchHeader, LeaderEpoch, Offset,
    batch::{HEADER_SIZE, LEADER_EPOCH_AT, MAGIC_AT},
};
use ottla_storage::{DiskFile, ReadError};
use ottla_storage_files::{
    disk::{RemoteError, is_bad_block, read_around_bad_blocks},
    segment::{BatchList, Part, UNLISTED, crc_matches, may_follow},
};

use super::{log_file::LogFile, readers::Readers, retry::AttemptError};
use crate::{
    log::{LocalLog, damage::DamagedFile, epochs::Epochs},
    segment::Segment,
};

pub(super) const WRONG_CRC: &str = "a batch does not match its CRC";
const BAD_BLOCK: &str = "the disk has an I/O error, which may pass";

/// Why a segment could not be read.
pub(super) enum SegmentError {
    WouldWait,
    Io(io::Error),
    Damaged {
        /// The position of the damage.
        at: u64,
        what: &'static str,
        /// The next offset that can be read, if known.
        readable: Option<Offset>,
    },
}

impl From<io::Error> for SegmentError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::WouldBlock || RemoteError::is_not_local(&error) {
            Self::WouldWait
        } else {
            Self::Io(error)
        }
    }
}

impl SegmentError {
    pub(super) fn damaged(at: u64, what: &'static str) -> Self {
        Self::Damaged { at, what, readable: None }
    }
}

impl Readers {
    /// Makes known any damage that a read at `offset` has met. Returns the error for the reader.
    pub(super) fn failure(
        &self,
        segment: &Segment,
        offset: Offset,
        error: SegmentError,
    ) -> AttemptError<ReadError> {
        let file = format!("segment {:020} of log {}", segment.base().0, segment.log());
        match error {
            SegmentError::WouldWait => AttemptError::NeedsBucket,
            SegmentError::Io(error) => {
                self.suspect(segment);
                ReadError::Failed(format!("{file}: {error}").into()).into()
            }
            SegmentError::Damaged { at, what, readable } => {
                // The name of a replaced segment belongs to an intact one now.
                if segment.retired_file(Part::Log).is_none() {
                    let offsets = offset..readable.unwrap_or(offset.plus(1));
                    let file = DamagedFile::Segment(segment.base(), Part::Log);
                    self.note_damage(segment.log(), file, offsets, what);
                }
                let detail = match readable {
                    Some(readable) => {
                        format!("{file}, position {at}: {what}; seek to offset {readable} to continue")
                    }
                    None => format!("{file}, position {at}: {what}; seek past this segment to continue"),
                };
                ReadError::Damaged { offset, detail: detail.into() }.into()
            }
        }
    }

    /// Reads from the batch at `at`, whose header is `first`, up to position `end` or to a damaged batch. Also returns the
    /// length of the whole batches. Only they are checked; a client ignores the rest.
    pub(super) fn read_checked(
        &self,
        log: &LocalLog,
        file: &LogFile,
        (at, first): (u64, &BatchHeader),
        end: u64,
    ) -> Result<(Vec<u8>, usize), SegmentError> {
        let mut bytes = vec![0; usize::try_from(end - at).unwrap_or(usize::MAX)];
        let (read, has_bad_block) = match file.read_at(&mut bytes, at) {
            Err(error) if is_bad_block(&error) => (read_around_bad_blocks(file, &mut bytes, at)?, true),
            read => (read?, false),
        };
        bytes.truncate(read);
        let epochs = log.view(|view| view.epochs.since(first.base_offset));
        let mut checker = BatchChecker { file, list: self.batch_list(&file.segment)?, epochs: &epochs };
        let (good, fault) = checker.check(at, first.base_offset, &mut bytes)?;
        let fault = fault.map(|what| if has_bad_block { BAD_BLOCK } else { what });
        if checker.list.is_wrong() {
            self.want_rebuild(log, &file.segment);
            file.suspect();
        }
        if good == 0 {
            return Err(SegmentError::damaged(at, fault.unwrap_or("the file ends here")));
        }
        if fault.is_some() {
            // The next read starts at the damaged batch and returns the error.
            bytes.truncate(good);
        }
        Ok((bytes, good))
    }

    pub(crate) fn batch_list(&self, segment: &Segment) -> io::Result<BatchList> {
        let index = if segment.digest().is_some() { self.index(segment, Part::Index)? } else { None };
        Ok(BatchList::new(segment.base(), segment.digest(), index))
    }
}

/// Checks consecutive batches, and marks those as checked that may be sent straight from the file.
pub(super) struct BatchChecker<'a> {
    pub(super) file: &'a LogFile,
    pub(super) list: BatchList,
    pub(super) epochs: &'a Epochs,
}

impl BatchChecker<'_> {
    /// Checks the whole batches in `bytes`, and corrects their epochs. They begin at position `at`, where the offset `next` is
    /// due. Returns the length of the intact batches, and the fault of the one after them. It is no fault to be cut off.
    pub(super) fn check(
        &mut self,
        at: u64,
        mut next: Offset,
        bytes: &mut [u8],
    ) -> io::Result<(usize, Option<&'static str>)> {
        let mut good = 0;
        let mut unchanged_from = at;
        let fault = loop {
            let rest = &mut bytes[good..];
            let position = at + good as u64;
            let Ok(header) = BatchHeader::parse(rest) else {
                break (rest.len() >= HEADER_SIZE).then_some("a batch header is invalid");
            };
            let Some((batch, after)) = rest.split_at_mut_checked(header.length) else { break None };
            if !header.crc_matches(batch) {
                break Some(WRONG_CRC);
            }
            if let Some(fault) = self.offset_fault(position, next, &header, after)? {
                break Some(fault);
            }
            if let Some(epoch) = self.other_epoch(&header) {
                set_epoch(batch, epoch);
                self.file.segment.checked().add(unchanged_from, position, next);
                unchanged_from = position + header.length as u64;
            }
            good += header.length;
            next = header.next_offset();
        };
        self.file.segment.checked().add(unchanged_from, at + good as u64, next);
        if fault.is_some() {
            self.file.suspect();
        }
        Ok((good, fault))
    }

    /// Checks one batch without holding it in memory.
    pub(super) fn check_long(&mut self, at: u64, next: Offset, header: &BatchHeader) -> io::Result<()> {
        let end = at + header.length as u64;
        let is_good = end <= self.file.segment.len()
            && crc_matches(self.file, at, header)?
            && self.offset_fault(at, next, header, &[])?.is_none()
            && self.other_epoch(header).is_none();
        if is_good {
            self.file.segment.checked().add(at, end, header.next_offset());
        }
        Ok(())
    }

    /// `after` has the bytes that were read after the batch.
    fn offset_fault(
        &mut self,
        at: u64,
        next: Offset,
        header: &BatchHeader,
        after: &[u8],
    ) -> io::Result<Option<&'static str>> {
        let segment = &self.file.segment;
        if !may_follow(next, header.base_offset, segment.has_gaps()) {
            return Ok(Some("a batch does not begin at the offset after the previous batch"));
        }
        let following = || match after.get(..HEADER_SIZE) {
            Some(following) => Ok(BatchHeader::parse(following).ok()),
            None => self.file.header_at(at + header.length as u64),
        };
        Ok(match self.list.has(at, header)? {
            Some(is_listed) => (!is_listed).then_some(UNLISTED),
            None => ends_too_late(segment, header, Some(next), following)?
                .then_some("a batch overlaps the next batch or segment"),
        })
    }

    /// The epoch of a batch according to the log, if its header has another one.
    fn other_epoch(&self, header: &BatchHeader) -> Option<LeaderEpoch> {
        self.epochs.at(header.last_offset()).filter(|epoch| *epoch != header.leader_epoch)
    }
}

/// Fails unless the read may wait.
pub(super) fn require(may_wait: bool) -> Result<(), SegmentError> {
    if may_wait { Ok(()) } else { Err(SegmentError::WouldWait) }
}

pub(super) fn set_epoch(batch: &mut [u8], epoch: LeaderEpoch) {
    batch[LEADER_EPOCH_AT..MAGIC_AT].copy_from_slice(&epoch.0.to_be_bytes());
}

/// Checks the CRC of a batch in small steps. A damaged header may claim any length, so this comes before a large allocation.
pub(super) fn check_crc(file: &LogFile, at: u64, header: &BatchHeader) -> Result<(), SegmentError> {
    if crc_matches(file, at, header)? { Ok(()) } else { Err(SegmentError::damaged(at, WRONG_CRC)) }
}

/// Whether damage may have raised the base offset of a batch in a cleaned segment without a digest. That looks like a gap before it.
///
/// The previous batch ends at `expected`, if that is known. `next` reads the following header. If the two batches overlap,
/// this one is suspect, unless it could not fit before the next one at any offset.
pub(super) fn ends_too_late<E>(
    segment: &Segment,
    header: &BatchHeader,
    expected: Option<Offset>,
    next: impl FnOnce() -> Result<Option<BatchHeader>, E>,
) -> Result<bool, E> {
    let Some(cleaned) = segment.cleaned() else { return Ok(false) };
    let end = header.next_offset();
    let earliest_end = expected.unwrap_or(segment.base()).plus(i64::from(header.last_offset_delta) + 1);
    Ok(end > cleaned.end
        || (earliest_end < end
            && next()?.is_some_and(|next| (earliest_end..end).contains(&next.base_offset))))
}
