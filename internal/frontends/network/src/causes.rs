//! The conditions of connections and logins.

use ottla_storage::conditions::{AFTER_REFUSAL, Cause, Command, Severity};

pub(crate) static REFUSED_CONNECTIONS: Cause = Cause {
    code: "refused-connections",
    severity: Severity::Warning,
    what: "Connections are refused.",
    why: "Their clients cannot work.",
    fix: "Raise the limit that the details name, or find the client that leaks connections in the console.",
    command: None,
    ends_after: AFTER_REFUSAL,
};

pub(crate) static FAILED_LOGINS: Cause = Cause {
    code: "failed-logins",
    severity: Severity::Note,
    what: "Logins fail.",
    why: "A client has a wrong password or token, or somebody is guessing.",
    fix: "The broker's log has the addresses. List the users:",
    command: Command::client("ottla user list"),
    ends_after: AFTER_REFUSAL,
};
