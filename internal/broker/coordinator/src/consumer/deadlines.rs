//! Deadlines of members, at no cost for heartbeats.
//!
//! Each watched member has one entry in a queue, at a time that is not later than the member's own deadline.
//! A heartbeat only moves the member's deadline and does not touch the queue. When the time of an entry
//! comes, the caller checks the member and watches it again if its deadline is later.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

use crate::MemberId;

#[derive(Debug, Default)]
pub(super) struct Deadlines {
    queue: BTreeSet<(Duration, MemberId)>,
    at: HashMap<MemberId, Duration>,
}

impl Deadlines {
    /// The earliest time at which a member must be checked.
    pub(super) fn first(&self) -> Option<Duration> {
        self.queue.first().map(|(at, _)| *at)
    }

    /// Makes sure that a member is checked by `at`.
    pub(super) fn watch(&mut self, member: &MemberId, at: Duration) {
        match self.at.get_mut(member) {
            Some(earlier) if *earlier <= at => {}
            Some(later) => {
                self.queue.remove(&(*later, member.clone()));
                *later = at;
                self.queue.insert((at, member.clone()));
            }
            None => {
                self.at.insert(member.clone(), at);
                self.queue.insert((at, member.clone()));
            }
        }
    }

    /// Stops watching a member.
    pub(super) fn forget(&mut self, member: &MemberId) {
        if let Some(at) = self.at.remove(member) {
            self.queue.remove(&(at, member.clone()));
        }
    }

    /// The number of watched members.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        assert_eq!(self.queue.len(), self.at.len());
        self.queue.len()
    }

    /// Removes and returns the next member whose time has come.
    pub(super) fn pop(&mut self, now: Duration) -> Option<MemberId> {
        if self.first()? > now {
            return None;
        }
        let (_, member) = self.queue.pop_first()?;
        self.at.remove(&member);
        Some(member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_earlier_deadline_moves_an_entry() {
        let seconds = Duration::from_secs;
        let one = MemberId::from("one");
        let two = MemberId::from("two");
        let mut deadlines = Deadlines::default();
        deadlines.watch(&one, seconds(10));
        deadlines.watch(&two, seconds(20));
        deadlines.watch(&one, seconds(30));
        assert_eq!(deadlines.first(), Some(seconds(10)));
        deadlines.watch(&two, seconds(5));
        assert_eq!(deadlines.first(), Some(seconds(5)));
        assert_eq!(deadlines.pop(seconds(4)), None);
        assert_eq!(deadlines.pop(seconds(5)), Some(two));
        assert_eq!(deadlines.pop(seconds(9)), None);
        deadlines.forget(&one);
        assert_eq!(deadlines.first(), None);
        assert_eq!(deadlines.pop(seconds(100)), None);
    }
}
