//! Shared subscriptions. Each is a session without a connection, and its members borrow from its queue in turn.
//!
//! A borrowed entry is saved with the group until it is acknowledged. So it survives the member, and a crash. An entry of
//! QoS 2 becomes the member's own when it is sent.
//!
//! The last member that unsubscribes stays, with an ended subscription, until it has acknowledged the waiting messages. The
//! filter of the group ends meanwhile, like that of any session.

use ottla_mqtt_protocol::{Options, QoS, RetainHandling};

use super::{Entry, Hub, Session, SessionId, Subscription};
use crate::record::Location;

/// The options of a group. Those of each member apply when it borrows.
const GROUP_OPTIONS: Options = Options {
    qos: QoS::ExactlyOnce,
    no_local: false,
    retain_as_published: true,
    retain_handling: RetainHandling::DoNotSend,
};

impl Hub {
    /// Adds a member to the group with this text, and returns the group.
    pub(super) fn join(&mut self, text: &str, member: SessionId) -> SessionId {
        let group = self.group(text, self.sessions[member].is_persistent());
        self.sessions[group].members.push_back(member);
        group
    }

    /// Finds or begins the group with this text. It lasts as long as any of its members does.
    pub(super) fn group(&mut self, text: &str, must_persist: bool) -> SessionId {
        let token = self.changes.new_token();
        let group = self.sessions.find(text);
        let group =
            group.unwrap_or_else(|| self.sessions.insert(Session::new(text.into(), token, &self.memory)));
        if must_persist && !self.sessions[group].is_persistent() {
            self.sessions[group].expiry = u32::MAX;
            self.save_soon(group);
        }
        group
    }

    /// Lets a group collect new messages.
    pub(super) fn open_group(&mut self, group: SessionId, filter: &str) {
        let subscription = Subscription::new(filter, GROUP_OPTIONS, None);
        match self.sessions[group].subscriptions.first() {
            None => self.install(group, subscription),
            Some(old) if old.has_ended => _ = self.replace_subscription(group, 0, &subscription),
            Some(_) => return,
        }
        self.save_if_persistent(group);
    }

    /// Ends the filter of a group. It keeps the messages that it has.
    pub(super) fn close_group(&mut self, group: SessionId) {
        if let Some(filter) = self.sessions[group].subscriptions.first().map(|it| it.text.clone()) {
            self.unsubscribe(group, &filter);
        }
        self.save_soon(group);
    }

    /// Whether a group has messages for a member that has unsubscribed, because nobody else would take them.
    pub(super) fn has_rest_for(&self, group: SessionId, member: SessionId) -> bool {
        let queue = &self.sessions[group].queue;
        let has_borrowed = || self.sessions[member].queue.entries.iter().any(|it| it.group == Some(group));
        !self.has_other_subscriber(group, member)
            && (!queue.entries.is_empty() || !queue.backlog.is_empty() || has_borrowed())
    }

    fn has_other_subscriber(&self, group: SessionId, member: SessionId) -> bool {
        let Session { key, members, parked_members, parked_ended, .. } = &self.sessions[group];
        parked_members > parked_ended
            || members.iter().any(|other| *other != member && self.sessions[*other].active(key).is_some())
    }

    /// Removes a member from the groups from which it has unsubscribed, once they have nothing more for it.
    fn leave_drained(&mut self, member: SessionId) {
        let session = &self.sessions[member];
        let ended = session.subscriptions[session.shared()].iter().filter(|it| it.has_ended);
        let drained = ended.filter(|it| it.group.is_some_and(|group| !self.has_rest_for(group, member)));
        for text in Vec::from_iter(drained.map(|it| it.text.clone())) {
            self.remove_subscription(member, &text);
            self.save_if_persistent(member);
        }
    }

