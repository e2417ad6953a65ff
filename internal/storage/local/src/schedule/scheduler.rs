//! Paces background I/O, so that no commit waits for a burst of it.
//!
//! A rented disk is quick until its allowance is used up, and then commits wait too. So the time of an operation does not show its
//! cost, and the scheduler counts operations and bytes instead. All rates here are in bytes a second.
//!
//! Background threads share one budget: the rate of the producers, and a spare rate. Work without a deadline raises the spare rate slowly,
//! and stalled commits lower it. A thread exceeds the budget only as far as its [`Urgency`] demands.
//!
//! Commits never wait here, and take no lock. Other threads wait for at most a [`WINDOW`]. They must hold no lock that producers need.

use std::{sync::Arc, time::Duration};

use ottla_storage::{Clock, SystemClock};
use ottla_storage_files::disk::PIECE;
use parking_lot::Mutex;

use super::{
    commits::{Commits, WINDOW},
    signal::Signal,
};

/// A shorter operation costs as much as this many bytes. Rented disks allow about one operation for each 40 to 70 KB.
pub(crate) const OPERATION: usize = 64 << 10;
/// The first and lowest spare rate.
const SPARE_RATE_MIN: f64 = (16 << 20) as f64;
/// While work waits for the budget, the budget grows by about this part each second.
const GROWTH: f64 = 0.25;

/// One for each store.
#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    /// Not the store's clock: the disk works in real time, even if a test has stopped that clock.
    pub(super) clock: SystemClock,
    pub(super) commits: Commits,
    budget: Mutex<Budget>,
    signal: Signal,
}

/// The minimum rate of a kind of work.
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

/// A write that producers wait for. Dropping this ends it, on any thread.
#[derive(Debug)]
pub(crate) struct RunningCommit {
    scheduler: Arc<Scheduler>,
    bytes: u64,
    began: Duration,
}

impl Scheduler {
    /// Records that a commit of `bytes` begins. Never waits.
    pub(crate) fn begin_commit(self: &Arc<Self>, bytes: usize) -> RunningCommit {
        self.commits.begin();
        RunningCommit { scheduler: self.clone(), bytes: bytes as u64, began: self.clock.monotonic() }
    }

    /// Whether such work must give way to commits now. No work is paced while producers are idle, under heavy load, or after the stop.
    pub(crate) fn paces(&self, urgency: Urgency) -> bool {
        urgency != Urgency::Now
            && !self.commits.are_heavy()
            && !self.commits.are_idle(self.clock.monotonic())
            && !self.signal.is_stopped()
    }

    /// Waits until the caller may read or write `bytes`. Returns `false` at once if the work is not paced: the caller may then do more.
    pub(crate) fn pace(&self, bytes: usize, urgency: Urgency) -> bool {
        if !self.paces(urgency) {
            return false;
        }
        let pause = self.budget.lock().spend(bytes, urgency, &self.commits, self.clock.monotonic());
        self.signal.sleep(pause).is_ok()
    }

    /// How many bytes paced work reads or writes at a time. Beside large commits, a mere [`PIECE`] would fall behind the producers.
    pub(crate) fn piece_bytes(&self) -> usize {
        (self.commit_bytes() as usize + 1).next_multiple_of(PIECE)
    }

    /// Whether a second write of each byte would slow the producers down.
    pub(crate) fn is_saturated(&self) -> bool {
        self.commits.saturate_disk(self.clock.monotonic())
    }

    /// The average length of the recent commits.
    pub(crate) fn commit_bytes(&self) -> u64 {
        self.commits.average_bytes()
    }

    /// Ends all pauses for good.
    pub(crate) fn stop(&self) {
        self.signal.stop();
    }
}

impl Drop for RunningCommit {
    fn drop(&mut self) {
        self.scheduler.commits.end(self.bytes, self.began, self.scheduler.clock.monotonic());
    }
}

#[derive(Debug, Default)]
struct Budget {
    spare_rate: f64,
    /// The earlier operations have used the budget up to this time.
    spent_until: Duration,
}

impl Budget {
    /// Counts an operation, and returns the pause before it.
    fn spend(&mut self, bytes: usize, urgency: Urgency, commits: &Commits, now: Duration) -> Duration {
        let slowdown = 1.0 + commits.take_stalled().div_duration_f64(WINDOW);
        self.spare_rate = (self.spare_rate / slowdown).max(SPARE_RATE_MIN);

        let cost = bytes.max(OPERATION) as f64;
        let time_at = |rate: f64| Duration::from_secs_f64((cost / rate).min(WINDOW.as_secs_f64()));
        let least_rate = match urgency {
            Urgency::TimesProducers(factor) => commits.rate() * factor as f64,
            Urgency::Rate(rate) => rate as f64,
            Urgency::Now => f64::INFINITY,
        };
        let pause = self.spent_until.saturating_sub(now).min(time_at(least_rate));
        // Work that exceeds the budget leaves no debt, because the other work must finish too.
        self.spent_until = self.spent_until.max(now + pause + time_at(commits.rate() + self.spare_rate));
        if matches!(urgency, Urgency::TimesProducers(_)) && !pause.is_zero() {
            self.spare_rate += cost * GROWTH;
        }
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The MiB that one thread moves in a second, in operations of `bytes`.
    fn mib_in_a_second(budget: &mut Budget, bytes: usize, urgency: Urgency, commits: &Commits) -> usize {
        let mut now = budget.spent_until;
        let end = now + Duration::from_secs(1);
        let mut total = 0;
        while now < end {
            now += budget.spend(bytes, urgency, commits, now);
            total += bytes;
        }
        total >> 20
    }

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

    #[test]
    fn work_gets_the_budget_or_the_rate_that_it_needs() {
        let commits = Commits::default();
        commits.begin();
        // This is 10 MiB a second.
        commits.end(1 << 20, WINDOW, WINDOW);
        for (bytes, urgency, mib) in [
            (PIECE, Urgency::Rate(1), 26),
            (OPERATION / 2, Urgency::Rate(1), 13),
            (PIECE, Urgency::Rate(100 << 20), 100),
            (PIECE, Urgency::TimesProducers(8), 80),
        ] {
            assert_eq!(mib_in_a_second(&mut Budget::default(), bytes, urgency, &commits), mib, "{urgency:?}");
        }
    }

    #[test]
    fn work_without_a_deadline_speeds_up_until_a_commit_stalls() {
        let mut budget = Budget::default();
        let commits = Commits::default();
        let mut next_second = || mib_in_a_second(&mut budget, PIECE, Urgency::NONE, &commits);
        assert_eq!([(); 4].map(|()| next_second()), [18, 23, 30, 38]);
        commits.begin();
        commits.end(0, Duration::ZERO, WINDOW);
        assert_eq!(next_second(), 25);
    }
}
