//! A follower's long poll to one leader, for all logs that it follows there.
//!
//! The leader remembers the logs in a *session*, and reports only changes. So a lost answer ends the link with its logs.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ottla_records::LogId;
use ottla_storage::{BoxFuture, Leader, PeerError, PeerService, Shard};
use tokio::{
    sync::Notify,
    time::{Instant, sleep_until},
};

use super::{
    CHECK_INTERVAL, POLL_PATIENCE,
    followed::Followed,
    table::Waiters,
    wire::{self, Poll, Request, Updates},
};
use crate::read::Reader;

/// The least time between two polls for which no caller waits. It limits the load on the database.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How many logs one poll asks for. Their whole state must fit into its answer.
const WANTED_MAX: usize = 256;

struct Link<'a> {
    reader: &'a Reader,
    leader: i32,
    session: u64,
    /// The logs that the leader's session may have.
    logs: BTreeSet<LogId>,
    /// At most two: a long poll, and a poll with waiters that ends it.
    polls: VecDeque<(BoxFuture<Result<Bytes, PeerError>>, Waiters)>,
    polled_at: Option<Instant>,
    checked_at: Instant,
}

/// Polls until no log is left, or a call fails. `number` counts the links of this process.
pub(super) async fn run(reader: &Reader, leader: i32, number: u64, wake: Arc<Notify>) {
    let session = reader.status.view.borrow().versions.incarnation.wrapping_add(number);
    let (logs, polls) = Default::default();
    let mut link = Link { reader, leader, session, logs, polls, polled_at: None, checked_at: Instant::now() };
    if link.keep_polling(&wake).await.is_none() {
        tracing::debug!("broker {leader} does not report its partitions");
        reader.refuse_readers_of(leader);
        reader.unfollow(|_, followed| followed.leader.node == Some(leader));
        reader.follower.table.lock().queues.remove(&leader);
    }
}

impl Link<'_> {
    async fn keep_polling(&mut self, wake: &Notify) -> Option<()> {
        loop {
            let due = self.polled_at.map_or_else(Instant::now, |at| at + POLL_INTERVAL);
            if self.polls.iter().all(|(_, waiters)| waiters.is_empty()) {
                let Some(waiters) = self.take_waiters() else { return Some(()) };
                if !waiters.is_empty() || (self.polls.is_empty() && due <= Instant::now()) {
                    self.poll(waiters);
                }
            }
            let next = async {
                match self.polls.front_mut() {
                    Some((call, _)) => Some(call.await),
                    None => {
                        sleep_until(due).await;
                        None
                    }
                }
            };
            let answer = tokio::select! {
                biased;
                answer = next => answer,
                () = wake.notified() => None,
            };
            if let Some(answer) = answer {
                let (_, waiters) = self.polls.pop_front()?;
                self.apply(wire::decode(&answer.ok()?)?, waiters);
            }
        }
    }

    /// `None` if the link has nothing more to do. The next waiter then starts a new one.
    fn take_waiters(&self) -> Option<Waiters> {
        let queues = &mut self.reader.follower.table.lock().queues;
        let queued = &mut queues.get_mut(&self.leader)?.waiters;
        let waiters = Waiters::from_iter(std::iter::from_fn(|| queued.pop_first()).take(WANTED_MAX));
        if waiters.is_empty() && self.logs.is_empty() && self.polls.is_empty() {
            queues.remove(&self.leader);
            return None;
        }
        Some(waiters)
    }

    fn poll(&mut self, waiters: Waiters) {
        // No pending poll has waiters, so none brings these logs back.
        let mut dropped = Vec::new();
        if self.checked_at.elapsed() >= CHECK_INTERVAL {
            let table = self.reader.follower.table.lock();
            let is_gone =
                |log: &LogId| table.logs.get(log).is_none_or(|it| it.leader.node != Some(self.leader));
            dropped.extend(self.logs.extract_if(.., is_gone));
            self.checked_at = Instant::now();
        }
        self.logs.extend(waiters.keys());
        let poll = Poll {
            session: self.session,
            is_first: self.polled_at.replace(Instant::now()).is_none(),
            tail_max: self.reader.tail_max() as u32,
            dropped,
            wanted: waiters.keys().copied().collect(),
        };
        let body = wire::encode(&Request::Poll(poll));
        self.polls.push_back((
            self.reader.peers.ask(&self.reader.cache, self.leader, PeerService::Reads, body, POLL_PATIENCE),
            waiters,
        ));
    }

    fn apply(&self, updates: Updates, mut waiters: Waiters) {
        let (view, tail_max) = (self.reader.status.view.borrow().clone(), self.reader.tail_max());
        let node = Some(self.leader);
        let changed = Vec::from_iter(updates.iter().map(|(log, _)| *log));
        for (log, update) in updates {
            let leader = view.leader(Shard::of_log(log));
            let waiters = waiters.remove(&log);
            let update = update.filter(|it| leader == Leader { node, epoch: it.epoch });
            let logs = &mut self.reader.follower.table.lock().logs;
            if logs
                .get(&log)
                .is_some_and(|it| it.leader != leader || (update.is_none() && leader.node == node))
            {
                logs.remove(&log);
            }
            if let Some(update) = update.filter(|_| waiters.is_some() || logs.contains_key(&log)) {
                let followed = logs.entry(log).or_insert_with(|| Followed::new(leader, &update));
                followed.apply(update, tail_max);
                waiters.into_iter().flatten().for_each(|waiter| drop(waiter.send(followed.hold())));
            }
        }
        self.reader.state.wake_readers(&changed);
    }
}
