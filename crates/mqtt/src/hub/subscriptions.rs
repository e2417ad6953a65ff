//! Subscribing, and giving a new message to the subscribers.

use ottla_mqtt_protocol::{Options, QoS, Reason, names};

use super::{Entry, Hub, SessionId, Subscription, queue::WAITING_MIN};
use crate::{
    memory::Use,
    record::{Message, Place, SharedMessage},
};

/// The most memory for the subscriptions of one session. That allows about 1,500 usual ones.
const SUBSCRIPTION_BYTES_MAX: usize = 1 << 20;

/// The work of the follower since it has let the connections run. A queue must not fill up before its connection had a turn.
#[derive(Default)]
pub(crate) struct Turn(usize);

impl Turn {
    /// In deliveries or in bytes. A connection writes this many bytes in one step.
    const WORK: usize = 32_768;

    pub(crate) fn is_over(&self) -> bool {
        self.0 >= Self::WORK
    }
}

/// A retained message was delivered, but not kept.
pub(crate) struct NoRoom;

impl Hub {
    /// Adds or replaces a subscription with a valid text. Returns whether it is new.
    pub(crate) fn subscribe(
        &mut self,
        id: SessionId,
        text: &str,
        options: Options,
        identifier: Option<u32>,
    ) -> Result<bool, Reason> {
        let session = &self.sessions[id];
        let found = session.find(text).ok().map(|at| &session.subscriptions[at]);
        // A shared subscription may need a session of its own.
        let bytes = Subscription::bytes(text, session.queue.behind.len());
        let reserve = self.behind_reserve(text).saturating_sub(session.behind_reserve);
        if found.is_none()
            && (session.subscription_bytes + bytes > SUBSCRIPTION_BYTES_MAX
                || !self.memory.has_room(Use::Clients, 3 * bytes + reserve))
        {
            return Err(Reason::QUOTA_EXCEEDED);
        }
        let now = |behind: &Place| Some(Place { offset: self.positions.get(&behind.log)?.next, ..*behind });
        let since = found
            .map_or_else(|| session.queue.behind.iter().filter_map(now).collect(), |it| it.since.clone());
        let is_new = found.is_none();
        self.install(id, Subscription { text: text.into(), options, identifier, since, group: None });
        Ok(is_new)
    }

    /// Adds or replaces a subscription, whatever the limits.
    pub(crate) fn install(&mut self, id: SessionId, mut subscription: Subscription) {
        let found = self.sessions[id].find(&subscription.text);
        // The filter of a group may begin with `$share/` again.
        match (names::split_shared(&subscription.text).filter(|_| !self.sessions[id].is_group()), found) {
            (Some((Some(_), _)), Ok(at)) => subscription.group = self.sessions[id].subscriptions[at].group,
            (Some((Some(_), filter)), Err(_)) => {
                subscription.group = Some(self.join(&subscription.text, filter, id))
            }
            _ => self.tree.insert(&subscription.text, id, subscription.options),
        }
        let (reserve, session) = (self.behind_reserve(&subscription.text), &mut self.sessions[id]);
        session.behind_reserve = session.behind_reserve.max(reserve);
        match found {
            Ok(at) => session.subscriptions[at] = subscription,
            Err(at) => {
                self.subscriptions += usize::from(!session.is_group());
                session.subscription_bytes +=
                    Subscription::bytes(&subscription.text, subscription.since.len());
                session.subscriptions.reserve_exact(1);
                session.subscriptions.insert(at, subscription);
                session.recount();
            }
        }
    }

    /// Removes a subscription. Returns whether it existed.
    pub(crate) fn unsubscribe(&mut self, id: SessionId, text: &str) -> bool {
        let session = &mut self.sessions[id];
        let Ok(at) = session.find(text) else { return false };
        let subscription = session.subscriptions.remove(at);
        session.subscriptions.shrink_to(2 * session.subscriptions.len());
        session.scans.retain(|scan| *scan.filter != *text);
        session.subscription_bytes -= Subscription::bytes(text, subscription.since.len());
        session.recount();
        self.subscriptions -= usize::from(!session.is_group());
        match subscription.group {
            Some(group) => self.leave(group, id),
            None => drop(self.tree.remove(text, &id)),
        }
        true
    }

