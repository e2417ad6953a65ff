//! The hub's side of the sessions that are on the disk. Their memory does not grow with their number.
//!
//! The hub *watches* their filters in a counting Bloom filter of a fixed size. For each watched filter, it collects the records
//! that match. A session that returns adds the matches of its filters to its backlog. So a message costs the same for one
//! parked subscriber as for a million.
//!
//! Filters are known only by their hashes. A collision adds records to a backlog, and catching up leaves those out again.

use std::collections::{BTreeMap, HashMap};

use ottla_mqtt_protocol::{QoS, Shape, names};
use ottla_records::Offset;

use super::{Hub, SavedScans, Session, SessionId, Subscription};
use crate::{
    backlog::{Backlog, Positions, Span},
    memory::{Charge, Memory, Use},
    record::Message,
};

/// A `+` after this many levels is watched as `#`. That bounds the number of shapes.
const PLUS_LEVELS_MAX: usize = 8;
/// How many counters a filter has. With the default budget and a million filters, one in 40 other filters wrongly counts as watched.
const PROBES: u64 = 4;
/// A counter has four bits. At this value, it never falls again.
const COUNTER_MAX: u8 = 15;
/// The memory of the matches of a filter, besides their spans.
const MATCHES_BYTES: usize = 96;

/// A session as it was saved. Its subscriptions are not installed yet.
pub(crate) struct SavedSession {
    pub(crate) session: Session,
    pub(crate) subscriptions: Vec<Subscription>,
    pub(crate) scans: Option<SavedScans>,
    /// The follower's position at that time. The queue and the backlog include the records before it.
    pub(crate) seen: Positions,
}

/// The number and the filters of the parked sessions.
pub(crate) struct Parked {
    pub(crate) sessions: usize,
    pub(super) subscriptions: usize,
    /// Two counters in each byte. It is empty until the first filter is watched.
    counters: Vec<u8>,
    counter_bytes: usize,
    counters_charge: Charge,
    /// The shapes of the watched filters, with the number of each.
    shapes: BTreeMap<Shape, usize>,
    /// The matches that the index has not taken yet, by the hash of their filter.
    matches: HashMap<u64, Backlog>,
    matches_charge: Charge,
}

impl Parked {
    pub(super) fn new(memory: &Memory) -> Self {
        Self {
            sessions: 0,
            subscriptions: 0,
            counters: Vec::new(),
            counter_bytes: memory.plan().parked_filters.max(1),
            counters_charge: memory.charge(Use::Index, 0),
            shapes: BTreeMap::new(),
            matches: HashMap::new(),
            matches_charge: memory.charge(Use::Unindexed, 0),
        }
    }

    /// Whether a parked session may have a filter with this hash.
    pub(crate) fn is_watched(&self, hash: u64) -> bool {
        !self.counters.is_empty()
            && self.probes(hash).all(|(at, shift)| self.counters[at] >> shift & COUNTER_MAX != 0)
    }

    /// Takes all matches, with their memory.
    pub(crate) fn take_matches(&mut self) -> (HashMap<u64, Backlog>, Charge) {
        (std::mem::take(&mut self.matches), self.matches_charge.take())
    }

    pub(crate) fn change_matches(&mut self, hash: u64, change: impl FnOnce(&mut Backlog)) {
        let matches = self.matches.entry(hash).or_default();
        let before = if matches.is_empty() { 0 } else { MATCHES_BYTES + matches.bytes() };
        change(matches);
        self.matches_charge.replace(before, MATCHES_BYTES + matches.bytes());
    }

    /// Adds the matches that the index does not have yet to the backlog of a parked session.
    pub(crate) fn complete_backlog(
        &self,
        SavedSession { session, subscriptions, seen, .. }: &mut SavedSession,
    ) {
        for mut matches in watched_hashes(subscriptions).filter_map(|hash| self.matches.get(&hash)).cloned() {
            matches.clip(|log| seen.get(log).unwrap_or(Offset::ZERO)..Offset(i64::MAX));
            session.queue.backlog.merge(&matches);
        }
    }

