//! Every condition that a broker can raise, with all facts about it. [`Cause`] explains the fields of a row.
//!
//! To add a condition, add a row to the file of its subject. `UPDATE_DOCS=1 cargo test -p ottla-health page` then updates
//! `docs/reference/conditions.md`. Other code names a condition by its static, and never quotes its code.

use std::{collections::BTreeMap, sync::LazyLock, time::Duration};

use crate::{
    AFTER_LOSS, AFTER_REFUSAL, Cause, Command, DoctorCheck, ExplainsLag, FAILURE_PAUSE_MAX, FormerCode,
    LARGER_BUDGET, Severity, Stage,
    Successor::{AsNote, RepairedBy, ReplacedBy},
};

/// Defines a static for each row, and lists them all in `ROWS`. The fields after `found_after_start` are optional, but keep their order.
macro_rules! rows {
    (@or $default:expr) => { $default };
    (@or $default:expr, $given:expr) => { $given };
    ($($(#[$doc:meta])* $name:ident {
        code: $code:literal,
        severity: $severity:ident,
        meaning: $meaning:expr,
        what: $what:expr,
        why: $why:expr,
        fix: $fix:expr,
        found_after_start: $found_after_start:expr,
        $(command: $command:expr,)?
        $(ends_after: $ends_after:expr,)?
        $(may_end_unfixed: $may_end_unfixed:expr,)?
        $(continues_as: $continues_as:expr,)?
        $(continues_any_subject: $continues_any_subject:expr,)?
        $(stage: $stage:expr,)?
        $(explains_lag: $explains_lag:expr,)?
        $(console_kind: $console_kind:expr,)?
        $(is_cluster_wide: $is_cluster_wide:expr,)?
        $(doctor_check: $doctor_check:expr,)?
        $(judged_by_doctor: $judged_by_doctor:expr,)?
        $(former_codes: $former_codes:expr,)?
    })*) => {
        $($(#[$doc])* pub static $name: Cause = Cause {
            code: $code,
            severity: Severity::$severity,
            meaning: $meaning,
            what: $what,
            why: $why,
            fix: $fix,
            found_after_start: $found_after_start,
            command: rows!(@or None $(, $command)?),
            ends_after: rows!(@or None $(, $ends_after)?),
            may_end_unfixed: rows!(@or false $(, $may_end_unfixed)?),
            continues_as: rows!(@or &[] $(, $continues_as)?),
            continues_any_subject: rows!(@or false $(, $continues_any_subject)?),
            stage: rows!(@or None $(, $stage)?),
            explains_lag: rows!(@or ExplainsLag::Never $(, $explains_lag)?),
            console_kind: rows!(@or None $(, $console_kind)?),
            is_cluster_wide: rows!(@or false $(, $is_cluster_wide)?),
            doctor_check: rows!(@or None $(, $doctor_check)?),
            judged_by_doctor: rows!(@or false $(, $judged_by_doctor)?),
            former_codes: rows!(@or &[] $(, $former_codes)?),
        };)*

        pub(super) static ROWS: &[&Cause] = &[$(&$name),*];
    };
}

mod backup;
mod clock;
mod cluster;
mod disk;
mod groups;
mod limits;
mod mqtt;
#[cfg(test)]
mod page;
mod process;
mod queues;
mod refused;
mod security;
mod transactions;

pub use self::{
    backup::*, clock::*, cluster::*, disk::*, groups::*, limits::*, mqtt::*, process::*, queues::*,
    refused::*, security::*, transactions::*,
};

/// The sections of the manual's page, each with its title and the rows of its files.
static ALL: &[(&str, &[&[&Cause]])] = &[
    ("Refused records", &[refused::ROWS]),
    ("Disk", &[disk::ROWS]),
    ("Backup", &[backup::ROWS]),
    ("Memory and other limits", &[limits::ROWS]),
    ("Security", &[security::ROWS]),
    ("Clock", &[clock::ROWS]),
    ("Groups, queues, transactions and MQTT", &[groups::ROWS, queues::ROWS, transactions::ROWS, mqtt::ROWS]),
    ("The process", &[process::ROWS]),
    ("Cluster", &[cluster::ROWS]),
];

pub fn all() -> impl Iterator<Item = &'static Cause> {
    ALL.iter().flat_map(|(_, files)| files.iter().copied().flatten().copied())
}

/// The row with this code or former code. `None` for a code that this version does not know, such as one from a newer broker.
pub fn find(code: &str) -> Option<&'static Cause> {
    static BY_CODE: LazyLock<BTreeMap<&str, &Cause>> = LazyLock::new(|| {
        let former = all().flat_map(|cause| cause.former_codes.iter().map(move |it| (it.code, cause)));
        all().map(|cause| (cause.code, cause)).chain(former).collect()
    });
    BY_CODE.get(code).copied()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_code_has_one_row() {
        let mut seen = BTreeSet::new();
        let former = all().flat_map(|it| it.former_codes).map(|it| it.code);
        for code in all().map(|it| it.code).chain(former) {
            assert!(seen.insert(code), "{code}");
        }
    }

    #[test]
    fn a_case_of_a_merged_condition_has_one_former_code() {
        for cause in all() {
            for FormerCode { code, subject_prefix } in cause.former_codes {
                assert_eq!(find(code), Some(cause));
                assert_eq!(cause.former_case(&format!("{subject_prefix}a")), Some((*code, "a")));
            }
        }
        assert_eq!(GROUP_STUCK.former_case("a"), None);
    }

    #[test]
    fn only_a_replacement_can_be_more_than_a_note() {
        for successor in all().flat_map(|it| it.continues_as) {
            let is_note = successor.cause().severity == Severity::Note;
            assert!(is_note || matches!(successor, ReplacedBy(_)), "{successor:?}");
        }
    }

    #[test]
    fn the_stages_of_a_fault_have_different_ranks_and_the_worst_has_0() {
        let mut seen = BTreeSet::new();
        for (cause, Stage { worst, rank }) in all().filter_map(|it| Some((it, it.stage?))) {
            assert!(seen.insert((worst.code, rank)), "{cause:?}");
            assert!(worst.stage.is_some() && (rank == 0) == (cause == worst), "{cause:?}");
        }
    }
}
