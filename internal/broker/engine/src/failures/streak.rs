//! Tells a lasting failure from one that the next attempts overcome, as during a takeover.

use std::time::Duration;

/// A failure lasts if it occurs so many times, with at least [`PAUSE_MIN`] and less than [`PAUSE_MAX`] between them.
const FAILURES_MIN: u8 = 3;
const PAUSE_MIN: Duration = Duration::from_secs(5);
/// Some work is tried only once a minute.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(90);

#[derive(Default)]
pub(crate) struct Streak {
    failures: u8,
    counted_at: Duration,
}

impl Streak {
    /// Adds a failure, and returns whether it lasts.
    pub(crate) fn add(&mut self, now: Duration) -> bool {
        let pause = now.saturating_sub(self.counted_at);
        if self.failures == 0 || pause >= PAUSE_MAX {
            *self = Self { failures: 1, counted_at: now };
        } else if pause >= PAUSE_MIN {
            *self = Self { failures: self.failures.saturating_add(1), counted_at: now };
        }
        self.failures >= FAILURES_MIN
    }
}
