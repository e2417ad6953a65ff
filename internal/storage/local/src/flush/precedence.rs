//! Lets consumers read a burst before it is sorted. Sorting would take the CPU time and the disk from them. There is no I/O here.

use std::time::Duration;

/// The reads of consumers are measured in periods of at least this length.
const PERIOD: Duration = Duration::from_millis(250);
/// Consumers go first while they read this many unsorted bytes a second.
const RATE_MIN: f64 = 32e6;
/// They go first for at most this time in each backlog, so that it ends even if they never stop.
const TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct Precedence {
    period_began: Duration,
    /// All bytes that consumers had read then.
    read_before: u64,
    are_reading: bool,
    /// For how long they have gone first in this backlog.
    time: Duration,
}

impl Precedence {
    /// Whether sorting should wait. `read_bytes` counts all unsorted bytes that consumers have ever read.
    pub(super) fn consumers_go_first(&mut self, has_backlog: bool, read_bytes: u64, now: Duration) -> bool {
        let period = now.saturating_sub(self.period_began);
        if period >= PERIOD {
            let waited = if self.are_reading { period } else { Duration::ZERO };
            *self = Self {
                period_began: now,
                read_before: read_bytes,
                are_reading: (read_bytes - self.read_before) as f64 >= RATE_MIN * period.as_secs_f64(),
                time: if has_backlog { self.time + waited } else { Duration::ZERO },
            };
        }
        self.are_reading && self.time < TIME_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quick_consumers_go_first_for_ten_seconds_of_each_backlog() {
        let mut precedence = Precedence::default();
        let mut read_bytes = 0;
        let mut now = Duration::ZERO;
        let waits =
            [(true, 1), (true, 100), (true, 100), (false, 0), (true, 100)].map(|(has_backlog, mb)| {
                let mut waits_a_second = || {
                    read_bytes += mb * 1_000_000;
                    now += Duration::from_secs(1);
                    precedence.consumers_go_first(has_backlog, read_bytes, now)
                };
                (0..20).filter(|_| waits_a_second()).count()
            });
        assert_eq!(waits, [0, 10, 0, 0, 10]);
    }
}
