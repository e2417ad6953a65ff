//! Changes the subscriptions of sessions, and the tree that finds them for a message.
//!
//! A backlog is matched only when it is read. So a subscription stays after its end, until its part of the backlog and its
//! retained messages are in the queue.

use ottla_mqtt_protocol::{Reason, Shape, names};

use super::{
    Hub, Session, SessionId,
    session::{History, Subscription},
};
use crate::{
    backlog::{Backlog, Positions, Span},
    memory::Use,
    record::Location,
};

impl Session {
    /// Notes that the journal must save a part of its subscriptions.
    pub(crate) fn change_part(&mut self, part: u32) {
        if self.has_stored_parts && self.changed_parts.last() != Some(&part) {
            self.changed_parts.push(part);
        }
    }

    pub(crate) fn change_all_parts(&mut self) {
        (0..self.subscriptions.len()).for_each(|at| self.change_part(self.subscriptions[at].part()));
    }

    /// Its subscription with this shape that matches a topic.
    pub(super) fn subscription_for(&self, shape: Shape, topic: &str) -> Option<&Subscription> {
        self.find(&shape.filter_for(topic)).ok().map(|at| &self.subscriptions[at])
    }

    fn count_subscription(&mut self, subscription: &Subscription, is_added: bool) {
        let (own, filter) = subscription.bytes();
        let change = if is_added { u32::saturating_add } else { u32::saturating_sub };
        self.subscription_bytes = change(self.subscription_bytes, own);
        self.filter_bytes = change(self.filter_bytes, filter);
        self.change_part(subscription.part());
    }
}

impl Hub {
    /// Adds or replaces a subscription with a valid text. Returns whether it is new.
    pub(crate) fn subscribe(&mut self, id: SessionId, mut new: Subscription) -> Result<bool, Reason> {
        let session = &self.sessions[id];
        let Ok(at) = session.find(&new.text) else {
            new.history = self.positions_for(&session.queue.backlog).map(History::since);
            new.number = session.next_number;
            let (own, filter) = new.bytes();
            let bytes = (own + filter) as usize;
            let before = session.subscription_bytes as usize + session.filter_bytes as usize;
            let reserve = self.behind_reserve(&new.text).saturating_sub(session.behind_reserve);
            // A shared subscription may need a session of its own.
            if before + bytes > self.memory.plan().subscriptions
                || !self.memory.has_space(Use::Clients, 3 * bytes + reserve as usize)
            {
                return Err(Reason::QUOTA_EXCEEDED);
            }
            self.install(id, new);
            return Ok(true);
        };
        Ok(self.replace_subscription(id, at, &new))
    }

    /// Gives the subscription with this index the options and the identifier of a new one. Returns whether it had ended.
    pub(super) fn replace_subscription(&mut self, id: SessionId, at: usize, new: &Subscription) -> bool {
        let backlog = &self.sessions[id].queue.backlog;
        let now = self.positions_for(backlog);
        let old = &self.sessions[id].subscriptions[at];
        let had_ended = old.has_ended;
        let mut changed = Subscription { has_ended: false, ..old.clone() };
        if had_ended && old.earlier_qos(backlog).is_none() {
            changed.history = now.map(History::since);
        } else if had_ended {
            changed.history.get_or_insert_default().resumed = now;
        } else if let Some(now) = now.filter(|_| new.options.qos != old.options.qos) {
            changed.keep_qos(backlog, now);
        }
        changed.options = new.options;
        changed.identifier = new.identifier;
        if changed != *old {
            self.install(id, changed);
        }
        had_ended
    }

