//! A history as a report has it, and the sum of the histories of several brokers.
//!
//! The newest steps of all brokers count as simultaneous, so their clocks need not agree.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The series that show the greatest value in a step.
pub(crate) const LEVELS: [&str; 5] = ["lag", "connections", "resident", "memory_used", "stored_bytes"];
/// The series of the time for a produce request.
pub(crate) const QUANTILES: [(&str, f64); 2] = [("produce_p50_ms", 0.5), ("produce_p99_ms", 0.99)];
/// About the most points of a series that all brokers send together. A larger cluster gets longer steps.
const POINTS_MAX: usize = 7200;

#[derive(Deserialize, Serialize)]
pub struct Plots {
    pub(crate) step_ms: i64,
    /// The end of each step.
    pub(crate) time: Vec<i64>,
    pub(crate) series: BTreeMap<String, Vec<Option<f64>>>,
    /// Only for a topic or a group: whether values were lost. If not, `None` in a series means that there was nothing to measure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) incomplete: Option<bool>,
    /// Whether the current lag leaves something out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lag_incomplete: bool,
    /// When a broker last left the cluster, with its history.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker_left: Option<i64>,
}

/// A value as a report has it. NaN means unknown.
pub(crate) fn rounded(value: f64) -> Option<f64> {
    (!value.is_nan()).then(|| (value * 1e3).round() / 1e3)
}

impl Plots {
    /// Joins steps, if this many brokers would send too much for a range of this length.
    pub fn coarsen(&mut self, brokers: usize, range_ms: i64) {
        let stride = brokers
            .saturating_mul((range_ms / self.step_ms) as usize)
            .div_ceil(POINTS_MAX)
            .clamp(1, POINTS_MAX);
        self.step_ms *= stride as i64;
        self.time = self.time.rchunks(stride).rev().filter_map(|it| it.last().copied()).collect();
        for (name, values) in &mut self.series {
            let is_peak = is_quantile(name) || LEVELS.contains(&&**name);
            let join = |steps: &[Option<f64>]| {
                let known = steps.iter().flatten().copied();
                if is_peak {
                    known.reduce(f64::max)
                } else {
                    rounded(known.clone().sum::<f64>() / known.count() as f64)
                }
            };
            *values = values.rchunks(stride).rev().map(join).collect();
        }
    }

    /// Adds the histories of other brokers. Without `is_whole`, one is missing, and so no sum is known.
    pub fn sum(&self, others: &[&Self], is_whole: bool) -> Self {
        let all = || others.iter().copied().chain([self]);
        let time = all().max_by_key(|it| it.time.len()).unwrap_or(self).time.clone();
        let value = |name: &str, back: usize| {
            let mut sum = None;
            for plots in all() {
                match plots.series.get(name)?.iter().nth_back(back) {
                    // Quantiles do not add up, so the slowest broker counts.
                    Some(Some(value)) if is_quantile(name) => sum = Some(value.max(sum.unwrap_or(0.0))),
                    Some(Some(value)) => sum = Some(value + sum.unwrap_or(0.0)),
                    Some(None) if !is_quantile(name) && plots.incomplete != Some(false) => return None,
                    _ => {}
                }
            }
            sum.filter(|_| is_whole).and_then(rounded)
        };
        let series =
            |name: &String| (name.clone(), (0..time.len()).rev().map(|back| value(name, back)).collect());
        Self {
            step_ms: self.step_ms,
            series: self.series.keys().map(series).collect(),
            incomplete: all().filter_map(|it| it.incomplete).max(),
            lag_incomplete: all().any(|it| it.lag_incomplete),
            broker_left: all()
                .filter_map(|it| it.broker_left)
                .max()
                .filter(|left| time.first().is_some_and(|first| first < left)),
            time,
        }
    }
}

fn is_quantile(name: &str) -> bool {
    QUANTILES.iter().any(|(quantile, _)| *quantile == name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn plots(values: &[f64]) -> Plots {
        let series = |name: &str| (name.into(), values.iter().copied().map(rounded).collect());
        let time = (1..=values.len() as i64).collect();
        let series = ["bytes_in", "lag", "produce_p99_ms"].map(series);
        Plots {
            step_ms: 1000,
            time,
            series: series.into(),
            incomplete: None,
            lag_incomplete: false,
            broker_left: None,
        }
    }

    #[test]
    fn a_younger_broker_adds_to_the_newest_steps() {
        let young = plots(&[f64::NAN, 10.0]);
        let old = plots(&[1.0, 2.0, 3.0]);
        let sum = json!(young.sum(&[&old], true));
        assert_eq!((&sum["time"], &sum["series"]["lag"]), (&json!([1, 2, 3]), &json!([1.0, null, 13.0])));
        assert_eq!(sum["series"]["produce_p99_ms"], json!([1.0, 2.0, 10.0]));
        assert_eq!(young.sum(&[&old], false).series["bytes_in"], [None; 3]);
    }

    #[test]
    fn a_hundred_brokers_send_longer_steps() {
        let mut plots = plots(&Vec::from_iter((1..=600).map(f64::from)));
        plots.coarsen(100, 600_000);
        assert_eq!((plots.step_ms, plots.time.len(), plots.time[66]), (9000, 67, 600));
        assert_eq!([plots.series["bytes_in"][66], plots.series["lag"][66]], [Some(596.0), Some(600.0)]);
    }
}