    /// Adds a new message to the matches of the watched filters. Returns whether there was any.
    pub(super) fn note(&mut self, message: &Message) -> bool {
        if self.shapes.is_empty() || message.qos == QoS::AtMostOnce {
            return false;
        }
        let levels = message.topic.bytes().filter(|byte| *byte == b'/').count() + 1;
        let shapes = std::mem::take(&mut self.shapes);
        let mut has_matched = false;
        for shape in shapes.keys().filter(|shape| shape.fits(levels)) {
            let hash = hash(shape.levels_for(&message.topic));
            if self.is_watched(hash) {
                self.change_matches(hash, |matches| matches.add(message.location, true));
                has_matched = true;
            }
        }
        self.shapes = shapes;
        has_matched
    }

    /// Counts a session that is parked (1) or returns (-1), and its filters.
    fn count(&mut self, subscriptions: &[Subscription], change: i8) {
        self.sessions = self.sessions.saturating_add_signed(change.into());
        let active = Subscription::count_active(subscriptions) as isize;
        self.subscriptions = self.subscriptions.saturating_add_signed(isize::from(change) * active);
        for levels in watched(subscriptions) {
            if self.counters.is_empty() {
                self.counters = vec![0; self.counter_bytes];
                self.counters_charge.set(self.counter_bytes);
            }
            let shape = levels.clone().fold(Shape::default(), Shape::and);
            let count = self.shapes.remove(&shape).unwrap_or(0).saturating_add_signed(change.into());
            self.shapes.extend((count > 0).then_some((shape, count)));
            for (at, shift) in self.probes(hash(levels)) {
                let old = self.counters[at] >> shift & COUNTER_MAX;
                let new = if old == COUNTER_MAX { old } else { old.saturating_add_signed(change) };
                self.counters[at] ^= (old ^ new) << shift;
            }
        }
    }

    /// The byte and the shift of each counter of a hash.
    fn probes(&self, hash: u64) -> impl Iterator<Item = (usize, u8)> + use<> {
        let counters = 2 * self.counter_bytes as u128;
        (0..PROBES).map(move |probe| {
            let mixed = hash.wrapping_add(probe.wrapping_mul(hash.rotate_left(32)));
            let counter = ((u128::from(mixed) * counters) >> 64) as usize;
            (counter / 2, counter as u8 % 2 * 4)
        })
    }
}

impl Hub {
    /// Whether this session has no connection, and nothing that only memory can hold.
    pub(crate) fn may_park(&self, id: SessionId, token: u64) -> bool {
        self.sessions.get(id).is_some_and(|session| {
            session.token == token
                && session.left_at.is_some()
                && session.is_persistent()
                && session.kept.is_empty()
                && !session.receipts.has_pending()
                && !self.changes.urgent.contains(&id)
                && !self.saved_at.contains_key(&id)
        })
    }

    /// Removes a session from memory. The journal has saved it at these positions.
    pub(crate) fn park(&mut self, id: SessionId, saved_at: &Positions) {
        self.clear_deadline(id);
        self.changes.dirty.remove(&id);
        let Some(session) = self.sessions.remove(id) else { return };
        for subscription in &session.subscriptions {
            match subscription.group {
                Some(group) => self.sessions[group].members.retain(|member| *member != id),
                None => self.remove_filter(&subscription.text, id),
            }
        }
        self.subscriptions -= Subscription::count_active(&session.subscriptions);
        self.watch(&session.subscriptions);
        // After a crash, the session must find the messages that have come since the save.
        if let Some(hash) = watched_hashes(&session.subscriptions).next().filter(|_| session.is_dirty) {
            let since = self.positions.iter().map(|(log, position)| Span {
                log: *log,
                start: saved_at.get(*log).unwrap_or(Offset::ZERO),
                end: position.next,
                messages: 0,
            });
            let since = Backlog::from_iter(since);
            self.parked.change_matches(hash, |matches| matches.merge(&since));
        }
    }

    /// Counts a parked session, and watches its filters.
    pub(crate) fn watch(&mut self, subscriptions: &[Subscription]) {
        self.parked.count(subscriptions, 1);
        self.count_in_groups(subscriptions, 1);
    }

    /// Brings a parked session back into memory. Its backlog must have the matches of the index.
    pub(crate) fn unpark(&mut self, mut saved: SavedSession) -> SessionId {
        self.parked.complete_backlog(&mut saved);
        self.parked.count(&saved.subscriptions, -1);
        self.count_in_groups(&saved.subscriptions, -1);
        let id = self.install_saved(saved);
        self.deadlines.extend(super::deadline(&self.sessions[id]).map(|at| (at, id)));
        id
    }

