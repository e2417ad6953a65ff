//! Changes the subscriptions of sessions, and the tree that finds them for a message.

use ottla_mqtt_protocol::{QoS, Reason, Shape, names};

use super::{
    Hub, Session, SessionId,
    session::{History, Subscription},
};
use crate::{
    backlog::{Positions, Span},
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
        (self.subscription_bytes, self.filter_bytes) =
            (change(self.subscription_bytes, own), change(self.filter_bytes, filter));
        self.change_part(subscription.part());
    }
}

impl Hub {
    /// Adds or replaces a subscription with a valid text. Returns whether it is new.
    pub(crate) fn subscribe(&mut self, id: SessionId, mut new: Subscription) -> Result<bool, Reason> {
        let session = &self.sessions[id];
        let backlog = &session.queue.backlog;
        let now = |first: Location| Some(Location { offset: self.positions.get(&first.log)?.next, ..first });
        let now = (!backlog.is_empty()).then(|| Positions::from_iter(backlog.firsts().filter_map(now)));
        let Ok(at) = session.find(&new.text) else {
            new.history = now.map(|since| Box::new(History { since, earlier: None }));
            new.number = session.next_number;
            let (own, filter) = new.bytes();
            let (bytes, before) = (
                (own + filter) as usize,
                session.subscription_bytes as usize + session.filter_bytes as usize,
            );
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
        let old = &session.subscriptions[at];
        let mut new = Subscription { options: new.options, identifier: new.identifier, ..old.clone() };
        if let Some(now) = now.filter(|_| new.options.qos != old.options.qos) {
            let history = new.history.get_or_insert_default();
            let still_applies =
                |(_, until): &(QoS, Positions)| backlog.firsts().any(|first| until.covers(first));
            let oldest = history.earlier.take().filter(still_applies).map(|(qos, _)| qos);
            history.earlier = Some((old.options.qos.max(oldest.unwrap_or(QoS::AtMostOnce)), now));
        }
        if new != *old {
            self.install(id, new);
        }
        Ok(false)
    }

    /// Adds or replaces a subscription, whatever the limits.
    pub(super) fn install(&mut self, id: SessionId, mut subscription: Subscription) {
        let found = self.sessions[id].find(&subscription.text);
        // The filter of a group may begin with `$share/` again.
        match (names::split_shared(&subscription.text).filter(|_| !self.sessions[id].is_group()), found) {
            (Some((Some(_), _)), Ok(at)) => subscription.group = self.sessions[id].subscriptions[at].group,
            (Some((Some(_), filter)), Err(_)) => {
                subscription.group = Some(self.join(&subscription.text, filter, id))
            }
            _ => self.tree.insert(&subscription.text, id, subscription.options),
        }
        self.tree_charge.set(self.tree.bytes());
        let (reserve, session) = (self.behind_reserve(&subscription.text), &mut self.sessions[id]);
        session.behind_reserve = session.behind_reserve.max(reserve);
        session.next_number = session.next_number.max(subscription.number.saturating_add(1));
        session.count_subscription(&subscription, true);
        match found {
            Ok(at) => {
                let old = std::mem::replace(&mut session.subscriptions[at], subscription);
                session.count_subscription(&old, false);
            }
            Err(at) => {
                self.subscriptions += usize::from(!session.is_group());
                if session.subscriptions.len() == session.subscriptions.capacity() {
                    session.subscriptions.reserve_exact(1 + session.subscriptions.len() / 8);
                }
                session.subscriptions.insert(at, subscription);
            }
        }
        session.recount();
    }

    /// Removes a subscription. Returns whether it existed.
    pub(crate) fn unsubscribe(&mut self, id: SessionId, text: &str) -> bool {
        let session = &mut self.sessions[id];
        let Ok(at) = session.find(text) else { return false };
        session.end_scan(at);
        let subscription = session.subscriptions.remove(at);
        session.subscriptions.shrink_to(2 * session.subscriptions.len());
        session.count_subscription(&subscription, false);
        session.recount();
        self.subscriptions -= usize::from(!session.is_group());
        match subscription.group {
            Some(group) => self.leave(group, id),
            None => self.remove_filter(text, id),
        }
        true
    }

    /// The identifiers of a session's own subscriptions that match a topic. `is_local` if it has published the message.
    /// A repeated message that none of them matches came from a shared subscription.
    pub(crate) fn identifiers(
        &self,
        id: SessionId,
        topic: &str,
        is_local: bool,
        is_repeated: bool,
    ) -> Vec<u32> {
        let (mut identifiers, mut is_own) = (Vec::new(), false);
        self.tree.for_each_match(topic, &mut |shape, subscribers| {
            if subscribers.get(&id).is_some_and(|options| !(options.no_local && is_local)) {
                is_own = true;
                identifiers
                    .extend(self.sessions[id].subscription_for(shape, topic).and_then(|it| it.identifier));
            }
        });
        if is_repeated && !is_own {
            let mut shared = self.sessions[id].subscriptions.iter().filter(|it| it.group.is_some());
            let found = shared.find(|it| {
                names::split_shared(&it.text).is_some_and(|(_, filter)| names::matches(filter, topic))
            });
            identifiers.extend(found.and_then(|it| it.identifier));
        }
        identifiers
    }

    pub(super) fn remove_filter(&mut self, filter: &str, id: SessionId) {
        self.tree.remove(filter, &id);
        self.tree_charge.set(self.tree.bytes());
    }

    /// The memory for a span in each log that a filter can touch. It is reserved, because falling behind must not fail.
    fn behind_reserve(&self, filter: &str) -> u32 {
        if filter.contains(['+', '#']) { (self.positions.len() * size_of::<Span>()) as u32 } else { 0 }
    }
}
