//! The metrics of a storage, and the counters and histograms that the whole broker uses.

use std::{
    sync::{
        Arc, RwLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ottla_health::gaps::Gaps;
use ottla_records::{BatchHeader, ProducerId, TimestampMs};

use crate::{conditions::Case, deletion_notes::DeletionNotes};

/// A number that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    #[inline]
    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    /// The sum so far.
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Counts durations by their length.
#[derive(Clone, Debug, Default)]
pub struct Histogram {
    /// The count for each bound, without those of the lower bounds. The last one has no bound.
    pub counts: [u64; Self::BOUNDS_MICROS.len() + 1],
    pub sum: Duration,
}

impl Histogram {
    /// The longest duration of each bucket.
    pub const BOUNDS_MICROS: [u32; 16] = [
        100, 250, 500, 1000, 2500, 5000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
        2_500_000, 10_000_000, 30_000_000,
    ];

    pub fn record(&mut self, time: Duration) {
        let micros = time.as_micros();
        self.counts[Self::BOUNDS_MICROS.partition_point(|bound| u128::from(*bound) < micros)] += 1;
        self.sum += time;
    }

    /// Adds the durations of another histogram.
    pub fn merge(&mut self, other: &Self) {
        self.counts.iter_mut().zip(other.counts).for_each(|(count, more)| *count += more);
        self.sum += other.sum;
    }

    /// The durations that were counted after an earlier copy was made.
    pub fn since(&self, earlier: &Self) -> Self {
        Self {
            counts: std::array::from_fn(|at| self.counts[at] - earlier.counts[at]),
            sum: self.sum - earlier.sum,
        }
    }

    /// Estimates the duration that this fraction does not exceed, up to the last bound. `None` without durations.
    pub fn quantile_ms(&self, fraction: f64) -> Option<f64> {
        let mut rank = self.counts.iter().sum::<u64>() as f64 * fraction;
        let mut lower = 0.0;
        for (bound, count) in Self::BOUNDS_MICROS.into_iter().zip(self.counts) {
            let upper = f64::from(bound) / 1e3;
            let count = count as f64;
            if rank <= count {
                return (count > 0.0).then(|| lower + (upper - lower) * rank / count);
            }
            rank -= count;
            lower = upper;
        }
        Some(lower)
    }
}

/// The traffic of a log since the broker started.
#[derive(Debug, Default)]
pub struct LogTraffic {
    /// The length of the appended batches.
    pub bytes_in: Counter,
    pub records_in: Counter,
    pub batches_in: Counter,
    /// The bytes for consumers. The protocol adapter counts them, because it may read the same bytes several times.
    pub bytes_out: Counter,
    /// The answered fetches, with or without records.
    pub fetches: Counter,
    pub(crate) deletions: DeletionNotes,
    pub(crate) gaps: RwLock<Gaps>,
}

impl DeletionNotes {
    pub fn in_traffic(traffic: &LogTraffic) -> &Self {
        &traffic.deletions
    }
}

impl LogTraffic {
    /// Counts a batch that has become readable, unless it is the marker of a transaction.
    pub fn appended(&self, header: &BatchHeader) {
        if header.is_control() {
            // The marker of a gap has neither a producer nor a time. Counts of records leave it out anyway.
            if (header.producer_id, header.max_timestamp) != (ProducerId::NONE, TimestampMs::NONE) {
                self.deletions.note_marker();
            }
        } else {
            self.batches_in.add(1);
            self.bytes_in.add(header.length as u64);
            self.records_in.add(u64::try_from(header.record_count).unwrap_or(0));
        }
    }
}

/// The memory of a log, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogMemory {
    /// An estimate for its lists of segments and batches.
    pub state: usize,
    /// Its batches that are not in a segment yet. The storage may have dropped some of them from memory.
    pub records: usize,
}

/// The memory that a storage takes from the budget, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct StorageMemory {
    /// For batches.
    pub records: usize,
    /// Kept for later batches.
    pub spare: usize,
    /// For idempotent producers.
    pub producers: usize,
    /// For the current round of compaction.
    pub compaction: usize,
}

/// A kind of request to a cluster's bucket.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BucketCall {
    /// An upload.
    Put,
    /// A download.
    Get,
    /// A deletion of up to 1,000 objects.
    Delete,
    /// A page of a listing.
    List,
    /// A renewal of the mark that ties the bucket to its database.
    Mark,
}

