//! The last ten minutes in seconds, and the last day in minutes. Together they take less than 400 KiB.
//!
//! Steps follow the monotonic clock, and get their dates in the report. So setting the clock tears no gap.

use std::collections::VecDeque;

use ottla_storage::{Clock, Histogram};

use super::{
    gauges::{self, Gauges},
    plots::{LEVELS, Plots, QUANTILES, rounded},
    process,
    rates::Traffic,
    tracks::Span,
};
use crate::lag::LagSnapshot;

/// The series that show the growth of a counter per second.
const RATES: [&str; 9] = [
    "bytes_in",
    "bytes_out",
    "records_in",
    "requests",
    "errors",
    "refused_connections",
    "failed_logins",
    "forgotten_producers",
    "long_memory_waits",
];
/// The index of `stored_bytes` in a point.
const STORED: usize = RATES.len() + LEVELS.len() - 1;
/// The growth of the topics is unknown until it has been measured for this many seconds. One burst would dominate a shorter time.
const GROWTH_SECONDS_MIN: u64 = 3600;

/// The values of these series, in this order. NaN means unknown.
type Point = [f64; RATES.len() + LEVELS.len() + QUANTILES.len()];

/// The counters and levels at one moment.
#[derive(Clone, Default)]
pub(crate) struct Sample {
    counters: [u64; RATES.len()],
    levels: [Option<u64>; LEVELS.len()],
    produce: Histogram,
}

impl Sample {
    pub(crate) fn of(
        gauges: &Gauges<'_>,
        [bytes_in, bytes_out, records_in]: Traffic,
        lag: Option<&LagSnapshot>,
        stored_bytes: u64,
    ) -> Self {
        let mut apis = gauges.counters.requests();
        Self {
            counters: [
                bytes_in,
                bytes_out,
                records_in,
                apis.0.values().map(|api| api.requests).sum(),
                apis.0.values().flat_map(|api| api.errors.values()).sum(),
                gauges.counters.refused_connections.get(),
                gauges.counters.failed_logins.get(),
                gauges.storage.forgotten_producers,
                gauges.counters.long_memory_waits.get() + gauges.storage.long_memory_waits,
            ],
            levels: [
                lag.map(|lag| lag.pairs().fold(0, |sum: u64, (.., lag)| sum.saturating_add_signed(lag))),
                Some(gauges.connections.len() as u64),
                process::resident().map(|resident| resident.total as u64),
                Some(gauges::of_budget(gauges) as u64),
                Some(stored_bytes),
            ],
            produce: apis.of("Produce").times.clone(),
        }
    }
}

/// Both ranges.
#[derive(Default)]
pub(crate) struct History {
    seconds: Steps,
    minutes: Steps,
    /// While the sampler sleeps, its last sample stays true.
    idle: Option<Sample>,
}

impl History {
    /// Adds the sample of a second.
    pub(crate) fn record(&mut self, second: u64, sample: Sample, is_idle: bool) {
        self.seconds.record(second, &sample, 1, 600);
        self.minutes.record(second, &sample, 60, 24 * 60);
        self.idle = is_idle.then_some(sample);
    }

    /// Fills the time for which the sampler has slept.
    pub(crate) fn wake(&mut self, second: u64) {
        if let Some(sample) = self.idle.take() {
            self.record(second, sample, false);
        }
    }

    /// By how many bytes the topics have grown, and in how many seconds: since the start, or in the last day.
    pub(crate) fn growth(&self) -> Option<(f64, u64)> {
        let seconds = &self.seconds;
        let minutes = &self.minutes;
        let (oldest, age) = if seconds.points.len() as u64 == seconds.end {
            (seconds.points.front()?, seconds.end - 1)
        } else {
            (minutes.points.front()?, seconds.end - 60 * (minutes.end + 1 - minutes.points.len() as u64))
        };
        let grown = seconds.points.back()?[STORED] - oldest[STORED];
        (age >= GROWTH_SECONDS_MIN).then_some((grown, age))
    }

    pub(crate) fn bytes(&self) -> usize {
        (self.seconds.points.capacity() + self.minutes.points.capacity()) * size_of::<Point>()
    }

