//! Tells whether a fault is gone when its case has disappeared. It may go on under another code, or nobody may observe it any more.

use ottla_health::Finding;
use ottla_storage::conditions::fingerprint;

use super::report::Report;

/// The outcome for a case that a report lacks.
pub(super) enum Absence<'a> {
    /// The report does not cover the case.
    Unknown,
    /// The case may be among those that a broker has too many of to identify.
    Crowded,
    /// The fault goes on as this note.
    Quiet(&'a Finding),
    /// Another alert tells the rest, or the operator has chosen to ignore the fault.
    Replaced,
    /// A note shows that the fault is gone, even if its condition could also have expired.
    Repaired,
    /// The fault may remain, but no broker would notice that.
    Unobserved,
    Gone,
}

#[derive(Clone, Copy, PartialEq)]
enum Successor {
    Note,
    Replacement,
    Repair,
}

const UNREAD: &[&str] = &["group-stuck", "group-falls-behind", "records-at-risk"];
const NO_PROGRESS: &[&str] = &["group-stuck", "group-falls-behind"];
/// A broker has one disk, so these continue a fault whatever their subject is.
const FULL_DISK: &[&str] = &["disk-full", "inodes-exhausted"];

/// The fault of a subject goes on, or is repaired, if one of the first codes gives way to one of the last.
const SEQUELS: [(&[&str], Successor, &[&str]); 12] = [
    (UNREAD, Successor::Note, &["group-stopped", "queue-paused"]),
    (&["queue-failing", "queue-stalled"], Successor::Note, &["queue-paused"]),
    (&["queue-dead-letters"], Successor::Note, &["queue-old-letters"]),
    (&["records-lost"], Successor::Note, &["earlier-losses"]),
    (UNREAD, Successor::Replacement, &["offsets-expired", "topic-deleted"]),
    (&["topic-deleted"], Successor::Repair, &["topic-restored"]),
    (&["records-at-risk"], Successor::Replacement, &["records-lost", "earlier-losses"]),
    (NO_PROGRESS, Successor::Replacement, NO_PROGRESS),
    (&["disk-almost-full", "disk-filling", "inodes-low"], Successor::Replacement, FULL_DISK),
    (&["certificate-expires"], Successor::Replacement, &["certificate-expired"]),
    (&["token-keys-outdated"], Successor::Replacement, &["token-keys-missing"]),
    (&["broker-does-not-answer", "broker-withdrawn"], Successor::Replacement, &["broker-lost"]),
];

/// A broker that has restarted finds these faults again by itself. It finds the others only when the same work fails again.
const FOUND_AFTER_START: [&str; 39] = [
    "acl-denies-all",
    "acl-never-matches",
    "backlog-fills-disk",
    "backup-almost-full",
    "backup-behind",
    "backup-fails",
    "backup-off",
    "backup-on-same-disk",
    "broker-stopped",
    "budget-too-large",
    "certificate-expired",
    "certificate-expires",
    "cleanup-policies-differ",
    "client-authority-expired",
    "dead-letters-blocked",
    "disk-almost-full",
    "disk-filling",
    "disk-full",
    "group-falls-behind",
    "group-stuck",
    "http-not-listening",
    "ignored-settings",
    "inodes-low",
    "lease-expired",
    "listeners-differ",
    "network-thread-stuck",
    "out-of-touch",
    "queue-dead-letters",
    "queue-space",
    "records-at-risk",
    "retention-paused",
    "route-without-owner",
    "schedule-blocked",
    "secured-data-open",
    "takeover-unconfirmed",
    "token-keys-missing",
    "too-many-partitions",
    "transaction-hanging",
    "undelete-unfinished",
];

/// Whether the sender needs the cases of this code, even if it is a note.
pub(super) fn continues_faults(code: &str) -> bool {
    SEQUELS.iter().any(|(_, _, later)| later.contains(&code))
}

/// Explains why the report lacks a case. `finding` is its last state.
pub(super) fn absence<'a>(finding: &Finding, report: &'a Report) -> Absence<'a> {
    let successor = |code: &str| {
        let mut rows = SEQUELS.iter();
        let row = rows.find(|(first, _, later)| first.contains(&&*finding.code) && later.contains(&code));
        row.map(|it| it.1).or((code == finding.code).then_some(Successor::Replacement))
    };
    let others = report.findings.iter().filter(|it| it.code != finding.code).chain(&report.unsent);
    let mut later = others.filter_map(|it| Some((successor(&it.code)?, it)));
    let of_subject = |wanted: Successor| {
        let own = fingerprint(&finding.subject);
        let is_about = |it: &Finding| {
            it.subject == finding.subject
                || it.fingerprints.iter().any(|(other, _)| *other == own)
                || FULL_DISK.contains(&&*it.code)
        };
        later.clone().find(|(successor, it)| *successor == wanted && is_about(it)).map(|it| it.1)
    };
    if finding.folded == 0 {
        match (of_subject(Successor::Replacement), of_subject(Successor::Note)) {
            (Some(_), _) => return Absence::Replaced,
            (None, Some(note)) => return Absence::Quiet(note),
            (None, None) if of_subject(Successor::Repair).is_some() => return Absence::Repaired,
            (None, None) => {}
        }
    }
    if report.overflows(&finding.code) {
        return Absence::Crowded;
    }
    if !report.covers(finding) {
        return Absence::Unknown;
    }
    // Folded cases have no subjects, so any later case may be one of them.
    let may_go_on = (finding.folded > 0 && later.next().is_some())
        || report.unknown_codes.iter().any(|code| successor(code).is_some());
    let is_observed = report.runs.iter().any(|&(broker, run)| {
        broker == finding.broker && (run == finding.run || FOUND_AFTER_START.contains(&&*finding.code))
    });
    if is_observed && !may_go_on { Absence::Gone } else { Absence::Unobserved }
}

#[cfg(test)]
mod tests {
    use super::{super::ignored::is_code, *};

    #[test]
    fn the_tables_name_only_codes_that_exist() {
        let of_successors = SEQUELS.iter().flat_map(|(first, _, later)| first.iter().chain(*later));
        let unknown = Vec::from_iter(of_successors.chain(&FOUND_AFTER_START).filter(|it| !is_code(it)));
        assert!(unknown.is_empty(), "{unknown:?}");
    }
}
