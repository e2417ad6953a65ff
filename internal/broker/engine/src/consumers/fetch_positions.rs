//! Where clients fetch. The broker judges a member that never commits by this position, and sees when a consumer skips to the end.
//!
//! A fetch names no group. So a position belongs to a client id at an address, which a member of a group has too.
//! Other consumers can have the same, so these positions decide no answer to a consumer.
//!
//! The clients of a deleted topic get positions in the next topic of that name, which show whether they leave out its first records.

use std::{
    collections::{HashMap, HashSet, VecDeque, hash_map::Entry},
    mem,
    sync::Arc,
    time::Duration,
};

use ottla_health::consumers::DAY_MS;
use ottla_records::{LogId, Offset, crc::crc32c};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{Topic, Topics, consumers::history::PairKey, diagnostics::metrics::ClientNames};

/// About how much memory a position takes.
pub(crate) const POSITION_BYTES: usize = 248;
/// A client that fetches the same records this often has not got past them.
const REPEATS_MIN: u32 = 2;
/// A client that fails and starts again returns within this time.
const REPEAT_PAUSE_MAX: Duration = Duration::from_secs(600);
/// The most skips of a log between two reviews.
const SKIPS_MAX: usize = 16;
/// The most positions in deleted topics, and how long they wait for a new topic.
const OLD_POSITIONS_MAX: usize = 4096;
const OLD_POSITION_AGE_MAX: Duration = Duration::from_millis(DAY_MS as u64);
/// A client has run through a deletion if it has fetched within this time before.
const RUNNING_PAUSE_MAX: Duration = Duration::from_secs(600);

/// A client id at an address.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Fetcher(pub(crate) [u32; 2]);

/// The answer to a fetch in one partition.
#[derive(Clone, Copy, Debug)]
pub struct Fetched {
    pub log: LogId,
    pub from: Offset,
    /// The client needs no earlier record any more.
    pub reached: Offset,
    /// Whether the answer has records, or says that they were deleted. An empty answer only moves a known position.
    pub is_eventful: bool,
}

#[derive(Default)]
pub(crate) struct FetchPositions {
    pub(crate) all: Mutex<HashMap<(LogId, Fetcher), Position>>,
    /// The clients that have found no commit of a group in a log since the last review. One that fails at once may leave the
    /// group before a review sees it as a member.
    pub(crate) starts: Mutex<HashMap<PairKey, Fetcher>>,
    /// It has an entry for each log in which a group lacks a valid commit. Its lock comes second.
    skips: Mutex<HashMap<LogId, Vec<Skip>>>,
    /// The latest deletion comes last. Its lock comes before that of `all`.
    old: Mutex<VecDeque<OldPosition>>,
    /// The reads of logs that other brokers lead. Its lock comes last.
    pub(crate) unsent: Mutex<HashMap<(LogId, Fetcher), UnsentReads>>,
}

/// The reads of a client that a follower has not yet [reported to the leader](crate::records::follower_reads).
#[derive(Default)]
pub(crate) struct UnsentReads {
    /// The end of the log, if the client has asked for it before these fetches.
    pub(crate) offered_end: Option<Offset>,
    pub(crate) first: Option<Fetched>,
    pub(crate) last: Option<Fetched>,
}

impl UnsentReads {
    pub(crate) fn add_end(&mut self, end: Offset) {
        *self = Self { offered_end: Some(end), ..Self::default() };
    }

    pub(crate) fn add_fetch(&mut self, fetched: Fetched) {
        match &mut self.last {
            _ if self.first.is_none() => self.first = Some(fetched),
            // Only an eventful fetch makes a client known.
            Some(last) if !fetched.is_eventful => last.reached = fetched.reached,
            last => *last = Some(fetched),
        }
    }
}

/// A client that was fetching from a partition at the deletion of its topic.
struct OldPosition {
    topic: Arc<str>,
    partition: i32,
    fetcher: Fetcher,
    deleted_at: Duration,
}

/// A client has begun to read a log at `to`, and has left out the records before.
#[derive(Clone, Copy)]
pub(crate) struct Skip {
    pub(crate) fetcher: Fetcher,
    pub(crate) to: Offset,
    pub(crate) at: Duration,
}

