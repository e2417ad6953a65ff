//! A case of a fault with its advice, as doctor, the console and the alerts report it.
//!
//! Alerts store this type as JSON, and brokers of different versions exchange it. So add optional fields, but change none.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::cause::{Cause, Severity};

/// One case of a fault. Its texts are owned, because another broker may have supplied them.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Finding {
    pub code: String,
    /// The JSON has no value for a note, because a note causes no alert.
    #[serde(
        rename = "is_problem",
        serialize_with = "write_is_problem",
        deserialize_with = "read_is_problem"
    )]
    pub severity: Severity,
    /// Whether its end does not show that the fault is gone, as when its condition ends by itself after some time.
    pub expires: bool,
    pub what: String,
    pub why: String,
    pub fix: String,
    pub subject: String,
    pub detail: String,
    pub command: Option<String>,
    /// `None` outside a cluster.
    pub broker: Option<i32>,
    /// If this is above 0, the finding stands for so many cases that have no finding of their own.
    pub folded: usize,
    /// The checksums of their subjects with their sizes, as far as the broker knows them. A broker of version 0.6 reports none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fingerprints: Vec<(u32, u64)>,
    /// 0 if the fault has no size.
    pub size: u64,
    /// Changes when its broker restarts.
    pub run: i64,
}

impl Finding {
    /// A finding with the texts of a cause, and without a case.
    pub fn of(cause: &Cause) -> Self {
        Self {
            code: cause.code.into(),
            severity: cause.severity,
            expires: cause.ends_after.is_some() || cause.may_end_unfixed,
            what: cause.what.into(),
            why: cause.why.into(),
            fix: cause.fix.into(),
            ..Self::default()
        }
    }

    /// Keeps only what identifies the case.
    #[must_use]
    pub fn without_texts(self) -> Self {
        let Self { code, subject, fingerprints, broker, run, .. } = self;
        Self { code, subject, fingerprints, broker, run, ..Self::default() }
    }

    /// How many of its folded cases have no fingerprint.
    pub fn unidentified(&self) -> usize {
        self.folded.saturating_sub(self.fingerprints.len())
    }
}

fn write_is_problem<S: Serializer>(severity: &Severity, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bool(*severity == Severity::Problem)
}

fn read_is_problem<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Severity, D::Error> {
    Ok(if bool::deserialize(deserializer)? { Severity::Problem } else { Severity::Warning })
}