    /// Removes a member. The group ends with its last one.
    pub(super) fn leave(&mut self, group: SessionId, member: SessionId) {
        self.sessions[group].members.retain(|other| *other != member);
        self.return_borrowed(member, |entry| entry.group == Some(group) && entry.id == 0);
        self.keep_sent(group, member);
        let Session { members, parked_members, .. } = &self.sessions[group];
        if members.is_empty() && *parked_members == 0 {
            return self.end_session(group);
        }
        if *parked_members == 0 && !members.iter().any(|other| self.sessions[*other].is_persistent()) {
            self.sessions[group].expiry = 0;
        }
        if !self.has_other_subscriber(group, member) {
            self.close_group(group);
        }
        self.save_soon(group);
    }

    /// Makes the entries that a member has been sent its own. The client may still acknowledge them after it has unsubscribed.
    pub(super) fn keep_sent(&mut self, group: SessionId, member: SessionId) {
        let key = self.sessions[group].key.clone();
        let session = &mut self.sessions[member];
        let entries = &mut session.queue.entries;
        session.kept.retain(|(_, kept)| {
            entries.iter().any(|entry| (entry.id, entry.location) == (kept.id, kept.location))
        });
        for entry in entries.iter_mut().filter(|entry| entry.group == Some(group) && entry.id != 0) {
            entry.group = None;
            session.kept.push((key.clone(), entry.clone()));
        }
        session.recount();
    }

    /// At the end of a session, gives the groups that it has left the entries that it has never acknowledged.
    pub(super) fn return_kept(&mut self, member: SessionId) {
        for (key, kept) in std::mem::take(&mut self.sessions[member].kept).into_iter().rev() {
            let is_open = self.sessions[member]
                .queue
                .entries
                .iter()
                .any(|it| (it.id, it.location) == (kept.id, kept.location));
            if let Some(group) = self.sessions.find(&key).filter(|_| is_open) {
                let queue = &mut self.sessions[group].queue;
                let (qos, retain) = kept.original;
                queue.entries.push_front(Entry::new(kept.location, None, qos, retain));
                queue.recount();
                self.save_soon(group);
                self.announce(group);
            }
        }
    }

    /// Gives a member that has connected again the entries that it had been sent, if its groups still have them.
    pub(super) fn reclaim_returned(&mut self, member: SessionId) {
        let returned = std::mem::take(&mut self.sessions[member].returned);
        let groups = Vec::from_iter(self.sessions[member].groups().filter(|_| !returned.is_empty()));
        for (location, id) in returned {
            let position = |group: &SessionId| {
                self.sessions[*group].queue.entries.iter().position(|it| it.location == location)
            };
            let Some((group, at)) = groups.iter().find_map(|group| Some((*group, position(group)?))) else {
                continue;
            };
            let Some(entry) = self.sessions[group].queue.remove(at) else { continue };
            let session = &self.sessions[member];
            let subscription =
                session.find(&self.sessions[group].key).ok().map(|at| &session.subscriptions[at]);
            let keeps_retain = subscription.is_some_and(|it| it.options.retain_as_published);
            let entry = Entry {
                group: Some(group),
                identifier: subscription.and_then(|it| it.identifier),
                is_for_all: false,
                id,
                qos: QoS::AtLeastOnce,
                retain: entry.retain && keeps_retain,
                ..entry
            };
            let queue = &mut self.sessions[member].queue;
            queue.insert(queue.entries.iter().take_while(|it| it.id != 0).count(), entry);
        }
    }

    /// Removes a member that must not get the messages of a group. The others get its entries.
    pub(crate) fn expel(&mut self, group: SessionId, member: SessionId) {
        let text = self.sessions[group].key.clone();
        self.remove_subscription(member, &text);
        self.save_if_persistent(member);
    }

    /// Ends the groups that have no members. A crash cannot leave one, but a repair of the journal can.
    pub(crate) fn end_empty_groups(&mut self) {
        for id in self.sessions.ids() {
            if self.sessions.get(id).is_some_and(|session| {
                session.is_group() && session.members.is_empty() && session.parked_members == 0
            }) {
                self.end_session(id);
            }
        }
    }

    /// Whether a session is connected, or has a member that is.
    pub(super) fn is_attended(&self, id: SessionId) -> bool {
        let session = &self.sessions[id];
        session.link.is_some() || session.members.iter().any(|member| self.sessions[*member].link.is_some())
    }

