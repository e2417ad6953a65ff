//! Decides when the refusals of one topic for one reason begin and end their condition.

use std::{mem, time::Duration};

use ottla_storage::conditions::AFTER_REFUSAL;

use crate::services::failures::Streak;

/// Further refusals within this time are only counted, because a topic can have thousands of partitions to look at.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Lost records stay visible for at least this long.
const QUIET_MIN: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Episode {
    /// The time of the last refusal, and whether its producer retries.
    last: Option<(Duration, bool)>,
    /// The topic's progress at that time.
    progress: i64,
    /// The refusals since the topic last took records.
    streak: Streak,
    /// How long refusals must be absent before progress ends the condition. It exceeds the pauses between them, so that a good
    /// producer does not hide a bad one.
    quiet: Duration,
    is_raised: bool,
}

impl Episode {
    /// Adds a refusal. Returns whether the condition must be raised now.
    pub(super) fn add(&mut self, now: Duration, is_retried: bool, progress: &dyn Fn() -> i64) -> bool {
        if self.is_over(now) {
            *self = Self::default();
        }
        let pause = self.pause(now);
        if pause < RENEWAL_INTERVAL && self.last.is_some_and(|(_, was_retried)| is_retried || !was_retried) {
            return false;
        }
        self.last = Some((now, is_retried));
        if mem::replace(&mut self.progress, progress()) != self.progress {
            self.streak = Streak::default();
        }
        if !is_retried {
            self.quiet = self.quiet.max(2 * pause).max(QUIET_MIN);
        }
        let is_due = self.streak.add(now) || !is_retried;
        self.is_raised |= is_due;
        is_due
    }

    /// Returns whether the condition must be cleared now.
    pub(super) fn ends(&mut self, now: Duration, progress: &dyn Fn() -> i64) -> bool {
        let ends = self.is_raised && self.pause(now) >= self.quiet && progress() != self.progress;
        self.is_raised &= !ends;
        ends
    }

    /// Whether the condition has ended by time alone.
    pub(super) fn is_over(&self, now: Duration) -> bool {
        AFTER_REFUSAL.is_some_and(|time| self.pause(now) >= time)
    }

    fn pause(&self, now: Duration) -> Duration {
        self.last.map_or(Duration::ZERO, |(last, _)| now.saturating_sub(last))
    }
}
