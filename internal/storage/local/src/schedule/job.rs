//! Spreads background work evenly until its deadline.

use std::time::Duration;

use ottla_storage::Clock;

use super::scheduler::{OPERATION, Scheduler, Urgency};

/// The latest deadline, because each thread has other work too. A job that has taken twice this time is no longer paced.
const TIME_MAX: Duration = Duration::from_secs(5);

/// Work of a known size that must end before producers need its result.
pub(crate) struct Job<'a> {
    scheduler: &'a Scheduler,
    bytes_left: u64,
    latest_end: Duration,
    headroom: &'a dyn Fn() -> u64,
}

impl Scheduler {
    /// Begins a job that costs `bytes`. At any time, `headroom` returns how many more bytes producers can write before they need its result.
    pub(crate) fn job<'a>(&'a self, bytes: usize, headroom: &'a dyn Fn() -> u64) -> Job<'a> {
        Job {
            scheduler: self,
            bytes_left: bytes as u64,
            latest_end: self.clock.monotonic() + TIME_MAX,
            headroom,
        }
    }
}

impl Job<'_> {
    /// Plans with half of the headroom, because producers may speed up.
    pub(crate) fn urgency(&self) -> Urgency {
        let headroom = (self.headroom)() / 2;
        let now = self.scheduler.clock.monotonic();
        if headroom == 0 || now > self.latest_end + TIME_MAX {
            return Urgency::Now;
        }
        let time = self.latest_end.saturating_sub(now);
        let seconds = time.as_secs_f64().min(headroom as f64 / self.scheduler.commits.rate());
        Urgency::Rate((self.bytes_left as f64 / seconds) as u64)
    }

    /// See [`Scheduler::paces`].
    pub(crate) fn is_paced(&self) -> bool {
        self.scheduler.paces(self.urgency())
    }

    /// Like [`Scheduler::pace`], and counts the bytes as done.
    pub(crate) fn pace(&mut self, bytes: usize) -> bool {
        let is_paced = self.scheduler.pace(bytes, self.urgency());
        self.advance(bytes);
        is_paced
    }

    /// Counts an operation as done.
    pub(crate) fn advance(&mut self, bytes: usize) {
        self.bytes_left = self.bytes_left.saturating_sub(bytes.max(OPERATION) as u64);
    }
}
