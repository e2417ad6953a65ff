//! Tells an outage from bad jobs, and pauses the deliveries of a work queue that has a back-off.
//!
//! Retries pause first, because only they can use up a job. New jobs pause much later, so good jobs get past many bad ones.
//! During a pause, single jobs go out as *probes*, and their failures count only after many hours. Other groups only hold new jobs back.

use std::{ops::Range, time::Duration};

use super::{
    offsets::Window,
    rules::Rules,
    runs::{Run, State},
};

/// This many different jobs must fail in a row, in all windows of a work queue together. Fewer are bad jobs, and run out of deliveries.
const OUTAGE_JOBS: i64 = 10;
/// The time between two probes grows by its first value after each [`PROBES_PER_STEP`] without a success.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(30);
const PROBES_PER_STEP: u32 = 30;
/// The first probe waits for the back-off, but no longer than this.
const FIRST_PROBE_MAX: Duration = Duration::from_secs(5);
/// After a pause of this length, the jobs may be hopeless. A night's outage is shorter.
const PATIENCE: Duration = Duration::from_secs(12 * 3600);
/// A probe can split a run. With more runs than this, probes go in the order of their offsets.
const SPREAD_RUNS_MAX: usize = 2048;
/// The multiples of this fraction of 2^32 spread evenly, however many there are.
const GOLDEN_RATIO: u32 = 0x9e37_79b9;

/// The deliveries that are paused.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Pause {
    None,
    Retries,
    All,
}

impl Pause {
    /// Whether it stops a record that has had this many deliveries.
    pub(super) fn stops(self, deliveries: u16) -> bool {
        self == Self::All || (self == Self::Retries && deliveries > 0)
    }
}

impl Rules {
    /// Whether a group pauses its retries if this is the sum of the failures in its windows.
    pub fn pauses_at(&self, failures: i64) -> bool {
        failures >= OUTAGE_JOBS && self.is_work_queue && !self.backoff.is_zero() && self.deliveries_max > 1
    }
}

impl Window {
    /// Lets the failures and the successes in each window of a work queue count in all the others.
    pub fn judge_together(windows: &mut [&mut Self]) {
        let sum = |windows: &[&mut Self], part: fn(&Self) -> i64| {
            windows.iter().fold(0_i64, |sum, it| sum.saturating_add(part(it)))
        };
        let failures = sum(windows, |it| it.history.failures);
        let successes = sum(windows, |it| it.exchange.successes);
        let succeeded_at = windows.iter().map(|it| it.exchange.succeeded_at).max().unwrap_or_default();
        let has_accepted = windows.iter().any(|it| it.exchange.has_accepted);
        let mut halved = 0_i64;
        for it in windows.iter_mut() {
            let halvings = (successes - it.exchange.successes).min(63);
            // A success says nothing about later failures.
            if halvings == 0 || succeeded_at < it.exchange.failed_at {
                continue;
            }
            // This rounds the sum and not its parts, or one success would clear many small counts.
            let before = halved;
            halved = halved.saturating_add(it.history.failures);
            it.history.failures = (halved >> halvings) - (before >> halvings);
            let has_failed_jobs = it.waiting() + it.runs.totals().retries > 0;
            if has_accepted && has_failed_jobs && failures >> (halvings - 1) < OUTAGE_JOBS {
                it.history.accepted_end = it.end();
            }
        }
        let failures = sum(windows, |it| it.history.failures);
        let suspects = sum(windows, Self::suspects);
        for it in windows {
            it.exchange.other_failures = failures.saturating_sub(it.history.failures);
            it.exchange.other_suspects = suspects - it.suspects();
            (it.exchange.successes, it.exchange.has_accepted) = (0, false);
        }
    }

    /// Whether nearly all recent jobs have failed.
    pub fn is_failing(&self) -> bool {
        self.group_failures() >= OUTAGE_JOBS
    }

    pub fn is_paused(&self, rules: &Rules) -> bool {
        rules.pauses_at(self.group_failures())
    }

    /// Lets one paused record through, if it is time for that. The group may see the offsets before `log_end`.
    ///
    /// Bad jobs often follow each other. So every other probe is the newest job, and the others spread over all jobs.
    pub fn choose_probe(&mut self, log_end: i64, rules: &Rules, now: Duration) {
        let pause = self.pause(rules);
        if pause == Pause::None || now < self.probes.next_at || self.probe().is_some() {
            return;
        }
        if pause == Pause::All {
            self.runs.extend_to(log_end);
        }
        let is_paused = |run: &Run| run.state == State::Available && pause.stops(run.deliveries);
        let paused = || self.runs().filter(|(_, run)| is_paused(run)).map(|(offsets, _)| offsets);
        let total: i64 = paused().map(|it| it.end - it.start).sum();
        let mut index = match self.probes.count {
            _ if total == 0 => return,
            _ if self.runs.list().len() > SPREAD_RUNS_MAX => 0,
            count if count.is_multiple_of(2) => total - 1,
            count => ((i128::from((count / 2).wrapping_mul(GOLDEN_RATIO)) * i128::from(total)) >> 32) as i64,
        };
        let offset = paused().find_map(|it| {
            index -= it.end - it.start;
            (index < 0).then(|| it.end + index)
        });
        self.probes.offset = offset;
        self.probes.next_at =
            now + PROBE_INTERVAL_MAX.min(PROBE_INTERVAL * (1 + self.probes.fruitless / PROBES_PER_STEP));
        self.probes.fruitless = self.probes.fruitless.saturating_add(1);
        self.probes.count = self.probes.count.wrapping_add(1);
    }

