//! The broker's own tasks, settings, alerts and log.

use super::*;

rows! {
    WORK_FAILS {
        code: "work-fails",
        severity: Problem,
        meaning: "an operation keeps failing for ten seconds: for example a commit, a change of a group, transaction \
                  or schema, forwarding queued records, saving MQTT sessions, or accepting connections. It ends after \
                  90 s without a failure",
        what: "An operation fails again and again.",
        why: "The clients that need it wait, or get errors.",
        fix: "Remove the cause that the details name. It is usually a full or failing disk, database or bucket. The \
              operation then succeeds without a restart.",
        found_after_start: false,
        ends_after: Some(FAILURE_PAUSE_MAX),
    }
    TASK_FAILED {
        code: "task-failed",
        severity: Warning,
        meaning: "expired offsets, expired transactional ids or a deleted topic's files cannot be deleted, a listener \
                  cannot be used, the history of consumers cannot be read, or a group forgets deleted topics. Except \
                  for expiry, it lasts until a restart",
        what: "A background task has failed.",
        why: "Its work stays undone until it runs again.",
        fix: "Remove the cause that the details name. Then wait for the task's next run, or restart the broker.",
        found_after_start: false,
    }
    IGNORED_SETTINGS {
        code: "ignored-settings",
        severity: Warning,
        meaning: "a stored setting of the brokers, a group or client metrics is invalid",
        what: "A stored setting is ignored.",
        why: "This version does not accept it, so the configured value or the default applies.",
        fix: "Set it again with a valid value, or return to the version that has stored it.",
        found_after_start: true,
    }
    BROKER_STOPPED {
        code: "broker-stopped",
        severity: Problem,
        meaning: "a single broker stops by itself, because a write has failed or another broker has taken over its \
                  bucket. Only an alert reports this",
        what: "The broker has stopped, because it cannot use its storage any more.",
        why: "Clients can neither produce nor consume.",
        fix: "Remove the cause of the error, and start the broker again. Its log has the details.",
        found_after_start: true,
    }
    ALERTS_FAIL {
        code: "alerts-fail",
        severity: Warning,
        meaning: "the receiver at `alert.url` has not taken the last message. The heartbeat stops meanwhile",
        what: "The broker cannot deliver an alert.",
        why: "Nobody hears of its faults. It keeps trying, and sends no heartbeat until it succeeds.",
        fix: "Check alert.url and its receiver. This sends a test:",
        found_after_start: false,
        command: Command::client("ottla alert test"),
    }
    HEARTBEAT_FAILS {
        code: "heartbeat-fails",
        severity: Warning,
        meaning: "three calls of `alert.heartbeat.url` have failed in a row",
        what: "The broker cannot call the URL of its heartbeat.",
        why: "The service behind it may take the broker for dead, or may not watch it at all.",
        fix: "Check alert.heartbeat.url. This calls it:",
        found_after_start: false,
        command: Command::client("ottla alert test"),
    }
    LOG_LINES_DROPPED {
        code: "log-lines-dropped",
        severity: Warning,
        meaning: "the reader of standard error stalls or has ended, or the log file cannot be written",
        what: "The broker drops lines of its log.",
        why: "Warnings and lines of the audit log can be missing.",
        fix: "Check the program or the disk that takes the broker's standard error. If that program has ended, restart \
              the broker.",
        found_after_start: false,
    }
    NETWORK_THREAD_STUCK {
        code: "network-thread-stuck",
        severity: Problem,
        meaning: "a network thread does not answer within 3 s. The health paths, the metrics and the findings ask it",
        what: "A network thread is stuck.",
        why: "Its clients get no answers.",
        fix: "Look for a disk that hangs, for swapping, and for a panic in the log. If it lasts, restart the broker.",
        found_after_start: true,
    }
    HTTP_NOT_LISTENING {
        code: "http-not-listening",
        severity: Warning,
        meaning: "the broker cannot bind the given `http.listen`",
        what: "The broker cannot listen on the address of http.listen.",
        why: "It has no console, metrics or health paths.",
        fix: "Stop the program that uses the port, or correct http.listen. Then restart the broker.",
        found_after_start: true,
    }
    /// The second broker on a laptop has this.
    HTTP_DEFAULT_PORT_TAKEN {
        code: "http-default-port-taken",
        severity: Note,
        meaning: "port 9080 is taken, and `http.listen` is not set",
        what: "Another program has the default port for HTTP.",
        why: "The broker has no console, metrics or health paths.",
        fix: "Set http.listen to another port, or to off.",
        found_after_start: false,
    }
}