    pub(crate) fn report(&mut self, span: Span, clock: &dyn Clock) -> Plots {
        self.wake(clock.monotonic().as_secs());
        let (steps, step_ms) = match span {
            Span::Short => (&self.seconds, 1000),
            Span::Long => (&self.minutes, 60_000),
        };
        let end = date_of_start(clock) + steps.end as i64 * step_ms;
        let time = Vec::from_iter((0..steps.points.len() as i64).rev().map(|back| end - back * step_ms));
        let values = |at: usize| Vec::from_iter(steps.points.iter().map(|point| rounded(point[at])));
        let names = RATES.into_iter().chain(LEVELS).chain(QUANTILES.map(|(name, _)| name));
        let series = names.enumerate().map(|(at, name)| (name.into(), values(at))).collect();
        Plots { step_ms, time, series, incomplete: None, lag_incomplete: false, broker_left: None }
    }
}

/// The date at which the monotonic clock was zero, in milliseconds.
pub(crate) fn date_of_start(clock: &dyn Clock) -> i64 {
    clock.wall().0 - clock.monotonic().as_millis() as i64
}

/// Points at equal distances.
#[derive(Default)]
struct Steps {
    points: VecDeque<Point>,
    /// The number of the last step.
    end: u64,
    /// The sample that ended it.
    last: Sample,
    /// The greatest levels since then.
    peaks: [Option<u64>; LEVELS.len()],
}

impl Steps {
    fn record(&mut self, second: u64, sample: &Sample, step_seconds: u64, kept: usize) {
        self.peaks = std::array::from_fn(|at| self.peaks[at].max(sample.levels[at]));
        let steps = (second / step_seconds).saturating_sub(self.end);
        if steps == 0 {
            return;
        }
        let seconds = (steps * step_seconds) as f64;
        let produce = sample.produce.since(&self.last.produce);
        let rates = sample
            .counters
            .into_iter()
            .zip(self.last.counters)
            .map(|(now, before)| Some((now - before) as f64 / seconds));
        let levels = std::mem::take(&mut self.peaks).map(|peak| peak.map(|peak| peak as f64));
        let mut values =
            rates.chain(levels).chain(QUANTILES.map(|(_, fraction)| produce.quantile_ms(fraction)));
        let point = std::array::from_fn(|_| values.next().flatten().unwrap_or(f64::NAN));
        for _ in (0..steps).take(kept) {
            if self.points.len() == kept {
                self.points.pop_front();
            }
            self.points.push_back(point);
        }
        self.end += steps;
        self.last = sample.clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(count: u64, level: u64) -> Sample {
        Sample { counters: [count; RATES.len()], levels: [Some(level); LEVELS.len()], ..Sample::default() }
    }

    #[test]
    fn minutes_have_averages_and_peaks_and_sleep_is_filled() {
        let mut history = History::default();
        history.record(1, sample(120, 9), false);
        history.record(2, sample(120, 1), true);
        history.wake(70);
        history.record(71, sample(125, 1), true);
        let seconds = &history.seconds.points;
        assert_eq!((seconds.len(), seconds[0][0], seconds[69][0], seconds[70][0]), (71, 120.0, 0.0, 5.0));
        let minute = history.minutes.points[0];
        assert_eq!((minute[0], minute[RATES.len()]), (2.0, 9.0));

        history.wake(40 * 24 * 3600);
        let seconds = &history.seconds.points;
        let minutes = &history.minutes.points;
        assert_eq!((seconds.len(), minutes.len()), (600, 1440));
        assert!(history.bytes() < 400 << 10);
    }

    #[test]
    fn growth_is_measured_over_a_day_at_most() {
        let mut history = History::default();
        let mut seen = Vec::new();
        for second in 1..=100_000 {
            history.record(second, sample(0, 5000 + 3 * second), false);
            if [601, 3659, 3660, 100_000].contains(&second) {
                seen.push(history.growth());
            }
        }
        assert_eq!(seen, [None, None, Some((10_800.0, 3600)), Some((259_140.0, 86_380))]);
    }
}
