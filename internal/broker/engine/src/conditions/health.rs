//! The table of conditions as one user may see it. Its JSON is a part of the protocol between the command line and the broker.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use ottla_health::CaseSize;
use ottla_security::ResourceKind;
use ottla_storage::conditions::{Case, Cause, CommandKind, Condition, Fingerprint, Named, OpenCase};
use ottla_text::amounts::{counted, time_span};
use serde::{Serialize, Serializer};
use serde_json::json;

use super::ConditionChecks;
use crate::diagnostics::suggested_commands;

/// Everything that a broker knows about its own faults.
#[derive(Debug, Serialize)]
pub struct Health {
    pub conditions: Vec<ShownCondition>,
    /// The measurements that have failed, each with its codes and the reason.
    pub unknown: Vec<String>,
    /// Only for a single broker with a bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<ShownBackup>,
}

/// The age of the copy in the bucket. [`BackupStatus`](ottla_storage::BackupStatus) explains the fields.
#[derive(Debug, Serialize)]
pub struct ShownBackup {
    lag_ms: Option<u64>,
    copied_at_ms: Option<i64>,
    checked_at_ms: Option<i64>,
    /// By the broker's clock, from which that of doctor may differ.
    check_age_ms: Option<u64>,
    download_bytes: u64,
}

/// A cause that was raised or measured since the start.
#[derive(Debug, Serialize)]
pub struct ShownCondition {
    #[serde(serialize_with = "serialize_cause")]
    pub cause: &'static Cause,
    /// The largest comes first. Empty if the fault is absent. The cases that the user may not see share the last one.
    pub cases: Vec<ShownCase>,
    /// How many further cases did not fit into the table, at least.
    pub left_out: usize,
    /// See [`Condition::fingerprints`].
    #[serde(skip)]
    pub fingerprints: Vec<(Fingerprint, u64)>,
    /// Whether its last measurement has failed.
    #[serde(skip)]
    pub is_unknown: bool,
}

/// One occurrence of a fault.
#[derive(Debug, Serialize)]
pub struct ShownCase {
    /// Empty for the whole broker.
    pub subject: String,
    /// It ends with the age of the case, from a minute on.
    pub detail: String,
    pub command: Option<CommandLine>,
    #[serde(skip)]
    pub labels: Vec<(&'static str, String)>,
    #[serde(skip)]
    names: Vec<Named>,
    #[serde(skip)]
    size: u64,
}

/// The topics, groups and transactional ids that a case concerns. The case that stands for the hidden ones has none.
pub fn names_of(case: &ShownCase) -> &[Named] {
    &case.names
}

/// The [size](CaseSize) of a case. That of the case that stands for the hidden ones is their number.
pub fn size_of_case(case: &ShownCase) -> u64 {
    case.size
}

/// A command for a POSIX shell. Only its reader knows the flags that lead to the broker.
#[derive(Debug, Serialize)]
pub struct CommandLine {
    words: String,
    /// Whether those flags follow the words.
    connects: bool,
    /// The quoted last argument after a blank, or nothing.
    end: String,
}

impl ConditionChecks {
    /// The conditions of this broker. Call [`measure`](Self::measure) first, or some are up to a minute old. `sees` tells whether
    /// the user may learn a name.
    pub fn health(&self, sees: &dyn Fn(ResourceKind, &str) -> bool) -> Health {
        let dir = self.disk_use().and_then(|it| suggested_commands::command("", it.dir.path.to_str()?));
        let dir = dir.as_deref().unwrap_or(" DIR");
        let now = self.env.clock.monotonic();
        let mut conditions = Vec::new();
        let mut failures = BTreeMap::<String, Vec<&str>>::new();
        for Condition { cause, cases: all, left_out, fingerprints, unknown } in self.env.conditions.all() {
            let mut cases = Vec::new();
            let mut hidden = Vec::new();
            for open in all {
                if open.case.names.iter().all(|name| is_visible(name, sees)) {
                    let command = CommandLine::of(cause, &open.case, dir);
                    let age = age(cause, &open, now);
                    let size = open.case.size();
                    let Case { subject, detail, labels, names, .. } = open.case;
                    cases.push(ShownCase { subject, detail: detail + &age, command, labels, names, size });
                } else {
                    hidden.push(open.case);
                }
            }
            cases.sort_by_key(|it| Reverse(it.size));
            cases.extend(folded(cause, &hidden, dir));
            conditions.push(ShownCondition {
                cause,
                cases,
                left_out,
                fingerprints,
                is_unknown: unknown.is_some(),
            });
            if let Some(why) = unknown {
                failures.entry(why).or_default().push(cause.code);
            }
        }
        let unknown = failures.iter().map(|(why, codes)| format!("{}: {why}", codes.join(", "))).collect();
        let backup = self.env.backup().map(|it| ShownBackup {
            lag_ms: it.lag.map(|lag| lag.as_millis() as u64),
            copied_at_ms: it.copied_at.map(|time| time.0),
            checked_at_ms: it.checked_at.map(|time| time.0),
            check_age_ms: it
                .checked_at
                .map(|time| self.env.clock.wall().0.saturating_sub(time.0).max(0) as u64),
            download_bytes: it.download_bytes,
        });
        Health { conditions, unknown, backup }
    }
}

impl CommandLine {
    /// The whole line. It has `flags` if it connects to the broker.
    pub fn with_flags(&self, flags: &str) -> String {
        let Self { words, connects, end } = self;
        if *connects { format!("{words} {flags}{end}") } else { format!("{words}{end}") }
    }