    /// Adds or replaces a subscription, whatever the limits.
    pub(super) fn install(&mut self, id: SessionId, mut subscription: Subscription) {
        let found = self.sessions[id].find(&subscription.text);
        // The filter of a group may begin with `$share/` again.
        match names::split_shared(&subscription.text).filter(|_| !self.sessions[id].is_group()) {
            Some((Some(_), filter)) => {
                let joined = found.ok().and_then(|at| self.sessions[id].subscriptions[at].group);
                let group = joined.unwrap_or_else(|| self.join(&subscription.text, id));
                if !subscription.has_ended {
                    self.open_group(group, filter);
                }
                subscription.group = Some(group);
            }
            _ => {
                let is_plain = subscription.identifier.is_none() && !subscription.has_ended;
                self.tree.insert(&subscription.text, id, is_plain.then_some(subscription.options));
            }
        }
        self.tree_charge.set(self.tree.bytes());
        let reserve = self.behind_reserve(&subscription.text);
        let session = &mut self.sessions[id];
        session.behind_reserve = session.behind_reserve.max(reserve);
        session.next_number = session.next_number.max(subscription.number.saturating_add(1));
        session.may_have_ended |= subscription.has_ended;
        session.count_subscription(&subscription, true);
        self.subscriptions += usize::from(!session.is_group() && !subscription.has_ended);
        match found {
            Ok(at) => {
                let old = std::mem::replace(&mut session.subscriptions[at], subscription);
                session.count_subscription(&old, false);
                self.subscriptions -= usize::from(!session.is_group() && !old.has_ended);
            }
            Err(at) => {
                if session.subscriptions.len() == session.subscriptions.capacity() {
                    session.subscriptions.reserve_exact(1 + session.subscriptions.len() / 8);
                }
                session.subscriptions.insert(at, subscription);
            }
        }
        session.recount();
    }

    /// Ends a subscription. Returns whether it existed.
    pub(crate) fn unsubscribe(&mut self, id: SessionId, text: &str) -> bool {
        let session = &self.sessions[id];
        let Some(active) = session.active(text) else { return false };
        let backlog = &session.queue.backlog;
        let mut ended = Subscription { has_ended: true, ..active.clone() };
        if let Some(now) = self.positions_for(backlog) {
            ended.keep_qos(backlog, now);
        }
        match ended.group {
            None if ended.has_rest(backlog) => self.install(id, ended),
            None => self.remove_subscription(id, text),
            Some(group) => {
                self.keep_sent(group, id);
                if self.has_rest_for(group, id) {
                    self.install(id, ended);
                    self.close_group(group);
                } else {
                    self.remove_subscription(id, text);
                }
            }
        }
        true
    }

    /// Removes the ordinary subscriptions that have ended, and have nothing more to deliver.
    pub(super) fn remove_ended(&mut self, id: SessionId) {
        let session = &mut self.sessions[id];
        if !session.may_have_ended {
            return;
        }
        let (waiting, done): (Vec<_>, Vec<_>) = session
            .subscriptions
            .iter()
            .filter(|it| it.has_ended && it.group.is_none())
            .partition(|it| it.has_rest(&session.queue.backlog));
        session.may_have_ended = !waiting.is_empty();
        for text in Vec::from_iter(done.into_iter().rev().map(|it| it.text.clone())) {
            self.remove_subscription(id, &text);
        }
    }

    pub(super) fn remove_subscription(&mut self, id: SessionId, text: &str) {
        let session = &mut self.sessions[id];
        let Ok(at) = session.find(text) else { return };
        session.end_scan(at);
        let subscription = session.subscriptions.remove(at);
        session.subscriptions.shrink_to(2 * session.subscriptions.len());
        session.count_subscription(&subscription, false);
        session.recount();
        self.subscriptions -= usize::from(!session.is_group() && !subscription.has_ended);
        match subscription.group {
            Some(group) => self.leave(group, id),
            None => self.remove_filter(text, id),
        }
    }

    pub(super) fn remove_filter(&mut self, filter: &str, id: SessionId) {
        self.tree.remove(filter, &id);
        self.tree_charge.set(self.tree.bytes());
    }

    /// The follower's position in the logs of a backlog. `None` if that is empty.
    fn positions_for(&self, backlog: &Backlog) -> Option<Positions> {
        let now = |first: Location| Some(Location { offset: self.positions.get(&first.log)?.next, ..first });
        (!backlog.is_empty()).then(|| backlog.firsts().filter_map(now).collect())
    }

    /// The memory for a span in each log that a filter can touch. It is reserved, because falling behind must not fail.
    fn behind_reserve(&self, filter: &str) -> u32 {
        if filter.contains(['+', '#']) { (self.positions.len() * size_of::<Span>()) as u32 } else { 0 }
    }
}
