//! The `.cleaned` file of a segment that compaction has written. `docs/internals/formats/segments.md` describes it.
//!
//! Only such segments have gaps between their batches. They come first in their log, and have no aborted records.

use std::{io, path::Path};

use bytes::{Buf, BufMut};
use ottla_records::{Offset, TimestampMs};
use ottla_storage::{Access, Disk, DiskFile, FileKind};

use super::{
    digest::Digest,
    walk::{Found, Walk},
};
use crate::disk::read_around_bad_blocks;

/// The version without a digest, and the one with it.
const WITHOUT_DIGEST: u32 = 1;
const WITH_DIGEST: u32 = 2;
/// Length of a file with a digest in bytes.
const LEN_MAX: usize = 72;

/// The compaction state of a segment.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Cleaned {
    /// The base offset of the next segment.
    pub end: Offset,
    /// The offset after the last batch with records. An empty batch covers the offsets from here to `end`.
    pub records_end: Offset,
    /// Records before this offset have removed the earlier ones with their keys.
    pub clean_end: Offset,
    /// The time by which retention judges the segment.
    pub time: TimestampMs,
    /// When the first of its tombstones or markers may go.
    pub horizon: Option<TimestampMs>,
    /// Missing after a repair, and in old files.
    pub digest: Option<Digest>,
}

impl Cleaned {
    /// The state that is safe to assume if the file is damaged. The next cleaning replaces it.
    pub fn unknown(base: Offset, end: Offset) -> Self {
        Self { end, records_end: end, clean_end: base, time: TimestampMs::NONE, horizon: None, digest: None }
    }

    /// The content of the file.
    pub fn encode(&self) -> Vec<u8> {
        let version = if self.digest.is_some() { WITH_DIGEST } else { WITHOUT_DIGEST };
        let mut bytes = version.to_le_bytes().to_vec();
        for number in [
            self.end.0,
            self.records_end.0,
            self.clean_end.0,
            self.time.0,
            self.horizon.unwrap_or(TimestampMs::NONE).0,
        ] {
            bytes.put_i64_le(number);
        }
        if let Some(digest) = self.digest {
            bytes.put_u64_le(digest.len);
            bytes.put_i64_le(digest.first_batch.0);
            bytes.put_u32_le(digest.entries);
            bytes.put_u32_le(digest.index_crc);
        }
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        bytes
    }

    /// Reads a file. `None` if it is damaged.
    pub fn read(disk: &dyn Disk, path: &Path) -> io::Result<Option<Self>> {
        Self::read_from(disk.open(path, Access::Read, FileKind::Cached)?.as_ref())
    }

    /// The same for an open file.
    pub fn read_from(file: &dyn DiskFile) -> io::Result<Option<Self>> {
        let mut bytes = [0; LEN_MAX];
        read_around_bad_blocks(file, &mut bytes, 0)?;
        let mut numbers = &bytes[..];
        let version = numbers.get_u32_le();
        let mut next = || numbers.get_i64_le();
        let cleaned = Self {
            end: Offset(next()),
            records_end: Offset(next()),
            clean_end: Offset(next()),
            time: TimestampMs(next()),
            horizon: Some(TimestampMs(next())).filter(|time| *time != TimestampMs::NONE),
            digest: (version == WITH_DIGEST).then(|| Digest {
                len: numbers.get_u64_le(),
                first_batch: Offset(numbers.get_i64_le()),
                entries: numbers.get_u32_le(),
                index_crc: numbers.get_u32_le(),
            }),
        };
        Ok(bytes.starts_with(&cleaned.encode()).then_some(cleaned))
    }

    /// The digest, unless the next segment is known to begin at another `end`. A start ignores such a file.
    pub fn digest_for(&self, end: Option<Offset>) -> Option<Digest> {
        self.digest.filter(|_| end.is_none_or(|end| end == self.end))
    }
}

/// Whether a `.log` file has a gap that only compaction explains. This recognises a segment that has lost its `.cleaned`.
///
/// A damaged base offset looks like a gap too. But then the batch overlaps the next one, or passes the segment's `end`.
pub fn has_gap(file: &dyn DiskFile, base: Offset, end: Offset) -> io::Result<bool> {
    let mut walk = Walk::new(file, file.len()?, Some(base)).with_gaps(true);
    let mut next = Some(base);
    let mut follows_gap = false;
    while let Some(found) = walk.next()? {
        (next, follows_gap) = match found {
            Found::Batch { header, fault: None, .. } if header.next_offset() <= end => {
                if follows_gap {
                    return Ok(true);
                }
                (Some(header.next_offset()), next.is_some_and(|next| next < header.base_offset))
            }
            _ => (None, false),
        };
    }
    Ok(follows_gap && next == Some(end))
}
