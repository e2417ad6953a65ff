//! The options of a store of logs.

use std::{num::NonZeroUsize, time::Duration};

use ottla_budget::WorkerLimits;
use ottla_storage::{PRODUCER_BYTES, erasure::ERASURE_DELAY};
use ottla_storage_files::wal::FILE_LEN;

/// When postponed records are sorted into segments. All but the first way are for tests.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Sorting {
    /// Only while producers leave the disk time for it, or if space or memory demands it.
    #[default]
    ByLoad,
    /// As if producers always saturated the disk.
    WhenNeeded,
    /// Every record is sealed soon, and stays so unless compaction or a full disk needs it sorted.
    Never,
    /// Records are sealed and sorted at random moments.
    Random,
}

impl Sorting {
    /// `OTTLA_TEST_SORTING` lets any test of a broker run on unsorted records.
    fn from_environment() -> Self {
        match std::env::var("OTTLA_TEST_SORTING").as_deref() {
            Ok("never") => Self::Never,
            Ok("random") => Self::Random,
            _ => Self::ByLoad,
        }
    }

    /// Whether even a few records are sealed.
    pub(crate) fn seals_all(self) -> bool {
        matches!(self, Self::Never | Self::Random)
    }
}

/// Options of a store.
#[derive(Clone, Debug)]
pub struct Options {
    /// Size of the arena in bytes. It holds the batches that are being written, being read, or waiting for
    /// their segment. Idempotent producers use a part of it.
    pub arena_bytes: usize,
    /// About how much memory the host has for its page cache.
    pub page_cache_bytes: usize,
    /// Records are written through the page cache until it has this many bytes that no consumer has read. At most a quarter of
    /// `page_cache_bytes` counts.
    pub unread_cached_bytes: usize,
    /// The maximum length of the write-ahead log in bytes. `None`: 5 % of the file system, at least 32 MiB
    /// and at most 1 GiB, besides any number of sealed files.
    pub wal_max: Option<u64>,
    pub sorting: Sorting,
    /// Length of a WAL file in bytes. It may change between starts, since the data directory does not store
    /// it.
    pub wal_file_bytes: u64,
    /// The shortest time between two checkpoints, as long as the write-ahead log may still grow.
    pub checkpoint_interval: Duration,
    /// A log with this many bytes outside of segments is flushed at once.
    pub run_bytes: usize,
    /// Only runs of at least this many bytes are written past the page cache.
    /// A quarter of it is enough while background work gives way to commits.
    pub direct_min_bytes: usize,
    /// If this many bytes wait for one log, they bypass the WAL (`wal.bypass.bytes`). Tests use less than a block:
    /// then every batch of that size does, even a single one. `None` means 256 KiB.
    pub bypass_bytes: Option<usize>,
    /// Whether batches are acknowledged as soon as they are in the page cache (`durability = "os"`).
    pub is_buffered: bool,
    /// How long to wait before a full disk is tried again.
    pub full_disk_pause: Duration,
    /// How often expired segments are searched for (`log.retention.check.interval.ms`).
    pub retention_interval: Duration,
    /// How often the records in the files of the WAL are erased.
    pub erasure_interval: Duration,
    /// The most that the disk may hold, in percent of its size, before the oldest segments are deleted
    /// (`log.retention.disk.percent`). `None` means no limit.
    pub retention_disk_percent: Option<u8>,
    /// The scrubber reads each stored byte about once in this time (`scrub.interval.ms`). `None` turns its rounds off.
    pub scrub_interval: Option<Duration>,
    /// After this time without writes, a producer is forgotten (`producer.id.expiration.ms`).
    pub producer_expiration: Duration,
    /// The part of the arena that idempotent producers may use, in bytes, over all logs. Each takes
    /// [`PRODUCER_BYTES`]. If the limit is reached, the producer that was silent longest is evicted. At
    /// most half of the arena is used.
    pub producer_bytes: usize,
    /// The part of the arena that compaction may use for its keys, in bytes.
    pub cleaner_bytes: usize,
    /// The most segment files to keep open.
    pub max_open_files: NonZeroUsize,
    /// Number of threads that read what is not in memory.
    pub readers: usize,
    /// Number of threads that flush logs into segments. Twice as many write the runs that bypass the WAL.
    pub writers: usize,
    /// Number of threads that compact logs. They share `cleaner_bytes`.
    pub cleaners: usize,
    /// The largest batch that may be appended, in bytes.
    pub max_batch: usize,
    /// The memory for opening batches, which the broker shares.
    pub workers: WorkerLimits,
}

impl Default for Options {
    fn default() -> Self {
        let sorting = Sorting::from_environment();
        Self {
            sorting,
            arena_bytes: 96 << 20,
            page_cache_bytes: usize::MAX,
            unread_cached_bytes: usize::MAX,
            wal_max: None,
            wal_file_bytes: if sorting.seals_all() { FILE_LEN / 32 } else { FILE_LEN },
            checkpoint_interval: Duration::from_secs(1),
            run_bytes: 1 << 20,
            direct_min_bytes: 128 << 10,
            bypass_bytes: None,
            is_buffered: false,
            full_disk_pause: Duration::from_secs(1),
            retention_interval: Duration::from_secs(300),
            erasure_interval: ERASURE_DELAY,
            workers: WorkerLimits::default(),
            retention_disk_percent: None,
            scrub_interval: None,
            producer_expiration: Duration::from_secs(24 * 3600),
            producer_bytes: 32 << 20,
            cleaner_bytes: 32 << 20,
            max_open_files: NonZeroUsize::new(1024).unwrap_or(NonZeroUsize::MIN),
            readers: 2,
            // While one copies bytes, the disk writes those of the other.
            writers: 2,
            cleaners: 1,
            max_batch: 64 << 20,
        }
    }
}

impl Options {
    /// How many idempotent producers are remembered. A producer counts once for each log that it writes to.
    pub fn max_producers(&self) -> usize {
        self.producer_bytes.min(self.arena_bytes / 2) / PRODUCER_BYTES
    }
}
