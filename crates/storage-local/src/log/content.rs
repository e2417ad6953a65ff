//! Checks on the bytes of segments: whether they are valid, whether they are in memory, and the errors of
//! reading them.

use std::io;

use ottla_records::{BatchHeader, Offset, batch::HEADER_SIZE};
use ottla_storage::{DiskFile, ReadError};

use crate::segment::{Segment, may_follow};

/// The system loads at least this many bytes at a time when it reads ahead.
const PIECE: usize = 64 << 10;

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
        Self::Io(error)
    }
}

impl SegmentError {
    pub(super) fn at(self, segment: &Segment, offset: Offset) -> ReadError {
        let file = format!("segment {:020} of log {}", segment.base().0, segment.log());
        match self {
            Self::WouldWait => ReadError::Failed("the bytes are not in memory".into()),
            Self::Io(error) => ReadError::Failed(format!("{file}: {error}").into()),
            Self::Damaged { at, what, readable } => {
                let detail = match readable {
                    Some(readable) => {
                        format!("{file}, position {at}: {what}; seek to offset {readable} to continue")
                    }
                    None => format!("{file}, position {at}: {what}; seek past this segment to continue"),
                };
                ReadError::Damaged { offset, detail: detail.into() }
            }
        }
    }
}

/// The valid part of the bytes that were read.
pub(super) struct Checked {
    /// The total length of the whole batches before the first invalid one.
    pub(super) good: usize,
    /// How many of these bytes need no further check. The batch before a wrong offset does: only it shows the fault.
    pub(super) settled: usize,
    /// The fault of the first invalid batch.
    pub(super) fault: Option<&'static str>,
}

/// Checks all whole batches in `bytes`, which begin at position `at` of a segment. A batch that is cut off at the end is
/// not an error.
pub(super) fn check_batches(
    segment: &Segment,
    file: &dyn DiskFile,
    at: u64,
    bytes: &[u8],
) -> io::Result<Checked> {
    let (mut good, mut previous, mut expected) = (0, 0, None);
    let bad = |good, settled, what| Ok(Checked { good, settled, fault: Some(what) });
    while bytes.len() - good >= HEADER_SIZE {
        let rest = &bytes[good..];
        let Ok(header) = BatchHeader::parse(rest) else {
            return bad(good, good, "a batch header is invalid");
        };
        if expected.is_some_and(|expected| !may_follow(expected, header.base_offset, segment.has_gaps())) {
            return bad(good, previous, "a batch does not begin at the offset after the previous batch");
        }
        let Some((batch, after)) = rest.split_at_checked(header.length) else { break };
        if !header.crc_matches(batch) {
            return bad(good, good, "a batch does not match its CRC");
        }
        let next = || match after.get(..HEADER_SIZE) {
            Some(next) => Ok(BatchHeader::parse(next).ok()),
            None => header_at(segment, file, at + (good + header.length) as u64),
        };
        if ends_too_late(segment, &header, expected, next)? {
            return bad(good, good, "a batch overlaps the next batch or segment");
        }
        (previous, good, expected) = (good, good + header.length, Some(header.next_offset()));
    }
    Ok(Checked { good, settled: good, fault: None })
}

/// Whether damage may have raised the base offset of a batch in a cleaned segment, which looks like a gap before it.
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

/// The header at a position of a segment, if a valid one is there.
pub(super) fn header_at(segment: &Segment, file: &dyn DiskFile, at: u64) -> io::Result<Option<BatchHeader>> {
    let mut bytes = [0; HEADER_SIZE];
    let read = if at < segment.len() { file.read_at(&mut bytes, at)? } else { 0 };
    Ok(BatchHeader::parse(&bytes[..read]).ok())
}

/// Whether the range can probably be read without waiting: its first, middle and last page are in memory.
pub(super) fn resident(file: &dyn DiskFile, at: u64, end: u64) -> bool {
    [at, at + (end - at) / 2, end - 1].into_iter().all(|at| is_in_memory(file, at))
}

/// Whether the byte at `at` can be read without waiting.
pub(super) fn is_in_memory(file: &dyn DiskFile, at: u64) -> bool {
    file.read_at_nowait(&mut [0], at).is_ok_and(|read| read == 1)
}

/// Loads a range into memory, and waits until it is there.
pub(super) fn bring_to_memory(file: &dyn DiskFile, from: u64, end: u64) -> io::Result<()> {
    file.start_reading(from, end - from)?;
    for at in (from..end).step_by(PIECE).chain([end - 1]) {
        file.read_at(&mut [0], at)?;
    }
    Ok(())
}
