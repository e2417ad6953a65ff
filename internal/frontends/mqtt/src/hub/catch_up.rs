//! Gives a page of old records to all sessions whose backlog continues in it.

use std::collections::BTreeMap;

use ottla_engine::records::Page;
use ottla_mqtt_protocol::{Options, QoS};
use ottla_records::Offset;

use super::{
    Hub, SessionId,
    dispatch::{Match, merge_copies},
    queue::WAITING_MAX,
};
use crate::record::{Location, Message};

/// A session that catches up sends its messages when it has this many, or after this time. A page may hold only a few of
/// them, and each write to a socket costs as much as reading dozens of records.
const COLLECTED_MAX: usize = 128;
const COLLECT_MS: i64 = 100;

/// A session's part of a page.
struct Reader {
    start: Offset,
    /// It moves back to the first record for which the queue has no space.
    end: Offset,
    /// How many entries come before the next one.
    ready: usize,
    has_history: bool,
}

impl Hub {
    /// Adds the messages of QoS 1 and 2 that sessions have missed. Those of QoS 0 were offered to them at once.
    pub(crate) fn catch_up(&mut self, from: Location, page: Page<Message>) {
        let next = Location { offset: page.next, ..from };
        let waiting = self.refills.behind.extract_if((from, SessionId(0))..(next, SessionId(0)), |_| true);
        let mut waiting = Vec::from_iter(waiting.map(|(_, id)| id));
        waiting.retain(|id| self.sessions.get(*id).is_some());
        if self.refills.round == Some(from) {
            self.refills.round = Some(next);
        }
        let mut readers = BTreeMap::from_iter(
            waiting.iter().filter_map(|id| Some((*id, self.reader(*id, from, page.next)?))),
        );
        let mut matches = Vec::new();
        for message in page.items {
            self.find_readers(&message, &readers, &mut matches);
            if matches.is_empty() {
                continue;
            }
            let message = message.share(&self.memory);
            for copies in matches.chunk_by(|one, other| one.session == other.session) {
                let id = copies[0].session;
                let (Some(reader), queue) = (readers.get_mut(&id), &mut self.sessions[id].queue) else {
                    continue;
                };
                // The last quarter stays free for messages of QoS 0.
                if reader.ready < WAITING_MAX / 4 * 3 && queue.has_space(reader.ready, &self.memory, true) {
                    for copy in copies {
                        queue.insert(reader.ready, copy.entry(&message, true));
                        reader.ready += 1;
                    }
                } else {
                    reader.end = message.location.offset;
                }
            }
            matches.clear();
        }
        for (id, Reader { start, end, .. }) in readers {
            let queue = &mut self.sessions[id].queue;
            let before = queue.backlog.messages();
            queue.backlog.drop_before(Location { offset: end, ..from });
            let passed = before.saturating_sub(queue.backlog.messages());
            queue.last_log = from.log;
            queue.recount();
            if page.deleted > 0 && start < end {
                self.report_deleted(from.log, passed);
            }
            self.remove_ended(id);
            self.mark_dirty(id);
        }
        for id in waiting {
            self.sessions[id].wants_refill = false;
            self.want_refill(id);
            let session = &self.sessions[id];
            if session.wants_refill && !session.is_group() && session.ready() < COLLECTED_MAX {
                self.refills.collecting.insert(id);
            } else {
                self.announce(id);
            }
        }
        if self.now().0 - self.refills.announced_ms >= COLLECT_MS {
            self.announce_collected();
        }
    }

    /// Lets the sessions send what they have collected from the last pages.
    pub(super) fn announce_collected(&mut self) {
        self.refills.announced_ms = self.now().0;
        for id in std::mem::take(&mut self.refills.collecting) {
            self.sessions.get(id).into_iter().for_each(|session| session.wake());
        }
    }

    fn reader(&self, id: SessionId, from: Location, next: Offset) -> Option<Reader> {
        let session = &self.sessions[id];
        let start =
            session.queue.backlog.first_in(from.log).filter(|start| (from.offset..next).contains(start))?;
        self.is_attended(id).then(|| Reader {
            start,
            end: session.scan_began().map_or(next, |began| began.first_later(from.log).min(next)),
            ready: session.ready(),
            has_history: session.subscriptions.iter().any(|it| it.history.is_some()),
        })
    }

    /// Collects the copies of a message that the readers must get, sorted by their sessions.
    fn find_readers(
        &self,
        message: &Message,
        readers: &BTreeMap<SessionId, Reader>,
        matches: &mut Vec<Match>,
    ) {
        if message.qos == QoS::AtMostOnce {
            return;
        }
        self.tree.for_each_match(&message.topic, &mut |shape, subscribers| {
            let mut add = |&session: &SessionId, reader: &Reader, options: &Option<Options>| {
                if !(reader.start..reader.end).contains(&message.location.offset) {
                    return;
                }
                matches.extend(match options.filter(|_| !reader.has_history) {
                    Some(options) => Some(Match { session, identifier: None, options }),
                    None => self.sessions[session].subscription_for(shape, &message.topic).and_then(|it| {
                        Some(Match {
                            session,
                            identifier: it.identifier,
                            options: it.options_at(message.location)?,
                        })
                    }),
                });
            };
            if subscribers.len() < readers.len() {
                subscribers.iter().for_each(|(id, options)| {
                    readers.get(id).into_iter().for_each(|it| add(id, it, options))
                });
            } else {
                readers.iter().for_each(|(id, reader)| {
                    subscribers.get(id).into_iter().for_each(|it| add(id, reader, it))
                });
            }
        });
        self.drop_local(matches, message);
        merge_copies(matches);
        matches.retain(|it| it.options.qos != QoS::AtMostOnce);
    }
}
