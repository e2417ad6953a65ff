//! The messages that a session has not acknowledged yet.
//!
//! A queue holds the locations of records, and their messages only while that saves a read. If it is full, it adds the
//! further records to its backlog, and the session is behind in those logs.

use std::{collections::VecDeque, rc::Rc};

use ottla_mqtt_protocol::QoS;
use ottla_records::LogId;

use crate::{
    backlog::Backlog,
    memory::{Charge, Counted, Memory, Use},
    record::{Location, SharedMessage},
};

/// The most entries that wait to be sent.
pub(super) const WAITING_MAX: usize = 1000;
/// A connected client always has space for this many, so that others cannot take all memory from it.
pub(super) const WAITING_MIN: usize = 16;

/// The number of a session while it exists.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct SessionId(pub(super) u32);

/// The entries of a session, in the order of sending.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) entries: VecDeque<Entry>,
    /// How many entries were sent on the current connection.
    pub(super) sent: usize,
    /// The records of QoS 1 or 2 that had no space, or that came while the session was parked.
    pub(crate) backlog: Backlog,
    /// The log in which it has last caught up. The logs take turns.
    pub(super) last_log: LogId,
    /// The packet id that was assigned last.
    pub(crate) last_id: u16,
    charge: Charge,
}

pub(crate) type SharedTopic = Rc<Counted<Box<str>>>;

/// A message for one session.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) location: Location,
    pub(crate) message: Option<SharedMessage>,
    /// The topic of a retained message, under which the index can find it again.
    pub(crate) topic: Option<SharedTopic>,
    /// The group that lent this entry. The group saves it, and takes it back if the client leaves.
    pub(crate) group: Option<SessionId>,
    /// The identifier of the subscription that this copy of the message is for.
    pub(crate) identifier: Option<u32>,
    /// Whether a version before 0.7.0 has saved it. It then stands for all subscriptions that match its message.
    pub(crate) is_for_all: bool,
    /// The packet id; 0 until it is sent.
    pub(crate) id: u16,
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
    pub(crate) stage: Stage,
    /// The QoS and the retain flag before the options of a group's member lowered them.
    pub(crate) original: (QoS, bool),
}

/// The next packet for an entry.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Stage {
    /// A PUBLISH of a record.
    Publish,
    /// A PUBLISH of a retained message, for a new subscription.
    PublishRetained,
    /// A PUBREL.
    Release,
}

impl Entry {
    pub(crate) fn new(location: Location, message: Option<SharedMessage>, qos: QoS, retain: bool) -> Self {
        Self {
            location,
            message,
            topic: None,
            group: None,
            identifier: None,
            is_for_all: false,
            id: 0,
            qos,
            retain,
            stage: Stage::Publish,
            original: (qos, retain),
        }
    }

    pub(super) fn needs_message(&self) -> bool {
        self.message.is_none() && self.stage != Stage::Release
    }
}

impl Queue {
    pub(crate) fn new(memory: &Memory) -> Self {
        let charge = memory.charge(Use::Queues, 0);
        Self {
            entries: VecDeque::new(),
            sent: 0,
            backlog: Backlog::default(),
            last_log: LogId(0),
            last_id: 0,
            charge,
        }
    }

    /// How many entries wait to be sent.
    pub(super) fn waiting(&self) -> usize {
        self.entries.len() - self.sent
    }

    /// Whether another entry fits behind this many waiting ones.
    pub(super) fn has_space(&self, waiting: usize, memory: &Memory, is_attended: bool) -> bool {
        let len = self.entries.len();
        let capacity = self.entries.capacity();
        (is_attended && waiting < WAITING_MIN)
            || (waiting < WAITING_MAX
                && (len < capacity || memory.has_space(Use::Queues, len * size_of::<Entry>())))
    }

    /// Whether a message of QoS 0 fits beyond that. It has no backlog to wait in. Half of the queues' memory stays free.
    pub(super) fn has_spare_space(&self, memory: &Memory) -> bool {
        let more = self.entries.len() * size_of::<Entry>() + memory.plan().queues / 2;
        self.waiting() < 10 * WAITING_MAX && memory.has_space(Use::Queues, more)
    }

    pub(super) fn is_behind(&self, log: LogId) -> bool {
        !self.backlog.is_empty() && self.backlog.first_in(log).is_some()
    }

    pub(super) fn fall_behind(&mut self, location: Location, memory: &Memory) {
        self.backlog.add(location, memory.has_space(Use::Queues, self.backlog.bytes()));
        self.recount();
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        let capacity = self.entries.capacity();
        self.entries.push_back(entry);
        if self.entries.capacity() != capacity {
            self.recount();
        }
    }

    /// Adds an entry behind this many waiting ones.
    pub(super) fn insert(&mut self, waiting: usize, entry: Entry) {
        self.entries.insert(self.sent + waiting, entry);
        self.recount();
    }

    pub(super) fn remove(&mut self, at: usize) -> Option<Entry> {
        let entry = self.entries.remove(at)?;
        self.sent -= usize::from(at < self.sent);
        Some(entry)
    }

    /// Removes the entries for which `keep` returns `false`. It also learns whether an entry was sent.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(&mut Entry, bool) -> bool) {
        let mut at = 0;
        let sent = self.sent;
        self.entries.retain_mut(|entry| {
            at += 1;
            let is_kept = keep(entry, at <= sent);
            self.sent -= usize::from(!is_kept && at <= sent);
            is_kept
        });
    }

    /// Prepares for the time without a connection. The next one sends everything again.
    pub(super) fn pause(&mut self) {
        self.sent = 0;
        self.entries.retain(|entry| entry.qos != QoS::AtMostOnce);
        self.entries.iter_mut().for_each(|entry| entry.message = None);
        self.entries.shrink_to_fit();
        self.recount();
    }

    /// Prepares for a connection that takes this many unacknowledged messages. A PUBREL must not wait for that limit.
    pub(super) fn resume(&mut self, window: usize) {
        if self.entries.iter().skip(window).any(|entry| entry.stage == Stage::Release) {
            self.entries.make_contiguous().sort_by_key(|entry| entry.stage != Stage::Release);
        }
    }

    /// Frees the memory of an empty queue.
    pub(super) fn trim(&mut self) {
        if self.entries.is_empty() && self.entries.capacity() > 4 {
            self.entries = VecDeque::new();
            self.recount();
        }
    }

    /// Counts its memory after a change.
    pub(crate) fn recount(&mut self) {
        self.charge.set(self.entries.capacity() * size_of::<Entry>() + self.backlog.bytes());
    }

    /// A packet id that no entry has. Entries that have one come first, so all of them must have been sent.
    pub(super) fn new_id(&mut self) -> u16 {
        loop {
            self.last_id = self.last_id.checked_add(1).unwrap_or(1);
            if !self.entries.range(..self.sent).any(|entry| entry.id == self.last_id) {
                return self.last_id;
            }
        }
    }

    /// The index of the entry with this packet id.
    pub(super) fn find(&self, id: u16) -> Option<usize> {
        self.entries.iter().take_while(|entry| entry.id != 0).position(|entry| entry.id == id)
    }
}
