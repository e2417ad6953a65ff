//! Incremental fetch sessions (KIP-227). A consumer lists its partitions once, and later only the changes.
//! Responses contain only partitions with something new.
//!
//! The number of sessions and the number of their partitions are limited. If there is no space for a new
//! session, it replaces one that was not used for two minutes. If there is none, the client gets no session
//! and continues to list all its partitions.
//!
//! A session belongs to the user who created it. It holds no name that is too long for a topic.
//!
//! This code does no I/O and reads no clock: callers pass `now`, a reading of the monotonic clock.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use ottla_engine::NAME_LEN_MAX;
use ottla_protocol::{
    ErrorCode, Str, Uuid,
    messages::fetch::{FetchPartition, FetchRequest},
};
use ottla_storage::Random;
use parking_lot::Mutex;

/// The session epoch of a request without a session.
const FINAL_EPOCH: i32 = -1;
/// The session epoch that requests a new session.
const INITIAL_EPOCH: i32 = 0;
/// A session that was not used for this long may be replaced.
const UNUSED_MAX: Duration = Duration::from_secs(120);

/// How a request identifies a topic.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) enum TopicKey {
    /// Before version 13.
    Name(Str),
    /// From version 13 on.
    Id(Uuid),
}

impl TopicKey {
    /// The name is empty if there is an id.
    pub(crate) fn name_and_id(&self) -> (Str, Option<Uuid>) {
        match self {
            Self::Name(name) => (name.clone(), None),
            Self::Id(id) => (Str::default(), Some(*id)),
        }
    }
}

/// A partition to fetch.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    pub(crate) topic: TopicKey,
    pub(crate) from: FetchPartition,
}

/// A fetch request, resolved with its session.
#[derive(Debug)]
pub(crate) struct Fetching {
    kind: Kind,
    /// The partitions to fetch, in the order in which to serve them.
    pub(crate) partitions: Vec<Wanted>,
}

#[derive(Debug)]
enum Kind {
    Sessionless,
    Initial { owner: String },
    Incremental(i32),
}

/// The parts of a partition's response that matter to a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionSummary {
    pub(crate) high_watermark: i64,
    pub(crate) log_start: i64,
    /// Whether the response contains records.
    pub(crate) records: bool,
    /// Whether the response contains an error, a diverging epoch or a preferred replica.
    pub(crate) exception: bool,
}

/// The sessions of all connections.
#[derive(Debug)]
pub(crate) struct FetchSessions {
    sessions: Mutex<HashMap<i32, Session>>,
    random: Arc<dyn Random>,
    sessions_max: usize,
    partitions_max: usize,
}

#[derive(Debug)]
struct Session {
    /// The principal of the client that created it.
    owner: String,
    /// The expected epoch of the next request.
    epoch: i32,
    by_id: bool,
    used: Duration,
    /// The partitions, ordered by the turn in which they are served. A partition that had records moves to
    /// the end.
    turns: BTreeMap<u64, Cached>,
    turn_of: HashMap<(TopicKey, i32), u64>,
    next_turn: u64,
}

#[derive(Debug)]
struct Cached {
    wanted: Wanted,
    high_watermark: i64,
    log_start: i64,
}

impl Fetching {
    /// The id of the session that the request continues, or 0.
    pub(crate) fn session_id(&self) -> i32 {
        if let Kind::Incremental(id) = self.kind { id } else { 0 }
    }
}

impl FetchSessions {
    /// Keeps at most `sessions_max` sessions, with at most `partitions_max` partitions in total.
    pub(crate) fn new(random: Arc<dyn Random>, sessions_max: usize, partitions_max: usize) -> Self {
        Self { sessions: Mutex::default(), random, sessions_max, partitions_max }
    }

    /// About how much memory the sessions take, in bytes. Their maps are about half full.
    pub(crate) fn memory_bytes(&self) -> usize {
        let partitions: usize = self.sessions.lock().values().map(|session| session.turns.len()).sum();
        2 * partitions * size_of::<(u64, Cached, TopicKey, i32, u64)>()
    }

