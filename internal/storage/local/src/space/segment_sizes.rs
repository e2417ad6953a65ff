//! How large segments may grow under the limit for the whole disk.
//!
//! Only whole segments are deleted, so each must be a small part of its log and of the disk. But each costs three files.
//! A full disk therefore has about four segments for each log, and about a hundred for all large logs together.

/// A segment holds at most one part in this many of the space.
const SPACE_PARTS: u64 = 64;
/// A segment of a large log holds one part in this many of that log.
const LOG_PARTS: u64 = 8;
/// A log of average size has this many segments.
const AVERAGE_PARTS: u64 = 4;
/// In smaller segments, the partly used blocks of the three files would waste too much.
const BYTES_MIN: u64 = 64 << 10;
/// Twice the files of a segment, so that half of the inodes stay free.
const INODES_PER_SEGMENT: u64 = 6;

/// The bounds for the size of a segment, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentSizes {
    least: u64,
    most: u64,
}

impl SegmentSizes {
    /// The sizes for this many logs that share `space` bytes, on a file system with this many inodes.
    pub(crate) fn new(space: u64, logs: usize, inodes: Option<u64>) -> Self {
        let most = (space / SPACE_PARTS).max(BYTES_MIN);
        let segments = (logs as u64 * AVERAGE_PARTS).min(inodes.unwrap_or(u64::MAX) / INODES_PER_SEGMENT);
        Self { least: (space / segments.max(1)).clamp(BYTES_MIN, most), most }
    }

    /// The size for the largest logs.
    pub(crate) fn most(self) -> u64 {
        self.most
    }

    /// The size for a log of this length.
    pub(crate) fn of_log(self, log_bytes: u64) -> u32 {
        u32::try_from((log_bytes / LOG_PARTS).clamp(self.least, self.most)).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_are_small_parts_of_their_log_but_not_too_many() {
        const MB: u64 = 1_000_000;
        for (space, logs, inodes, log_bytes, expected) in [
            (6400 * MB, 0, None, 0, 100 * MB),
            (6400 * MB, 1, None, 6400 * MB, 100 * MB),
            (6400 * MB, 1000, None, 0, 1_600_000),
            (6400 * MB, 1000, None, 80 * MB, 10 * MB),
            (6400 * MB, 10_000, None, 6000 * MB, 100 * MB),
            (6400 * MB, 10_000, None, 0, 160_000),
            (6400 * MB, 1000, Some(6000), 0, 6_400_000),
            (0, 10_000, Some(0), 0, BYTES_MIN),
            (u64::MAX, 1, None, 0, u32::MAX.into()),
        ] {
            assert_eq!(
                u64::from(SegmentSizes::new(space, logs, inodes).of_log(log_bytes)),
                expected,
                "{space}, {logs}"
            );
        }
    }
}
