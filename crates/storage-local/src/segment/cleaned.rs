//! The `.cleaned` file of a segment that compaction has written. `docs/internals/formats/segments.md` describes it.
//!
//! Only such segments have gaps between their batches. They come first in their log, and have no aborted records.

use std::{io, path::Path};

use bytes::{Buf, BufMut};
use ottla_records::{Offset, TimestampMs};
use ottla_storage::{Access, Disk, DiskFile, FileKind};

use super::walk::{Found, Walk};

const VERSION: u32 = 1;
/// Length of the file in bytes.
const LEN: usize = 48;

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
}

impl Cleaned {
    /// The state that is safe to assume if the file is damaged. The next cleaning replaces it.
    pub fn unknown(base: Offset, end: Offset) -> Self {
        Self { end, records_end: end, clean_end: base, time: TimestampMs::NONE, horizon: None }
    }

    /// The content of the file.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = VERSION.to_le_bytes().to_vec();
        for number in [
            self.end.0,
            self.records_end.0,
            self.clean_end.0,
            self.time.0,
            self.horizon.unwrap_or(TimestampMs::NONE).0,
        ] {
            bytes.put_i64_le(number);
        }
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        bytes
    }

    /// Reads a file. `None` if it is damaged.
    pub fn read(disk: &dyn Disk, path: &Path) -> io::Result<Option<Self>> {
        let mut bytes = [0; LEN];
        disk.open(path, Access::Read, FileKind::Cached)?.read_at(&mut bytes, 0)?;
        let mut numbers = &bytes[4..];
        let mut next = || numbers.get_i64_le();
        let cleaned = Self {
            end: Offset(next()),
            records_end: Offset(next()),
            clean_end: Offset(next()),
            time: TimestampMs(next()),
            horizon: Some(TimestampMs(next())).filter(|time| *time != TimestampMs::NONE),
        };
        Ok((cleaned.encode() == bytes).then_some(cleaned))
    }
}

/// Whether a `.log` file has a gap that only compaction explains. This recognises a segment that has lost its `.cleaned`.
///
/// A damaged base offset looks like a gap too. But then the batch overlaps the next one, or passes the segment's `end`.
pub fn has_gap(file: &dyn DiskFile, base: Offset, end: Offset) -> io::Result<bool> {
    let mut walk = Walk::new(file, file.len()?, Some(base)).with_gaps(true);
    let (mut next, mut follows_gap) = (Some(base), false);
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