    /// Gives the follower's next message to its subscribers.
    pub(crate) fn dispatch(&mut self, message: Message, turn: &mut Turn) -> Result<(), NoRoom> {
        let mut matches = std::mem::take(&mut self.matches);
        let mut filters = 0;
        self.tree.for_each_match(&message.topic, &mut |subscribers| {
            filters += usize::from(!subscribers.is_empty());
            matches.extend(subscribers.iter().map(|(id, options)| (*id, *options)));
        });
        if let Some(token) = message.origin.session {
            matches.retain(|(id, options)| !(options.no_local && self.sessions[*id].token == token));
        }
        if filters > 1 {
            matches.sort_unstable_by_key(|(id, _)| *id);
            matches.dedup_by(|(id, options), (kept_id, kept)| {
                if id == kept_id {
                    *kept = merge(*kept, *options);
                }
                id == kept_id
            });
        }
        let least = if self.memory.has_room(Use::Queues, 0) { 64 } else { Turn::WORK / WAITING_MIN };
        let bytes = message.topic.len() + message.body.len();
        turn.0 += 8 + if matches.is_empty() { 0 } else { matches.len().max(least).max(bytes) };
        if let Some(position) = self.positions.get_mut(&message.place.log) {
            position.next = message.place.offset.plus(1);
        }
        let mut outcome = Ok(());
        if message.retain || !matches.is_empty() {
            let (message, is_kept) = self.admit(message, &mut outcome);
            for (id, options) in matches.drain(..) {
                self.offer(id, entry(&message, options, is_kept));
            }
        }
        self.matches = matches;
        outcome
    }

    /// The memory to note a position in each log that a filter can touch. It is reserved, because falling behind must not fail.
    fn behind_reserve(&self, filter: &str) -> usize {
        if filter.contains(['+', '#']) { self.positions.len() * size_of::<Place>() } else { 0 }
    }

    /// Charges the memory of a message, and retains it if its flag is set. Also returns whether queues may keep it in memory.
    fn admit(&mut self, message: Message, outcome: &mut Result<(), NoRoom>) -> (SharedMessage, bool) {
        if self.memory.is_short() {
            self.shed_messages();
        }
        let is_kept = !self.memory.is_short();
        if message.retain && !self.retained.has_later(&message) {
            let is_removal = message.payload().is_empty();
            if !is_removal && self.may_retain(&message) {
                return (self.retain(message), is_kept);
            }
            // Without room, an outdated message would be worse than none.
            self.remove_retained(&message.topic);
            *outcome = if is_removal { Ok(()) } else { Err(NoRoom) };
        }
        (message.share(&self.memory, Use::Messages), is_kept)
    }

    fn offer(&mut self, id: SessionId, mut entry: Entry) {
        let (place, is_reliable) = (entry.place, entry.qos != QoS::AtMostOnce);
        let has_seen =
            |seen: &Vec<Place>| seen.iter().any(|it| it.log == place.log && place.offset < it.offset);
        let is_attended = self.is_attended(id);
        let queue = &mut self.sessions[id].queue;
        if self.saved_at.get(&id).is_some_and(has_seen)
            || if is_reliable { queue.is_behind(place.log) } else { !is_attended }
        {
            return;
        }
        let was_waiting = queue.waiting() > 0;
        if queue.has_room(&self.memory, is_attended) {
            entry.message.take_if(|_| !is_attended);
            queue.push(entry);
        } else if is_reliable {
            queue.behind.reserve_exact(1);
            queue.behind.push(place);
        } else {
            self.metrics.dropped.add(1);
        }
        if is_reliable {
            self.mark_dirty(id);
        }
        // Otherwise, the receivers are busy, and come back by themselves.
        if !was_waiting {
            self.announce(id);
        }
    }
}

/// The entry of a message for a subscription.
pub(super) fn entry(message: &SharedMessage, options: Options, keeps_message: bool) -> Entry {
    let retain = message.retain && options.retain_as_published;
    Entry::new(message.place, keeps_message.then(|| message.clone()), message.qos.min(options.qos), retain)
}

/// Combines two subscriptions that match the same message.
pub(super) fn merge(one: Options, other: Options) -> Options {
    let retain_as_published = one.retain_as_published || other.retain_as_published;
    Options { qos: one.qos.max(other.qos), retain_as_published, ..one }
}
