//! Tells a lasting failure from one that the next attempts overcome, as during a takeover.

use std::time::Duration;

use ottla_health::FAILURE_PAUSE_MAX;

/// A failure lasts if it occurs so many times, with at least [`PAUSE_MIN`] and less than [`FAILURE_PAUSE_MAX`] between them.
const FAILURES_MIN: u8 = 3;
const PAUSE_MIN: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Streak {
    failures: u8,
    counted_at: Duration,
}

impl Streak {
    /// Adds a failure, and returns whether it lasts.
    pub(crate) fn add(&mut self, now: Duration) -> bool {
        let pause = now.saturating_sub(self.counted_at);
        if self.failures == 0 || pause >= FAILURE_PAUSE_MAX {
            *self = Self { failures: 1, counted_at: now };
        } else if pause >= PAUSE_MIN {
            *self = Self { failures: self.failures.saturating_add(1), counted_at: now };
        }
        self.failures >= FAILURES_MIN
    }
}
