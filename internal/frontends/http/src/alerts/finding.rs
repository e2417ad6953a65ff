//! The faults that a broker reports to the sender of alerts. Brokers of different versions exchange these types.

use ottla_storage::conditions::{Cause, Severity};
use serde::{Deserialize, Serialize};

/// One case of a condition.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Finding {
    pub(crate) code: String,
    /// Otherwise it is a warning.
    pub(crate) is_problem: bool,
    /// Whether its condition ends by itself after some time.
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
}

impl Finding {
    /// A finding with the texts of a cause, and without a case.
    pub(crate) fn of(cause: &Cause) -> Self {
        Self {
            code: cause.code.into(),
            is_problem: cause.severity == Severity::Problem,
            expires: cause.ends_after.is_some(),
            what: cause.what.into(),
            why: cause.why.into(),
            fix: cause.fix.into(),
            ..Self::default()
        }
    }
}

/// The faults of one broker, or of several.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) findings: Vec<Finding>,
    /// The codes that may have further cases.
    pub(crate) unknown_codes: Vec<String>,
    /// The brokers that have not answered.
    #[serde(skip)]
    pub(crate) silent_brokers: Vec<i32>,
}

impl Report {
    /// Whether the absence of a finding shows that it has ended.
    pub(crate) fn covers(&self, finding: &Finding) -> bool {
        !self.unknown_codes.contains(&finding.code)
            && finding.broker.is_none_or(|it| !self.silent_brokers.contains(&it))
    }
}
