//! Learns the limits of a rented disk from the stalls of its commits. There is no I/O here.
//!
//! Such a disk is quick until its allowance of bytes or operations is used up, and then makes all work wait. The allowance is empty
//! at each stall. So the work between two close stalls, divided by their distance, is the limit.
//!
//! A stall does not count as far as [stolen time](super::stolen_time) explains it. Another program also causes stalls, and the
//! result is then too low. So the limits rise again, and at last end. Each time the stalls return, the limits last longer.

use std::{ops::Range, time::Duration};

use super::{cost::Cost, stolen_time::StolenTime};

/// The stalls that count. A longer one is a stop of the disk or of its host.
const STALLS: Range<Duration> = Duration::from_millis(4)..Duration::from_millis(90);
/// The distances between two stalls that give a measurement. A cgroup renews its allowance every 100 ms.
const DISTANCES: Range<Duration> = Duration::from_millis(150)..Duration::from_secs(3);
/// Stalls matter from this share of the time on, because they then decide the p99.
const HARMFUL_SHARE: f64 = 0.01;
/// A measurement lowers a known rate by at most this part, and by a further part for each second of its stalls.
const DECAY: f64 = 0.02;
const DECAY_PER_SECOND: f64 = 0.5;
/// It raises a known rate by this part of the difference, because a short period can include work that began before it.
const RISE: f64 = 0.25;
/// No rented disk is slower, so endless stalls with another cause leave background work this much.
const LOWEST: Cost = Cost { bytes: 16e6, operations: 250.0 };
/// Work may use this part of the measured limits at first.
const MARGIN: f64 = 0.9;
/// The times in which the limits rise to what was measured: for the first stalls, and at most.
const HOLDS: Range<Duration> = Duration::from_secs(10)..Duration::from_secs(60);
/// The limits end after this many such times.
const HOLDS_UNTIL_END: f64 = 3.0;
/// After this time without a measurement, the stalls have ended.
const SERIES_GAP: Duration = Duration::from_millis(1500);
/// After this time without a measurement, the next stalls count as the first.
const MEMORY: Duration = Duration::from_secs(600);
/// A stall shows only one limit. The first guess for the other follows from the usual offer: 125 MB/s and 3,000 operations.
const BYTES_PER_OPERATION: f64 = 125e6 / 3000.0;

/// The measurements of the disk.
#[derive(Debug, Default)]
pub(super) struct Limits {
    period: Period,
    /// The highest rates that the disk has reached lately. Its limits are not below them.
    highest: Cost,
    last: Option<Measurement>,
    stolen: StolenTime,
}

/// The time since a commit ended.
#[derive(Debug, Default)]
struct Period {
    began: Duration,
    /// Whether that commit was stalled.
    began_with_stall: bool,
    /// The cost of all earlier work.
    total_before: Cost,
    stalled: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Measurement {
    at: Duration,
    hold: Duration,
}

impl Limits {
    /// Notes the end of a commit that was `stalled` for this time. `total` is the cost of all work so far.
    /// Only a stall asks for the `stolen` time.
    pub(super) fn note(
        &mut self,
        mut stalled: Duration,
        total: Cost,
        now: Duration,
        stolen: impl FnOnce() -> Duration,
    ) {
        if STALLS.contains(&stalled) {
            stalled = self.stolen.subtract_from(stalled, stolen());
        }
        let is_stall = STALLS.contains(&stalled);
        let period = &mut self.period;
        let time = now.saturating_sub(period.began);
        period.stalled += if is_stall { stalled } else { Duration::ZERO };
        let rates = (total - period.total_before) * time.as_secs_f64().recip();
        let share = period.stalled.div_duration_f64(time);
        if time >= DISTANCES.end {
            self.highest = self.highest.max(rates);
        } else if stalled >= STALLS.end {
            // The disk has saved up its allowance meanwhile.
        } else if !is_stall || (period.began_with_stall && time < DISTANCES.start) {
            return;
        } else if period.began_with_stall && share >= HARMFUL_SHARE {
            self.measure(rates, now);
        }
        self.period =
            Period { began: now, began_with_stall: is_stall, total_before: total, stalled: Duration::ZERO };
    }

    fn measure(&mut self, rates: Cost, now: Duration) {
        let known = self.highest.max(rates).max(LOWEST);
        let Some(last) = self.last.filter(|last| now < last.at + MEMORY) else {
            let guess = Cost {
                bytes: known.operations * BYTES_PER_OPERATION,
                operations: known.bytes / BYTES_PER_OPERATION,
            };
            self.highest = known.max(guess);
            self.last = Some(Measurement { at: now, hold: HOLDS.start });
            return;
        };
        // The work has probably reached the limit to which it came closer.
        let is_bytes = rates.bytes / known.bytes > rates.operations / known.operations;
        let mut lowered = self.highest;
        let reached = if is_bytes { &mut lowered.bytes } else { &mut lowered.operations };
        *reached *= 1.0 - DECAY - DECAY_PER_SECOND * self.period.stalled.as_secs_f64();
        let raised = self.highest + (rates - self.highest) * RISE;
        self.highest = lowered.max(rates.min(raised)).max(LOWEST);
        let hold = if now < last.at + SERIES_GAP { last.hold } else { (2 * last.hold).min(HOLDS.end) };
        self.last = Some(Measurement { at: now, hold });
    }

