//! The faults of the process.

use ottla_storage::conditions::{Cause, Severity};

pub(crate) static LOG_LINES_DROPPED: Cause = Cause {
    code: "log-lines-dropped",
    severity: Severity::Warning,
    what: "The broker drops lines of its log.",
    why: "Warnings and lines of the audit log can be missing.",
    fix: "Check the program or the disk that takes the broker's standard error. If that program has ended, restart the broker.",
    command: None,
    ends_after: None,
};
