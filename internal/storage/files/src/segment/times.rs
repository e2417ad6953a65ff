//! An entry of the file `segment.times`. `docs/internals/formats/segments.md` describes it.

use bytes::{Buf, BufMut};
use ottla_records::{LeaderEpoch, LogId, Offset, TimestampMs};

const VERSION: u32 = 1;

/// Tells a closed segment from all others that have had its name.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SegmentIdentity {
    pub log: LogId,
    pub base: Offset,
    /// The base offset of the next segment.
    pub end: Offset,
    /// The epoch of the last offset. Records that replace lost ones have a later epoch.
    pub epoch: LeaderEpoch,
    /// Length of the `.log` file in bytes.
    pub len: u64,
    /// The modification time of the `.log` file.
    pub modified: TimestampMs,
}

/// The facts that let a search by time skip a segment.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SegmentTimes {
    /// The greatest timestamp in the batch headers.
    pub newest: TimestampMs,
    /// Whether a search for a later time may meet a batch whose header lacks its greatest timestamp.
    pub has_untimed: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TimesEntry {
    pub segment: SegmentIdentity,
    pub times: SegmentTimes,
}

impl TimesEntry {
    /// Length of an entry in bytes.
    pub const LEN: usize = 64;

    pub fn encode(&self) -> Vec<u8> {
        let Self { segment, times } = self;
        let mut bytes = Vec::with_capacity(Self::LEN);
        bytes.put_u32_le(VERSION);
        bytes.put_u64_le(segment.log.0);
        bytes.put_i64_le(segment.base.0);
        bytes.put_i64_le(segment.end.0);
        bytes.put_i32_le(segment.epoch.0);
        bytes.put_u64_le(segment.len);
        bytes.put_i64_le(segment.modified.0);
        bytes.put_i64_le(times.newest.0);
        bytes.put_u32_le(times.has_untimed.into());
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        bytes
    }

    /// `None` if the bytes are damaged, or have another version.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut rest = bytes.get(size_of_val(&VERSION)..Self::LEN)?;
        let segment = SegmentIdentity {
            log: LogId(rest.get_u64_le()),
            base: Offset(rest.get_i64_le()),
            end: Offset(rest.get_i64_le()),
            epoch: LeaderEpoch(rest.get_i32_le()),
            len: rest.get_u64_le(),
            modified: TimestampMs(rest.get_i64_le()),
        };
        let times =
            SegmentTimes { newest: TimestampMs(rest.get_i64_le()), has_untimed: rest.get_u32_le() != 0 };
        Some(Self { segment, times }).filter(|entry| entry.encode() == bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION_1: &[u8] = include_bytes!("times-v1.bin");

    #[test]
    fn version_1_is_read() {
        let segment = SegmentIdentity {
            log: LogId(3),
            base: Offset(10),
            end: Offset(20),
            epoch: LeaderEpoch(7),
            len: 5000,
            modified: TimestampMs(1_700_000_000_900),
        };
        let times = SegmentTimes { newest: TimestampMs(1_700_000_000_000), has_untimed: true };
        assert_eq!(TimesEntry::decode(VERSION_1), Some(TimesEntry { segment, times }));
    }

    #[test]
    fn damaged_entries_and_later_versions_are_ignored() {
        for at in 0..TimesEntry::LEN {
            let mut flipped = VERSION_1.to_vec();
            flipped[at] ^= 1;
            assert_eq!((TimesEntry::decode(&flipped), TimesEntry::decode(&VERSION_1[..at])), (None, None));
        }
        let mut later = [&[2], &VERSION_1[1..60]].concat();
        later.put_u32_le(crc32c::crc32c(&later));
        assert_eq!(TimesEntry::decode(&later), None);
    }
}