    /// `None` also if the argument is not safe to paste into a terminal.
    fn of(cause: &Cause, case: &Case, dir: &str) -> Option<Self> {
        let command = case.command.as_ref().or(cause.command.as_ref())?;
        let end = match &case.argument {
            _ if command.kind == CommandKind::OnDataDir => dir.into(),
            Some(argument) => suggested_commands::command("", argument)?,
            None => String::new(),
        };
        Some(Self { words: command.words.to_string(), connects: command.kind == CommandKind::Client, end })
    }
}

fn is_visible(name: &Named, sees: &dyn Fn(ResourceKind, &str) -> bool) -> bool {
    match name {
        Named::Topic(name) => sees(ResourceKind::Topic, name),
        Named::Group(name) => sees(ResourceKind::Group, name),
        Named::TransactionalId(name) => sees(ResourceKind::TransactionalId, name),
    }
}

/// One case that stands for all hidden ones, and has none of their texts.
fn folded(cause: &Cause, hidden: &[Case], dir: &str) -> Option<ShownCase> {
    let mut unnamed = Case::of_broker(&"");
    unnamed.argument = hidden.first()?.argument.as_ref().map(|_| "NAME".into());
    Some(ShownCase {
        subject: counted(hidden.len(), "hidden case"),
        detail: "this user may not describe the topic, group or transactional id".into(),
        command: CommandLine::of(cause, &unnamed, dir),
        labels: Vec::new(),
        names: Vec::new(),
        size: hidden.len() as u64,
    })
}

fn age(cause: &Cause, open: &OpenCase, now: Duration) -> String {
    let [first, last] = [open.began, open.last_raised].map(|at| {
        // With whole minutes, the text does not change every second.
        let minutes = now.saturating_sub(at).as_secs() / 60;
        (minutes > 0).then(|| format!("{} ago", time_span(minutes as i64 * 60_000)))
    });
    // Only a case that ends by time may already be over.
    match (first, cause.ends_after.and(last)) {
        (Some(first), Some(last)) if first != last => format!(" (first seen {first}, last {last})"),
        (Some(first), Some(_)) => format!(" (seen {first})"),
        (Some(first), None) => format!(" (first seen {first})"),
        (None, _) => String::new(),
    }
}

fn serialize_cause<S: Serializer>(cause: &Cause, serializer: S) -> Result<S::Ok, S::Error> {
    let Cause { code, severity, what, why, fix, .. } = cause;
    json!({ "code": code, "severity": severity.name(), "what": what, "why": why, "fix": fix })
        .serialize(serializer)
}
