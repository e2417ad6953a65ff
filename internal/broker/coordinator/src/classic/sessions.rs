//! The session timeouts of a group's members, in a heap that is corrected lazily.
//!
//! Heartbeats are the most frequent request to groups, and each one moves the end of a session. So a
//! heartbeat only sets the new end in the member's [`Expiry`]. The heap keeps the old entry. When the time of
//! that entry comes, the entry moves to the session's real end. So a heartbeat does not touch the heap, and
//! it does not change the group's next deadline. (Without a heap, each expired member would cost a scan of
//! all members, which is slow if a thousand members vanish at once.)
//!
//! Invariants: every session that can end has an entry in the heap at `noted`, which is not later than its
//! end. Entries that are not the `noted` of any session are stale. They are removed once they outnumber the
//! others.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    time::Duration,
};

use super::{member::Expiry, members::Members};
use crate::MemberId;

/// The sessions of a group's members and of reserved member ids (KIP-394).
#[derive(Debug, Default)]
pub(super) struct Sessions {
    entries: BinaryHeap<Reverse<(Duration, MemberId)>>,
}

/// Reserved member ids that no client has joined with yet (KIP-394).
pub(super) type Pending = BTreeMap<MemberId, Expiry>;

impl Sessions {
    /// Sets the end of a session.
    pub(super) fn schedule(&mut self, id: &MemberId, expiry: &mut Expiry, ends: Duration) {
        expiry.ends = Some(ends);
        if expiry.noted.is_none_or(|noted| ends < noted) {
            expiry.noted = Some(ends);
            self.entries.push(Reverse((ends, id.clone())));
        }
    }

    /// A time before which no session ends.
    pub(super) fn earliest(&self) -> Option<Duration> {
        self.entries.peek().map(|Reverse((at, _))| *at)
    }

    /// Removes the first entry, whose time must have passed. Returns its member if the member's session has
    /// ended.
    pub(super) fn pop(&mut self, members: &mut Members, pending: &mut Pending) -> Option<MemberId> {
        let Reverse((at, id)) = self.entries.pop()?;
        let expiry = expiry_of(&id, members, pending)?;
        if expiry.noted != Some(at) {
            return None;
        }
        expiry.noted = None;
        let ends = expiry.ends?;
        if ends > at {
            self.schedule(&id, expiry, ends);
            return None;
        }
        expiry.ends = None;
        Some(id)
    }

    /// Removes the stale entries if there are many.
    pub(super) fn tidy(&mut self, members: &mut Members, pending: &mut Pending) {
        let sessions = members.len() + pending.len();
        if sessions == 0 {
            self.entries = BinaryHeap::new();
        }
        if self.entries.len() <= 2 * sessions + 16 {
            return;
        }
        self.entries.retain(|Reverse((at, id))| {
            expiry_of(id, members, pending).is_some_and(|expiry| expiry.noted == Some(*at))
        });
        self.entries.shrink_to_fit();
    }

    pub(super) fn clear(&mut self) {
        self.entries = BinaryHeap::new();
    }

    /// How many bytes the entries take.
    pub(super) fn held_bytes(&self) -> usize {
        self.entries.capacity() * size_of::<Reverse<(Duration, MemberId)>>()
    }
}

fn expiry_of<'a>(
    id: &MemberId,
    members: &'a mut Members,
    pending: &'a mut Pending,
) -> Option<&'a mut Expiry> {
    let member = members.expiry_mut(id.as_str()).map(|(_, expiry)| expiry);
    member.or_else(|| pending.get_mut(id))
}

#[cfg(test)]
impl Sessions {
    /// Panics if a session that should end has no entry. The flag says whether the member waits for an
    /// answer.
    pub(super) fn check<'a>(&self, all: impl Iterator<Item = (&'a MemberId, &'a Expiry, bool)>) {
        let entries: std::collections::BTreeSet<_> =
            self.entries.iter().map(|Reverse((at, id))| (id, *at)).collect();
        for (id, expiry, waits) in all {
            let Some(ends) = expiry.ends else {
                assert!(waits, "the session of {id} never ends");
                continue;
            };
            let noted = expiry.noted.expect("an entry");
            assert!(noted <= ends, "the entry of {id} comes up late");
            assert!(entries.contains(&(id, noted)), "{id} has no entry");
        }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }
}
