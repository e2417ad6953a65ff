//! Decides whether segments and large commits are written through the page cache. There is no I/O here.
//!
//! A cached write takes about twice the CPU time of a direct one, and evicts other pages. It pays only if a consumer reads the
//! bytes soon. So the store may cache a limited number of bytes that nobody has read. Light loads and the start of a backlog fit
//! into that allowance. A flood that nobody reads from its files uses it up, and keeps it empty until the flood ends.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;

/// An empty allowance is full again after this time without writes.
const REFILL_TIME: Duration = Duration::from_secs(60);

/// One for each store.
#[derive(Debug, Default)]
pub(crate) struct CacheAllowance {
    bytes_max: u64,
    spent_bytes: AtomicU64,
    /// The time of the last write, by the monotonic clock.
    written_at: Mutex<Duration>,
}

impl CacheAllowance {
    pub(super) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    /// Counts a write, and returns whether the allowance covers it. A write that it does not cover takes the rest.
    pub(crate) fn spend(&self, bytes: u64, now: Duration) -> bool {
        let mut written_at = self.written_at.lock();
        let pause = now.saturating_sub(*written_at);
        *written_at += pause;
        self.refill((self.bytes_max as f64 * pause.div_duration_f64(REFILL_TIME)) as u64);
        let left = self.bytes_max - self.spent_bytes.load(Relaxed);
        self.spent_bytes.fetch_add(bytes.min(left), Relaxed);
        bytes <= left
    }

    /// Counts bytes that a consumer has read, or that leave the cache. Network threads call this, so it takes no lock.
    pub(crate) fn refill(&self, bytes: u64) {
        let lower = |spent: u64| (spent > 0 && bytes > 0).then(|| spent.saturating_sub(bytes));
        let _ = self.spent_bytes.try_update(Relaxed, Relaxed, lower);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes `bytes` in each of these seconds, and returns how many of the writes are cached.
    fn cached(allowance: &CacheAllowance, seconds: std::ops::Range<u64>, bytes: u64, read: u64) -> usize {
        let is_cached = |second: &u64| {
            allowance.refill(read);
            allowance.spend(bytes, Duration::from_secs(*second))
        };
        seconds.filter(is_cached).count()
    }

    #[test]
    fn only_the_start_of_an_unread_flood_is_cached() {
        let allowance = CacheAllowance::new(6000);
        assert_eq!(cached(&allowance, 0..1000, 1100, 0), 5);
        assert_eq!(cached(&allowance, 1060..2000, 1100, 0), 5, "a quiet minute refills it");
    }

    #[test]
    fn a_light_load_and_a_load_with_a_consumer_are_always_cached() {
        assert_eq!(cached(&CacheAllowance::new(6000), 0..1000, 99, 0), 1000);
        assert_eq!(cached(&CacheAllowance::new(6000), 0..1000, 3000, 3000), 1000);
    }

    #[test]
    fn reads_save_up_no_more_than_the_allowance() {
        let allowance = CacheAllowance::new(6000);
        allowance.refill(u64::MAX);
        assert!(!allowance.spend(6001, Duration::from_secs(1000)));
    }
}
