//! The faults that a broker reports to the sender of alerts. Brokers of different versions exchange these types.

use ottla_storage::conditions::{Cause, Fingerprint, Severity};
use serde::{Deserialize, Serialize};

/// A fault that has grown by this factor is reported again.
const WORSE_FACTOR: u64 = 10;

/// One case of a condition.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Finding {
    pub(crate) code: String,
    /// Otherwise it is a warning.
    pub(crate) is_problem: bool,
    /// Whether its end does not show that the fault is gone, as when its condition ends by itself after some time.
    pub(crate) expires: bool,
    pub(crate) what: String,
    pub(crate) why: String,
    pub(crate) fix: String,
    pub(crate) subject: String,
    pub(crate) detail: String,
    pub(crate) command: Option<String>,
    /// `None` outside a cluster.
    pub(crate) broker: Option<i32>,
    /// If this is above 0, the finding stands for so many cases that have no finding of their own.
    pub(crate) folded: usize,
    /// Those cases with their sizes, as far as the broker knows them. A broker of version 0.6 reports none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) fingerprints: Vec<(Fingerprint, u64)>,
    /// 0 if the fault has no size.
    pub(crate) size: u64,
    /// Changes when its broker restarts.
    pub(crate) run: i64,
}

impl Finding {
    /// A finding with the texts of a cause, and without a case.
    pub(crate) fn of(cause: &Cause) -> Self {
        Self {
            code: cause.code.into(),
            is_problem: cause.severity == Severity::Problem,
            // The broker comes to accept a clock that has jumped, even if it is wrong.
            expires: cause.ends_after.is_some() || matches!(cause.code, "clock-ahead" | "clock-behind"),
            what: cause.what.into(),
            why: cause.why.into(),
            fix: cause.fix.into(),
            ..Self::default()
        }
    }

    /// Keeps only what identifies the case.
    pub(crate) fn without_texts(self) -> Self {
        let Self { code, subject, fingerprints, broker, run, .. } = self;
        Self { code, subject, fingerprints, broker, run, ..Self::default() }
    }

    /// How many of its folded cases have no fingerprint.
    pub(crate) fn unidentified(&self) -> usize {
        self.folded.saturating_sub(self.fingerprints.len())
    }

    /// Whether the operator, who has heard `told`, should hear of this state too.
    pub(crate) fn is_worse_than(&self, told: &Self) -> bool {
        (self.code == told.code && has_grown(self.size, told.size)) || (self.is_problem && !told.is_problem)
    }
}

/// Whether a fault has become so much larger that the operator should hear of it again.
pub(super) fn has_grown(size: u64, told_size: u64) -> bool {
    told_size > 0 && size / WORSE_FACTOR >= told_size
}

/// The faults of one broker, or of several.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) findings: Vec<Finding>,
    /// The cases that cause no alert, but show that a fault goes on: ignored ones, and some notes.
    pub(crate) unsent: Vec<Finding>,
    /// The brokers that have answered, each with its [run](Finding::run).
    pub(crate) runs: Vec<(Option<i32>, i64)>,
    /// The codes that may have further cases.
    pub(crate) unknown_codes: Vec<String>,
    /// The brokers that have not answered.
    #[serde(skip)]
    pub(crate) silent_brokers: Vec<i32>,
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
