//! Paces background I/O, so that no commit waits for a burst of it.
//!
//! A rented disk is quick until its allowance is used up, and then commits wait too. So the time of an operation does not show its
//! cost, and the scheduler counts operations and bytes instead. Once it knows the disk's [limits](super::limits), commits get their
//! share first, and background threads share the rest as their [budget](super::budget).
//!
//! Commits never wait here, and take no lock that background work holds. Other threads wait for at most a tenth of a second.
//! They must hold no lock that producers need.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use ottla_storage::{Clock, SystemClock};
use ottla_storage_files::disk::PIECE;
use parking_lot::Mutex;

use super::{
    budget::Budget,
    commits::Commits,
    cost::{Cost, SharedCost},
    limits::{Limits, without_margin},
    signal::Signal,
    stolen_time,
};

/// Commits that can be spaced use at most this part of the disk's operations.
const COMMITS_SHARE: f64 = 0.45;
/// At least about this part of a commit is batches. The rest is its directory and its padding.
const PAYLOAD: f64 = 0.8;

/// One for each store.
#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    /// Not the store's clock: the disk works in real time, even if a test has stopped that clock.
    pub(super) clock: SystemClock,
    pub(super) commits: Commits,
    is_appending: AtomicBool,
    /// The cost of all work so far.
    total: SharedCost,
    /// Only commits take this lock.
    limits: Mutex<Limits>,
    /// The limits at the end of the last commit, or zero.
    known_limits: SharedCost,
    budget: Mutex<Budget>,
    signal: Signal,
}

/// The minimum rate of a kind of work, in bytes a second.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Urgency {
    /// The work has no deadline, but must be this many times as fast as the producers.
    TimesProducers(u64),
    /// The work needs this rate to meet its deadline.
    Rate(u64),
    /// The work is not paced at all.
    Now,
}

impl Urgency {
    pub(crate) const NONE: Self = Self::TimesProducers(0);
    /// For work that reads and writes each new byte, and must still catch up.
    pub(crate) const CATCH_UP: Self = Self::TimesProducers(4);
    /// For work that a client waits for. It hardly pauses, but commits can pass between its pieces.
    pub(crate) const AWAITED: Self = Self::Rate(1 << 30);
}

impl Default for Urgency {
    fn default() -> Self {
        Self::CATCH_UP
    }
}

/// A write that producers wait for. Dropping this ends it, on any thread.
#[derive(Debug)]
pub(crate) struct RunningCommit {
    scheduler: Arc<Scheduler>,
    cost: Cost,
    began: Duration,
}

impl Scheduler {
    /// Records that a commit of `bytes` begins. Never waits.
    pub(crate) fn begin_commit(self: &Arc<Self>, bytes: usize) -> RunningCommit {
        self.commits.begin();
        let cost = Cost::of(bytes) + Cost { bytes: 0.0, operations: self.sync_operations() };
        RunningCommit { scheduler: self.clone(), cost, began: self.clock.monotonic() }
    }

    /// Notes whether the next commits write to a file that was only allocated.
    pub(crate) fn set_appending(&self, is_appending: bool) {
        self.is_appending.store(is_appending, Relaxed);
    }

    /// A commit flushes the disk's cache. An append also writes metadata.
    fn sync_operations(&self) -> f64 {
        if self.is_appending.load(Relaxed) { 2.0 } else { 1.0 }
    }

    /// Whether such work must give way to commits now. No work is paced while producers are idle, under heavy load, or after the stop.
    pub(crate) fn paces(&self, urgency: Urgency) -> bool {
        urgency != Urgency::Now
            && (!self.commits.are_heavy() || self.is_limited())
            && !self.commits.are_idle(self.clock.monotonic())
            && !self.signal.is_stopped()
    }

    /// Waits until the caller may do this work. Returns `false` at once if the work is not paced: the caller may then do more.
    pub(crate) fn pace(&self, cost: impl Into<Cost>, urgency: Urgency) -> bool {
        if !self.paces(urgency) {
            return false;
        }
        let cost = cost.into();
        self.count(cost);
        let now = self.clock.monotonic();
        let pause = self.budget.lock().spend(cost, urgency, &self.commits, self.limits(), now);
        self.signal.sleep(pause).is_ok()
    }

    /// Counts writes that were not paced. The limits would seem lower without them.
    pub(crate) fn count(&self, cost: Cost) {
        self.total.add(cost);
    }

