//! Measures the recent commits, without a lock. If two end at the same moment, the averages may miss one.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use super::cost::{Cost, SharedCost};

/// The rate of the producers covers about this time. After this time without a commit, they are idle.
pub(super) const WINDOW: Duration = Duration::from_millis(100);
/// The steady rate covers about this time, so it hardly rises while producers catch up after a stall.
const STEADY_WINDOW: Duration = Duration::from_secs(2);
/// The averages cover about this many commits.
const AVERAGED: u64 = 128;
/// A load is heavy or saturates the disk only if its commits have this average length.
const LARGE_COMMIT: u64 = 96 << 10;
/// A heavy load also has this many bytes a second. Background work alone can make commits large.
const HEAVY_RATE: u64 = 80 << 20;
/// The disk counts as saturated for this much longer, so that a short pause starts no sorting.
const SATURATED_FOR: Duration = Duration::from_millis(500);
/// Very large commits, and those without a pause, show a backlog. For this long, a stall may have caused it, rather than a flood.
const CATCH_UP_TIME: Duration = Duration::from_millis(2500);
/// A commit is stalled once it has taken this many times the average.
const STALL_FACTOR: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Commits {
    running: AtomicU64,
    /// When the last one ended; 0 if none has.
    ended_ns: AtomicU64,
    /// The cost of the last [`WINDOW`]. Unlike the averages, this follows a new load at once.
    recent: SharedCost,
    /// The bytes of the last [`STEADY_WINDOW`].
    steady_bytes: AtomicU64,
    average_bytes: AtomicU64,
    average_interval_ns: AtomicU64,
    average_write_ns: AtomicU64,
    saturated_until_ns: AtomicU64,
    /// The unused part of [`CATCH_UP_TIME`]. Commits without a backlog restore it.
    catch_up_ns: AtomicU64,
    stalled_ns: AtomicU64,
}

impl Commits {
    pub(super) fn begin(&self) {
        self.running.fetch_add(1, Relaxed);
    }

    /// Returns for how long the commit was stalled.
    pub(super) fn end(&self, cost: Cost, began: Duration, now: Duration) -> Duration {
        let bytes = cost.bytes as u64;
        let [began, now, window] = [began, now, WINDOW].map(|time| time.as_nanos() as u64);
        let pause = now.saturating_sub(self.ended_ns.swap(now, Relaxed));
        let kept = (-Duration::from_nanos(pause).div_duration_f64(STEADY_WINDOW)).exp();
        self.steady_bytes.store((self.steady_bytes.load(Relaxed) as f64 * kept) as u64 + bytes, Relaxed);
        let interval = pause.min(window);
        let write = now.saturating_sub(began).min(interval);
        self.recent.set(self.recent.get() * (window as f64 / (window + interval) as f64) + cost);
        // A single huge commit must not count as a heavy load.
        let average_bytes = add_to_average(&self.average_bytes, bytes.min(16 * LARGE_COMMIT));
        let average_write = add_to_average(&self.average_write_ns, write);
        let average_interval = add_to_average(&self.average_interval_ns, interval);
        if average_bytes >= LARGE_COMMIT && average_write > average_interval / 2 {
            self.saturated_until_ns.store(now + SATURATED_FOR.as_nanos() as u64, Relaxed);
        }
        let left = self.catch_up_ns.load(Relaxed);
        let has_backlog = write > interval / 5 * 4 || bytes >= 4 * LARGE_COMMIT;
        let left = if has_backlog { left.saturating_sub(interval) } else { left + interval };
        self.catch_up_ns.store(left.min(CATCH_UP_TIME.as_nanos() as u64), Relaxed);
        let stalled = write.saturating_sub(STALL_FACTOR * average_write);
        self.stalled_ns.fetch_add(stalled, Relaxed);
        self.running.fetch_sub(1, Relaxed);
        Duration::from_nanos(stalled)
    }

    pub(super) fn are_idle(&self, now: Duration) -> bool {
        self.running.load(Relaxed) == 0
            && Duration::from_nanos(self.ended_ns.load(Relaxed)) <= now.saturating_sub(WINDOW)
    }

    /// Whether only throughput counts.
    pub(super) fn are_heavy(&self) -> bool {
        let heavy_bytes = HEAVY_RATE * self.average_interval_ns.load(Relaxed) / 1_000_000_000;
        self.average_bytes() >= LARGE_COMMIT.max(heavy_bytes)
    }

    /// Whether large commits run for most of the time.
    pub(super) fn saturate_disk(&self, now: Duration) -> bool {
        now < Duration::from_nanos(self.saturated_until_ns.load(Relaxed))
    }

    /// Whether producers have had a backlog for a while, or from their start.
    pub(super) fn are_flood(&self) -> bool {
        self.catch_up_ns.load(Relaxed) < WINDOW.as_nanos() as u64
    }

    pub(super) fn average_bytes(&self) -> u64 {
        self.average_bytes.load(Relaxed)
    }

    /// The cost of the commits per second.
    pub(super) fn rates(&self) -> Cost {
        self.recent.get() * WINDOW.as_secs_f64().recip()
    }

    /// The bytes that the commits write in each second, in the long run. `None` if that load is heavy.
    pub(super) fn steady_rate(&self) -> Option<f64> {
        let rate = self.steady_bytes.load(Relaxed) as f64 / STEADY_WINDOW.as_secs_f64();
        (rate < HEAVY_RATE as f64).then_some(rate)
    }

    /// For how long commits were stalled since the last call.
    pub(super) fn take_stalled(&self) -> Duration {
        Duration::from_nanos(self.stalled_ns.swap(0, Relaxed))
    }
}

/// Returns the new average.
fn add_to_average(average: &AtomicU64, value: u64) -> u64 {
    let new = (average.load(Relaxed) * (AVERAGED - 1) + value) / AVERAGED;
    average.store(new, Relaxed);
    new
}
