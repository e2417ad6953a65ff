//! Notices a program that has stopped receiving or acknowledging. This module reads no clock.

use std::time::Duration;

use tokio::time::Instant;

/// How long records may wait without any acknowledgement before the client warns.
const UNACKED_MAX: Duration = Duration::from_secs(60);

/// When the program last received and acknowledged.
pub(super) struct Watchdog {
    received_at: Instant,
    /// A number that changes with each acknowledgement.
    acked_sum: i64,
    /// Since when records have been waiting. `None` after the warning.
    waiting_since: Option<Instant>,
}

impl Watchdog {
    pub(super) fn new(now: Instant) -> Self {
        Self { received_at: now, acked_sum: 0, waiting_since: Some(now) }
    }

    /// How long the program has not received.
    pub(super) fn absence(&mut self, has_received: bool, now: Instant) -> Duration {
        if has_received {
            self.received_at = now;
        }
        now - self.received_at
    }

    /// Whether to warn now about missing acknowledgements. Each partition gives its acknowledged offset, and whether
    /// records wait.
    pub(super) fn misses_acks(
        &mut self,
        partitions: impl Iterator<Item = (i64, bool)>,
        now: Instant,
    ) -> bool {
        let (sum, any_waits) = partitions
            .fold((0_i64, false), |(sum, any), (acked, waits)| (sum.wrapping_add(acked), any || waits));
        if sum != self.acked_sum || !any_waits {
            self.acked_sum = sum;
            self.waiting_since = Some(now);
        }
        self.waiting_since.take_if(|since| now - *since >= UNACKED_MAX).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_minute_without_acknowledgements_gives_one_warning() {
        let start = Instant::now();
        let mut watchdog = Watchdog::new(start);
        // The topic is idle for 100 s. Then records arrive, and the program acknowledges one at 300 s.
        let warns = |second: &u64| {
            let partition = (if *second < 300 { -1 } else { 1 }, *second > 100);
            watchdog.misses_acks([partition].into_iter(), start + Duration::from_secs(*second))
        };
        assert_eq!((0..1000).filter(warns).collect::<Vec<_>>(), [160, 360]);
    }
}
