//! Requirements, and whether Ottla's medians meet them.

use ottla_bench_harness::broker::Kind;

use super::{
    Results,
    lines::Line,
    numbers::{digits, with_unit},
};

/// A requirement or an aim for Ottla's figure.
#[derive(Debug, Clone, Copy)]
pub enum Required {
    /// At least Kafka's figure multiplied by this factor.
    AtLeast(f64),
    /// At most Kafka's figure multiplied by this factor.
    AtMost(f64),
    /// At least Kafka's steady rate of requests multiplied by this factor.
    OfSteadyRate(f64),
    /// No worse than the figure of Kafka with flush.
    LikeFlush,
    /// At most the duration of a durable 4 KiB write plus this many milliseconds.
    Durable(f64),
    /// No worse than the floor's figure multiplied by this factor.
    OfFloor(f64),
    /// At least this figure of the baseline multiplied by this factor.
    OfBaseline(f64, &'static str),
    /// At least this value.
    Minimum(f64),
    /// At most this value, in the unit of the line.
    Limit(f64),
    /// At most the memory budget plus this many MiB.
    Budget(f64),
}

/// The result of a comparison with a requirement.
pub struct Verdict {
    /// The requirement in words.
    pub words: String,
    /// `None` if a figure is missing.
    pub met: Option<bool>,
}

impl Verdict {
    /// The words, and whether they are met.
    pub fn text(&self) -> String {
        match self.met {
            Some(true) => format!("{}: yes", self.words),
            Some(false) => format!("{}: **no**", self.words),
            None => self.words.clone(),
        }
    }
}

impl Required {
    /// Judges a line of a row. A failed run meets no requirement.
    pub fn judge(self, results: &Results, row: &str, line: &Line) -> Verdict {
        let kafka = |times: f64, figure| results.median(row, Kind::Kafka, figure).map(|kafka| times * kafka);
        let durable = |plus| results.median(row, Kind::Ottla, "durable_4k_p50_ms").map(|write| write + plus);
        let in_ms = |limit: Option<f64>| limit.map(|ms| format!(" = {} ms", digits(ms))).unwrap_or_default();
        let is_rate = line.figure.ends_with("_per_s");
        let no_worse = if is_rate { '≥' } else { '≤' };
        let (words, at_least, limit) = match self {
            Required::AtLeast(times) => (format!("≥ {times}x"), true, kafka(times, &line.figure)),
            Required::AtMost(times) => (format!("≤ {times}x"), false, kafka(times, &line.figure)),
            Required::OfSteadyRate(times) => {
                (format!("≥ {times}x Kafka's steady rate"), true, kafka(times, "requests_per_s"))
            }
            Required::LikeFlush => {
                let limit = results.median(row, Kind::KafkaFlush, &line.figure);
                (format!("{no_worse} Kafka with flush"), is_rate, limit)
            }
            Required::Durable(plus) => {
                (format!("≤ durable write + {plus} ms{}", in_ms(durable(plus))), false, durable(plus))
            }
            Required::Minimum(least) => (format!("≥ {least}"), true, Some(least)),
            Required::OfFloor(times) => {
                let limit = results.median(row, Kind::Floor, &line.figure).map(|floor| times * floor);
                (format!("{no_worse} {times}x the floor"), is_rate, limit)
            }
            Required::OfBaseline(times, figure) => {
                let limit = results.median(row, Kind::Baseline, figure).map(|baseline| times * baseline);
                (format!("≥ {times}x the baseline"), true, limit)
            }
            Required::Limit(limit) => (format!("≤ {}", with_unit(limit, line.unit)), false, Some(limit)),
            Required::Budget(plus) => {
                let limit = results.budget_mib + plus;
                (format!("≤ {} MiB", digits(limit)), false, Some(limit))
            }
        };
        let compared = results.median(row, Kind::Ottla, &line.figure).zip(limit);
        let met = compared.map(|(ottla, limit)| if at_least { ottla >= limit } else { ottla <= limit });
        Verdict { words, met: if results.failed(row, Kind::Ottla) { Some(false) } else { met } }
    }
}