    /// Returns the partitions to fetch: those in the request, or those of its session.
    ///
    /// # Errors
    /// The session does not exist, or the request is not the next one in it.
    pub(crate) fn begin(
        &self,
        principal: &str,
        request: &FetchRequest,
        by_id: bool,
        now: Duration,
    ) -> Result<Fetching, ErrorCode> {
        let id = request.session_id;
        let epoch = request.session_epoch;
        let is_own = |session: &Session| session.owner == principal;
        let names_fit = request.topics.iter().all(|topic| topic.topic.len() <= NAME_LEN_MAX);
        let is_full = epoch == FINAL_EPOCH || epoch == INITIAL_EPOCH;
        if id != 0 && (is_full || !names_fit) {
            let mut sessions = self.sessions.lock();
            if sessions.get(&id).is_some_and(is_own) {
                sessions.remove(&id);
            }
        }
        if is_full {
            let is_kept = epoch == INITIAL_EPOCH && names_fit;
            let kind = if is_kept { Kind::Initial { owner: principal.into() } } else { Kind::Sessionless };
            return Ok(Fetching { kind, partitions: named(request, by_id, is_kept).collect() });
        }
        let mut sessions = self.sessions.lock();
        // A session can only grow if the request lists partitions.
        let space = match request.topics.is_empty() {
            true => usize::MAX,
            false => {
                let others = sessions.iter().filter(|(other, _)| **other != id);
                self.partitions_max.saturating_sub(others.map(|(_, other)| other.len()).sum())
            }
        };
        let session =
            sessions.get_mut(&id).filter(|it| is_own(it)).ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        if session.by_id != by_id {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        if session.epoch != epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        session.epoch = after(epoch);
        session.used = now;
        named(request, by_id, true).for_each(|wanted| session.put(wanted));
        for forgotten in &request.forgotten_topics_data {
            let topic = key(&forgotten.topic, forgotten.topic_id, by_id);
            forgotten.partitions.iter().for_each(|partition| session.remove(&topic, *partition));
        }
        if session.len() > space {
            // The client starts again with a full request. It gets no session if there is still no space.
            sessions.remove(&id);
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        }
        if session.turns.is_empty() {
            sessions.remove(&id);
            return Ok(Fetching { kind: Kind::Sessionless, partitions: Vec::new() });
        }
        let partitions = session.turns.values().map(|cached| cached.wanted.clone()).collect();
        Ok(Fetching { kind: Kind::Incremental(id), partitions })
    }

    /// Records the responses for the partitions, which are in the order of [`Fetching::partitions`]. Returns
    /// the session id for the response, and whether each partition belongs in it.
    pub(crate) fn finish(
        &self,
        fetching: &Fetching,
        summaries: &[PartitionSummary],
        now: Duration,
    ) -> (i32, Vec<bool>) {
        match fetching.kind {
            Kind::Sessionless => (0, vec![true; summaries.len()]),
            Kind::Initial { ref owner } => {
                (self.create(owner, fetching, summaries, now), vec![true; summaries.len()])
            }
            Kind::Incremental(id) => {
                let mut sessions = self.sessions.lock();
                let mut new = Vec::from_iter(summaries.iter().map(|it| it.records || it.exception));
                if let Some(session) = sessions.get_mut(&id) {
                    for at in session.maybe_changed(&fetching.partitions, summaries) {
                        new[at] |= session.note(&fetching.partitions[at], summaries[at]);
                    }
                }
                (id, new)
            }
        }
    }

    fn create(&self, owner: &str, fetching: &Fetching, summaries: &[PartitionSummary], now: Duration) -> i32 {
        if summaries.len() > self.partitions_max {
            return 0;
        }
        let mut sessions = self.sessions.lock();
        let mut partitions: usize = sessions.values().map(Session::len).sum();
        while sessions.len() >= self.sessions_max || partitions + summaries.len() > self.partitions_max {
            let oldest = sessions.iter().min_by_key(|(_, session)| session.used);
            let Some((&id, session)) = oldest else { return 0 };
            if now.saturating_sub(session.used) < UNUSED_MAX {
                return 0;
            }
            partitions -= session.len();
            sessions.remove(&id);
        }
        let Some(first) = fetching.partitions.first() else { return 0 };
        let mut session = Session {
            owner: owner.into(),
            epoch: after(INITIAL_EPOCH),
            by_id: matches!(first.topic, TopicKey::Id(_)),
            used: now,
            turns: BTreeMap::new(),
            turn_of: HashMap::new(),
            next_turn: 0,
        };
        fetching.partitions.iter().for_each(|wanted| session.put(wanted.clone()));
        for (wanted, summary) in fetching.partitions.iter().zip(summaries) {
            session.note(wanted, *summary);
        }
        loop {
            // 31 bits, and not 0, which means "none".
            let id = (self.random.next_u64() >> 33) as i32;
            if id != 0 && !sessions.contains_key(&id) {
                sessions.insert(id, session);
                return id;
            }
        }
    }
}

impl Session {
    fn len(&self) -> usize {
        self.turns.len()
    }

