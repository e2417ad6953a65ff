//! New retained messages until the index has them, and the scans that give old ones to new subscriptions.
//!
//! A scan has its location in the order of the logs. The session first gets the messages from before the subscription, then the
//! retained ones, and only then the later messages. So a retained message never follows a newer one.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    hash::BuildHasher,
    rc::Rc,
};

use ottla_mqtt_protocol::QoS;
use ottla_records::{LogId, TimestampMs};

use super::{
    Entry, Hub, Refill, Session, SessionId, Stage,
    queue::SharedTopic,
    session::{Scans, SharedPositions},
};
use crate::{
    backlog::Positions,
    format,
    index::ScanPage,
    memory::{Charge, Memory, Use},
    record::{Location, Message},
};

/// The memory of a change, and of a topic in an entry, besides their bytes.
const CHANGE_BYTES: usize = 112;
const TOPIC_BYTES: usize = 80;
/// The most filters in one read of the index.
const FILTERS_AT_ONCE: usize = 128;

type Rows = BTreeMap<String, Option<Vec<u8>>>;

/// The changes that the index has not taken yet, with the keys and values of its rows.
pub(crate) struct NewRetained {
    rows: Rows,
    charge: Charge,
    /// Whether there may be any retained message, here or in the index.
    pub(crate) may_exist: bool,
    /// Set while a start repeats several logs, one after the other. It has the last retained record for the hash of each
    /// topic, so that an older one in a later log does not replace it.
    pub(crate) replayed: Option<HashMap<u64, (LogId, TimestampMs)>>,
}

/// The scans of a session in the journal. The subscriptions tell which of them have one.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct SavedScans {
    /// The positions of the last scan. They count for all.
    pub(crate) began: Positions,
    /// The first filter, and the topic with which it continues.
    pub(crate) first: Option<(String, String)>,
}

/// The next scans of a session, which all began at the same positions.
#[derive(Default)]
pub(crate) struct ScanRequest {
    filters: Vec<(Rc<str>, SharedPositions)>,
    pub(crate) from: Option<String>,
}

impl NewRetained {
    pub(super) fn new(memory: &Memory) -> Self {
        Self { rows: Rows::new(), charge: memory.charge(Use::Unindexed, 0), may_exist: false, replayed: None }
    }

    /// Keeps a message, or removes the one of its topic if it is empty.
    pub(super) fn put(&mut self, message: &Message) {
        if let Some(replayed) = &mut self.replayed {
            let hash = replayed.hasher().hash_one(&message.topic);
            let this = (message.location.log, message.time);
            let last = replayed.entry(hash).or_insert(this);
            if last.0 != this.0 && last.1 > this.1 {
                return;
            }
            *last = this;
        }
        let value = (!message.payload().is_empty()).then(|| format::encode_indexed(message));
        self.insert([format::RETAINED, &message.topic].concat(), value);
    }

    pub(crate) fn has_removal(&self) -> bool {
        self.rows.values().any(Option::is_none)
    }

    /// Takes all changes, with their memory.
    pub(crate) fn take(&mut self) -> (Rows, Charge) {
        (std::mem::take(&mut self.rows), self.charge.take())
    }

    /// Takes changes back that the index has refused. Newer ones stay.
    pub(crate) fn put_back(&mut self, older: Rows) {
        let (newer, _) = self.take();
        older.into_iter().chain(newer).for_each(|(key, value)| self.insert(key, value));
    }

    fn insert(&mut self, key: String, value: Option<Vec<u8>>) {
        let key_bytes = CHANGE_BYTES + key.len();
        let bytes = |value: &Option<Vec<u8>>| key_bytes + value.as_ref().map_or(0, Vec::capacity);
        let new = bytes(&value);
        self.charge.replace(self.rows.insert(key, value).as_ref().map_or(0, bytes), new);
        self.may_exist = true;
    }
}

impl ScanRequest {
    pub(crate) fn filters(&self) -> Vec<String> {
        self.filters.iter().map(|(filter, _)| String::from(&**filter)).collect()
    }
}

impl Session {
    /// The follower's position when its first scan began.
    pub(super) fn scan_began(&self) -> Option<&Positions> {
        self.scans.as_ref()?.filters.front().map(|(_, began)| &***began)
    }

    pub(super) fn comes_after_scan(&self, location: Location) -> bool {
        self.scan_began().is_some_and(|began| began.precede(location))
    }

    /// Whether an entry must wait for a scan. Such entries are the last ones of the queue.
    pub(super) fn holds_back(&self, entry: &Entry) -> bool {
        self.comes_after_scan(entry.location)
            && entry.stage == Stage::Publish
            && entry.id == 0
            && entry.group.is_none()
    }

    /// How many entries wait to be sent, and are not held back.
    pub(super) fn ready(&self) -> usize {
        match self.scans {
            None => self.queue.waiting(),
            Some(_) => {
                self.queue.entries.partition_point(|it| !self.holds_back(it)).saturating_sub(self.queue.sent)
            }
        }
    }

    /// Ends the scan of the subscription with this index, if it has one.
    pub(super) fn end_scan(&mut self, at: usize) {
        let subscription = &mut self.subscriptions[at];
        let was_scanning = std::mem::take(&mut subscription.is_scanning);
        let Some(scans) = self.scans.as_mut().filter(|_| was_scanning) else { return };
        if let Some(position) = scans.filters.iter().position(|(filter, _)| *filter == subscription.text) {
            scans.filters.remove(position);
            scans.from.take_if(|_| position == 0);
        }
        self.scans.take_if(|scans| scans.filters.is_empty());
        self.change_part(self.subscriptions[at].part());
    }

