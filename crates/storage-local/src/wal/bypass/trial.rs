//! Finds out whether short runs should bypass the WAL too.
//!
//! They halve the bytes, but multiply the syncs. That doubles the throughput of a disk with little bandwidth, and
//! lowers that of a fast disk, or of one with slow syncs. So the store tries short runs while the disk limits the WAL,
//! and keeps them as long as they are faster. There is no I/O here.

use std::{mem, time::Duration};

/// The length of one measurement.
const WINDOW: Duration = Duration::from_millis(500);
/// A disk counts as slow if the mean commit takes this long.
const SLOW_COMMIT: Duration = Duration::from_millis(1);
/// With smaller commits, the time goes to the syncs, not to the bytes.
const LARGE_COMMIT_BYTES: usize = 128 << 10;
/// The longest time between two comparisons.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The measurements, and the present choice.
#[derive(Debug, Default)]
pub(super) struct Trial {
    window: Window,
    short_runs: Option<ShortRuns>,
    /// It doubles with each trial that fails.
    pause: Duration,
    next_trial: Duration,
}

#[derive(Debug, Default)]
struct Window {
    start: Duration,
    bytes: usize,
    commits: u32,
    writing: Duration,
}

#[derive(Debug)]
struct ShortRuns {
    since: Duration,
    /// The bytes per second without them.
    rate_before: f64,
    /// Whether the last window was faster. One slow window does not end them.
    was_faster: bool,
}

impl Trial {
    /// Whether short runs bypass the WAL now.
    pub(super) fn allows_short_runs(&self) -> bool {
        self.short_runs.is_some()
    }

    /// Counts a commit of batches with these bytes, whichever way they took.
    pub(super) fn committed(&mut self, bytes: usize, start: Duration, now: Duration) {
        self.window.bytes += bytes;
        self.window.commits += 1;
        self.window.writing += now.saturating_sub(start);
        let elapsed = now.saturating_sub(self.window.start);
        if elapsed < WINDOW {
            return;
        }
        let window = mem::replace(&mut self.window, Window { start: now, ..Window::default() });
        let rate = window.bytes as f64 / elapsed.as_secs_f64();
        let is_limited = window.writing > elapsed * 3 / 4
            && window.writing > SLOW_COMMIT * window.commits
            && window.bytes > LARGE_COMMIT_BYTES * window.commits as usize;
        self.short_runs = match self.short_runs.take() {
            None if is_limited && now >= self.next_trial => {
                Some(ShortRuns { since: now, rate_before: rate, was_faster: false })
            }
            None => None,
            // The disk may have been slow only for a moment, so compare again.
            Some(runs) if now >= runs.since + PAUSE_MAX => None,
            Some(runs) if rate > runs.rate_before * 1.1 => {
                self.pause = Duration::ZERO;
                Some(ShortRuns { was_faster: true, ..runs })
            }
            Some(runs) if runs.was_faster => Some(ShortRuns { was_faster: false, ..runs }),
            Some(_) => {
                self.next_trial = now + self.pause;
                self.pause = (self.pause * 2).clamp(2 * WINDOW, PAUSE_MAX);
                None
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentage of ten minutes with short runs. `bytes` gives a commit's batches from the second and the choice.
    fn percent_short(commit_us: u64, idle_us: u64, bytes: impl Fn(u64, bool) -> usize) -> u64 {
        let (mut trial, mut short) = (Trial::default(), 0);
        let commits = 600_000_000 / (commit_us + idle_us);
        for start in (0..commits).map(|number| Duration::from_micros(number * (commit_us + idle_us))) {
            let is_short = trial.allows_short_runs();
            short += u64::from(is_short);
            trial.committed(
                bytes(start.as_secs(), is_short) << 14,
                start,
                start + Duration::from_micros(commit_us),
            );
        }
        short * 100 / commits
    }

    #[test]
    fn short_runs_stay_only_where_they_are_faster() {
        let doubled = |_, is_short| if is_short { 200 } else { 100 };
        assert_eq!(percent_short(5000, 0, doubled), 99);
        assert_eq!(percent_short(5000, 0, |_, is_short| if is_short { 50 } else { 100 }), 1);
        assert_eq!(percent_short(5000, 0, |_, _| 4), 0, "slow syncs and a light load");
        assert_eq!(percent_short(500, 0, doubled), 0, "a fast disk");
        assert_eq!(percent_short(5000, 5000, doubled), 0, "a disk that keeps up");
    }

    #[test]
    fn a_slow_moment_misleads_for_one_minute() {
        let bytes = |second, is_short| match (second, is_short) {
            (_, true) => 50,
            (0, false) => 10,
            (_, false) => 100,
        };
        assert_eq!(percent_short(5000, 0, bytes), 11);
    }
}
