//! The faults that a broker reports to the sender of alerts. Brokers of different versions exchange this type.

use ottla_health::Finding;
use serde::{Deserialize, Serialize};

/// The faults of one broker, or of several.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Report {
    pub findings: Vec<Finding>,
    /// The cases that cause no alert, but show that a fault goes on: ignored ones, and some notes.
    pub unsent: Vec<Finding>,
    /// The brokers that have answered, each with its [run](Finding::run).
    pub runs: Vec<(Option<i32>, i64)>,
    /// The codes that may have further cases.
    pub unknown_codes: Vec<String>,
    /// The brokers that have not answered.
    #[serde(skip)]
    pub silent_brokers: Vec<i32>,
}

impl Report {
    /// Adds the report of another broker.
    pub(crate) fn add(&mut self, broker: i32, part: Self) {
        self.findings.extend(part.findings);
        self.unsent.extend(part.unsent);
        self.runs.push((Some(broker), part.runs.first().map_or(0, |it| it.1)));
        self.unknown_codes.extend(part.unknown_codes);
    }

    /// Whether a broker has more cases of this code than it can identify.
    pub(crate) fn overflows(&self, code: &str) -> bool {
        self.findings.iter().any(|it| it.code == code && it.unidentified() > 0)
    }

    /// Whether the report would have the finding if its case were still open.
    pub(crate) fn covers(&self, finding: &Finding) -> bool {
        !self.unknown_codes.contains(&finding.code)
            && finding.broker.is_none_or(|it| !self.silent_brokers.contains(&it))
    }
}
