//! Answers the polls and the questions of followers.
//!
//! The leader watches followed logs as a network thread does. So an answer costs only as much as has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ottla_records::{LeaderEpoch, LogId};
use ottla_storage::{AbortedSearch, Log, LogBounds, PeerCall, PeerService, ReadError, TimeQuery};
use tokio::{
    sync::{Semaphore, oneshot},
    time::{Instant, sleep_until},
};

use super::{
    CHECK_INTERVAL, TAIL_MAX,
    wire::{self, Answer, Poll, Query, Question, Request, Revision, Update, Updates, Wire},
};
use crate::{
    read::{ClusterLog, Reader},
    state::Content,
};

/// A session ends when its follower has not polled for this long.
const SESSION_IDLE_MAX: Duration = Duration::from_secs(10);
/// An answer takes no further changes once it has this many logs, runs, transactions and epochs.
const ITEMS_MAX: usize = 4096;
/// How many questions of all followers are answered at a time. The followers' clients repeat the others.
const QUESTIONS_MAX: usize = 1024;

/// The logs of one follower.
struct Session {
    id: u64,
    /// The state of each log in the last answer.
    told: BTreeMap<LogId, Told>,
    /// The logs that may have changed since then.
    changed: BTreeSet<LogId>,
    /// The last of them in an answer. The next answer goes on behind it, so that all get their turn.
    turn: LogId,
    waiting: Option<oneshot::Sender<Bytes>>,
    polled_at: Instant,
    tail_max: usize,
}

#[derive(Clone, Copy, PartialEq)]
struct Told {
    epoch: LeaderEpoch,
    bounds: LogBounds,
    segment_bytes: u64,
}

struct Sessions<'a> {
    reader: &'a Arc<Reader>,
    by_follower: BTreeMap<i32, Session>,
    /// The number of this task among the watchers of a log.
    watcher: usize,
    questions: Arc<Semaphore>,
}

pub(super) async fn answer_followers(reader: &Arc<Reader>) {
    let mut calls = reader.peers.serve(PeerService::Reads);
    let Some(first) = calls.recv().await else { return };
    let (appender, mut deliveries) = reader.state.add_appender();
    let questions = Arc::new(Semaphore::new(QUESTIONS_MAX));
    let mut sessions = Sessions { reader, by_follower: BTreeMap::new(), watcher: appender, questions };
    sessions.take(first);
    let mut check_at = Instant::now();
    loop {
        tokio::select! {
            biased;
            () = sleep_until(check_at), if !sessions.by_follower.is_empty() => {
                sessions.check_all();
                check_at = Instant::now() + CHECK_INTERVAL;
            }
            Some(delivery) = deliveries.recv() => sessions.report(&delivery.advanced),
            call = calls.recv() => match call {
                Some(call) => sessions.take(call),
                None => return,
            },
        }
    }
}

impl Sessions<'_> {
    fn take(&mut self, PeerCall { from, body, answer }: PeerCall) {
        match wire::decode(&body) {
            Some(Request::Poll(poll)) => self.poll(from, poll, answer),
            Some(Request::Consent) => drop(answer.send(wire::encode(&self.reader.consents(from)))),
            Some(Request::Query(query)) => {
                let opened = self.reader.state.read().open.get(query.log).cloned();
                if let Some((opened, turn)) = opened.zip(self.questions.clone().try_acquire_owned().ok()) {
                    let log = ClusterLog { reader: self.reader.clone(), opened };
                    self.reader.tasks.spawn(async move {
                        let _ = answer.send(log.answer(query).await);
                        drop(turn);
                    });
                }
            }
            None => {}
        }
    }

    fn poll(&mut self, from: i32, poll: Poll, answer: oneshot::Sender<Bytes>) {
        if poll.is_first {
            self.by_follower.insert(from, Session::new(poll.session));
        }
        let Some(session) = self.by_follower.get_mut(&from).filter(|it| it.id == poll.session) else {
            return;
        };
        if let Some(earlier) = session.waiting.replace(answer) {
            let _ = earlier.send(wire::encode(&Updates::new()));
        }
        session.polled_at = Instant::now();
        session.tail_max = TAIL_MAX.min(poll.tail_max as usize);
        for log in &poll.dropped {
            session.told.remove(log);
        }
        let mut updates = Updates::new();
        for log in poll.wanted {
            if let Some(opened) = self.reader.state.read().open.get(log) {
                opened.watchers.add(self.watcher);
            }
            updates.extend(session.update(self.reader, log, true));
        }
        session.answer(self.reader, updates, false);
    }

    fn report(&mut self, advanced: &[LogId]) {
        for log in advanced {
            let mut is_followed = false;
            for session in self.by_follower.values_mut().filter(|it| it.told.contains_key(log)) {
                session.changed.insert(*log);
                is_followed = true;
            }
            if !is_followed && let Some(opened) = self.reader.state.read().open.get(*log) {
                opened.watchers.remove(self.watcher);
            }
        }
        self.by_follower.values_mut().for_each(|session| session.answer(self.reader, Updates::new(), false));
    }

    /// Ends all long polls. They report the work of upkeep, which wakes no watcher.
    fn check_all(&mut self) {
        self.by_follower.retain(|_, session| session.polled_at.elapsed() < SESSION_IDLE_MAX);
        for session in self.by_follower.values_mut() {
            session.changed = session.told.keys().copied().collect();
            session.answer(self.reader, Updates::new(), true);
        }
    }
}

