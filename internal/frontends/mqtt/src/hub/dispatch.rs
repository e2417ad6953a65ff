//! Gives a new message to its subscribers.

use ottla_mqtt_protocol::{Options, QoS};

use super::{Entry, Hub, SessionId, queue::WAITING_MIN};
use crate::{
    memory::Use,
    record::{Message, SharedMessage},
};

/// For this long after its expiry, in milliseconds, a message that has never waited for its subscriber is still sent.
pub(crate) const PROMPT_MS: i64 = 5000;

/// A message of up to this size may use [`Use::Reserve`].
const SMALL_BYTES: usize = 4 << 10;

/// A subscription that matches a message.
#[derive(Clone, Copy)]
pub(super) struct Match {
    pub(super) session: SessionId,
    pub(super) identifier: Option<u32>,
    pub(super) options: Options,
}

/// The work of the follower since it has let the connections run. A queue must not fill up before its connection has run.
#[derive(Default)]
pub(crate) struct WorkSinceYield(usize);

impl WorkSinceYield {
    /// The most work between two yields, counted in deliveries or in bytes. A connection writes this many bytes in one step.
    const MAX: usize = 32_768;

    pub(crate) fn must_yield(&self) -> bool {
        self.0 >= Self::MAX
    }
}

impl Hub {
    /// Gives the follower's next message to its subscribers.
    pub(crate) fn dispatch(&mut self, mut message: Message, work: &mut WorkSinceYield) {
        let mut matches = self.subscribers_of(&message);
        let least =
            if self.memory.has_space(Use::Queues, 0) { 64 } else { WorkSinceYield::MAX / WAITING_MIN };
        let bytes = message.topic.len() + message.body.len();
        work.0 += 8 + if matches.is_empty() { 0 } else { matches.len().max(least).max(bytes) };
        if let Some(position) = self.positions.get_mut(&message.location.log) {
            position.next = message.location.offset.plus(1);
        }
        if message.retain {
            self.retained.put(&message);
        }
        if (self.parked.note(&message) || message.retain)
            && !self.memory.has_space(Use::Unindexed, self.memory.plan().unindexed / 2)
        {
            self.crowded.notify_one();
        }
        if !matches.is_empty() {
            if self.memory.is_short() {
                self.shed_messages();
            }
            message.is_prompt = message.has_expired(&self.clock);
            let is_short = self.memory.is_short();
            let is_reserved = is_short && bytes <= SMALL_BYTES && self.memory.has_space(Use::Reserve, bytes);
            let message =
                message.share_as(if is_reserved { Use::Reserve } else { Use::Messages }, &self.memory);
            let is_kept = is_reserved || !is_short;
            for found in matches.drain(..) {
                self.offer(found.session, found.entry(&message, is_kept));
            }
        }
        self.matches = matches;
    }

    /// Gives a message of QoS 0 that has no record to its subscribers.
    pub(crate) fn dispatch_figure(&mut self, message: Message) {
        let matches = self.subscribers_of(&message);
        let message = message.share(&self.memory);
        matches.into_iter().for_each(|found| self.offer_figure(found.session, found.entry(&message, true)));
    }

    /// Adds such a message to a queue, unless that is full or nobody listens.
    pub(crate) fn offer_figure(&mut self, id: SessionId, entry: Entry) {
        let is_attended = self.is_attended(id);
        let session = &mut self.sessions[id];
        let ready = session.ready();
        if is_attended && session.queue.has_space(ready, &self.memory, true) {
            session.queue.insert(ready, entry);
            self.announce(id);
        }
    }

    fn subscribers_of(&mut self, message: &Message) -> Vec<Match> {
        let mut matches = std::mem::take(&mut self.matches);
        let mut filters = 0;
        self.tree.for_each_match(&message.topic, &mut |shape, subscribers| {
            filters += usize::from(!subscribers.is_empty());
            matches.extend(subscribers.iter().filter_map(|(&session, options)| match *options {
                Some(options) => Some(Match { session, identifier: None, options }),
                None => {
                    let subscription = self.sessions[session].subscription_for(shape, &message.topic);
                    let active = subscription.filter(|it| !it.has_ended)?;
                    Some(Match { session, identifier: active.identifier, options: active.options })
                }
            }));
        });
        self.drop_local(&mut matches, message);
        if filters > 1 {
            merge_copies(&mut matches);
        }
        matches
    }

    /// Drops the publisher's own subscriptions that have No Local.
    pub(super) fn drop_local(&self, matches: &mut Vec<Match>, message: &Message) {
        if let Some(token) = message.origin.session {
            matches.retain(|it| !(it.options.no_local && self.sessions[it.session].token == token));
        }
    }

    fn offer(&mut self, id: SessionId, mut entry: Entry) {
        let location = entry.location;
        let is_reliable = entry.qos != QoS::AtMostOnce;
        let is_attended = self.is_attended(id);
        if self.saved_at.get(&id).is_some_and(|seen| seen.covers(location)) || !(is_reliable || is_attended) {
            return;
        }
        let queue = &mut self.sessions[id].queue;
        let waiting = queue.waiting();
        let is_behind = is_reliable && queue.is_behind(location.log);
        // The copies of a message stay together, because the backlog would repeat all of them.
        let is_further_copy = queue.entries.back().is_some_and(|last| last.location == location);
        if !is_behind
            && (is_further_copy
                || queue.has_space(waiting, &self.memory, is_attended)
                || (!is_reliable && queue.has_spare_space(&self.memory)))
        {
            entry.message.take_if(|_| !is_attended);
            queue.push(entry);
        } else if is_reliable {
            queue.fall_behind(location, &self.memory);
        } else {
            self.metrics.dropped.add(1);
        }
        if is_reliable {
            self.mark_dirty(id);
        }
        // Otherwise, the receivers are busy, and come back by themselves.
        if waiting == 0 && !is_behind {
            self.announce(id);
        }
    }
}

impl Match {
    pub(super) fn entry(self, message: &SharedMessage, keeps_message: bool) -> Entry {
        let retain = message.retain && self.options.retain_as_published;
        let qos = message.qos.min(self.options.qos);
        let entry = Entry::new(message.location, keeps_message.then(|| message.clone()), qos, retain);
        Entry { identifier: self.identifier, ..entry }
    }
}

/// Leaves one match for each session and identifier. A client could not tell further copies apart.
pub(super) fn merge_copies(matches: &mut Vec<Match>) {
    let key = |it: &Match| (it.session, it.identifier);
    matches.sort_unstable_by_key(key);
    matches.dedup_by(|later, kept| {
        let is_same = key(later) == key(kept);
        if is_same {
            kept.options.qos = kept.options.qos.max(later.options.qos);
            kept.options.retain_as_published |= later.options.retain_as_published;
        }
        is_same
    });
}
