//! Tells the leader of a log about the clients that read it at a follower, because only the leader [reviews](crate::lag::review) the log.
//!
//! | call | entries, in big-endian |
//! |---|---|
//! | [`READS_CALL`] | log (u64), client (2 × u32), kind (u8), two offsets (i64) |
//! | [`LOSSES_CALL`] | log (u64), its start (i64) |
//!
//! A leader of release 0.6 refuses both calls.

use std::{collections::BTreeMap, convert::Infallible, mem, sync::Arc, time::Duration};

use bytes::{Buf, BufMut};
use futures_util::future::join_all;
use ottla_records::{LogId, Offset};
use ottla_storage::{ClusterView, PeerService, Shard};
use tokio::time::{sleep, timeout};

use crate::{
    Env,
    consumers::{
        fetch_positions::{Fetched, Fetcher, UnsentReads},
        review_state::REVIEW_TIMEOUT,
    },
    services::periodic,
};

pub(crate) const READS_CALL: &[u8] = b"reads ";
pub(crate) const LOSSES_CALL: &[u8] = b"losses ";

/// The lengths of the entries.
const READ_BYTES: usize = 33;
const LOSS_BYTES: usize = 16;
/// The kinds of entries in a [`READS_CALL`].
const OFFERED_END: u8 = 0;
const EMPTY_FETCH: u8 = 1;
const EVENTFUL_FETCH: u8 = 2;

/// Changes what the leader of a log will hear about a client, unless this broker is the leader.
pub(crate) fn note(
    env: &Env,
    view: &ClusterView,
    key: (LogId, Fetcher),
    change: impl FnOnce(&mut UnsentReads),
) {
    if other_leader(env, view, key.0).is_some() {
        let mut unsent = env.fetch_positions.unsent.lock();
        if unsent.len() < env.reviews.positions_max() / 4 || unsent.contains_key(&key) {
            change(unsent.entry(key).or_default());
        }
    }
}

/// Sends the noted reads to their leaders. The next fetch replaces a lost call.
pub(crate) async fn keep_sending(env: &Env) -> Infallible {
    loop {
        sleep(periodic::FOLLOWER_READS).await;
        let (unsent, mut calls) =
            (mem::take(&mut *env.fetch_positions.unsent.lock()), Calls::new(env, READS_CALL));
        for ((log, fetcher), UnsentReads { offered_end, first, last }) in unsent {
            let Some(body) = calls.body_for(log) else { continue };
            let entry = |it: Fetched| {
                (if it.is_eventful { EVENTFUL_FETCH } else { EMPTY_FETCH }, it.from, it.reached)
            };
            let end = offered_end.map(|end| (OFFERED_END, end, end));
            for (kind, from, reached) in [end, first.map(entry), last.map(entry)].into_iter().flatten() {
                body.put_u64(log.0);
                fetcher.0.into_iter().for_each(|part| body.put_u32(part));
                body.put_u8(kind);
                body.put_i64(from.0);
                body.put_i64(reached.0);
            }
        }
        calls.send(periodic::FOLLOWER_READS).await;
    }
}

/// Follows a [`READS_CALL`].
pub(crate) fn note_for_peer(env: &Env, mut body: &[u8]) {
    let positions = &env.fetch_positions;
    let now = env.clock.monotonic();
    let len_max = env.reviews.positions_max();
    while body.len() >= READ_BYTES {
        let log = LogId(body.get_u64());
        let fetcher = Fetcher([body.get_u32(), body.get_u32()]);
        let kind = body.get_u8();
        let from = Offset(body.get_i64());
        let reached = Offset(body.get_i64());
        if kind == OFFERED_END {
            positions.note_end((log, fetcher), from, now, len_max);
        } else {
            let fetched = Fetched { log, from, reached, is_eventful: kind == EVENTFUL_FETCH };
            positions.note(fetcher, [fetched].into_iter(), now, len_max);
        }
    }
}

/// Waits until the other brokers have counted the losses before these starts of their logs.
pub(crate) async fn count_losses_at_leaders(env: &Env, starts: impl Iterator<Item = (LogId, Offset)>) {
    let mut calls = Calls::new(env, LOSSES_CALL);
    for (log, start) in starts {
        if let Some(body) = calls.body_for(log) {
            body.put_u64(log.0);
            body.put_i64(start.0);
        }
    }
    calls.send(REVIEW_TIMEOUT).await;
}

/// Follows a [`LOSSES_CALL`].
pub(crate) async fn count_losses_for_peer(env: &Env, body: &[u8]) {
    let is_counted = || {
        body.chunks(LOSS_BYTES).all(|mut entry| {
            entry.len() < LOSS_BYTES || env.reviews.counted(LogId(entry.get_u64())).0 >= entry.get_i64()
        })
    };
    let mut results = env.reviews.is_working.subscribe();
    if *results.borrow() && !is_counted() {
        env.reviews.request();
        env.timer.review_due.notify_one();
        let _ = timeout(REVIEW_TIMEOUT, results.wait_for(|is_working| !is_working || is_counted())).await;
    }
}

fn other_leader(env: &Env, view: &ClusterView, log: LogId) -> Option<i32> {
    view.leader(Shard::of_log(log)).node.filter(|node| *node != env.settings().node_id)
}

/// One call for each leader.
struct Calls<'a> {
    env: &'a Env,
    view: Arc<ClusterView>,
    name: &'static [u8],
    bodies: BTreeMap<i32, Vec<u8>>,
}

impl<'a> Calls<'a> {
    fn new(env: &'a Env, name: &'static [u8]) -> Self {
        Self { env, view: env.ownership.view(), name, bodies: BTreeMap::new() }
    }

    /// `None` if no other broker leads the log.
    fn body_for(&mut self, log: LogId) -> Option<&mut Vec<u8>> {
        let leader = other_leader(self.env, &self.view, log)?;
        Some(self.bodies.entry(leader).or_insert_with(|| self.name.to_vec()))
    }

    async fn send(self, wait_max: Duration) {
        let peers = self.env.ownership.peers();
        let ask = |(node, body): (i32, Vec<u8>)| peers.ask(node, PeerService::Engine, body.into(), wait_max);
        join_all(Vec::from_iter(self.bodies.into_iter().map(ask))).await;
    }
}
