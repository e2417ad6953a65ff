//! The JSON of the console's findings. Brokers of different versions exchange these types.
//!
//! [`Link`] and [`Level`] may get no new variant while older brokers read them, because those cannot parse it.

use std::collections::BTreeMap;

use ottla_health::{Finding, Severity};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// How many findings of one kind are listed. The report counts the rest.
pub(super) const KIND_ITEMS_MAX: usize = 5;

/// The findings of one broker.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub struct BrokerFindings {
    pub(super) items: Vec<Item>,
    /// By kind.
    pub(super) folds: BTreeMap<String, Fold>,
    pub(super) disk: Value,
    pub(super) backup: Value,
    /// The code and the group of each condition that can explain a lag. The broker that judges the lag needs those of all brokers.
    /// A code without a group stands for the cases that do not fit into the list.
    #[serde(rename = "excuses")]
    pub(super) lag_reasons: Vec<Vec<String>>,
}

/// A finding as the console shows it.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Item {
    pub(super) kind: String,
    pub(super) severity: Level,
    pub(super) title: String,
    #[serde(default)]
    pub(super) detail: String,
    pub(super) command: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) about: Option<Link>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) broker: Option<i32>,
}

/// The console's words for a [`Severity`], with the worst first.
#[derive(Clone, Copy, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Level {
    Error,
    Warning,
    Note,
}

/// The page of the console that a finding links to.
#[derive(Clone, Deserialize, Serialize)]
#[serde(tag = "kind", content = "name", rename_all = "lowercase")]
pub(super) enum Link {
    Group(String),
    Queue(String),
    Topic(String),
    Transaction(String),
}

/// The findings of a kind that a broker has only counted.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct Fold {
    pub(super) more: usize,
    /// The words after the count in the title. Only the broker that joins the reports has such folds.
    #[serde(skip)]
    pub(super) words: Option<&'static str>,
}

impl Item {
    pub(super) fn new(kind: &str, severity: Level, title: &str, detail: &str) -> Self {
        let [kind, title, detail] = [kind, title, detail].map(String::from);
        Self { kind, severity, title, detail, command: None, about: None, broker: None }
    }

    pub(super) fn of(kind: &str, finding: &Finding) -> Self {
        let Finding { severity, what, why, fix, subject, detail, command, folded, .. } = finding;
        let severity = match severity {
            Severity::Problem => Level::Error,
            Severity::Warning => Level::Warning,
            Severity::Note => Level::Note,
        };
        let what = what.trim_end_matches('.');
        let title = if subject.is_empty() { what.into() } else { format!("{what}: {subject}") };
        let detail = match folded {
            0 => format!("Details: {}. {why} {fix}", detail.trim_end_matches('.')),
            _ => format!("The broker's log names the cases. {why}"),
        };
        Self {
            command: command.clone(),
            broker: finding.broker,
            ..Self::new(kind, severity, &title, &detail)
        }
    }
}
