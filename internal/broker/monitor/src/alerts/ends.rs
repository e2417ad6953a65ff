//! Tells whether a fault is gone when its case has disappeared. It may go on under another code, or nobody may observe it any more.

use ottla_health::{Cause, Finding, Successor, catalogue};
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

/// Whether the sender needs the cases of this cause, even if it is a note.
pub(super) fn continues_faults(cause: &Cause) -> bool {
    catalogue::all().flat_map(|it| it.continues_as).any(|it| it.cause() == cause)
}

/// Explains why the report lacks a case. `finding` is its last state.
pub(super) fn absence<'a>(finding: &Finding, report: &'a Report) -> Absence<'a> {
    let cause = catalogue::find(&finding.code);
    let successors = cause.map_or(&[][..], |it| it.continues_as);
    let successor = |code: &str| successors.iter().find(|it| it.cause().code == code);
    let may_continue = |code: &str| code == finding.code || successor(code).is_some();
    let others = report.findings.iter().filter(|it| it.code != finding.code).chain(&report.unsent);
    if finding.folded == 0 {
        let own = fingerprint(&finding.subject);
        let has_subject = |it: &Finding| {
            it.subject == finding.subject
                || it.fingerprints.iter().any(|(other, _)| *other == own)
                || catalogue::find(&it.code).is_some_and(|it| it.continues_any_subject)
        };
        // The operator has heard of the case under a former code, before its broker was upgraded.
        let is_merged = |it: &Finding| {
            let former =
                cause.filter(|cause| cause.code == it.code).and_then(|cause| cause.former_case(&it.subject));
            former == Some((finding.code.as_str(), finding.subject.as_str()))
        };
        let mut note = None;
        let mut is_repaired = false;
        for other in others.clone().filter(|it| is_merged(it) || (may_continue(&it.code) && has_subject(it)))
        {
            match successor(&other.code) {
                // Without a successor, it is the same case, which is now ignored or merged.
                None | Some(Successor::ReplacedBy(_)) => return Absence::Replaced,
                Some(Successor::AsNote(_)) => note = note.or(Some(other)),
                Some(Successor::RepairedBy(_)) => is_repaired = true,
            }
        }
        if let Some(absence) = note.map(Absence::Quiet).or(is_repaired.then_some(Absence::Repaired)) {
            return absence;
        }
    }
    if report.overflows(&finding.code) {
        return Absence::Crowded;
    }
    if !report.covers(finding) {
        return Absence::Unknown;
    }
    // Folded cases have no subjects, so any later case may be one of them.
    let may_go_on = (finding.folded > 0 && others.clone().any(|it| may_continue(&it.code)))
        || report.unknown_codes.iter().any(|code| may_continue(code));
    // An upgraded broker never finds a fault under its former code.
    let is_found_after_start = cause.is_some_and(|it| it.found_after_start && it.code == finding.code);
    let is_observed = report
        .runs
        .iter()
        .any(|&(broker, run)| broker == finding.broker && (run == finding.run || is_found_after_start));
    if is_observed && !may_go_on { Absence::Gone } else { Absence::Unobserved }
}