impl BucketCall {
    /// All kinds, each with its name in the metrics.
    pub const ALL: [(Self, &str); 5] = [
        (Self::Put, "put"),
        (Self::Get, "get"),
        (Self::Delete, "delete"),
        (Self::List, "list"),
        (Self::Mark, "mark"),
    ];

    /// Whether it is an upload or a download.
    pub fn moves_bytes(self) -> bool {
        matches!(self, Self::Put | Self::Get)
    }
}

/// The requests of one kind.
#[derive(Clone, Debug, Default)]
pub struct BucketCalls {
    /// How many were sent.
    pub requests: u64,
    /// How many of them were sent beside a late one.
    pub second_requests: u64,
    /// How many attempts failed or ran out of time.
    pub errors: u64,
    /// The bytes of those that succeeded.
    pub bytes: u64,
    pub times: Histogram,
}

/// The work of a cluster's broker with the bucket.
#[derive(Clone, Debug, Default)]
pub struct BucketMetrics {
    /// Whether tests of the bucket fail.
    pub is_failing: bool,
    /// The requests, in the order of [`BucketCall::ALL`].
    pub calls: [BucketCalls; BucketCall::ALL.len()],
    /// The bytes of batches that were acknowledged from the database.
    pub inline_bytes: u64,
    /// The bytes of batches that were acknowledged from the bucket.
    pub uploaded_bytes: u64,
    /// How many bytes the database may take each second.
    pub inline_allowance: usize,
    /// The bytes in the database that wait to be merged into the bucket.
    pub inline_backlog: u64,
    /// The bytes that merging has written.
    pub merged_bytes: u64,
    /// How many merges have failed.
    pub failed_merges: u64,
    /// The entries in the index of runs.
    pub runs: usize,
    /// At this number of runs, producers wait.
    pub runs_max: usize,
    /// How many objects were deleted.
    pub deleted_objects: u64,
    /// How many runs were read from the cache.
    pub cache_hits: u64,
    /// How many runs needed a download.
    pub cache_misses: u64,
    /// The memory of the cache.
    pub cache_bytes: usize,
}

/// The state of a storage, and its work since the broker started.
#[derive(Clone, Debug, Default)]
pub struct StorageMetrics {
    pub memory: StorageMemory,
    /// Whether it refuses writes for lack of space.
    pub is_disk_full: bool,
    /// How long the writes to the write-ahead log took.
    pub wal_commits: Histogram,
    /// The length of the files of the write-ahead log that are in use and not sealed.
    pub wal_bytes: u64,
    /// At this length, appends wait for a checkpoint.
    pub wal_bytes_max: u64,
    /// How many idempotent producers it forgot for lack of memory.
    pub forgotten_producers: u64,
    /// How many of its own waits for memory took long.
    pub long_memory_waits: u64,
    /// The length of the segments that compaction has worked on.
    pub compacted_bytes: u64,
    /// How much of that it removed.
    pub compaction_removed_bytes: u64,
    /// How many logs failed in their latest compaction.
    pub compaction_failing: usize,
    /// One of these logs, with its error.
    pub compaction_failure: Option<Arc<str>>,
    /// Only in a cluster.
    pub bucket: Option<Box<BucketMetrics>>,
}

impl StorageMetrics {
    /// Takes one case for each log whose latest compaction has failed.
    pub fn set_compaction_failures(&mut self, cases: &[Case]) {
        self.compaction_failing = cases.len();
        self.compaction_failure = cases.first().map(|it| format!("{}: {}", it.subject, it.detail).into());
    }
}

/// The records that stay in sealed files of the write-ahead log until the disk has time to sort them into segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SortingMetrics {
    /// The length of their batches.
    pub unsorted_bytes: u64,
    /// The length of the sealed files. These also hold records that are already sorted or deleted.
    pub sealed_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_interpolate_within_a_bucket() {
        let mut times = Histogram::default();
        assert_eq!(times.quantile_ms(0.5), None);
        times.record(Duration::from_secs(99));
        let earlier = times.clone();
        times.record(Duration::from_millis(10));
        assert_eq!(times.quantile_ms(0.99), Some(30_000.0));
        assert_eq!(times.since(&earlier).quantile_ms(0.5), Some(7.5));
    }
}