impl Session {
    fn new(id: u64) -> Self {
        let (told, changed) = Default::default();
        Self { id, told, changed, turn: LogId(0), waiting: None, polled_at: Instant::now(), tail_max: 0 }
    }

    /// Answers the waiting poll with these updates and those of changed logs, if there are any or the answer is due.
    fn answer(&mut self, reader: &Reader, mut updates: Updates, is_due: bool) {
        let mut items = 0;
        while self.waiting.is_some()
            && items < ITEMS_MAX
            && let Some(&log) = self.changed.range(self.turn..).next().or(self.changed.first())
        {
            self.changed.remove(&log);
            self.turn = log;
            if let Some(update) = self.update(reader, log, false) {
                items += update.1.as_ref().map_or(1, Update::items);
                updates.push(update);
            }
        }
        if let Some(waiting) = self.waiting.take_if(|_| is_due || !updates.is_empty()) {
            let _ = waiting.send(wire::encode(&updates));
        }
    }

    /// The changes of a log since the last answer. A wanted log always gets an update, which can be its first.
    fn update(&mut self, reader: &Reader, log: LogId, is_wanted: bool) -> Option<(LogId, Option<Update>)> {
        let before = self.told.get(&log).copied();
        if before.is_none() && !is_wanted {
            return None;
        }
        let state = reader.state.read();
        let empty = Content::default();
        let epoch = state.epoch(log).filter(|_| state.open.get(log).is_some());
        let before = before.filter(|it| Some(it.epoch) == epoch);
        let Some(epoch) = epoch.filter(|_| is_wanted || before.is_some()) else {
            self.told.remove(&log);
            return Some((log, None));
        };
        let content = state.logs.get(log).unwrap_or(&empty);
        let bounds = content.bounds();
        let told = Told { epoch, bounds, segment_bytes: content.segment_bytes };
        if before == Some(told) && !is_wanted {
            return None;
        }
        self.told.insert(log, told);

        let aborted_from = |from| &content.aborted[content.aborted.partition_point(|it| it.last < from)..];
        let fits = |from| {
            content.runs_after(from).take(TAIL_MAX + 1).count() + aborted_from(from).len() <= self.tail_max
        };
        let from = before.map(|it| it.bounds.high_watermark.max(content.start).max(content.cut));
        let from = from.filter(|from| fits(*from)).unwrap_or(content.end);
        let needs_epochs = is_wanted || before.is_none_or(|it| it.bounds.leader_epoch != bounds.leader_epoch);
        let update = Update {
            epoch,
            bounds,
            size: content.size(),
            revision: revision(reader, log, content),
            epochs: needs_epochs.then(|| content.epochs.clone()),
            from,
            runs: content.runs_after(from).map(|placed| state.logs.objects().spot(*placed)).collect(),
            aborted: aborted_from(from).to_vec(),
        };
        Some((log, Some(update)))
    }
}

impl ClusterLog {
    async fn answer(self, Query { epoch, question, .. }: Query) -> Bytes {
        match question {
            Question::Runs(offset) => {
                let swaps = self.reader.cache.swaps(self.id());
                self.seal(epoch, self.runs_for_follower(offset).await.map(|runs| (swaps, runs)))
            }
            Question::Aborted(range, max) => {
                let search = self.find_own_aborted(AbortedSearch::new(range, max as usize)).await;
                self.seal(epoch, search.map(|it| (it.range().end, it.into_found())))
            }
            Question::Time(time) => self
                .seal(epoch, self.search_time(time.map_or(TimeQuery::Greatest, TimeQuery::AtOrAfter)).await),
            Question::Segments => self.seal(epoch, self.list_segments().await),
        }
    }

    /// Adds the log's revision to a result, if this broker still leads in the follower's epoch.
    fn seal<T: Wire>(&self, epoch: LeaderEpoch, result: Result<T, ReadError>) -> Bytes {
        let revision = self.look(|content| revision(&self.reader, self.id(), content));
        let leads = self.reader.state.read().epoch(self.id()) == Some(epoch);
        let answer: Answer<T> =
            if leads { result.and_then(|it| Ok((revision?, it))) } else { Err(ReadError::Moved) };
        wire::encode(&answer)
    }
}

fn revision(reader: &Reader, log: LogId, content: &Content) -> Revision {
    Revision {
        start: content.start.max(content.next_start),
        cut: content.cut,
        swaps: reader.cache.swaps(log),
    }
}
