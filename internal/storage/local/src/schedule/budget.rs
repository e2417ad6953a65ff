//! Divides the disk's time among background threads. There is no I/O here.
//!
//! The budget spreads their work evenly: it is the rate of the producers, and a spare rate. Work without a deadline raises the spare
//! rate slowly, and stalled commits lower it. If the disk's limits are known, the work must also fit into what the commits leave of them.
//! A thread exceeds both only as far as its [`Urgency`] demands.

use std::time::Duration;

use super::{
    commits::{Commits, WINDOW},
    cost::Cost,
    scheduler::Urgency,
};

/// The first and lowest spare rate, in bytes a second.
const SPARE_RATE_MIN: f64 = (16 << 20) as f64;
/// While work waits for the budget, the budget grows by about this part each second.
const GROWTH: f64 = 0.25;
/// Background work gets at least this part of the operations. Commits that cannot be spaced may exceed a limit that is too low.
const OPERATIONS_SHARE_MIN: f64 = 0.2;
/// Work may use what the limits have allowed in this much earlier time, because a thread sleeps longer than it asks.
const CREDIT: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub(super) struct Budget {
    spare_rate: f64,
    /// Earlier work has used the budget up to this time.
    spent_until: Duration,
    /// The same for the limit of bytes, and for that of operations.
    limits_spent_until: [Duration; 2],
}

impl Budget {
    /// Counts some work, and returns the pause before it.
    pub(super) fn spend(
        &mut self,
        cost: Cost,
        urgency: Urgency,
        commits: &Commits,
        limits: Option<Cost>,
        now: Duration,
    ) -> Duration {
        let slowdown = 1.0 + commits.take_stalled().div_duration_f64(WINDOW);
        self.spare_rate = (self.spare_rate / slowdown).max(SPARE_RATE_MIN);

        let rates = commits.rates();
        let least_rate = match urgency {
            Urgency::TimesProducers(factor) => rates.bytes * factor as f64,
            Urgency::Rate(rate) => rate as f64,
            Urgency::Now => f64::INFINITY,
        };
        let pause_max = time_for(cost.weight(), least_rate);
        let for_limits =
            limits.map_or(Duration::ZERO, |limits| self.spend_rest(cost, rest_of(limits, rates), now));
        let for_budget = self.spent_until.saturating_sub(now);
        let pause = for_budget.max(for_limits).min(pause_max);
        // Work that exceeds the budget leaves no debt, because the other work must finish too.
        let time = time_for(cost.weight(), rates.bytes + self.spare_rate);
        self.spent_until = self.spent_until.max(now + pause + time);
        if matches!(urgency, Urgency::TimesProducers(_)) && !pause.is_zero() && for_budget > for_limits {
            self.spare_rate += cost.weight() * GROWTH;
        }
        pause
    }

    /// Spends the `rest` of the limits. Urgent work that exceeds it delays the other work, by at most a [`WINDOW`].
    fn spend_rest(&mut self, cost: Cost, rest: Cost, now: Duration) -> Duration {
        let times = [time_for(cost.bytes, rest.bytes), time_for(cost.operations, rest.operations)];
        let mut pause = Duration::ZERO;
        for (until, time) in self.limits_spent_until.iter_mut().zip(times) {
            let begin = (*until).clamp(now.saturating_sub(CREDIT), now + WINDOW);
            *until = begin + time;
            pause = pause.max(begin.saturating_sub(now));
        }
        pause
    }
}

/// The part of the limits that these commits do not use.
fn rest_of(limits: Cost, commits: Cost) -> Cost {
    (limits - commits).max(Cost { bytes: 0.0, operations: OPERATIONS_SHARE_MIN * limits.operations })
}

/// How long this amount takes at this rate, which may be zero. No thread waits longer than a [`WINDOW`].
fn time_for(amount: f64, rate: f64) -> Duration {
    Duration::from_secs_f64((amount / rate).min(WINDOW.as_secs_f64()))
}

#[cfg(test)]
mod tests {
    use ottla_storage_files::disk::PIECE;

    use super::*;

    /// The MiB that one thread moves in the next second, in operations of `bytes`.
    fn mib_in_a_second(
        budget: &mut Budget,
        bytes: usize,
        urgency: Urgency,
        commits: &Commits,
        limits: Option<Cost>,
    ) -> usize {
        let mut now = budget.spent_until;
        let end = now + Duration::from_secs(1);
        let mut total = 0;
        while now < end {
            now += budget.spend(Cost::of(bytes), urgency, commits, limits, now);
            total += bytes;
        }
        total >> 20
    }

    /// These commits cost 10 MiB and 40 operations a second.
    fn light_commits() -> Commits {
        let commits = Commits::default();
        commits.begin();
        commits.end(Cost::of(1 << 20), WINDOW, WINDOW);
        commits
    }

    #[test]
    fn work_gets_the_budget_or_the_rate_that_it_needs() {
        for (bytes, urgency, mib) in [
            (PIECE, Urgency::Rate(1), 26),
            (32 << 10, Urgency::Rate(1), 13),
            (PIECE, Urgency::Rate(100 << 20), 100),
            (PIECE, Urgency::TimesProducers(8), 80),
        ] {
            let moved = mib_in_a_second(&mut Budget::default(), bytes, urgency, &light_commits(), None);
            assert_eq!(moved, mib, "{urgency:?}");
        }
    }

    #[test]
    fn work_gets_what_the_commits_leave_of_both_limits() {
        for (limit_mib, bytes, urgency, mib) in [
            (50, PIECE, Urgency::NONE, 40),
            (50, 32 << 10, Urgency::NONE, 20),
            (50, PIECE, Urgency::Rate(100 << 20), 100),
            (5, PIECE, Urgency::NONE, 2),
        ] {
            let limits = Some(Cost { bytes: f64::from(limit_mib << 20), operations: 680.0 });
            let mut budget = Budget { spare_rate: 1e9, ..Budget::default() };
            let moved = mib_in_a_second(&mut budget, bytes, urgency, &light_commits(), limits);
            assert_eq!(moved, mib, "{limit_mib} MiB, {bytes} bytes, {urgency:?}");
        }
    }

    #[test]
    fn work_without_a_deadline_speeds_up_until_a_commit_stalls() {
        let mut budget = Budget::default();
        let commits = Commits::default();
        let mut next_second = || mib_in_a_second(&mut budget, PIECE, Urgency::NONE, &commits, None);
        assert_eq!([(); 4].map(|()| next_second()), [18, 23, 30, 38]);
        commits.begin();
        commits.end(Cost::default(), Duration::ZERO, WINDOW);
        assert_eq!(next_second(), 25);
    }
}
