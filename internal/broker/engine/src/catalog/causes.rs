//! The fault of having more topics than memory.

use ottla_storage::conditions::{Cause, Severity};

pub(super) static TOO_MANY_PARTITIONS: Cause = Cause {
    code: "too-many-partitions",
    severity: Severity::Warning,
    what: "Topics and partitions are near or above the limit of their memory.",
    why: "At the limit, the broker refuses new ones. Above it, the broker can run out of memory.",
    fix: "Delete topics, or give the broker more memory.",
    command: None,
    ends_after: None,
};
