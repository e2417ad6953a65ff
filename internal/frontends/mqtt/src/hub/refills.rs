//! Chooses the reads for sessions that need messages, and gives waiting entries their messages again.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::Bound,
    rc::Rc,
};

use ottla_engine::records::Page;
use tokio::sync::Notify;

use super::{
    Hub, SessionId,
    queue::{SharedTopic, WAITING_MAX},
};
use crate::{
    memory::Use,
    record::{Location, Message},
};

/// Messages are dropped from memory at most this often, in milliseconds. That has to visit all queues.
const SHED_INTERVAL_MS: i64 = 50;
/// A session gets more retained messages when fewer than this many entries are ready.
const SCAN_BELOW: usize = 64;

/// The sessions that wait for a refill.
#[derive(Default)]
pub(crate) struct Refills {
    /// Those that need a read of their own.
    due: VecDeque<SessionId>,
    /// Those that catch up, by the record that they need next. One read serves all that are near each other.
    pub(super) behind: BTreeSet<(Location, SessionId)>,
    /// The end of the last read that went round `behind`.
    pub(super) round: Option<Location>,
    /// Those that catch up, and have not been told about their latest entries.
    pub(super) collecting: BTreeSet<SessionId>,
    /// When they were last told, by [`Hub::now`].
    pub(super) announced_ms: i64,
    reads: usize,
    /// Their last read has failed.
    postponed: Vec<SessionId>,
    /// Signals that a session is due.
    pub(crate) wanted: Rc<Notify>,
}

/// A read for a session.
#[derive(Debug)]
pub(crate) struct Refill {
    pub(super) id: SessionId,
    /// The token of the session. 0 for a backlog, whose read serves whoever needs it.
    pub(super) token: u64,
    pub(crate) need: Need,
}

/// The data that a session needs next.
#[derive(Debug)]
pub(crate) enum Need {
    /// The message of its next entry, from the log.
    Record(Location),
    /// The message of its next entry, from the index.
    Retained(SharedTopic),
    /// More of its backlog.
    Backlog(Location),
    /// More retained messages.
    Scan,
}

impl Hub {
    /// Lets a session wait for a refill if it needs one.
    pub(super) fn want_refill(&mut self, id: SessionId) {
        if self.sessions[id].wants_refill {
            return;
        }
        match self.need_of(id) {
            None => return,
            Some(Need::Backlog(from)) => _ = self.refills.behind.insert((from, id)),
            Some(_) => self.refills.due.push_back(id),
        }
        self.sessions[id].wants_refill = true;
        self.refills.wanted.notify_one();
    }

    /// The next read. The caller must finish it, or else postpone it.
    pub(crate) fn next_refill(&mut self) -> Option<Refill> {
        self.refills.reads += 1;
        let due = if self.refills.reads.is_multiple_of(2) { self.next_backlog() } else { None };
        due.or_else(|| self.next_due()).or_else(|| self.next_backlog())
    }

    /// Calls `finish` if the session still exists. It may have changed during the read.
    pub(crate) fn finish_refill(&mut self, refill: &Refill, finish: impl FnOnce(&mut Self, SessionId)) {
        if let Some(session) = self.sessions.get_mut(refill.id).filter(|it| it.token == refill.token) {
            session.wants_refill = false;
            finish(self, refill.id);
            self.announce(refill.id);
        }
    }

