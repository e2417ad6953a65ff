//! The subscriptions of sessions, and the tree that finds them for a message.

use std::rc::Rc;

use ottla_mqtt_protocol::{Options, QoS, Reason, Shape, names};

use super::{Hub, Session, SessionId};
use crate::{
    backlog::{Positions, Span},
    memory::Use,
    record::Location,
};

/// The memory of a subscription besides its text, and of a level of its filter in the tree.
const SUBSCRIPTION_BYTES: usize = 208;
const LEVEL_BYTES: usize = 144;
/// The journal saves this many subscriptions together.
const PART_SUBSCRIPTIONS: u32 = 16;

/// A filter of a session.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Subscription {
    /// The filter as the client has written it, so perhaps with `$share/GROUP/`.
    pub(crate) text: Rc<str>,
    pub(crate) options: Options,
    pub(crate) identifier: Option<u32>,
    /// Counts the subscriptions of its session, and decides its part in the journal.
    pub(crate) number: u32,
    /// Whether it has yet to get some retained messages.
    pub(crate) is_scanning: bool,
    pub(crate) history: Option<Box<History>>,
    /// The session of the shared subscription.
    pub(crate) group: Option<SessionId>,
}

/// How a subscription applies to the backlog that its session had when the subscription began or changed.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct History {
    /// It does not apply to the records before these.
    pub(crate) since: Positions,
    /// It had this QoS for the records before these.
    pub(crate) earlier: Option<(QoS, Positions)>,
}

impl Subscription {
    pub(crate) fn new(text: &str, options: Options, identifier: Option<u32>) -> Self {
        Self {
            text: text.into(),
            options,
            identifier,
            number: 0,
            is_scanning: false,
            history: None,
            group: None,
        }
    }

    pub(crate) fn part(&self) -> u32 {
        self.number / PART_SUBSCRIPTIONS
    }

    /// Its options for a record of the backlog. `None` if it began later.
    pub(super) fn options_at(&self, location: Location) -> Option<Options> {
        let Some(History { since, earlier }) = self.history.as_deref() else { return Some(self.options) };
        let earlier = earlier.as_ref().filter(|(_, until)| until.covers(location));
        (!since.covers(location))
            .then(|| Options { qos: earlier.map_or(self.options.qos, |it| it.0), ..self.options })
    }

    /// Its own memory, and the most that its filter can add to the tree.
    fn bytes(&self) -> (u32, u32) {
        let history = self.history.as_deref().map_or(0, |History { since, earlier }| {
            let until = earlier.as_ref().map_or(&[][..], |(_, until)| until.locations());
            size_of::<History>() + size_of_val(since.locations()) + size_of_val(until)
        });
        let (text, levels) = (self.text.len(), self.text.split('/').count());
        ((SUBSCRIPTION_BYTES + text + history) as u32, (LEVEL_BYTES * levels + text) as u32)
    }
}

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
