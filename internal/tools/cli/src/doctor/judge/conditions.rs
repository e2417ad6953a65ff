//! Sorts the conditions that Ottla's brokers report into the checks.

use std::time::Duration;

use ottla_health::{
    DoctorCheck,
    catalogue::{self, BUCKET_NOT_SCRUBBED, TRANSACTION_LONG},
    transaction::AGE_MAX,
};
use ottla_text::amounts::time_span;

use super::Commands;
use crate::doctor::{
    Flags,
    facts::{
        Cluster,
        conditions::{Backup, Case, CommandLine, Condition},
        text,
    },
    report::{Check, Fault, Status, counted},
};

/// The check for the conditions that belong to no other, and for those that are unknown.
const OTHERS: &str = "conditions";
const BACKUP: &str = DoctorCheck::Backup.name();
/// The broker checks its backup once a day.
const BACKUP_CHECK_AGE_MAX: Duration = Duration::from_hours(48);
const BACKUP_CHECK_OLD: Fault = Fault {
    code: "backup-check-old",
    severity: Status::Warning,
    what: "The daily check of the backup has not succeeded for more than two days.",
    why: "A restore may not find the newest restore point, or may lack some of its objects.",
    fix: "Look for the reason in the broker's log, and check the backup yourself:",
};

/// Adds the conditions to the checks, and the checks that they need.
pub fn add(checks: &mut Vec<Check>, cluster: &Cluster, flags: &Flags, ottla: Commands<'_>) {
    let mut replaced = Vec::from_iter(catalogue::all().filter(|it| it.judged_by_doctor).map(|it| it.code));
    replaced.retain(|code| checks.iter().chain(&flags.storage_checks).any(|it| it.has_found(code)));
    replaced.extend((flags.max_transaction_age > Some(AGE_MAX)).then_some(TRANSACTION_LONG.code));
    for (id, answer) in &cluster.conditions.known {
        checks.extend(answer.backup.as_ref().map(|it| backup(it, *id)));
        for it in answer.conditions.iter().filter(|it| !it.cases.is_empty() || it.left_out > 0) {
            if it.cause.code == BUCKET_NOT_SCRUBBED.code {
                // The broker does not know yet whether objects are missing.
                let gaps = it.cases.iter().map(|case| format!("at broker {id}, {}", case.detail));
                named(checks, "bucket", cluster).skip(&Vec::from_iter(gaps));
            } else if !replaced.contains(&&*it.cause.code) {
                let check = catalogue::find(&it.cause.code).and_then(|it| it.doctor_check);
                let check = named(checks, check.map_or(OTHERS, DoctorCheck::name), cluster);
                add_cases(check, it, *id, cluster.description.brokers.len() > 1, ottla);
            }
        }
    }
    note_encryption(checks, cluster, flags);
    if !cluster.conditions.gaps.is_empty() {
        named(checks, OTHERS, cluster).skip(&cluster.conditions.gaps);
    }
}

/// A broker runs only if its key fits the bucket. So the settings of any broker tell whether the bucket is encrypted.
fn note_encryption(checks: &mut Vec<Check>, cluster: &Cluster, flags: &Flags) {
    let Some((_, settings)) = cluster.settings.known.first() else { return };
    let name = match (text(settings, "bucket.url"), text(settings, "cluster.bucket")) {
        (Some(_), _) if checks.iter().any(|it| it.name() == BACKUP) => BACKUP,
        (_, Some(_)) if flags.bucket.is_none() => "bucket",
        _ => return,
    };
    // A release without encryption lacks the setting. A hidden value tells nothing.
    let key = "bucket.key.location";
    if !settings.get(key).is_some_and(|it| it.is_sensitive) {
        let is_encrypted = text(settings, key).is_some_and(|it| it != "off");
        named(checks, name, cluster)
            .note(format!("the {name} is {}encrypted", if is_encrypted { "" } else { "not " }));
    }
}

fn backup(Backup { lag_ms, check_age_ms, download_bytes }: &Backup, id: i32) -> Check {
    let copy = match lag_ms {
        None => "the broker has added no restore point since its start".into(),
        Some(0) => "the backup is up to date".into(),
        Some(lag) => format!("the backup is {} s behind", lag.div_ceil(1000)),
    };
    let age = check_age_ms.map(Duration::from_millis);
    let checked = match check_age_ms {
        None => "the backup is not checked yet".into(),
        Some(ms) => format!("the daily check last succeeded {} ago", time_span(*ms as i64)),
    };
    let summary = format!("{copy}; {checked}");
    let is_known = lag_ms.is_some() && age.is_some();
    let mut check = if is_known { Check::new(BACKUP, summary) } else { Check::skipped(BACKUP, summary) };
    if age > Some(BACKUP_CHECK_AGE_MAX) {
        check.find(
            &BACKUP_CHECK_OLD,
            &format!("broker {id}"),
            checked,
            "ottla storage check BUCKET_URL".into(),
        );
    }
    if *download_bytes > 0 {
        check.note(format!("{} MiB are left to download", download_bytes.div_ceil(1 << 20)));
    }
    check
}

/// Finds a check, or adds it.
fn named<'a>(checks: &'a mut Vec<Check>, name: &'static str, cluster: &Cluster) -> &'a mut Check {
    let at = checks.iter().position(|it| it.name() == name).unwrap_or(checks.len());
    if at == checks.len() {
        let answers = cluster.conditions.known.len();
        let brokers = cluster.description.brokers.len();
        let check = Check::new(name, format!("reported by {answers} of {}", counted(brokers, "broker")));
        checks.push(if name == "certificate" { check.with_early_warnings() } else { check });
    }
    &mut checks[at]
}

fn add_cases(check: &mut Check, condition: &Condition, id: i32, has_several: bool, ottla: Commands<'_>) {
    let Condition { cause: fault @ Fault { severity, what, fix, .. }, cases, left_out } = condition;
    let more = (*left_out > 0).then(|| Case {
        subject: String::new(),
        detail: format!("at least {} that the broker does not list", counted(left_out, "case")),
        command: None,
    });
    for Case { subject, detail, command } in cases.iter().chain(&more) {
        let (subject, detail) = match &**subject {
            "" => (format!("broker {id}"), detail.clone()),
            _ if has_several => (subject.clone(), format!("at broker {id}, {detail}")),
            _ => (subject.clone(), detail.clone()),
        };
        let command = command.as_ref().map_or_else(String::new, |CommandLine { words, connects, end }| {
            format!("{words}{}{end}", if *connects { ottla.cluster_flags } else { "" })
        });
        if *severity == Status::Ok {
            check.note(
                format!("{}: {subject}: {detail}. {fix} {command}", what.trim_end_matches('.')).trim_end(),
            );
        } else {
            check.find(fault, &subject, detail, command);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn a_backup_is_fine_only_if_its_check_has_succeeded_within_two_days() {
        let judge = |check_age_ms: Value| {
            let answer = json!({"lag_ms": 0, "check_age_ms": check_age_ms, "download_bytes": 0});
            json!(backup(&from_value(answer).unwrap(), 1))
        };
        for (age, status, text) in [
            (Value::Null, "skipped", "not checked yet"),
            (json!(0), "ok", "last succeeded 0 s ago"),
            (json!(48 * 3_600_000), "ok", "last succeeded 48 h ago"),
            (json!(48 * 3_600_000 + 1), "warning", "backup-check-old"),
        ] {
            let check = judge(age);
            assert!(check["status"] == status && check.to_string().contains(text), "{check}");
        }
    }
}
