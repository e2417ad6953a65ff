//! Spreads a job for many logs evenly over the time that it may take.
//!
//! A rented disk is quick until its allowance of operations is used up, and then commits wait too. So the time of a turn does not show its cost.

use std::time::Duration;

use super::gate::{Backlog, Gate};

/// Any disk takes a job for this many logs at once.
const BURST_LOGS: usize = 16;
/// A longer interval between two logs gains nothing.
const INTERVAL_MAX: Duration = Duration::from_millis(4);
/// The thread has other work too.
const JOB_TIME_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Spread<'a> {
    gate: &'a Gate,
    /// `None` for a job that is small, or has no time.
    interval: Option<Duration>,
    next: Duration,
}

impl Gate {
    /// Plans a job for this many logs, which should end before producers have written `headroom` more bytes.
    pub(crate) fn spread(&self, logs: usize, headroom: u64) -> Spread<'_> {
        let time = self.time_for(headroom).min(JOB_TIME_MAX);
        let interval =
            (logs > BURST_LOGS && headroom > 0).then(|| time.div_f64(logs as f64).min(INTERVAL_MAX));
        Spread { gate: self, interval, next: Duration::ZERO }
    }
}

impl Spread<'_> {
    /// Waits until the next log is due. Returns `false` at once if the job need not be spread, or cannot afford it.
    pub(crate) fn wait(&mut self, backlog: Backlog) -> bool {
        let may_wait = || backlog != Backlog::URGENT && !self.gate.stays_open() && !self.gate.is_saturated();
        let Some(interval) = self.interval.filter(|_| may_wait()) else { return false };
        // A delay is not made up for, because that would be a burst.
        self.next = self.gate.sleep_until(self.next) + interval;
        true
    }
}
