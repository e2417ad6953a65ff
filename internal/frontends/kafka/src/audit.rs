//! The audit log: a line for each operation that a client was denied, and for each change that an administrator made.
//!
//! Its target is `ottla_audit`. The binary keeps it off unless the operator turns it on. Names are quoted and escaped,
//! because clients choose them. Values of settings and passwords never get here.

use std::fmt;

use ottla_engine::{
    AUDIT,
    rules::{Operation, ResourceKind},
};

use crate::context::Context;

/// The maximum length of the description of a resource, in bytes.
const DESCRIPTION_MAX: usize = 1000;

impl Context {
    /// Records that the client was denied an operation.
    pub(crate) fn audit_denial(&self, operation: Operation, kind: ResourceKind, name: &str) {
        if is_on() {
            let (user, name) = (self.user(), describe(&name));
            let (operation, resource) = (operation.name(), kind.name());
            tracing::info!(target: AUDIT, %user, peer = %self.peer, operation, resource, %name, "denied");
        }
    }

    /// Records a change that the client made, such as "created a topic".
    pub(crate) fn audit_change(&self, change: &str, name: &dyn fmt::Debug) {
        if is_on() {
            let (user, name) = (self.user(), describe(name));
            tracing::info!(target: AUDIT, %user, peer = %self.peer, %name, "{change}");
        }
    }

    /// Changes levels of the log and records that, even if it turns the audit log on or off.
    pub(crate) fn audit_log_levels(&self, levels: &dyn fmt::Debug, change: impl FnOnce()) {
        let record = || self.audit_change("changed log levels", levels);
        if is_on() {
            record();
            change();
        } else {
            change();
            record();
        }
    }

    fn user(&self) -> String {
        self.session.with_client(|client| describe(&client.principal))
    }
}

fn is_on() -> bool {
    tracing::enabled!(target: AUDIT, tracing::Level::INFO)
}

fn describe(thing: &dyn fmt::Debug) -> String {
    let mut text = format!("{thing:?}");
    if text.len() > DESCRIPTION_MAX {
        text.truncate(text.floor_char_boundary(DESCRIPTION_MAX));
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_forge_lines_and_are_cut() {
        assert_eq!(describe(&"a\nb\"\u{1b}[0m"), r#""a\nb\"\u{1b}[0m""#);
        let long = describe(&"ä".repeat(1000));
        assert_eq!(long.len(), 999 + "…".len());
    }
}
