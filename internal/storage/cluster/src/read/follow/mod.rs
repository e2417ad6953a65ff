//! Lets a broker read the logs that other brokers lead. Calls carry only offsets and places, and the follower gets the
//! bytes itself. `docs/internals/zones.md` explains the design.
//!
//! | module | contents |
//! |---|---|
//! | `table`, `followed` | the follower's state, and that of each log |
//! | `wire` | the bytes of the calls |
//! | `link` | the follower's long poll to one leader |
//! | `queries` | the follower's questions about older records |
//! | `leader` | the answers to both |
//! | `recall` | the shards whose readers wait for a follower that has left |
//!
//! Followed logs are not in the [state](crate::state), so appends and upkeep never see them.

mod followed;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod leader;
mod link;
mod queries;
mod recall;
mod table;
pub(super) mod wire;

use std::{convert::Infallible, future::ready, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use ottla_records::LogId;
use ottla_storage::{ClusterCall, Following, PeerService, Shard, StateStoreError, Tenure};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until, timeout},
};

pub(crate) use self::table::Follower;
use self::{
    followed::Followed,
    table::{Queue, Table},
    wire::Request,
};
use super::Reader;
use crate::{state::Content, status::StopPhase};

/// How often both sides look at all their logs. The leader answers a poll after this time at the latest.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a follower waits for the answer to a poll. By then, the cluster has fenced a dead leader.
const POLL_PATIENCE: Duration = Duration::from_secs(4);
/// The most runs and aborted transactions that a follower keeps from the end of a log.
const TAIL_MAX: usize = 256;
/// After a failure, a leader sends no readers to a follower for this long.
const REFUSAL_TIME: Duration = Duration::from_secs(10);
/// How long a leader relies on a follower's consent to take readers, and how long it waits for that.
const CONSENT_TIME: Duration = Duration::from_millis(100);
const CONSENT_PATIENCE: Duration = Duration::from_millis(500);

/// Follows logs and answers followers until the storage closes.
pub(crate) async fn run(reader: Arc<Reader>) {
    tokio::select! {
        biased;
        () = reader.status.reached(StopPhase::Closed) => {}
        () = leader::answer_followers(&reader) => {}
        never = keep_links(&reader) => match never {},
    }
    reader.unfollow(|_, _| true);
    reader.follower.table.lock().queues.clear();
}

/// Runs the links, and drops the logs that have moved or that nobody reads.
async fn keep_links(reader: &Reader) -> Infallible {
    let mut links = FuturesUnordered::new();
    let mut views = reader.status.view.subscribe();
    let mut check_at = Instant::now();
    let mut sessions = 0;
    loop {
        tokio::select! {
            biased;
            () = reader.follower.to_link.notified() => {
                for (leader, wake) in std::mem::take(&mut reader.follower.table.lock().new_links) {
                    sessions += 1;
                    links.push(link::run(reader, leader, sessions, wake));
                }
            }
            Some(()) = links.next() => {}
            _ = views.changed(), if !links.is_empty() => {}
            () = sleep_until(check_at), if !links.is_empty() => check_at = Instant::now() + CHECK_INTERVAL,
        }
        let view = views.borrow_and_update().clone();
        let mut bytes = 0;
        let tail_max = reader.tail_max();
        reader.unfollow(|log, followed| {
            let stays = followed.tidy(tail_max) && view.leader(Shard::of_log(log)) == followed.leader;
            bytes += if stays { followed.memory() } else { 0 };
            !stays
        });
        reader.cache.set_followed_bytes(bytes);
    }
}

impl Reader {
    /// See [`Cluster::follow`](ottla_storage::Cluster::follow).
    pub(crate) fn follow_log(&self, log: LogId) -> ClusterCall<Following> {
        let refused = || StateStoreError::Refused("the leader of the partition is not available".into());
        {
            let state = self.state.read();
            if state.shards.incarnation().is_none() || state.open.get(log).is_none() {
                return Box::pin(ready(Err(refused())));
            }
            if let Some(epoch) = state.epoch(log) {
                let size = state.logs.get(log).map_or(0, Content::size);
                return Box::pin(ready(Ok(Following::new(epoch, size, Tenure::default()))));
            }
        }
        let leader = self.status.leader(log).node;
        let Some(leader) = leader.filter(|node| *node != self.node) else {
            return Box::pin(ready(Err(refused())));
        };
        let (sender, following) = oneshot::channel();
        let Table { queues, new_links, .. } = &mut *self.follower.table.lock();
        let queue = queues.entry(leader).or_insert_with(|| {
            let queue = Queue::default();
            new_links.push((leader, queue.wake.clone()));
            self.follower.to_link.notify_one();
            queue
        });
        queue.waiters.entry(log).or_default().push(sender);
        queue.wake.notify_one();
        Box::pin(async move {
            timeout(POLL_PATIENCE * 2, following).await.ok().and_then(Result::ok).ok_or_else(refused)
        })
    }

    /// See [`Cluster::following`](ottla_storage::Cluster::following).
    pub(crate) fn followed_log(&self, log: LogId) -> Option<Following> {
        self.follower.table.lock().logs.get_mut(&log).map(Followed::hold)
    }

    /// See [`Cluster::takes_readers`](ottla_storage::Cluster::takes_readers).
    pub(crate) async fn ask_for_consent(&self, node: i32) -> bool {
        let known = self.follower.table.lock().consents.get(&node).copied();
        if let Some((consents, _)) = known.filter(|(_, until)| Instant::now() < *until) {
            return consents;
        }
        let answer = self
            .peers
            .ask(&self.cache, node, PeerService::Reads, wire::encode(&Request::Consent), CONSENT_PATIENCE)
            .await;
        let answer = answer.ok().and_then(|bytes| wire::decode::<bool>(&bytes));
        let time = match answer {
            Some(true) => CONSENT_TIME,
            Some(false) => CHECK_INTERVAL,
            None => REFUSAL_TIME,
        };
        let (consents, now) = (&mut self.follower.table.lock().consents, Instant::now());
        consents.retain(|_, (_, until)| now < *until);
        consents.insert(node, (answer == Some(true), now + time));
        answer == Some(true)
    }

    /// Whether this broker takes the readers of a leader.
    fn consents(&self, leader: i32) -> bool {
        let failed_at = self.follower.table.lock().failed_at.get(&leader).copied();
        failed_at.is_none_or(|at| at.elapsed() >= REFUSAL_TIME)
            && !self.bucket.is_failing()
            && !self.status.is_unreachable()
            && self.status.is_serving()
    }

    fn refuse_readers_of(&self, leader: i32) {
        let failed_at = &mut self.follower.table.lock().failed_at;
        failed_at.retain(|_, at| at.elapsed() < REFUSAL_TIME);
        failed_at.insert(leader, Instant::now());
    }

    /// The limit for the tail of each log, and for its excerpt. Together, they take half as much as the index of own runs.
    fn tail_max(&self) -> usize {
        (self.limits.followed_runs / self.follower.table.lock().logs.len().max(1)).clamp(2, TAIL_MAX)
    }

    /// Stops following the logs that match, and wakes their readers.
    fn unfollow(&self, mut ends: impl FnMut(LogId, &mut Followed) -> bool) {
        let mut table = self.follower.table.lock();
        let ended = Vec::from_iter(table.logs.extract_if(.., |log, it| ends(*log, it)).map(|(log, _)| log));
        drop(table);
        self.state.wake_readers(&ended);
    }
}
