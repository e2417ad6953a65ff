//! The file `scrub`: how far the scrubber's round has come, and the known damage.
//!
//! `docs/internals/formats/data-directory.md` describes it. If it is missing or damaged, a new round begins.

use std::{
    io::{self, IoSlice},
    path::Path,
};

use bytes::{Buf, BufMut};
use ottla_records::{LogId, Offset, TimestampMs};
use ottla_storage::{Access, Disk, FileKind};
use ottla_storage_files::{segment::Part, watermark::open_or_create};

use crate::log::{DamagedFile, DamagedRange, ENTRIES_MAX};

pub const SCRUB_FILE: &str = "scrub";

const MAGIC: &[u8] = b"OTTLASCR";
const VERSION: u32 = 1;
/// Stands for the part of a segment if the damage is in a WAL file.
const IN_WAL: u8 = u8::MAX;
/// No file with [`ENTRIES_MAX`] entries is longer.
const LEN_MAX: u64 = 300 * ENTRIES_MAX as u64;

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Progress {
    /// When the latest round began.
    pub(super) began_at: Option<TimestampMs>,
    /// When a round last ended.
    pub(super) ended_at: Option<TimestampMs>,
    /// The log and the offset at which the round continues. `None` between rounds.
    pub(super) next: Option<(LogId, Offset)>,
    pub(super) damage: Vec<DamagedRange>,
}

impl Progress {
    pub(super) fn read(disk: &dyn Disk, root: &Path) -> Option<Self> {
        let file = disk.open(&root.join(SCRUB_FILE), Access::Read, FileKind::Cached).ok()?;
        let mut bytes = vec![0; file.len().ok()?.min(LEN_MAX) as usize];
        file.read_at(&mut bytes, 0).ok()?;
        Self::decode(&bytes)
    }

    pub(super) fn write(&self, disk: &dyn Disk, root: &Path) -> io::Result<()> {
        let file = open_or_create(disk, &root.join(SCRUB_FILE))?;
        let bytes = self.encode();
        file.write_all_at(&[IoSlice::new(&bytes)], 0)?;
        file.set_len(bytes.len() as u64)?;
        Ok(file.sync()?)
    }

    /// `None` if the bytes are damaged, or have another version.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (covered, crc) = bytes.split_last_chunk()?;
        let mut rest = covered.strip_prefix(MAGIC)?;
        if crc32c::crc32c(covered).to_le_bytes() != *crc || rest.try_get_u32_le().ok()? != VERSION {
            return None;
        }
        let [began_at, ended_at, log, offset] = numbers(&mut rest)?.map(|it| (it >= 0).then_some(it));
        let mut progress = Self {
            began_at: began_at.map(TimestampMs),
            ended_at: ended_at.map(TimestampMs),
            next: log.map(|log| LogId(log.cast_unsigned())).zip(offset.map(Offset)),
            damage: Vec::new(),
        };
        while !rest.is_empty() {
            let [log, base, start, end] = numbers(&mut rest)?;
            let file = match rest.try_get_u8().ok()? {
                IN_WAL => DamagedFile::Wal(base.cast_unsigned()),
                part => DamagedFile::Segment(Offset(base), *Part::ALL.get(usize::from(part))?),
            };
            let len = usize::from(rest.try_get_u8().ok()?);
            progress.damage.push(DamagedRange {
                log: LogId(log.cast_unsigned()),
                file,
                offsets: (0..end).contains(&start).then_some(Offset(start)..Offset(end))?,
                what: str::from_utf8(rest.split_off(..len)?).ok()?.into(),
            });
        }
        Some(progress)
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32_le(VERSION);
        let time = |time: Option<TimestampMs>| time.map_or(-1, |time| time.0);
        let (log, offset) = self.next.map_or((-1, -1), |(log, offset)| (log.0.cast_signed(), offset.0));
        for number in [time(self.began_at), time(self.ended_at), log, offset] {
            bytes.put_i64_le(number);
        }
        for DamagedRange { log, file, offsets, what } in &self.damage {
            let (base, part) = match *file {
                DamagedFile::Segment(base, part) => (base.0, part as u8),
                DamagedFile::Wal(number) => (number.cast_signed(), IN_WAL),
            };
            for number in [log.0.cast_signed(), base, offsets.start.0, offsets.end.0] {
                bytes.put_i64_le(number);
            }
            bytes.put_slice(&[part, what.len() as u8]);
            bytes.put_slice(what.as_bytes());
        }
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        bytes
    }
}

fn numbers(from: &mut &[u8]) -> Option<[i64; 4]> {
    let mut bytes = from.split_off(..32)?;
    Some([(); 4].map(|()| bytes.get_i64_le()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_reads_back_unless_it_is_damaged() {
        let range = |part| {
            let file = DamagedFile::Segment(Offset(4), part);
            DamagedRange::new(LogId(3), file, Offset(5)..Offset(9), &"ä".repeat(200))
        };
        let progress = Progress {
            began_at: Some(TimestampMs(7)),
            ended_at: None,
            next: Some((LogId(2), Offset(0))),
            damage: Part::ALL.map(range).into(),
        };
        let bytes = progress.encode();
        assert_eq!(Progress::decode(&bytes), Some(progress));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!((Progress::decode(&flipped), Progress::decode(&bytes[..at])), (None, None));
        }
    }
}
