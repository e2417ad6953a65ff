//! Finds out whether short runs should bypass the WAL too.
//!
//! They halve the bytes, but multiply the writes and syncs. That nearly doubles the throughput of a disk with little bandwidth,
//! and halves that of a disk with few operations per second. So while the disk is the limit, the store tries the other way
//! from time to time, and keeps the faster one. There is no I/O here.

use std::{mem, time::Duration};

/// The length of one measurement.
const WINDOW: Duration = Duration::from_millis(500);
/// A disk counts as slow if the mean commit takes this long.
const SLOW_COMMIT: Duration = Duration::from_millis(1);
/// With smaller commits, the time goes to the syncs, not to the bytes.
const LARGE_COMMIT_BYTES: usize = 128 << 10;
/// The time until the next trial, after the way has changed. It grows fourfold with each trial that changes nothing.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Short runs need one more sync and more CPU time. So they must be this many times as fast as the WAL.
const ADVANTAGE_MIN: f64 = 1.1;
/// A trial ends early if it reaches only this share of the other way's rate.
const HOPELESS: f64 = 0.7;

/// The measurements, and the present choice.
#[derive(Debug, Default)]
pub(super) struct Trial {
    window: Window,
    uses_short_runs: bool,
    phase: Phase,
    /// The recent bytes per second of the way in use, and the last ones of the other way.
    rate: f64,
    other_rate: f64,
    pause: Duration,
    next_trial: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    Keeping,
    /// The first window of a trial. It is distorted, because the flusher's work begins or ends later than that of the WAL.
    Settling,
    Comparing,
}

#[derive(Debug, Default)]
struct Window {
    start: Duration,
    bytes: usize,
    commits: u32,
    writing: Duration,
}

impl Trial {
    /// Whether short runs bypass the WAL now.
    pub(super) fn allows_short_runs(&self) -> bool {
        self.uses_short_runs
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
        // A single window can be slow by chance, or because the load has only just begun.
        self.rate =
            if matches!(self.phase, Phase::Keeping) { rate.max(rate.midpoint(self.rate)) } else { rate };
        match self.phase {
            Phase::Keeping => {
                let is_due = match self.uses_short_runs {
                    true => now >= self.next_trial || !self.is_better(),
                    false => now >= self.next_trial && window.waits_for_bandwidth(elapsed),
                };
                if is_due {
                    self.change_way();
                    self.phase = Phase::Settling;
                }
            }
            Phase::Settling if rate > self.other_rate * HOPELESS => self.phase = Phase::Comparing,
            Phase::Settling | Phase::Comparing => {
                if self.is_better() {
                    self.pause = PAUSE_MIN;
                } else {
                    self.pause = (self.pause.max(PAUSE_MIN) * 4).min(PAUSE_MAX);
                    self.change_way();
                }
                (self.phase, self.next_trial) = (Phase::Keeping, now + self.pause);
            }
        }
    }

    /// Whether the way in use is the better one.
    fn is_better(&self) -> bool {
        match self.uses_short_runs {
            true => self.rate > self.other_rate * ADVANTAGE_MIN,
            false => self.rate * ADVANTAGE_MIN >= self.other_rate,
        }
    }

    fn change_way(&mut self) {
        self.uses_short_runs = !self.uses_short_runs;
        mem::swap(&mut self.rate, &mut self.other_rate);
    }
}

impl Window {
    /// Whether the WAL has spent most of the time on large, slow commits.
    fn waits_for_bandwidth(&self, elapsed: Duration) -> bool {
        self.writing > elapsed * 3 / 4
            && self.writing > SLOW_COMMIT * self.commits
            && self.bytes > LARGE_COMMIT_BYTES * self.commits as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds of ten minutes with short runs. `batches` gives those of a commit from the second and the choice.
    fn seconds_short(commit_us: u64, idle_us: u64, batches: impl Fn(u64, bool) -> usize) -> u64 {
        let (mut trial, mut short) = (Trial::default(), 0);
        let commits = 600_000_000 / (commit_us + idle_us);
        for start in (0..commits).map(|number| Duration::from_micros(number * (commit_us + idle_us))) {
            let is_short = trial.allows_short_runs();
            short += u64::from(is_short);
            let end = start + Duration::from_micros(commit_us);
            trial.committed(batches(start.as_secs(), is_short) << 14, start, end);
        }
        short * 600 / commits
    }

    #[test]
    fn short_runs_stay_only_where_they_are_faster() {
        let with = |short, through_wal| move |_, is_short| if is_short { short } else { through_wal };
        assert!(seconds_short(5000, 0, with(200, 100)) >= 590);
        assert!(seconds_short(5000, 0, with(50, 100)) <= 6);
        assert!(seconds_short(5000, 0, with(105, 100)) <= 12, "too little advantage");
        assert_eq!(seconds_short(5000, 0, with(8, 4)), 0, "slow syncs and a light load");
        assert_eq!(seconds_short(500, 0, with(200, 100)), 0, "a fast disk");
        assert_eq!(seconds_short(5000, 5000, with(200, 100)), 0, "a disk that keeps up");
    }

    #[test]
    fn a_slow_moment_misleads_for_three_seconds() {
        let with_first_second = |slow| {
            seconds_short(5000, 0, |second, is_short| match (second, is_short) {
                (_, true) => 50,
                (0, false) => slow,
                (_, false) => 100,
            })
        };
        assert!(with_first_second(10) <= with_first_second(100) + 3);
    }

    #[test]
    fn short_runs_end_soon_after_the_load_has_fallen() {
        let batches = |second, is_short| match (second, is_short) {
            (100.., _) => 2,
            (_, true) => 200,
            (_, false) => 100,
        };
        assert!((95..=105).contains(&seconds_short(5000, 0, batches)));
    }
}
