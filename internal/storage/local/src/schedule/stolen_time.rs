//! Tells the stalls of a disk from those of a virtual machine whose host takes its cores away.

use std::{fs, time::Duration};

/// The unit of the times in `/proc/stat`.
const TICK: Duration = Duration::from_millis(10);
/// Earlier stolen time explains at most this much of later stalls. The kernel reports it late, and in whole ticks.
const UNUSED_MAX: Duration = Duration::from_millis(30);

#[derive(Debug, Default)]
pub(super) struct StolenTime {
    total: Duration,
    /// The part that has not explained a stall yet.
    unused: Duration,
}

impl StolenTime {
    /// The part of a stall that the host does not explain. `total` comes from [`since_boot`].
    pub(super) fn subtract_from(&mut self, stalled: Duration, total: Duration) -> Duration {
        let unused = (self.unused + total.saturating_sub(self.total)).min(UNUSED_MAX);
        *self = Self { total, unused: unused.saturating_sub(stalled) };
        stalled.saturating_sub(unused)
    }
}

/// The time that the host has taken from the average core. Zero if the system does not tell.
pub(super) fn since_boot() -> Duration {
    fs::read_to_string("/proc/stat").ok().and_then(|text| parse(&text)).unwrap_or_default()
}

fn parse(stat: &str) -> Option<Duration> {
    let mut lines = stat.lines().take_while(|line| line.starts_with("cpu"));
    let ticks: u64 = lines.next()?.split_whitespace().nth(8)?.parse().ok()?;
    Duration::try_from_secs_f64(TICK.as_secs_f64() * ticks as f64 / lines.count() as f64).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stolen_time_is_that_of_the_average_core() {
        let stat =
            "cpu  1 2 3 4 5 6 7 300 0 0\ncpu0 1 1 1 1 1 1 1 100 0 0\ncpu1 0 1 2 3 4 5 6 200 0 0\nintr 9\n";
        assert_eq!(parse(stat), Some(Duration::from_millis(1500)));
        assert_eq!(["", "cpu  1 2 3 4\ncpu0 1 2 3 4", "cpu  1 2 3 4 5 6 7 8"].map(parse), [None; 3]);
    }

    #[test]
    fn stolen_time_explains_a_stall_once() {
        let mut stolen = StolenTime::default();
        let left = [(20, 5000), (20, 5000), (20, 5000), (20, 5015)].map(|(stalled, total)| {
            stolen.subtract_from(Duration::from_millis(stalled), Duration::from_millis(total)).as_millis()
        });
        assert_eq!(left, [0, 10, 20, 5]);
    }
}