    /// The highest cost per second for all work together. `None` if the disk has shown no limit lately.
    pub(super) fn at(&self, now: Duration) -> Option<Cost> {
        let Measurement { at, hold } = self.last?;
        let holds = now.saturating_sub(at).div_duration_f64(hold);
        (holds < HOLDS_UNTIL_END).then(|| self.highest * (MARGIN + (1.0 - MARGIN) * holds.powi(3)))
    }
}

/// The measured limits, from those that work may use.
pub(super) fn without_margin(limits: Cost) -> Cost {
    limits * MARGIN.recip()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLOUD: Cost = Cost { bytes: 125e6, operations: 3000.0 };

    #[derive(Default)]
    struct Disk {
        limits: Limits,
        total: Cost,
        now: Duration,
        /// The share of the time that the host takes.
        stolen_share: f64,
    }

    impl Disk {
        /// Works at these rates for `count` periods of `ms`. Each ends with a commit that is stalled for `stalled_ms`.
        fn work(&mut self, rates: Cost, count: u32, ms: u64, stalled_ms: u64) {
            for _ in 0..count {
                self.now += Duration::from_millis(ms);
                self.total = self.total + rates * (ms as f64 / 1000.0);
                let stolen = || self.now.mul_f64(self.stolen_share);
                self.limits.note(Duration::from_millis(stalled_ms), self.total, self.now, stolen);
            }
        }

        /// The limits in MB and operations, this many seconds from now.
        fn limits_after(&self, seconds: u64) -> Option<(f64, f64)> {
            let limits = self.limits.at(self.now + Duration::from_secs(seconds))?;
            Some(((limits.bytes / 1e6).round(), limits.operations.round()))
        }
    }

    #[test]
    fn close_stalls_show_the_limits_until_they_end() {
        let mut disk = Disk::default();
        disk.work(CLOUD * 0.96, 3, 100, 20);
        let limits = [0, 10, 20, 30].map(|seconds| disk.limits_after(seconds));
        assert_eq!(limits, [Some((108.0, 2592.0)), Some((120.0, 2880.0)), Some((204.0, 4896.0)), None]);
    }

    #[test]
    fn rare_short_or_very_long_stalls_show_no_limit() {
        for (ms, stalled_ms) in [(4000, 80), (1000, 9), (100, 3), (200, 100)] {
            let mut disk = Disk::default();
            disk.work(CLOUD, 20, ms, stalled_ms);
            assert_eq!(disk.limits_after(0), None, "{stalled_ms} of {ms} ms");
        }
    }

    #[test]
    fn only_stalls_beyond_the_stolen_time_show_limits() {
        for (stalled_ms, has_limits) in [(8, false), (20, true)] {
            let mut disk = Disk { stolen_share: 0.08, ..Disk::default() };
            disk.work(CLOUD, 20, 100, stalled_ms);
            assert_eq!(disk.limits_after(0).is_some(), has_limits, "{stalled_ms} ms");
        }
    }

    #[test]
    fn the_limit_that_was_not_reached_follows_from_the_other() {
        for (rates, expected) in [
            (Cost { bytes: 10e6, ..CLOUD }, (113.0, 2700.0)),
            (Cost { bytes: 140e6, operations: 600.0 }, (126.0, 3024.0)),
        ] {
            let mut disk = Disk::default();
            disk.work(rates, 3, 100, 20);
            assert_eq!(disk.limits_after(0), Some(expected));
        }
    }

    #[test]
    fn limits_last_longer_each_time_the_stalls_return() {
        let mut disk = Disk::default();
        let ends = [30, 30, 30, 30, 30, 30, 700].map(|quiet_seconds| {
            disk.work(CLOUD * 0.5, quiet_seconds, 1000, 0);
            disk.work(CLOUD, 9, 100, 20);
            (0..).find(|seconds| disk.limits_after(*seconds).is_none()).unwrap()
        });
        assert_eq!(ends, [30, 60, 120, 180, 180, 180, 30]);
    }

    #[test]
    fn a_few_stalls_do_not_count_against_the_speed_that_a_disk_has_shown() {
        let mut disk = Disk::default();
        disk.work(CLOUD * 16.0, 6, 1000, 0);
        disk.work(CLOUD, 3, 100, 12);
        assert_eq!(disk.limits_after(0), Some((1800.0, 43_200.0)));
    }

    #[test]
    fn further_stalls_correct_a_wrong_guess() {
        let mut disk = Disk::default();
        disk.work(Cost { bytes: 20e6, operations: 100.0 }, 3, 100, 40);
        assert_eq!(disk.limits_after(0), Some((18.0, 432.0)));
        disk.work(Cost { bytes: 10e6, operations: 300.0 }, 30, 100, 40);
        assert_eq!(disk.limits_after(0), Some((18.0, 270.0)));
    }

    #[test]
    fn endless_stalls_leave_the_limits_of_the_slowest_disk() {
        let mut disk = Disk::default();
        disk.work(CLOUD, 3, 100, 20);
        disk.work(CLOUD * 0.01, 1000, 100, 20);
        assert!(disk.limits_after(0).is_some_and(|(mb, operations)| mb >= 14.0 && operations >= 225.0));
    }
}
