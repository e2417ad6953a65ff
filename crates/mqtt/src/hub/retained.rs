//! The retained messages: the last one for each MQTT topic.

use std::{collections::BTreeMap, ops::Bound, rc::Rc, sync::Arc};

use ottla_mqtt_protocol::{QoS, names};

use super::{Entry, Hub, SessionId, Stage, queue::WAITING_MAX};
use crate::{
    memory::{Charge, Memory, Use},
    record::{Message, SharedMessage, memory_of},
};

/// How many topics a scan or a tick looks at in one step.
const STEP: usize = 2000;
/// The memory of a topic that waits for the journal, besides its name.
const CHANGE_BYTES: usize = 48;

/// The retained messages by topic, each with the count of changes at its time.
pub(crate) struct Retained {
    messages: BTreeMap<Arc<str>, (SharedMessage, u64)>,
    changes: u64,
    /// Where the search for expired messages continues.
    checked: Option<Arc<str>>,
    /// The topics whose removal waits for the next checkpoint.
    removals: Charge,
}

/// The retained messages that a new subscription has not got yet.
#[derive(Debug)]
pub(super) struct RetainedScan {
    pub(super) filter: Box<str>,
    qos: QoS,
    /// Later changes reach the subscription as ordinary messages.
    changes: u64,
    after: Option<Arc<str>>,
}

impl Retained {
    pub(super) fn new(memory: &Memory) -> Self {
        Self {
            messages: BTreeMap::new(),
            changes: 0,
            checked: None,
            removals: memory.charge(Use::Retained, 0),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(crate) fn get(&self, topic: &str) -> Option<&SharedMessage> {
        self.messages.get(topic).map(|(message, _)| message)
    }

    pub(super) fn has(&self, message: &SharedMessage) -> bool {
        self.get(&message.topic).is_some_and(|current| Rc::ptr_eq(current, message))
    }

    /// Whether the topic has this message already, or a later one. That happens in the replay after a crash.
    pub(super) fn has_later(&self, message: &Message) -> bool {
        self.get(&message.topic)
            .is_some_and(|it| it.place.log == message.place.log && it.place >= message.place)
    }

    pub(crate) fn insert(&mut self, message: SharedMessage) -> Arc<str> {
        self.changes += 1;
        let topic = self
            .messages
            .get_key_value(&*message.topic)
            .map_or_else(|| (*message.topic).into(), |it| it.0.clone());
        if let Some((replaced, _)) = self.messages.insert(Arc::clone(&topic), (message, self.changes)) {
            // The queue of a slow client may still hold it.
            replaced.count_as(Use::Messages);
        }
        topic
    }

    /// How much more memory a message of this size would need than the topic's current one.
    fn growth(&self, topic: &str, body_len: usize) -> usize {
        memory_of(Use::Retained, topic, body_len)
            .saturating_sub(self.get(topic).map_or(0, |it| it.bytes(Use::Retained)))
    }
}

impl Hub {
    /// Whether a client may publish a retained message of this size.
    pub(crate) fn has_room_to_retain(&self, topic: &str, body_len: usize) -> bool {
        let growth = self.retained.growth(topic, body_len);
        growth == 0 || self.memory.has_room(Use::Retained, growth)
    }

    /// Whether a message that is in the log already may be retained.
    pub(super) fn may_retain(&self, message: &Message) -> bool {
        self.memory.may_retain(self.retained.growth(&message.topic, message.body.len()))
    }

    pub(super) fn retain(&mut self, message: Message) -> SharedMessage {
        let message = message.share(&self.memory, Use::Retained);
        self.forget_saved_removals();
        self.changes.retained.insert(self.retained.insert(message.clone()));
        message
    }

    pub(super) fn remove_retained(&mut self, topic: &str) {
        let Some((topic, (removed, _))) = self.retained.messages.remove_entry(topic) else { return };
        removed.count_as(Use::Messages);
        self.forget_saved_removals();
        self.retained.removals.add(CHANGE_BYTES + topic.len());
        self.changes.retained.insert(topic);
    }

    /// Begins to give a subscription its retained messages. The scan outlives a connection, but not the broker.
    pub(crate) fn begin_scan(&mut self, id: SessionId, filter: &str, qos: QoS) {
        let (scans, changes) = (&mut self.sessions[id].scans, self.retained.changes);
        scans.retain(|scan| *scan.filter != *filter);
        scans.reserve_exact(1);
        scans.push(RetainedScan { filter: filter.into(), qos, changes, after: None });
        self.sessions[id].recount();
    }

    /// Adds the next matches of a session's first scan to its queue. Returns `false` if it has no scan, or no room.
    pub(crate) fn continue_scan(&mut self, id: SessionId) -> bool {
        let session = &mut self.sessions[id];
        let (Some(scan), queue) = (session.scans.first_mut(), &mut session.queue) else { return false };
        let now = self.clock.wall();
        let has_room =
            |queue: &super::Queue| queue.waiting() < WAITING_MAX / 2 && queue.has_room(&self.memory, true);
        if !has_room(queue) {
            return false;
        }
        let (after, prefix) = (scan.after.take(), names::prefix(&scan.filter));
        let start = after.as_deref().map_or(Bound::Included(prefix), Bound::Excluded);
        let end = if prefix == &*scan.filter { Bound::Included(prefix) } else { Bound::Unbounded };
        let candidates =
            self.retained.messages.range::<str, _>((start, end)).take_while(|it| it.0.starts_with(prefix));
        for (seen, (topic, (message, changes))) in candidates.enumerate() {
            if *changes <= scan.changes && names::matches(&scan.filter, topic) && !message.has_expired(now) {
                let entry = Entry::new(message.place, Some(message.clone()), message.qos.min(scan.qos), true);
                queue.push(Entry { stage: Stage::PublishRetained, ..entry });
            }
            if seen == STEP || !has_room(queue) {
                scan.after = Some(topic.clone());
                break;
            }
        }
        if scan.after.is_none() {
            session.scans.remove(0);
            session.scans.shrink_to(2 * session.scans.len());
            session.recount();
        }
        self.mark_dirty(id);
        true
    }

    pub(super) fn expire_retained(&mut self) {
        self.forget_saved_removals();
        let Retained { messages, checked, .. } = &mut self.retained;
        let (start, now, mut expired) =
            (checked.take().map_or(Bound::Unbounded, Bound::Excluded), self.clock.wall(), Vec::new());
        for (topic, (message, _)) in messages.range::<Arc<str>, _>((start, Bound::Unbounded)).take(STEP) {
            expired.extend(message.has_expired(now).then(|| topic.clone()));
            *checked = Some(topic.clone());
        }
        expired.iter().for_each(|topic| self.remove_retained(topic));
    }

    /// Stops counting the removals if a checkpoint has taken them. Call it before each change.
    fn forget_saved_removals(&mut self) {
        if self.changes.retained.is_empty() {
            self.retained.removals.set(0);
        }
    }
}
