//! The faults that the HTTP server finds.

use ottla_storage::conditions::{Cause, Severity};

pub(crate) static NETWORK_THREAD_STUCK: Cause = Cause {
    code: "network-thread-stuck",
    severity: Severity::Problem,
    what: "A network thread is stuck.",
    why: "Its clients get no answers.",
    fix: "Look for a disk that hangs, for swapping, and for a panic in the log. If it lasts, restart the broker.",
    command: None,
    ends_after: None,
};