pub(crate) struct Position {
    /// Whether the client comes from a deleted topic of the same name, and has not fetched here yet.
    is_from_deleted: bool,
    /// The lowest offset from which such a client has fetched, unless that is 0, and the time of its first fetch.
    late_start: Option<(Offset, Duration)>,
    /// `None` until its first fetch.
    reached: Option<Offset>,
    /// The end of the log, if the client has asked for it since its last fetch.
    offered_end: Option<Offset>,
    /// Where the last eventful fetch began.
    last_from: Offset,
    repeat: Option<Repeat>,
    began_at: Duration,
    pub(crate) fetched_at: Duration,
    /// The end of the log at the last review.
    pub(crate) reviewed_end: Offset,
}

#[derive(Clone, Copy)]
struct Repeat {
    from: Offset,
    count: u32,
    first_at: Duration,
    last_at: Duration,
}

impl Fetcher {
    /// `host` is an IP address, with or without the slash that a member's host has.
    pub fn new(client_id: &str, host: &str) -> Self {
        let client_id = ClientNames::cut(client_id).unwrap_or_default();
        Self([&client_id, host.trim_start_matches('/')].map(|it| crc32c(it.as_bytes())))
    }
}

impl FetchPositions {
    pub(crate) fn note(
        &self,
        fetcher: Fetcher,
        answers: impl Iterator<Item = Fetched>,
        now: Duration,
        len_max: usize,
    ) {
        let mut positions = None;
        for fetched in answers {
            let positions = positions.get_or_insert_with(|| self.all.lock());
            let has_room = positions.len() < len_max;
            let position = match positions.entry((fetched.log, fetcher)) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) if fetched.is_eventful && has_room => new.insert(Position::new(now)),
                Entry::Vacant(_) => continue,
            };
            let is_at_offered_end = position.offered_end.take() == Some(fetched.from);
            // A new consumer with the same id has chosen the end.
            position.is_from_deleted &= !is_at_offered_end;
            if is_at_offered_end
                && position.reached < Some(fetched.from)
                && let Some(skips) = self.skips.lock().get_mut(&fetched.log).filter(|it| it.len() < SKIPS_MAX)
            {
                skips.push(Skip { fetcher, to: fetched.from, at: now });
            }
            position.follow(fetched, now);
        }
    }

    pub(crate) fn note_end(
        &self,
        key @ (log, _): (LogId, Fetcher),
        end: Offset,
        now: Duration,
        len_max: usize,
    ) {
        let mut positions = self.all.lock();
        if positions.contains_key(&key) || (positions.len() < len_max && self.skips.lock().contains_key(&log))
        {
            positions.entry(key).or_insert_with(|| Position::new(now)).offered_end = Some(end);
        }
    }

    /// Remembers the clients of deleted topics. Call it just before the topics go from the catalog.
    pub(crate) fn note_deleted(&self, deleted: &[Arc<Topic>], now: Duration) {
        let logs = deleted
            .iter()
            .flat_map(|it| (0..).zip(&it.partitions).map(move |(at, log)| (log.id(), (it, at))));
        let logs: HashMap<_, _> = logs.collect();
        if logs.is_empty() {
            return;
        }
        let mut old = self.old.lock();
        for (&(log, fetcher), position) in self.all.lock().iter() {
            if let Some(&(topic, partition)) = logs.get(&log)
                && now <= position.fetched_at + RUNNING_PAUSE_MAX
            {
                if old.len() >= OLD_POSITIONS_MAX {
                    old.pop_front();
                }
                old.push_back(OldPosition { topic: topic.name.clone(), partition, fetcher, deleted_at: now });
            }
        }
    }

    /// Gives those clients positions in the new topics of the same names. Call it before any client can see `topics`.
    pub(crate) fn note_topics(&self, topics: &Topics, now: Duration) {
        self.old.lock().retain(|it| {
            if now > it.deleted_at + OLD_POSITION_AGE_MAX {
                return false;
            }
            let Some(topic) = topics.named(&it.topic) else { return true };
            if let Some(log) = topic.partition(it.partition) {
                let position = Position { is_from_deleted: true, ..Position::new(now) };
                self.all.lock().insert((log.id(), it.fetcher), position);
            }
            false
        });
    }

    /// The clients of deleted topics that have left out the first records of a new one.
    pub(crate) fn late_starts(&self) -> HashMap<LogId, Vec<Skip>> {
        let mut starts = HashMap::<_, Vec<_>>::new();
        for (&(log, fetcher), position) in self.all.lock().iter() {
            if let Some((to, at)) = position.late_start {
                starts.entry(log).or_default().push(Skip { fetcher, to, at });
            }
        }
        starts
    }

    /// Stops watching where a client of a deleted topic has begun. Returns that offset, unless the client has gone back to the start.
    pub(crate) fn take_late_start(&self, log: LogId, fetcher: Fetcher) -> Option<Offset> {
        self.all.lock().get_mut(&(log, fetcher))?.late_start.take().map(|(to, _)| to)
    }

    /// An undelete has brought the old records back, so the old positions are right.
    pub(crate) fn note_restored(&self, topic: &Topic) {
        let logs: HashSet<_> = topic.partitions.iter().map(|log| log.id()).collect();
        for (_, position) in self.all.lock().iter_mut().filter(|((log, _), _)| logs.contains(log)) {
            position.is_from_deleted = false;
            position.late_start = None;
        }
    }

    pub(crate) fn skips(&self, log: LogId) -> Vec<Skip> {
        self.skips.lock().get(&log).cloned().unwrap_or_default()
    }

    /// Watches these logs from now on, and forgets the skips from before a review that began at `reviewed_at`.
    pub(crate) fn watch_skips(&self, logs: HashSet<LogId>, reviewed_at: Duration) {
        let mut skips = self.skips.lock();
        skips.values_mut().for_each(|all| all.retain(|it| it.at > reviewed_at));
        *skips = logs.into_iter().map(|log| (log, skips.remove(&log).unwrap_or_default())).collect();
    }

    /// The furthest offset in a log that one of these clients has got to. It leaves out the positions that `counts` refuses.
    pub(crate) fn furthest(
        &self,
        log: LogId,
        fetchers: &[Fetcher],
        now: Duration,
        counts: &dyn Fn(&Position) -> bool,
    ) -> Option<Offset> {
        let all = self.all.lock();
        fetchers.iter().filter_map(|it| all.get(&(log, *it)).filter(|it| counts(it))?.offset(now)).max()
    }
}