    pub(super) fn probe(&self) -> Option<i64> {
        self.probes.offset.filter(|it| *it < self.end() && self.runs.at(*it).state == State::Available)
    }

    /// Whether a failed probe uses up a delivery. It never does if that would drop the job.
    pub(super) fn probes_count(&self, rules: &Rules, now: Duration) -> bool {
        rules.has_dead_letters && self.probes.paused_at.is_some_and(|since| now >= since + PATIENCE)
    }

    /// Lets a pause end when few jobs are left besides these, whose probes have used up their deliveries.
    pub(super) fn forget_failures_of(&mut self, offsets: &Range<i64>) {
        let left = self.jobs_left() - (offsets.end - offsets.start);
        self.history.failures = self.history.failures.min(left);
    }

    pub(super) fn pause(&self, rules: &Rules) -> Pause {
        match self.is_paused(rules) {
            false => Pause::None,
            true if self.history.failures < rules.unfinished_max => Pause::Retries,
            true => Pause::All,
        }
    }

    /// How many waiting records count against the limit of a window that never pauses. In an outage they fill the window, which
    /// protects the backlog until they are given up.
    pub(super) fn waiting_in_outage(&self, rules: &Rules) -> i64 {
        if rules.is_work_queue {
            return 0;
        }
        let in_a_row = self.history.failures.min(self.end().saturating_sub(self.history.accepted_end));
        // Each of the others needs a finished offset, so that a rare success does not hide an outage.
        in_a_row.max(self.waiting() - self.finished()).clamp(0, self.waiting())
    }

    /// A worker has accepted or rejected these records, so it works.
    pub(super) fn note_success(
        &mut self,
        offsets: &Range<i64>,
        is_accept: bool,
        rules: &Rules,
        now: Duration,
    ) {
        if rules.is_work_queue {
            self.exchange.successes += offsets.end - offsets.start;
            self.exchange.has_accepted |= is_accept;
            self.exchange.succeeded_at = now;
        }
        self.history.failures >>= (offsets.end - offsets.start - 1).min(63);
        // An accepted probe does not show that the jobs before it are bad.
        if is_accept && !self.is_failing() {
            self.history.accepted_end = self.history.accepted_end.max(offsets.end);
        }
        self.history.failures >>= 1;
        self.probes.fruitless = 0;
        if !std::mem::take(&mut self.probes.next_at).is_zero() {
            // The next probe follows at once, and is chosen like the last one.
            self.probes.count = self.probes.count.wrapping_add(1);
        }
    }

    /// The delivery with this number has failed, and counts.
    pub(super) fn note_failure(&mut self, offsets: &Range<i64>, delivery: u16, rules: &Rules, now: Duration) {
        if !self.suggests_outage(offsets.start, delivery) {
            return;
        }
        if rules.is_work_queue {
            self.exchange.failed_at = now;
        }
        let was_failing = self.is_failing();
        let failures = self.history.failures.saturating_add(offsets.end - offsets.start);
        self.history.failures = failures.min(rules.unfinished_max.max(OUTAGE_JOBS));
        if self.is_failing() && !was_failing {
            self.probes.next_at = now + rules.backoff.clamp(PROBE_INTERVAL, FIRST_PROBE_MAX);
            (self.probes.offset, self.probes.fruitless) = (None, 0);
        }
    }

    fn suggests_outage(&self, offset: i64, delivery: u16) -> bool {
        if offset < self.history.accepted_end {
            // Failures can take longer than successes, so those of scattered bad jobs can arrive in a row.
            let mut neighbours = offset..offset.saturating_add(OUTAGE_JOBS);
            delivery == 1 && neighbours.all(|it| self.runs.at(it).state != State::Finished)
        } else {
            delivery == 1 || self.suspects().saturating_add(self.exchange.other_suspects) >= OUTAGE_JOBS
        }
    }

    fn group_failures(&self) -> i64 {
        self.history.failures.saturating_add(self.exchange.other_failures)
    }

    /// An upper bound for the unfinished jobs that no accept has followed.
    fn suspects(&self) -> i64 {
        self.jobs_left().min(self.end().saturating_sub(self.history.accepted_end)).max(0)
    }

    /// The unfinished jobs that are not given up.
    fn jobs_left(&self) -> i64 {
        self.runs.totals().unfinished() - self.runs.totals().dead
    }
}
