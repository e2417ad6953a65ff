//! Chooses the reads for sessions that need old records, and queues the results.

use std::{collections::VecDeque, rc::Rc};

use ottla_mqtt_protocol::{Options, QoS, names};
use ottla_records::Offset;
use tokio::sync::Notify;

use super::{
    Hub, Session, SessionId,
    queue::WAITING_MAX,
    subscriptions::{entry, merge},
};
use crate::{
    memory::Use,
    page::Page,
    record::{Message, Place},
};

/// Messages are dropped from memory at most this often, in milliseconds. That has to visit all queues.
const SHED_INTERVAL_MS: i64 = 50;

/// The sessions that wait for a refill.
#[derive(Default)]
pub(crate) struct Refills {
    due: VecDeque<SessionId>,
    /// Their last read has failed.
    postponed: Vec<SessionId>,
    /// Signals that a session is due.
    pub(crate) wanted: Rc<Notify>,
}

/// A read for a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refill {
    id: SessionId,
    token: u64,
    /// Whether it continues where the session is behind. Otherwise, it loads the messages of entries.
    pub(crate) catches_up: bool,
    pub(crate) from: Place,
    pub(crate) end: Offset,
}

impl Hub {
    pub(super) fn needs_refill(&self, id: SessionId) -> bool {
        let session = &self.sessions[id];
        !session.wants_refill && self.wanted_read(id, session).is_some()
    }

    pub(super) fn want_refill(&mut self, id: SessionId) {
        self.sessions[id].wants_refill = true;
        self.refills.due.push_back(id);
        self.refills.wanted.notify_one();
    }

    /// The next read. The caller must then call [`refill`](Self::refill) or [`postpone_refill`](Self::postpone_refill).
    pub(crate) fn next_refill(&mut self) -> Option<Refill> {
        loop {
            let id = self.refills.due.pop_front()?;
            let Some(session) = self.sessions.get(id).filter(|session| session.wants_refill) else {
                continue;
            };
            let Some((from, catches_up)) = self.wanted_read(id, session) else {
                self.sessions[id].wants_refill = false;
                continue;
            };
            // Without a position, the log is gone.
            let end = self.positions.get(&from.log).map_or(Offset(i64::MAX), |position| position.next);
            let end = if catches_up { end } else { end.max(from.offset.plus(1)) };
            return Some(Refill { id, token: session.token, catches_up, from, end });
        }
    }

    /// Uses the records of a read. The session may have changed meanwhile.
    pub(crate) fn refill(&mut self, refill: &Refill, page: Page<Message>) {
        let Some(session) = self.sessions.get_mut(refill.id).filter(|it| it.token == refill.token) else {
            return;
        };
        session.wants_refill = false;
        match refill.catches_up {
            true => self.catch_up(refill, page),
            false => self.load(refill, page),
        }
        self.announce(refill.id);
    }

    pub(crate) fn postpone_refill(&mut self, refill: &Refill) {
        self.refills.postponed.push(refill.id);
    }

    pub(super) fn retry_refills(&mut self) {
        if !self.refills.postponed.is_empty() {
            self.refills.due.extend(self.refills.postponed.drain(..));
            self.refills.wanted.notify_one();
        }
    }

    /// Drops the messages of all queues from memory. Clients that keep up have few.
    pub(crate) fn shed_messages(&mut self) {
        let now = self.now();
        if now.0 - self.shed_at.0 >= SHED_INTERVAL_MS {
            self.shed_at = now;
            let sessions = self.sessions.slots.iter_mut().flatten();
            // The table of retained messages keeps the current ones anyway.
            for entry in sessions.flat_map(|session| &mut session.queue.entries) {
                entry.message.take_if(|message| !message.retain || !self.retained.has(message));
            }
        }
    }

    /// The place from which a session needs records, and whether it is behind in that log.
    fn wanted_read(&self, id: SessionId, session: &Session) -> Option<(Place, bool)> {
        let queue = &session.queue;
        if let Some(next) =
            queue.entries.get(queue.sent).filter(|it| it.needs_message() && session.link.is_some())
        {
            return Some((next.place, false));
        }
        let from = *queue.behind.first()?;
        (queue.waiting() < WAITING_MAX / 4 && self.is_attended(id) && queue.has_room(&self.memory, true))
            .then_some((from, true))
    }

    /// Gives waiting entries their messages. Those whose records are gone are dropped.
    fn load(&mut self, Refill { id, from, .. }: &Refill, page: Page<Message>) {
        let (memory, mut gone) = (&self.memory, Vec::new());
        let mut messages = Vec::from_iter(page.items.into_iter().map(|it| (it.place.offset, Some(it), None)));
        self.sessions[*id].queue.retain(|entry, was_sent| {
            let Place { log, offset } = entry.place;
            if was_sent
                || !entry.needs_message()
                || log != from.log
                || !(from.offset..page.next).contains(&offset)
            {
                return true;
            }
            let Ok(at) = messages.binary_search_by_key(&offset, |it| it.0) else {
                gone.push(entry.group.unwrap_or(*id));
                return entry.give_up();
            };
            let (_, message, shared) = &mut messages[at];
            *shared = shared.take().or_else(|| Some(message.take()?.share(memory, Use::Messages)));
            entry.message.clone_from(shared);
            true
        });
        self.metrics.dropped.add(gone.len() as u64);
        gone.into_iter().for_each(|owner| self.mark_dirty(owner));
    }

    /// Adds the messages of QoS 1 and 2 that a session has missed. Those of QoS 0 were offered to it at once.
    fn catch_up(&mut self, Refill { id, from, .. }: &Refill, page: Page<Message>) {
        let (session, mut next) = (&mut self.sessions[*id], page.next);
        let Some(at) = session.queue.behind.iter().position(|place| place == from) else { return };
        session.queue.behind.remove(at);
        for message in page.items {
            let Some(options) =
                session.options_for(&message).filter(|it| it.qos.min(message.qos) != QoS::AtMostOnce)
            else {
                continue;
            };
            // The last quarter stays free for messages of QoS 0.
            if session.queue.waiting() >= WAITING_MAX / 4 * 3 || !session.queue.has_room(&self.memory, true) {
                next = message.place.offset;
                break;
            }
            session.queue.push(entry(&message.share(&self.memory, Use::Messages), options, true));
        }
        if self.positions.get(&from.log).is_some_and(|position| next < position.next) {
            session.queue.behind.push(Place { offset: next, ..*from });
        }
        self.metrics.dropped.add(page.deleted);
        self.mark_dirty(*id);
    }
}

impl Session {
    /// The options of all its own subscriptions for an old message together. `None` if none matches.
    fn options_for(&self, message: &Message) -> Option<Options> {
        let Place { log, offset } = message.place;
        let matching = self.subscriptions.iter().filter(|it| {
            it.group.is_none()
                && names::matches(&it.text, &message.topic)
                && !(it.options.no_local && message.origin.session == Some(self.token))
                && it.since.iter().all(|since| since.log != log || since.offset <= offset)
        });
        matching.map(|it| it.options).reduce(merge)
    }
}
