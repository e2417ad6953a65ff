//! Follows a group in one partition while records wait for it.
//!
//! The age of a record is the time since the broker first saw it wait. Timestamps would not do, because producers choose them.

use serde::{Deserialize, Serialize};

/// The lag must grow in so many periods in a row. A burst then ends before it counts.
const GROWING_PERIODS: u8 = 3;
/// A group may have been away for this many times as long as records have waited for it.
const PAUSE_FACTOR_MAX: i64 = 8;

/// One observation of a group in a partition.
#[derive(Clone, Copy, Debug)]
pub struct Observation {
    /// A number that changes only when the group gets past its oldest record, such as its committed offset.
    pub work: i64,
    /// The first offset that the group could read and has not.
    pub position: i64,
    /// The offset after the last one that it could read.
    pub end: i64,
    pub at: i64,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Verdict {
    Healthy,
    FallsBehind,
    Stuck,
}

/// The history that the rules need. A broker stores it while the verdict is a fault.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Wait {
    verdict: Verdict,
    work: i64,
    /// Since when `work` has stayed the same while records waited.
    still_since: i64,
    /// How long the group had been idle before that.
    idle_ms: i64,
    has_moved: bool,
    /// The end of the partition at `marked_at`. Until the group passes it, its oldest record is at least that old.
    mark: i64,
    marked_at: i64,
    marked_lag: i64,
    period_began_at: i64,
    /// The lag at that time. While the group falls behind, it is the highest lag.
    period_lag: i64,
    growing_periods: u8,
}

impl Observation {
    pub fn lag(self) -> i64 {
        self.end.saturating_sub(self.position).max(0)
    }
}

impl Wait {
    /// `idle_ms` is the time since the group's last commit.
    pub fn new(observation: Observation, idle_ms: i64) -> Self {
        Self {
            verdict: Verdict::Healthy,
            work: observation.work,
            still_since: observation.at,
            idle_ms,
            has_moved: false,
            mark: observation.end,
            marked_at: observation.at,
            marked_lag: observation.lag(),
            period_began_at: observation.at,
            period_lag: observation.lag(),
            growing_periods: 0,
        }
    }

    /// Adds an observation. If the group has just returned after `stuck_after_ms` or more, the result is the length of its pause.
    pub fn observe(&mut self, observation: Observation, stuck_after_ms: i64) -> Option<i64> {
        let now = observation.at;
        let lag = observation.lag();
        let still_ms = self.still_ms(now);
        let age_ms = self.age_ms(now);
        let has_moved = observation.work != self.work;
        let mut pause_ms = None;
        if has_moved {
            let idle_ms = self.idle_ms.clamp(0, still_ms.saturating_mul(PAUSE_FACTOR_MAX - 1));
            pause_ms = (still_ms >= stuck_after_ms && self.marked_lag > 0).then_some(still_ms + idle_ms);
            self.work = observation.work;
            self.still_since = now;
            self.idle_ms = 0;
            self.has_moved = true;
        }
        // Only progress ends a fault. The lag also falls when the records are deleted.
        match self.verdict {
            Verdict::Stuck if has_moved => self.verdict = Verdict::Healthy,
            Verdict::FallsBehind if has_moved && lag <= self.period_lag / 2 => {
                self.verdict = Verdict::Healthy;
                self.growing_periods = 0;
                pause_ms = pause_ms.max(Some(age_ms));
            }
            Verdict::FallsBehind => self.period_lag = self.period_lag.max(lag),
            Verdict::Healthy if lag == 0 || self.marked_lag == 0 => {
                *self = Self { has_moved: self.has_moved, ..Self::new(observation, self.idle_ms(now)) };
            }
            Verdict::Healthy | Verdict::Stuck => {}
        }
        if has_moved && observation.position >= self.mark {
            self.mark = observation.end;
            self.marked_at = now;
            self.marked_lag = lag;
        }
        pause_ms
    }

    /// Applies the rules after an observation. `tolerance_ms` is [the time that records may wait](super::UsualPause::tolerance_ms).
    pub fn judge(&mut self, observation: Observation, tolerance_ms: i64) -> Verdict {
        let now = observation.at;
        let lag = observation.lag();
        if self.verdict != Verdict::FallsBehind && now - self.period_began_at >= tolerance_ms {
            self.growing_periods =
                if lag > self.period_lag { self.growing_periods.saturating_add(1) } else { 0 };
            self.period_began_at = now;
            self.period_lag = lag;
        }
        if lag > 0 && self.still_ms(now) >= tolerance_ms {
            self.verdict = Verdict::Stuck;
        } else if self.verdict == Verdict::Healthy
            && self.growing_periods >= GROWING_PERIODS
            && self.age_ms(now) >= tolerance_ms
            && lag >= self.period_lag
        {
            self.verdict = Verdict::FallsBehind;
        }
        self.verdict
    }