    /// The highest cost per second for all work, if the disk has shown its limits. Under heavy load, only throughput counts.
    fn limits(&self) -> Option<Cost> {
        let limits = self.known_limits.get();
        let is_known = limits.operations > 0.0 && !self.commits.are_idle(self.clock.monotonic());
        (is_known && self.commits.steady_rate().is_some()).then_some(limits)
    }

    /// Whether background work keeps to known limits of the disk.
    pub(crate) fn is_limited(&self) -> bool {
        self.limits().is_some()
    }

    /// Whether the disk can write the batches of the commits again, in pieces of this length.
    /// `None` unless it [is limited](Self::is_limited).
    pub(crate) fn has_room_for_flush(&self, piece_bytes: usize) -> Option<bool> {
        self.has_room(self.commits.steady_rate()?, PAYLOAD, piece_bytes)
    }

    /// Whether it can also fill their WAL files with zeros.
    pub(crate) fn has_room_for_zeros(&self) -> Option<bool> {
        self.has_room(self.commits.steady_rate()?.max(self.commits.rates().bytes), 2.0, PIECE)
    }

    /// Whether commits of `rate` bytes a second leave room for `factor` times as many.
    fn has_room(&self, rate: f64, factor: f64, piece_bytes: usize) -> Option<bool> {
        let limits = without_margin(self.limits()?);
        let operations = self.commits.rates().operations.min(COMMITS_SHARE * limits.operations);
        let pieces = factor * rate / piece_bytes.max(1) as f64;
        Some((Cost { bytes: rate, operations } + Cost::of(piece_bytes) * pieces).fits_into(limits))
    }

    /// The time between two commits that leaves background work its share of the disk's operations.
    pub(crate) fn commit_interval(&self) -> Duration {
        let operations = 1.0 + self.sync_operations();
        let interval =
            |limits: Cost| Duration::from_secs_f64(operations / (COMMITS_SHARE * limits.operations));
        self.limits().map(interval).unwrap_or_default()
    }

    /// How many bytes paced work reads or writes at a time. Beside large commits, a mere [`PIECE`] would fall behind the producers.
    pub(crate) fn piece_bytes(&self) -> usize {
        (self.commit_bytes() as usize + 1).next_multiple_of(PIECE)
    }

    /// Whether a second write of each byte would slow the producers down.
    /// On a disk with known limits, commits are also large because they are spaced widely, or follow a stall.
    pub(crate) fn is_saturated(&self) -> bool {
        self.commits.saturate_disk(self.clock.monotonic())
            && (self.is_flooded() || self.has_room_for_flush(PIECE) != Some(true))
    }

    /// Whether producers want more than they get, and not only because they catch up after a stall.
    pub(crate) fn is_flooded(&self) -> bool {
        self.commits.are_flood()
    }

    /// The average length of the recent commits.
    pub(crate) fn commit_bytes(&self) -> u64 {
        self.commits.average_bytes()
    }

    /// The real time, by a monotonic clock.
    pub(crate) fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    /// Ends all pauses for good.
    pub(crate) fn stop(&self) {
        self.signal.stop();
    }
}

impl Drop for RunningCommit {
    fn drop(&mut self) {
        let Scheduler { clock, commits, total, limits, known_limits, .. } = self.scheduler.as_ref();
        let now = clock.monotonic();
        let stalled = commits.end(self.cost, self.began, now);
        total.add(self.cost);
        if let Some(mut limits) = limits.try_lock() {
            limits.note(stalled, total.get(), now, stolen_time::since_boot);
            known_limits.set(limits.at(now).unwrap_or_default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_commits_slow_other_work_down() {
        let scheduler = Arc::<Scheduler>::default();
        assert!(!scheduler.pace(0, Urgency::NONE));
        let _commit = scheduler.begin_commit(1);
        assert!(!scheduler.pace(0, Urgency::Now));
        for (count, bytes, paces) in [(1, 64 << 20, true), (1000, 1 << 20, false), (500, 32 << 10, true)] {
            (0..count).for_each(|_| drop(scheduler.begin_commit(bytes)));
            assert_eq!(scheduler.pace(0, Urgency::NONE), paces, "{count} commits of {bytes} bytes");
        }
        scheduler.stop();
        assert!(!scheduler.paces(Urgency::NONE) && !scheduler.pace(0, Urgency::NONE));
    }
}