    /// Adds a session that is not watched. The group of a shared subscription must be added before its members.
    pub(crate) fn install_saved(&mut self, saved: SavedSession) -> SessionId {
        let SavedSession { mut session, mut subscriptions, scans, seen } = saved;
        let end_of = |log| self.positions.get(&log).map(|position| position.next).max(seen.get(log));
        session.queue.backlog.clip(|log| Offset::ZERO..end_of(log).unwrap_or(Offset::ZERO));
        session.queue.recount();
        let has_stored_parts = std::mem::take(&mut session.has_stored_parts);
        let id = self.sessions.insert(session);
        // Version 0.6.0 ignores an ended subscription, and may have saved the same filter again. That one replaces it.
        subscriptions
            .sort_by(|one, other| one.text.cmp(&other.text).then(other.has_ended.cmp(&one.has_ended)));
        subscriptions.into_iter().for_each(|subscription| self.install(id, subscription));
        self.sessions[id].has_stored_parts = has_stored_parts;
        self.restore_scans(id, scans);
        self.mark_dirty(id);
        id
    }

    fn count_in_groups(&mut self, subscriptions: &[Subscription], change: i32) {
        for Subscription { text, has_ended, .. } in subscriptions {
            if let Some((Some(_), filter)) =
                text.starts_with(names::SHARED).then(|| names::split_shared(text)).flatten()
            {
                let group = self.group(text, true);
                let Session { parked_members, parked_ended, .. } = &mut self.sessions[group];
                *parked_members = parked_members.saturating_add_signed(change);
                if *has_ended {
                    *parked_ended = parked_ended.saturating_add_signed(change);
                } else {
                    self.open_group(group, filter);
                }
            }
        }
    }
}

/// The hashes under which the matches for these subscriptions are collected.
pub(crate) fn watched_hashes(subscriptions: &[Subscription]) -> impl Iterator<Item = u64> {
    watched(subscriptions).map(hash)
}

/// The levels of each filter that gets messages while its session is parked. A group collects its own.
fn watched(subscriptions: &[Subscription]) -> impl Iterator<Item = impl Iterator<Item = &str> + Clone> {
    let is_watched = |it: &&Subscription| {
        it.options.qos != QoS::AtMostOnce && !it.has_ended && !it.text.starts_with(names::SHARED)
    };
    subscriptions.iter().filter(is_watched).map(|subscription| {
        let levels = subscription.text.split('/');
        let deep_plus =
            levels.clone().enumerate().position(|(at, level)| at >= PLUS_LEVELS_MAX && level == "+");
        levels.take(deep_plus.unwrap_or(usize::MAX)).chain(deep_plus.map(|_| "#"))
    })
}

/// FNV-1a of the levels, each with a `/` after it, and then the last step of SplitMix64. The journal has these hashes.
fn hash<'a>(levels: impl Iterator<Item = &'a str>) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = levels.fold(0xcbf2_9ce4_8422_2325, |hash, level| step(level.bytes().fold(hash, step), b'/'));
    let hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ hash >> 31
}

#[cfg(test)]
mod tests {
    use ottla_mqtt_protocol::Options;

    use super::*;
    use crate::record::Location;

    fn subscription(filter: &str) -> [Subscription; 1] {
        [Subscription::new(filter, Options::from_byte(1).unwrap(), None)]
    }

    #[test]
    fn the_hash_of_a_filter_never_changes() {
        assert_eq!(Vec::from_iter(watched_hashes(&subscription("a/+/#"))), [0xb730_1d07_9620_2acd]);
    }

    #[test]
    fn a_filter_collects_its_messages_while_any_session_has_it() {
        let deep = "1/2/3/4/5/6/7/8/9/10";
        for (filter, topic) in
            [("a/b", "a/b"), ("+/b/#", "a/b"), ("#", "a/b"), ("1/+/3/4/5/6/7/8/+/10", deep)]
        {
            let mut parked = Parked::new(&Memory::new(1 << 20));
            let message = Message::retained(Location::NONE, topic, QoS::AtLeastOnce, b"");
            [1, 1, -1].into_iter().for_each(|change| parked.count(&subscription(filter), change));
            parked.count(&subscription("other/+"), 1);
            assert!(parked.note(&message), "{filter}");
            assert!(parked.matches.keys().copied().eq(watched_hashes(&subscription(filter))));
            parked.count(&subscription(filter), -1);
            assert!(!parked.note(&message), "{filter}");
        }
    }
}
