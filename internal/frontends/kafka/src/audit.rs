//! The audit log: a line for each operation that a client was denied, and for each change that an administrator made.
//!
//! Its target is `ottla_audit`. The binary keeps it off unless the operator turns it on. Names are quoted and escaped,
//! because clients choose them. Values of settings and passwords never get here.

use std::fmt;

use ottla_engine::{
    AUDIT, Requester, quoted,
    rules::{Operation, ResourceKind},
};

use crate::context::Context;

impl Context {
    /// Records that the client was denied an operation.
    pub(crate) fn audit_denial(&self, operation: Operation, kind: ResourceKind, name: &str) {
        if is_on() {
            let user = self.user();
            let name = quoted(&name);
            let operation = operation.name();
            let resource = kind.name();
            tracing::info!(target: AUDIT, %user, peer = %self.peer, operation, resource, %name, "denied");
        }
    }

    /// Records a change that the client made, such as "created a topic".
    pub(crate) fn audit_change(&self, change: &str, name: &dyn fmt::Debug) {
        if is_on() {
            let user = self.user();
            let name = quoted(name);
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

    /// The client, for the lines that the engine logs about deletions.
    pub(crate) fn requester(&self) -> Requester {
        self.session.with_client(|client| Requester::client(client.principal, self.peer))
    }

    fn user(&self) -> String {
        self.session.with_client(|client| quoted(&client.principal))
    }
}

fn is_on() -> bool {
    tracing::enabled!(target: AUDIT, tracing::Level::INFO)
}