    /// Adds a partition, or updates the offset from which it is fetched.
    fn put(&mut self, mut wanted: Wanted) {
        // Unknown tagged fields would keep the request's memory alive, and have no meaning here.
        wanted.from.unknown_tagged_fields = Default::default();
        let key = (wanted.topic.clone(), wanted.from.partition);
        if let Some(cached) = self.turn_of.get(&key).and_then(|turn| self.turns.get_mut(turn)) {
            cached.wanted.from = wanted.from;
            return;
        }
        self.turn_of.insert(key, self.next_turn);
        let cached = Cached { wanted, high_watermark: -1, log_start: -1 };
        self.turns.insert(self.next_turn, cached);
        self.next_turn += 1;
    }

    fn remove(&mut self, topic: &TopicKey, partition: i32) {
        if let Some(turn) = self.turn_of.remove(&(topic.clone(), partition)) {
            self.turns.remove(&turn);
        }
    }

    /// The indexes of the partitions whose responses must be noted. The other partitions need no lookup, because a fetch has the
    /// order of its session unless another request has changed that meanwhile.
    fn maybe_changed(&self, partitions: &[Wanted], summaries: &[PartitionSummary]) -> Vec<usize> {
        let mut known = self.turns.values();
        let is_same = |cached: &Cached, wanted: &Wanted, summary: &PartitionSummary| {
            (cached.wanted.from.partition, &cached.wanted.topic) == (wanted.from.partition, &wanted.topic)
                && (cached.high_watermark, cached.log_start) == (summary.high_watermark, summary.log_start)
                && !(summary.records || summary.exception)
        };
        let indexes = 0..summaries.len();
        indexes
            .filter(|&at| !known.next().is_some_and(|it| is_same(it, &partitions[at], &summaries[at])))
            .collect()
    }

    /// Records the response for a partition. Returns whether it differs from the previous one.
    fn note(&mut self, wanted: &Wanted, summary: PartitionSummary) -> bool {
        let key = (wanted.topic.clone(), wanted.from.partition);
        let Some(turn) = self.turn_of.get_mut(&key) else { return false };
        let Some(mut cached) = self.turns.remove(turn) else { return false };
        let before = (cached.high_watermark, cached.log_start);
        // An error is repeated in every response until it has passed.
        (cached.high_watermark, cached.log_start) =
            if summary.exception { (-1, -1) } else { (summary.high_watermark, summary.log_start) };
        if summary.records {
            *turn = self.next_turn;
            self.next_turn += 1;
        }
        self.turns.insert(*turn, cached);
        before != (summary.high_watermark, summary.log_start)
    }
}

impl TopicKey {
    /// A copy that does not keep the request's memory alive.
    fn detached(&self) -> Self {
        match self {
            Self::Name(name) => Self::Name(name.detached()),
            Self::Id(id) => Self::Id(*id),
        }
    }
}

fn key(name: &Str, id: Uuid, by_id: bool) -> TopicKey {
    if by_id { TopicKey::Id(id) } else { TopicKey::Name(name.clone()) }
}

/// The partitions that a request lists. If a session keeps them, those of a topic share one copy of its name.
fn named(request: &FetchRequest, by_id: bool, is_kept: bool) -> impl Iterator<Item = Wanted> + '_ {
    request.topics.iter().flat_map(move |topic| {
        let key = key(&topic.topic, topic.topic_id, by_id);
        let key = if is_kept { key.detached() } else { key };
        let wanted = move |from: &FetchPartition| Wanted { topic: key.clone(), from: from.clone() };
        topic.partitions.iter().map(wanted)
    })
}