    /// Makes the receivers of a session look at its queue. The members of a group get its entries in turn.
    pub(super) fn announce(&mut self, id: SessionId) {
        self.sessions[id].wake();
        let mut refusals = 0;
        while refusals < self.sessions[id].members.len() && self.sessions[id].queue.waiting() > 0 {
            let members = &mut self.sessions[id].members;
            let member = members[0];
            members.rotate_left(1);
            refusals = if self.lend(id, member) { 0 } else { refusals + 1 };
            self.sessions[member].wake();
        }
        self.want_refill(id);
    }

    /// Fills the window of a member from its groups, in turn.
    pub(super) fn borrow_from_groups(&mut self, member: SessionId) {
        self.leave_drained(member);
        let session = &self.sessions[member];
        let mut groups = Vec::from_iter(session.groups());
        // The first group must not take every free place.
        let first = usize::from(session.queue.last_id) % groups.len().max(1);
        groups.rotate_left(first);
        while !groups.is_empty() {
            groups.retain(|group| {
                self.want_refill(*group);
                self.lend(*group, member)
            });
        }
    }

    /// Gives some borrowed entries back to their groups.
    pub(super) fn return_borrowed(&mut self, member: SessionId, is_returned: impl Fn(&Entry) -> bool) {
        let mut returned = Vec::new();
        self.sessions[member].queue.retain(|entry, _| {
            let group = entry.group.filter(|_| is_returned(entry));
            let (qos, retain) = entry.original;
            returned.extend(group.map(|group| {
                (group, Entry { group: None, identifier: None, id: 0, qos, retain, ..entry.clone() })
            }));
            group.is_none()
        });
        let mut groups = Vec::from_iter(returned.iter().map(|(group, _)| *group));
        for (group, entry) in returned.into_iter().rev() {
            self.sessions[group].queue.entries.push_front(entry);
            self.sessions[group].queue.recount();
        }
        groups.dedup();
        groups.into_iter().for_each(|group| self.announce(group));
    }

    /// The entries that the members of a group have borrowed, in the order of the logs.
    pub(crate) fn lent(&self, group: SessionId) -> Vec<&Entry> {
        let entries =
            self.sessions[group].members.iter().flat_map(|member| &self.sessions[*member].queue.entries);
        let mut lent = Vec::from_iter(entries.filter(|entry| entry.group == Some(group)));
        lent.sort_by_key(|entry| entry.location);
        lent
    }

    /// Moves the next entry of a group to a member, if that has space.
    fn lend(&mut self, group: SessionId, member: SessionId) -> bool {
        let session = &self.sessions[member];
        let has_space = session.link.as_ref().is_some_and(|link| session.queue.entries.len() < link.window)
            && session.scans.is_none();
        let Some(at) = has_space.then(|| session.find(&self.sessions[group].key).ok()).flatten() else {
            return false;
        };
        let Subscription { options, identifier, has_ended, .. } = session.subscriptions[at];
        if has_ended && self.has_other_subscriber(group, member) {
            return false;
        }
        let queue = &mut self.sessions[group].queue;
        let Some(entry) = queue.remove(0) else { return false };
        queue.trim();
        if entry.qos != QoS::AtMostOnce {
            self.mark_dirty(group);
        }
        let qos = entry.qos.min(options.qos);
        let retain = entry.retain && options.retain_as_published;
        self.sessions[member].queue.push(Entry {
            group: Some(group),
            identifier,
            is_for_all: false,
            qos,
            retain,
            ..entry
        });
        true
    }
}

impl Session {
    /// The entries of its groups that it has been sent, with their packet ids.
    pub(crate) fn borrowed_ids(&self) -> impl Iterator<Item = (Location, u16)> {
        let sent = self.queue.entries.iter().take_while(|entry| entry.id != 0);
        sent.filter(|entry| entry.group.is_some()).map(|entry| (entry.location, entry.id))
    }
}