    /// Restarts the time without progress if the group has just worked on records of another partition that have waited as long. Some clients
    /// read a backlog one partition after the other.
    pub fn discount_wait_behind(&mut self, other_marked_at: i64, now: i64) {
        if self.verdict == Verdict::Healthy && other_marked_at <= self.marked_at {
            self.still_since = now;
        }
    }

    /// Since when its oldest record has waited, if the group has worked on it at this observation.
    pub fn old_work(&self, now: i64) -> Option<i64> {
        (self.has_moved && self.still_since == now && self.marked_at < now).then_some(self.marked_at)
    }

    pub fn verdict(&self) -> Verdict {
        self.verdict
    }

    pub fn work(&self) -> i64 {
        self.work
    }

    /// The time since the group's last progress, whether or not records have waited.
    pub fn idle_ms(&self, now: i64) -> i64 {
        self.idle_ms.saturating_add(self.still_ms(now))
    }

    /// Whether the group has made any progress since records began to wait.
    pub fn has_moved(&self) -> bool {
        self.has_moved
    }

    pub fn still_ms(&self, now: i64) -> i64 {
        now.saturating_sub(self.still_since).max(0)
    }

    /// The least age of the oldest record that waits.
    pub fn age_ms(&self, now: i64) -> i64 {
        now.saturating_sub(self.marked_at).max(0)
    }

    pub fn has_waited(&self, observation: Observation, for_ms: i64) -> bool {
        observation.lag() > 0 && self.age_ms(observation.at) >= for_ms.max(1)
    }

    /// Whether records have waited for this long, and the group is not catching up.
    pub fn loses_ground(&self, observation: Observation, for_ms: i64) -> bool {
        self.has_waited(observation, for_ms)
            && (observation.lag() >= self.marked_lag || self.still_ms(observation.at) >= for_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};
    use crate::consumers::UsualPause;

    const STUCK_AFTER_MS: i64 = 300_000;

    /// Looks once a minute. `at` gives the committed offset, the start of the log and its end. Returns each change of the verdict.
    fn changes(minutes: i64, at: impl Fn(i64) -> (i64, i64, i64)) -> Vec<(i64, Verdict)> {
        let mut wait = None;
        let mut usual_pause = None;
        let mut changes = Vec::new();
        for minute in 0..minutes {
            let (work, start, end) = at(minute);
            let observation = Observation { work, position: work.max(start), end, at: minute * 60_000 };
            let wait = wait.get_or_insert(Wait::new(observation, 0));
            if let Some(pause_ms) = wait.observe(observation, STUCK_AFTER_MS) {
                usual_pause = Some(UsualPause::after_return(usual_pause, pause_ms, observation.at));
            }
            let verdict = wait.judge(observation, UsualPause::tolerance_ms(usual_pause, STUCK_AFTER_MS));
            if verdict != changes.last().map_or(Healthy, |(_, it)| *it) {
                changes.push((minute, verdict));
            }
        }
        changes
    }

    #[test]
    fn a_consumer_that_dies_after_the_last_record_is_stuck_even_when_the_records_are_gone() {
        let at = |minute| match minute {
            ..10 => (0, 0, 0),
            10..20 => (100, 0, 5000),
            20..30 => (100, 5000, 5000),
            _ => (5000, 5000, 5000),
        };
        assert_eq!(changes(40, at), [(15, Stuck), (30, Healthy)]);
    }

    #[test]
    fn a_lag_that_is_level_or_falls_or_follows_a_burst_is_healthy() {
        assert_eq!(changes(500, |minute| (minute * 100, 0, minute * 100 + 50_000)), []);
        assert_eq!(
            changes(500, |minute| ((minute * 200).min(minute * 100 + 9000), 0, minute * 100 + 9000)),
            []
        );
        assert_eq!(changes(500, |minute| ((minute * 100).min(10_000), 0, minute.min(10) * 1000)), []);
    }

    #[test]
    fn a_slow_consumer_falls_behind_until_it_has_halved_its_lag() {
        let at = |minute: i64| (minute * 100, 0, minute.min(30) * 300 + 1);
        assert_eq!(changes(100, at), [(18, FallsBehind), (61, Healthy)]);
    }

    #[test]
    fn a_nightly_job_is_healthy_after_its_second_return_until_it_misses_a_night() {
        let at = |minute: i64| (minute.min(20 * 1440) / 1440 * 1440, 0, minute);
        let learning = [(6, Stuck), (1440, Healthy), (1446, Stuck), (2880, Healthy)];
        assert_eq!(changes(23 * 1440, at), [&learning[..], &[(21 * 1440 + 366, Stuck)]].concat());
    }
}