fn after(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::fetch::{FetchTopic, ForgottenTopic};
    use ottla_storage::SeededRandom;

    use super::*;

    const ALICE: &str = "User:alice";
    const NOW: Duration = Duration::from_secs(1000);

    fn sessions(sessions_max: usize, partitions_max: usize) -> FetchSessions {
        FetchSessions::new(Arc::new(SeededRandom::new(1)), sessions_max, partitions_max)
    }

    /// A request for partitions of the topic "t", each from the given offset on.
    fn request(session_id: i32, session_epoch: i32, partitions: &[(i32, i64)]) -> FetchRequest {
        let from = |&(partition, fetch_offset): &(i32, i64)| FetchPartition {
            partition,
            fetch_offset,
            ..FetchPartition::default()
        };
        let topic = FetchTopic {
            topic: Str::from("t"),
            partitions: partitions.iter().map(from).collect(),
            ..FetchTopic::default()
        };
        FetchRequest { session_id, session_epoch, topics: vec![topic], ..FetchRequest::default() }
    }

    fn nothing(high_watermark: i64) -> PartitionSummary {
        PartitionSummary { high_watermark, log_start: 0, records: false, exception: false }
    }

    fn records(high_watermark: i64) -> PartitionSummary {
        PartitionSummary { records: true, ..nothing(high_watermark) }
    }

    fn error() -> PartitionSummary {
        PartitionSummary { high_watermark: -1, log_start: -1, records: false, exception: true }
    }

    /// The partitions and offsets of a fetch, in order.
    fn order(fetching: &Fetching) -> Vec<(i32, i64)> {
        fetching.partitions.iter().map(|wanted| (wanted.from.partition, wanted.from.fetch_offset)).collect()
    }

    #[test]
    fn responses_contain_changes_and_partitions_with_records_move_last() {
        let sessions = sessions(10, 100);
        let first = sessions.begin(ALICE, &request(0, 0, &[(0, 5), (1, 6), (2, 7)]), false, NOW).unwrap();
        assert_eq!(order(&first), [(0, 5), (1, 6), (2, 7)]);
        let (id, all) = sessions.finish(&first, &[records(9), nothing(6), nothing(7)], NOW);
        assert_eq!((id > 0, all), (true, vec![true; 3]));

        let second = sessions.begin(ALICE, &request(id, 1, &[(0, 9)]), false, NOW).unwrap();
        assert_eq!(order(&second), [(1, 6), (2, 7), (0, 9)]);
        let (same, new) = sessions.finish(&second, &[nothing(6), records(8), nothing(9)], NOW);
        assert_eq!((same, new), (id, vec![false, true, false]));

        let mut third = request(id, 2, &[(3, 0)]);
        third.forgotten_topics_data =
            vec![ForgottenTopic { topic: Str::from("t"), partitions: vec![1], ..ForgottenTopic::default() }];
        let third = sessions.begin(ALICE, &third, false, NOW).unwrap();
        assert_eq!(order(&third), [(0, 9), (2, 7), (3, 0)]);
        let (_, new) = sessions.finish(&third, &[nothing(10), nothing(8), error()], NOW);
        assert_eq!(new, [true, false, true]);
    }

    #[test]
    fn an_error_is_repeated_until_it_has_passed() {
        let sessions = sessions(10, 100);
        let first = sessions.begin(ALICE, &request(0, 0, &[(0, 0)]), false, NOW).unwrap();
        let (id, _) = sessions.finish(&first, &[nothing(0)], NOW);
        for (epoch, summary, new) in
            [(1, error(), true), (2, error(), true), (3, nothing(0), true), (4, nothing(0), false)]
        {
            let next = sessions.begin(ALICE, &request(id, epoch, &[]), false, NOW).unwrap();
            assert_eq!(sessions.finish(&next, &[summary], NOW), (id, vec![new]), "epoch {epoch}");
        }
    }

    #[test]
    fn requests_of_a_session_are_checked() {
        let sessions = sessions(10, 100);
        let first = sessions.begin(ALICE, &request(0, 0, &[(0, 0)]), false, NOW).unwrap();
        let (id, _) = sessions.finish(&first, &[nothing(0)], NOW);
        let begin =
            |id, epoch, by_id| sessions.begin(ALICE, &request(id, epoch, &[]), by_id, NOW).map(|_| ());
        assert_eq!(begin(id, 2, false), Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH));
        assert_eq!(begin(id, 1, true), Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR));
        assert_eq!(begin(id ^ 1, 1, false), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
        assert_eq!(begin(0, 1, false), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
        assert_eq!(begin(id, 1, false), Ok(()));
        assert_eq!(begin(id, -1, false), Ok(()), "this ends the session");
        assert_eq!(begin(id, 2, false), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
    }

    #[test]
    fn a_session_without_partitions_ends() {
        let sessions = sessions(10, 100);
        let first = sessions.begin(ALICE, &request(0, 0, &[(0, 0)]), false, NOW).unwrap();
        let (id, _) = sessions.finish(&first, &[nothing(0)], NOW);
        let mut last = request(id, 1, &[]);
        last.forgotten_topics_data =
            vec![ForgottenTopic { topic: Str::from("t"), partitions: vec![0], ..ForgottenTopic::default() }];
        let last = sessions.begin(ALICE, &last, false, NOW).unwrap();
        assert_eq!(sessions.finish(&last, &[], NOW), (0, vec![]));
        assert!(sessions.sessions.lock().is_empty());
    }

    #[test]
    fn sessions_and_their_partitions_are_limited() {
        let sessions = sessions(2, 5);
        let create = |partitions: &[(i32, i64)], now| {
            let fetching = sessions.begin(ALICE, &request(0, 0, partitions), false, now).unwrap();
            sessions.finish(&fetching, &vec![nothing(0); partitions.len()], now).0
        };
        let many: Vec<(i32, i64)> = (0..6).map(|partition| (partition, 0)).collect();
        assert_eq!(create(&many, NOW), 0, "more partitions than there is room for");
        let first = create(&many[..2], NOW);
        let second = create(&many[..2], NOW + Duration::from_secs(10));
        assert!(first > 0 && second > 0);
        assert_eq!(create(&many[..1], NOW + Duration::from_secs(20)), 0, "all sessions are in use");
        let third = create(&many[..1], NOW + UNUSED_MAX);
        assert!(third > 0);
        let begin = |id, epoch, partitions: &[(i32, i64)]| {
            sessions.begin(ALICE, &request(id, epoch, partitions), false, NOW + UNUSED_MAX).map(|_| ())
        };
        assert_eq!(
            begin(first, 1, &[]),
            Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND),
            "the oldest session was replaced"
        );
        assert_eq!(begin(second, 1, &[(7, 0), (8, 0), (9, 0)]), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
        assert_eq!(begin(third, 1, &[]), Ok(()));
    }

    #[test]
    fn a_session_has_an_owner_and_no_long_names() {
        let sessions = sessions(10, 100);
        let fetch = |user, request: FetchRequest| {
            sessions.begin(user, &request, false, NOW).map(|it| sessions.finish(&it, &[nothing(0)], NOW).0)
        };
        let id = fetch(ALICE, request(0, 0, &[(0, 0)])).unwrap();
        assert_eq!(fetch("User:bob", request(id, 1, &[])), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
        assert_eq!(fetch("User:bob", request(id, -1, &[])), Ok(0));
        assert_eq!(fetch(ALICE, request(id, 1, &[])), Ok(id));
        let long = |id, epoch| {
            let mut request = request(id, epoch, &[(0, 0)]);
            request.topics[0].topic = "x".repeat(250).into();
            request
        };
        assert_eq!(fetch(ALICE, long(id, 2)), Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
        assert_eq!(fetch(ALICE, long(0, 0)), Ok(0));
        assert!(sessions.sessions.lock().is_empty());
    }
}
