//! How many records `ottla consume --share` acquires at a time.
//!
//! A member's limit is fixed, so each change costs a new join. There are only a few of them.

/// The default for a regular file.
const FILE_BATCH: u64 = 500;
/// Fewer records are not worth a join. A file also gets this many one by one, so a command that fails at once wastes one delivery.
const FEW: u64 = 16;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ShareBatch {
    /// The size never changes.
    Fixed(u64),
    /// The first records of a file.
    Trial,
    /// The later ones. The size only falls, so that it never exceeds the rest of `--count`.
    File(u64),
}

impl ShareBatch {
    pub fn first(flag: Option<u16>, is_file: bool) -> Self {
        if flag.is_none() && is_file { Self::Trial } else { Self::Fixed(flag.unwrap_or(1).into()) }
    }

    pub fn size(self) -> u64 {
        match self {
            Self::Fixed(size) | Self::File(size) => size,
            Self::Trial => 1,
        }
    }

    /// The next size, if it must change before another fetch. `last` is the size of the last write.
    pub fn change(self, printed: u64, wanted: u64, last: u64) -> Option<Self> {
        let size = match self {
            Self::Trial if printed >= FEW && wanted >= FEW => wanted.min(FILE_BATCH),
            // After a full batch, the rest probably comes at once. Otherwise each record would need a change.
            Self::File(size) if wanted < size && last == size => wanted,
            Self::File(size) if wanted < size => wanted / 2,
            _ => return None,
        };
        Some(Self::File(if size < FEW { 1 } else { size }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fetches and the changes for `count` records, if a fetch finds at most `available`.
    fn work(mut batch: ShareBatch, count: u64, available: u64) -> (u64, u64) {
        let (mut printed, mut last, mut fetches, mut changes) = (0, 0, 0, 0);
        while printed < count {
            if let Some(next) = batch.change(printed, count - printed, last) {
                batch = next;
                changes += 1;
            }
            assert!(batch.size() <= count - printed, "{batch:?} after {printed} of {count}");
            last = batch.size().min(available);
            printed += last;
            fetches += 1;
        }
        (fetches, changes)
    }

    #[test]
    fn a_file_gets_large_batches_but_never_more_than_the_count() {
        let file = ShareBatch::first(None, true);
        assert_eq!(work(file, 1200, u64::MAX), (19, 2));
        for count in 0..1200 {
            for available in [1, 7, 100, 499, 500] {
                assert!(work(file, count, available).1 <= 7, "{count} by {available}");
            }
        }
    }

    #[test]
    fn other_outputs_and_the_flag_keep_their_size() {
        assert_eq!(work(ShareBatch::first(None, false), 100, u64::MAX), (100, 0));
        assert_eq!(work(ShareBatch::first(Some(1), true), 100, u64::MAX), (100, 0));
    }
}