    pub(crate) fn postpone_refill(&mut self, Refill { id, need, .. }: Refill) {
        if let Need::Backlog(from) = need {
            self.refills.behind.remove(&(from, id));
        }
        self.refills.postponed.push(id);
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
            let keeps_reserve = self.memory.has_space(Use::Reserve, self.memory.plan().small_messages / 2);
            for entry in
                self.sessions.slots.iter_mut().flatten().flat_map(|session| &mut session.queue.entries)
            {
                entry.message.take_if(|message| !(keeps_reserve && message.kind() == Use::Reserve));
            }
        }
    }

    /// Gives waiting entries their messages. Those whose records are gone are dropped.
    pub(crate) fn load_records(&mut self, id: SessionId, from: Location, page: Page<Message>) {
        let memory = &self.memory;
        let mut gone = Vec::new();
        let mut messages =
            Vec::from_iter(page.items.into_iter().map(|it| (it.location.offset, Some(it), None)));
        self.sessions[id].queue.retain(|entry, was_sent| {
            let Location { log, offset } = entry.location;
            if was_sent
                || !entry.needs_message()
                || log != from.log
                || !(from.offset..page.next).contains(&offset)
            {
                return true;
            }
            let Ok(at) = messages.binary_search_by_key(&offset, |it| it.0) else {
                // The index keeps a retained message longer than the log does.
                gone.extend(entry.topic.is_none().then_some(entry.group.unwrap_or(id)));
                return entry.topic.is_some() || entry.give_up();
            };
            let (_, message, shared) = &mut messages[at];
            *shared = shared.take().or_else(|| Some(message.take()?.share(memory)));
            entry.message.clone_from(shared);
            true
        });
        self.report_deleted(from.log, gone.len() as u64);
        gone.into_iter().for_each(|owner| self.mark_dirty(owner));
    }

    /// Gives the next entry its retained message. If that was replaced, the entry needs its record instead.
    pub(crate) fn load_retained(&mut self, id: SessionId, topic: &SharedTopic, found: Option<Message>) {
        let queue = &mut self.sessions[id].queue;
        let Some(entry) = queue.entries.get_mut(queue.sent).filter(|entry| entry.needs_message()) else {
            return;
        };
        if entry.topic.as_ref().is_some_and(|own| ***own == ***topic) {
            entry.message = found.filter(|it| it.location == entry.location).map(|it| it.share(&self.memory));
            entry.topic.take_if(|_| entry.message.is_none());
        }
    }

    fn next_due(&mut self) -> Option<Refill> {
        loop {
            let id = self.refills.due.pop_front()?;
            let Some(token) = self.sessions.get(id).filter(|it| it.wants_refill).map(|it| it.token) else {
                continue;
            };
            match self.need_of(id) {
                Some(Need::Backlog(_)) | None => {
                    self.sessions[id].wants_refill = false;
                    self.want_refill(id);
                }
                Some(need) => return Some(Refill { id, token, need }),
            }
        }
    }

    /// Most reads serve the session that is furthest behind, until it shares the reads of the next one. The others go round,
    /// so that nobody waits for ever.
    fn next_backlog(&mut self) -> Option<Refill> {
        let Refills { behind, round, reads, .. } = &mut self.refills;
        let mut next = behind.first();
        if reads.is_multiple_of(8) {
            let after = round.map_or(Bound::Unbounded, |end| Bound::Excluded((end, SessionId(u32::MAX))));
            next = behind.range((after, Bound::Unbounded)).next().or(next);
            *round = next.map(|(from, _)| *from);
        }
        next.map(|&(from, id)| Refill { id, token: 0, need: Need::Backlog(from) })
    }

    fn need_of(&self, id: SessionId) -> Option<Need> {
        let session = &self.sessions[id];
        let queue = &session.queue;
        if let Some(next) =
            queue.entries.get(queue.sent).filter(|it| it.needs_message() && session.link.is_some())
        {
            return Some(next.topic.clone().map_or(Need::Record(next.location), Need::Retained));
        }
        if (queue.backlog.is_empty() && session.scans.is_none()) || !self.is_attended(id) {
            return None;
        }
        let ready = session.ready();
        if ready >= WAITING_MAX / 4 || !queue.has_space(ready, &self.memory, true) {
            return None;
        }
        let mut firsts = queue.backlog.firsts().filter(|first| !session.comes_after_scan(*first));
        match firsts.clone().find(|first| first.log > queue.last_log).or_else(|| firsts.next()) {
            Some(from) => Some(Need::Backlog(from)),
            None => (ready < SCAN_BELOW && session.scans.is_some()).then_some(Need::Scan),
        }
    }
}
