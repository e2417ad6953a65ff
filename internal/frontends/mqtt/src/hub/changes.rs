//! Tracks unsaved changes. The journal saves urgent ones at once, and the rest with the next checkpoint.

use std::{collections::BTreeSet, rc::Rc};

use tokio::sync::Notify;

use super::{Hub, Session, SessionId, Will};
use crate::{commit::Commit, format};

/// The changes that the journal has not taken yet.
#[derive(Default)]
pub(crate) struct Changes {
    /// The sessions to save now.
    pub(crate) urgent: BTreeSet<SessionId>,
    /// The keys of the journal to remove now, the last one first.
    pub(crate) ended: Vec<String>,
    /// The wills that were published. The journal waits for them, because it must keep a will until its record is durable.
    pub(crate) wills: Vec<(Will, Commit)>,
    /// Completes when all of that is durable.
    pub(crate) next: Commit,
    /// Signals that there is something to save now.
    pub(crate) wanted: Rc<Notify>,
    /// Signals that the next checkpoint should not wait.
    pub(crate) checkpoint_wanted: Rc<Notify>,
    /// The sessions for the next checkpoint.
    pub(crate) dirty: BTreeSet<SessionId>,
    last_token: u64,
}

impl Changes {
    /// Notes the end of a session. A crash in between may leave parts of its subscriptions, but not the session without them.
    pub(super) fn forget(&mut self, id: SessionId, session: &Session) {
        self.urgent.remove(&id);
        self.dirty.remove(&id);
        if session.is_stored {
            let parts = BTreeSet::from_iter(&session.changed_parts);
            self.ended.extend(parts.into_iter().map(|part| format::subscriptions_key(&session.key, *part)));
            self.ended.push([format::SESSION, &session.key].concat());
            self.wanted.notify_one();
        }
    }

    /// Asks the journal to save the urgent changes, and returns its commit.
    pub(crate) fn save_now(&self) -> Commit {
        self.wanted.notify_one();
        self.next.clone()
    }

    /// A token for a group. It is in no record, so it needs to be unique only while the broker runs.
    pub(super) fn new_token(&mut self) -> u64 {
        self.last_token += 1;
        self.last_token
    }
}

impl Hub {
    /// Notes a change that a crash may undo, because it only repeats work.
    pub(crate) fn mark_dirty(&mut self, id: SessionId) {
        let session = &mut self.sessions[id];
        if session.is_persistent() && !std::mem::replace(&mut session.is_dirty, true) {
            self.changes.dirty.insert(id);
        }
    }

    /// Asks the journal to save a session now. Returns the commit, or `None` if there is nothing to save.
    pub(crate) fn save_soon(&mut self, id: SessionId) -> Option<Commit> {
        let session = &self.sessions[id];
        (session.is_persistent() || session.will.is_some() || session.is_stored).then(|| {
            self.changes.urgent.insert(id);
            self.changes.save_now()
        })
    }

    /// The commit that removes the stored session with this key, if that is the last change.
    pub(crate) fn pending_end(&self, key: &str) -> Option<Commit> {
        self.changes
            .ended
            .last()
            .is_some_and(|ended| ended.strip_prefix(format::SESSION) == Some(key))
            .then(|| self.changes.next.clone())
    }

    /// Like [`save_soon`](Self::save_soon), for a change that only matters if the session outlives its connection.
    pub(crate) fn save_if_persistent(&mut self, id: SessionId) -> Option<Commit> {
        self.sessions[id].is_persistent().then(|| self.save_soon(id)).flatten()
    }
}