impl Position {
    fn new(now: Duration) -> Self {
        Self {
            is_from_deleted: false,
            late_start: None,
            reached: None,
            offered_end: None,
            last_from: Offset(-1),
            repeat: None,
            began_at: now,
            fetched_at: now,
            reviewed_end: Offset::ZERO,
        }
    }

    pub(crate) fn has_late_start(&self) -> bool {
        self.late_start.is_some()
    }

    /// The first offset that the client has not got past.
    pub(crate) fn offset(&self, now: Duration) -> Option<Offset> {
        let lasts = |it: &Repeat| {
            let pause_max = (it.last_at - it.first_at).min(REPEAT_PAUSE_MAX);
            it.count >= REPEATS_MIN && now <= it.last_at + pause_max
        };
        self.repeat.filter(lasts).map(|it| it.from).or(self.reached)
    }

    /// How long the client has fetched without going back. A consumer that fails on its first record has fetched the others too.
    pub(crate) fn steady_time(&self) -> Duration {
        self.fetched_at.saturating_sub(self.repeat.map_or(self.began_at, |it| it.last_at))
    }

    fn follow(&mut self, Fetched { from, reached, is_eventful, .. }: Fetched, now: Duration) {
        let start = if mem::take(&mut self.is_from_deleted) { Some((from, now)) } else { self.late_start };
        self.late_start = start.map(|(to, at)| (to.min(from), at)).filter(|(to, _)| *to > Offset::ZERO);
        if is_eventful && from <= self.last_from {
            self.repeat = match self.repeat.filter(|it| now <= it.last_at + REPEAT_PAUSE_MAX) {
                Some(it) if it.from == from => {
                    Some(Repeat { count: it.count.saturating_add(1), last_at: now, ..it })
                }
                // Another consumer with the same id may read further ahead.
                Some(it) if it.from < from && self.offset(now) == Some(it.from) => Some(it),
                _ => Some(Repeat { from, count: 1, first_at: now, last_at: now }),
            };
        }
        self.last_from = if is_eventful { from } else { self.last_from };
        self.reached = Some(reached);
        self.fetched_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_keeps_fetching_the_same_records_has_not_got_past_them() {
        let fetched = |from| Fetched {
            log: LogId(1),
            from: Offset(from),
            reached: Offset(100),
            is_eventful: from < 100,
        };
        let mut position = Position::new(Duration::ZERO);
        position.follow(fetched(7), Duration::ZERO);
        let seen = [(10, 100), (20, 7), (30, 100), (40, 7), (50, 100), (60, 7), (90, 100), (110, 100)].map(
            |(second, from)| {
                position.follow(fetched(from), Duration::from_secs(second));
                position.offset(Duration::from_secs(second)).unwrap().0
            },
        );
        assert_eq!(seen, [100, 100, 100, 7, 7, 7, 7, 100]);
    }
}
