//! Detects when somebody sets the wall clock. Retention by time would otherwise delete records that are not
//! old.

use std::{fmt, sync::Arc, time::Duration};

use ottla_records::TimestampMs;

use crate::Clock;

/// Smaller changes are ignored, such as those of a time server.
const TOLERANCE: Duration = Duration::from_secs(60);

/// The two times that may be right after somebody has set the clock: the one that it shows, and the one that it would have
/// shown. Otherwise both are the same.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct WallTime {
    /// Decides whether something is old.
    pub earliest: TimestampMs,
    /// The time from which a new deadline counts.
    pub latest: TimestampMs,
}

/// Compares the wall clock with the time that has passed since the broker started.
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
        let (_, zero_ms) = read(clock.as_ref());
        Self { clock, zero_ms, was_set: false, user }
    }

    pub fn now(&mut self) -> WallTime {
        let user = self.user;
        let (shown, zero_ms) = read(self.clock.as_ref());
        let ahead_ms = zero_ms.saturating_sub(self.zero_ms);
        let was_set = u128::from(ahead_ms.unsigned_abs()) > TOLERANCE.as_millis();
        if !was_set {
            // Small corrections must not add up.
            self.zero_ms = zero_ms;
        }
        if was_set && !self.was_set {
            tracing::warn!(
                ahead_s = ahead_ms / 1000,
                "the clock was set while the broker ran: {user} goes by the earlier of the old and the new \
                 time, until the clock is back or the broker is restarted"
            );
        } else if self.was_set && !was_set {
            tracing::info!("the clock is back, and {user} follows it again");
        }
        self.was_set = was_set;
        let undisturbed = if was_set { TimestampMs(shown.0.saturating_sub(ahead_ms)) } else { shown };
        WallTime { earliest: shown.min(undisturbed), latest: shown.max(undisturbed) }
    }
}

impl fmt::Debug for WallClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WallClock").field("was_set", &self.was_set).finish_non_exhaustive()
    }
}

/// The wall-clock time now, and at time zero of the other clock. Both come from one reading, because somebody may set the clock
/// between two.
fn read(clock: &dyn Clock) -> (TimestampMs, i64) {
    let passed = i64::try_from(clock.with_suspensions().as_millis()).unwrap_or(i64::MAX);
    let shown = clock.wall();
    (shown, shown.0.saturating_sub(passed))
}

#[cfg(test)]
mod tests {
    use crate::ManualClock;

    use super::*;

    #[test]
    fn time_goes_on_by_both_clocks_after_a_jump() {
        let clock = Arc::new(ManualClock::at(1_000_000_000));
        let mut wall = WallClock::new(clock.clone(), "a test");
        let hour = 3_600_000;
        // The clock is set by this many milliseconds. Then an hour passes, and the times differ so much from the clock.
        for (set_by, earliest, latest) in [
            (0, 0, 0),
            (59_000, 0, 0),
            (hour, -hour, 0),
            (0, -hour, 0),
            (-hour, 0, 0),
            (-hour, 0, hour),
            (hour, 0, 0),
            (hour, -hour, 0),
        ] {
            clock.set_wall_by(set_by);
            clock.advance(Duration::from_secs(3600));
            let (now, shown) = (wall.now(), clock.wall().0);
            assert_eq!((now.earliest.0 - shown, now.latest.0 - shown), (earliest, latest), "set by {set_by}");
        }
        let restarted = WallClock::new(clock.clone(), "a test").now();
        assert_eq!(restarted.earliest, clock.wall(), "a restart trusts the clock");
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
            assert_eq!(wall.now().earliest, clock.wall(), "after {} days", hour / 24);
        }
    }
}
