//! Detects when somebody sets the wall clock. Retention by time would otherwise delete records that are not
//! old.

use std::{fmt, sync::Arc, time::Duration};

use ottla_records::TimestampMs;

use crate::Clock;

/// Smaller changes are ignored, such as those of a time server.
const TOLERANCE: Duration = Duration::from_secs(60);

/// The wall clock, as long as it agrees with the time that has passed since the broker started.
pub struct WallClock {
    clock: Arc<dyn Clock>,
    /// The wall-clock time at time zero of the other clock, in milliseconds.
    zero_ms: i64,
    was_set: bool,
    /// Names the work that depends on the clock, for messages.
    user: &'static str,
}

impl WallClock {
    /// Trusts what the clock shows now.
    pub fn new(clock: Arc<dyn Clock>, user: &'static str) -> Self {
        let zero_ms = zero_ms(clock.as_ref());
        Self { clock, zero_ms, was_set: false, user }
    }

    /// The time; `None` if somebody has set the clock and it is not back yet.
    pub fn now(&mut self) -> Option<TimestampMs> {
        let user = self.user;
        let zero_ms = zero_ms(self.clock.as_ref());
        let ahead_ms = zero_ms.saturating_sub(self.zero_ms);
        let was_set = u128::from(ahead_ms.unsigned_abs()) > TOLERANCE.as_millis();
        if !was_set {
            // Small corrections must not add up.
            self.zero_ms = zero_ms;
        }
        if was_set && !self.was_set {
            tracing::warn!(
                ahead_s = ahead_ms / 1000,
                "the clock was set while the broker ran: {user} pauses until the clock is back or \
                 the broker is restarted"
            );
        } else if self.was_set && !was_set {
            tracing::info!("the clock is back: {user} continues");
        }
        self.was_set = was_set;
        (!was_set).then(|| self.clock.wall())
    }
}

impl fmt::Debug for WallClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WallClock").field("was_set", &self.was_set).finish_non_exhaustive()
    }
}

fn zero_ms(clock: &dyn Clock) -> i64 {
    let passed = i64::try_from(clock.with_suspensions().as_millis()).unwrap_or(i64::MAX);
    clock.wall().0.saturating_sub(passed)
}

#[cfg(test)]
mod tests {
    use crate::ManualClock;

    use super::*;

    #[test]
    fn time_counts_only_while_the_clock_is_right() {
        let clock = Arc::new(ManualClock::at(1_000_000_000));
        let mut wall = WallClock::new(clock.clone(), "a test");
        let hour = 3_600_000;
        // The clock is set by this many milliseconds. Then an hour passes.
        for (set_by, is_right) in [
            (0, true),
            (59_000, true),
            (hour, false),
            (0, false),
            (-hour, true),
            (-hour, false),
            (hour, true),
        ] {
            clock.set_wall_by(set_by);
            clock.advance(Duration::from_secs(3600));
            assert_eq!(wall.now(), is_right.then(|| clock.wall()), "set by {set_by}");
        }
        clock.set_wall_by(hour);
        assert_eq!(wall.now(), None);
        assert_eq!(
            WallClock::new(clock.clone(), "a test").now(),
            Some(clock.wall()),
            "a restart trusts the clock"
        );
    }

    /// A machine whose clock is a little wrong, and is set right once an hour.
    #[test]
    fn small_corrections_never_add_up() {
        let clock = Arc::new(ManualClock::at(1_000_000_000));
        let mut wall = WallClock::new(clock.clone(), "a test");
        for hour in 0..24 * 60 {
            clock.advance(Duration::from_secs(3600));
            // 50 ppm
            clock.set_wall_by(180);
            assert!(wall.now().is_some(), "retention has stopped after {} days", hour / 24);
        }
    }
}
