//! How many records `ottla consume --share` acquires and prints at a time.

/// The default for a regular file.
pub const FILE_BATCH: usize = 500;
/// A file gets this many records one by one, so a command that fails at once wastes one delivery.
const SINGLE_RECORDS: u64 = 16;

pub struct ShareBatch {
    /// The values of `--batch` and `--count`.
    pub flag: Option<u16>,
    pub count: Option<u64>,
    pub is_file: bool,
    /// The number of brokers that lead the partitions.
    pub leaders: usize,
}

impl ShareBatch {
    /// Whether large batches follow the first records.
    pub fn grows(&self) -> bool {
        self.flag.is_none() && self.is_file
    }

    /// The most records to print next.
    pub fn write_size(&self, printed: u64) -> usize {
        let default = if self.grows() && printed >= SINGLE_RECORDS { FILE_BATCH } else { 1 };
        self.flag.map_or(default, usize::from).min(self.wanted(printed))
    }

    /// The most records to ask of each leader. The leaders divide the rest of `--count`, but a fetch asks for at least one.
    pub fn fetch_size(&self, printed: u64) -> usize {
        self.write_size(printed).min(self.wanted(printed) / self.leaders.max(1)).max(1)
    }

    fn wanted(&self, printed: u64) -> usize {
        self.count.and_then(|count| usize::try_from(count - printed).ok()).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_gets_larger_batches_and_the_leaders_divide_the_count() {
        let sizes = |flag, is_file, leaders| {
            let batch = ShareBatch { flag, count: Some(2000), is_file, leaders };
            [0, 15, 16, 1700, 1999].map(|printed| batch.fetch_size(printed))
        };
        assert_eq!(sizes(None, true, 1), [1, 1, 500, 300, 1]);
        assert_eq!(sizes(None, true, 3), [1, 1, 500, 100, 1]);
        assert_eq!(sizes(None, false, 1), [1; 5]);
        assert_eq!(sizes(Some(400), true, 1), [400, 400, 400, 300, 1]);
    }
}
