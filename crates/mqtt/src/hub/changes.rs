//! Tracks unsaved changes. The journal saves urgent ones at once, and the rest with the next checkpoint.

use std::{collections::BTreeSet, rc::Rc, sync::Arc};

use tokio::sync::Notify;

use super::{Hub, SessionId, Will};
use crate::commit::Commit;

/// The changes that the journal has not taken yet.
#[derive(Default)]
pub(crate) struct Changes {
    /// The sessions to save now.
    pub(crate) urgent: BTreeSet<SessionId>,
    /// The keys of the stored sessions that have ended, also to save now.
    pub(crate) ended: Vec<Arc<str>>,
    /// The wills that were published. The journal waits for them, because it must keep a will until its record is durable.
    pub(crate) wills: Vec<(Will, Commit)>,
    /// Completes when all of that is durable.
    pub(crate) next: Commit,
    /// Signals that there is something to save now.
    pub(crate) wanted: Rc<Notify>,
    /// The sessions for the next checkpoint.
    pub(crate) dirty: BTreeSet<SessionId>,
    /// The topics whose retained message has changed, also for the next checkpoint.
    pub(crate) retained: BTreeSet<Arc<str>>,
    last_token: u64,
}

impl Changes {
    /// Notes the end of a session, with its key if it is stored.
    pub(super) fn forget(&mut self, id: SessionId, stored_key: Option<Arc<str>>) {
        self.urgent.remove(&id);
        self.dirty.remove(&id);
        if let Some(key) = stored_key {
            self.ended.push(key);
            self.wanted.notify_one();
        }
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
            self.changes.wanted.notify_one();
            self.changes.next.clone()
        })
    }

    /// The commit that removes the stored session with this key, if that is the last change.
    pub(crate) fn pending_end(&self, key: &str) -> Option<Commit> {
        self.changes.ended.last().is_some_and(|ended| **ended == *key).then(|| self.changes.next.clone())
    }

    /// Like [`save_soon`](Self::save_soon), for a change that only matters if the session outlives its connection.
    pub(crate) fn save_if_persistent(&mut self, id: SessionId) -> Option<Commit> {
        self.sessions[id].is_persistent().then(|| self.save_soon(id)).flatten()
    }
}
