//! The faults that the HTTP server finds.

use ottla_storage::conditions::{Cause, Command, Severity};

pub(crate) static NETWORK_THREAD_STUCK: Cause = Cause {
    code: "network-thread-stuck",
    severity: Severity::Problem,
    what: "A network thread is stuck.",
    why: "Its clients get no answers.",
    fix: "Look for a disk that hangs, for swapping, and for a panic in the log. If it lasts, restart the broker.",
    command: None,
    ends_after: None,
};
pub(crate) static BROKER_STOPPED: Cause = Cause {
    code: "broker-stopped",
    severity: Severity::Problem,
    what: "The broker has stopped, because it cannot use its storage any more.",
    why: "Clients can neither produce nor consume.",
    fix: "Remove the cause of the error, and start the broker again. Its log has the details.",
    command: None,
    ends_after: None,
};
pub(crate) static FAILOVER_BLOCKED: Cause = Cause {
    code: "failover-blocked",
    severity: Severity::Problem,
    what: "A machine with bucket.failover cannot use its bucket.",
    why: "It can neither start serving nor replace a dead broker.",
    fix: "Check that this machine reaches the bucket, and may read and write there. It then goes on by itself.",
    command: None,
    ends_after: None,
};
pub(crate) static DISK_FILLING: Cause = Cause {
    code: "disk-filling",
    severity: Severity::Warning,
    what: "At the present growth, the disk will be full within days.",
    why: "The broker refuses records once the disk has no room.",
    fix: "Enlarge the disk, shorten the retention of the largest topics, or set log.retention.disk.percent. This lists the topics:",
    command: Command::client("ottla topic list"),
    ends_after: None,
};
pub(crate) static ALERTS_FAIL: Cause = Cause {
    code: "alerts-fail",
    severity: Severity::Warning,
    what: "The broker cannot deliver an alert.",
    why: "Nobody hears of its faults. It keeps trying, and sends no heartbeat until it succeeds.",
    fix: "Check alert.url and its receiver. This sends a test:",
    command: Command::client("ottla alert test"),
    ends_after: None,
};
pub(crate) static HEARTBEAT_FAILS: Cause = Cause {
    code: "heartbeat-fails",
    severity: Severity::Warning,
    what: "The broker cannot call the URL of its heartbeat.",
    why: "The service behind it may take the broker for dead, or may not watch it at all.",
    fix: "Check alert.heartbeat.url. This calls it:",
    command: Command::client("ottla alert test"),
    ends_after: None,
};
