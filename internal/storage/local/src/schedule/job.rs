//! Spreads background work evenly until its deadline.

use std::time::Duration;

use ottla_storage::Clock;

use super::{
    cost::Cost,
    scheduler::{Scheduler, Urgency},
};

/// The latest deadline, because each thread has other work too. A job that misses it by this time is no longer paced.
const TIME_MAX: Duration = Duration::from_secs(5);
/// On a disk with known limits, a job has this part of its headroom, and at most this time.
const LIMITED_SHARE: f64 = 0.75;
const LIMITED_TIME_MAX: Duration = Duration::from_secs(10);

/// Work of a known size that must end before producers need its result.
pub(crate) struct Job<'a> {
    scheduler: &'a Scheduler,
    left: Cost,
    latest_end: Duration,
    headroom: &'a dyn Fn() -> u64,
}

impl Scheduler {
    /// Begins a job. At any time, `headroom` returns how many more bytes producers can write before they need its result.
    pub(crate) fn job<'a>(&'a self, cost: Cost, headroom: &'a dyn Fn() -> u64) -> Job<'a> {
        let mut time = TIME_MAX;
        if self.is_limited() {
            let seconds = LIMITED_SHARE * headroom() as f64 / self.commits.rates().bytes;
            time = Duration::from_secs_f64(seconds.min(LIMITED_TIME_MAX.as_secs_f64()));
        }
        Job { scheduler: self, left: cost, latest_end: self.clock.monotonic() + time, headroom }
    }
}

impl Job<'_> {
    /// Plans with half of the headroom, because producers may speed up. A disk with known limits has no rate to spare for that.
    pub(crate) fn urgency(&self) -> Urgency {
        let headroom = (self.headroom)() / if self.scheduler.is_limited() { 1 } else { 2 };
        let now = self.scheduler.clock.monotonic();
        if headroom == 0 || now > self.latest_end + TIME_MAX {
            return Urgency::Now;
        }
        let time = self.latest_end.saturating_sub(now);
        let seconds = time.as_secs_f64().min(headroom as f64 / self.scheduler.commits.rates().bytes);
        Urgency::Rate((self.left.weight() / seconds) as u64)
    }

    /// See [`Scheduler::paces`].
    pub(crate) fn is_paced(&self) -> bool {
        self.scheduler.paces(self.urgency())
    }

    /// Like [`Scheduler::pace`], and counts the work as done.
    pub(crate) fn pace(&mut self, cost: Cost) -> bool {
        let is_paced = self.scheduler.pace(cost, self.urgency());
        self.advance(cost);
        is_paced
    }

    /// Counts a part of the job as done.
    pub(crate) fn advance(&mut self, cost: Cost) {
        self.left = self.left - cost;
    }
}