    pub(crate) fn saved_scans(&self) -> Option<SavedScans> {
        let Scans { filters, from } = self.scans.as_deref()?;
        let first = from.clone().map(|from| (String::from(&*filters[0].0), from));
        Some(SavedScans { began: Positions::clone(&filters.back()?.1), first })
    }
}

impl Hub {
    /// The follower's position, for the scans of one SUBSCRIBE.
    pub(crate) fn share_positions(&self, positions: Positions) -> SharedPositions {
        self.memory.share(Use::Clients, TOPIC_BYTES + size_of_val(positions.locations()), positions)
    }

    /// Begins to give a subscription its retained messages.
    pub(crate) fn begin_scan(&mut self, id: SessionId, filter: &str, began: &SharedPositions) {
        let session = &mut self.sessions[id];
        let Some(at) = session.find(filter).ok().filter(|_| self.retained.may_exist) else { return };
        session.end_scan(at);
        session.subscriptions[at].is_scanning = true;
        session.change_part(session.subscriptions[at].part());
        let filters = &mut session.scans.get_or_insert_default().filters;
        let began = match filters.back() {
            Some((_, last)) if ***last == ***began => last.clone(),
            // This frees the earlier positions. A retained message may then follow a newer one, but none is lost.
            Some(_) if !self.memory.has_space(Use::Clients, 0) => {
                filters.iter_mut().for_each(|(_, earlier)| *earlier = began.clone());
                began.clone()
            }
            _ => began.clone(),
        };
        filters.push_back((session.subscriptions[at].text.clone(), began));
        session.recount();
    }

    /// Continues the scans of a session that was saved. Its subscriptions must be installed.
    pub(super) fn restore_scans(&mut self, id: SessionId, saved: Option<SavedScans>) {
        let Some(SavedScans { began, first }) = saved else { return };
        let began = self.share_positions(began);
        let session = &mut self.sessions[id];
        let scanning = session.subscriptions.iter().filter(|it| it.is_scanning);
        let mut filters = VecDeque::from_iter(scanning.map(|it| (it.text.clone(), began.clone())));
        let from = first.and_then(|(first, from)| {
            filters.rotate_left(filters.iter().position(|(filter, _)| **filter == *first)?);
            Some(from)
        });
        session.scans = (!filters.is_empty()).then(|| Box::new(Scans { filters, from }));
        session.recount();
    }

    pub(crate) fn scan_request(&self, refill: &Refill) -> ScanRequest {
        let session = self.sessions.get(refill.id).filter(|session| session.token == refill.token);
        let Some(Scans { filters, from }) = session.and_then(|session| session.scans.as_deref()) else {
            return ScanRequest::default();
        };
        let together = filters.iter().take_while(|(_, began)| Rc::ptr_eq(began, &filters[0].1));
        ScanRequest { filters: together.take(FILTERS_AT_ONCE).cloned().collect(), from: from.clone() }
    }

    /// Adds the result of a request to the queue. It has a page for each of the first filters.
    pub(crate) fn continue_scans(&mut self, id: SessionId, request: &ScanRequest, pages: Vec<ScanPage>) {
        let session = &mut self.sessions[id];
        let mut from = request.from.as_ref();
        for ((filter, began), page) in request.filters.iter().zip(pages) {
            // The session may have changed during the read.
            let is_next = session.scans.as_deref().is_some_and(|scans| {
                let (first, first_began) = &scans.filters[0];
                first == filter && Rc::ptr_eq(first_began, began) && scans.from.as_ref() == from.take()
            });
            let is_next = is_next && session.queue.backlog.firsts().all(|first| began.precede(first));
            let Some(at) = session.find(filter).ok().filter(|_| is_next) else { break };
            let mut ready = session.ready();
            for message in page.messages.into_iter().filter(|message| !message.has_expired(&self.clock)) {
                let location = message.location;
                let qos = message.qos.min(session.subscriptions[at].options.qos);
                let identifier = session.subscriptions[at].identifier;
                let is_queued = || {
                    (qos != QoS::AtMostOnce && session.subscriptions[at].options_at(location).is_some())
                        || session
                            .queue
                            .entries
                            .iter()
                            .any(|it| (it.location, it.identifier) == (location, identifier))
                };
                // A message that came during the subscription reaches it like any other.
                if !(began.precede(location) && is_queued()) {
                    let topic = Some(share_topic(&message.topic, &self.memory));
                    let entry = Entry::new(location, Some(message.share(&self.memory)), qos, true);
                    session
                        .queue
                        .insert(ready, Entry { topic, identifier, stage: Stage::PublishRetained, ..entry });
                    ready += 1;
                }
            }
            match session.scans.as_mut().filter(|_| page.next.is_some()) {
                Some(scans) => scans.from = page.next,
                None => session.end_scan(at),
            }
        }
        session.recount();
        self.remove_ended(id);
        self.mark_dirty(id);
    }

    /// Whether a session has retained messages to send, and can go on without an acknowledgement from its client.
    pub(crate) fn is_sending_retained(&mut self, id: SessionId) -> bool {
        let has_retained = |Session { scans, queue, .. }: &Session| {
            scans.is_some() || queue.entries.range(queue.sent..).any(|it| it.stage == Stage::PublishRetained)
        };
        self.sessions.get(id).is_some_and(has_retained)
            && (self.next_entry(id).is_some() || self.sessions[id].wants_refill)
    }
}

pub(crate) fn share_topic(topic: &str, memory: &Memory) -> SharedTopic {
    memory.share(Use::Queues, TOPIC_BYTES + topic.len(), topic.into())
}
