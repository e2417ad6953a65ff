//! One round of requests for metadata, to several brokers and bootstrap addresses in turn.
//!
//! The first answer ends the round, unless it has no leaders at all. Its broker may then be the only one that is cut off.
//! An answer from another cluster counts only if it comes from a bootstrap address, and the known cluster gives none.

use std::{sync::Arc, time::Duration};

use futures_util::{
    future::BoxFuture,
    stream::{FuturesUnordered, StreamExt},
};
use ottla_protocol::messages::metadata::MetadataRequest;
use tokio::time::{Instant, sleep_until};

use super::cluster::Cluster;
use crate::{
    error::{Error, ErrorKind},
    jitter::Jitter,
    net::{
        address::Address,
        pool::{Peer, Pool, Purpose},
        versions::EMPTY_IS_NONE_FROM,
    },
};

/// After this time without a response, the next peer is asked as well.
const SILENCE: Duration = Duration::from_millis(500);
/// The time limit for a round. Without it, a lost request would block new rounds until the longest deadline
/// of all callers. It also limits the number of parallel requests to ten.
const LASTS: Duration = Duration::from_secs(5);
/// After an answer without leaders, the round waits this long for a better one.
const SECOND_OPINION_WAIT: Duration = Duration::from_secs(1);
/// It asks at most this many further brokers, because the topics may really have no leaders.
const SECOND_OPINIONS_MAX: usize = 2;
/// After an answer from another cluster, the known one has this long to answer. The fault may lie in a single bootstrap address.
const KNOWN_CLUSTER_WAIT: Duration = Duration::from_secs(2);
/// During that time, the round asks this many peers at once.
const PARALLEL_MAX: usize = 10;
/// The maximum size of a response.
const ANSWER_MAX: usize = 16 << 20;

/// The first version with reliable leader epochs (Kafka 2.4). Older brokers may report an outdated epoch
/// during a reassignment, and requests with that epoch are refused.
const EPOCHS_FROM: i16 = 9;

/// The request, and what is needed to send it.
pub(super) struct Question {
    pub(super) pool: Arc<Pool>,
    /// The bootstrap addresses.
    pub(super) seeds: Vec<Address>,
    pub(super) request: MetadataRequest,
    /// The time limit for each peer.
    pub(super) timeout: Duration,
    /// The previous snapshot.
    pub(super) known: Option<Arc<Cluster>>,
}

impl Question {
    async fn ask(&self, peer: &Peer) -> Result<Cluster, Error> {
        let now = Instant::now();
        let connection = self.pool.connection(peer, Purpose::Calls, now)?;
        let version = connection.versions().await?.from::<MetadataRequest>(EMPTY_IS_NONE_FROM)?;
        let request = |_| self.request.clone();
        let answer = connection.call(EMPTY_IS_NONE_FROM, request, ANSWER_MAX, now + self.timeout).await;
        let mut answer = answer.map_err(|failure| failure.error)?;
        let is_bootstrap = matches!(peer, Peer::Seed(address) if self.seeds.contains(address));
        if let Some(known) = self.pool.cluster().filter(|known| known.is_final || !is_bootstrap) {
            known.accept(answer.cluster_id.as_deref())?;
        }
        if version < EPOCHS_FROM {
            let partitions = answer.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            partitions.for_each(|partition| partition.leader_epoch = -1);
        }
        let cluster = Cluster::told(&answer, self.known.as_deref())?;
        let source = match peer {
            Peer::Broker(id) => Some(*id),
            Peer::Seed(seed) => cluster.brokers.iter().find(|it| it.1.address == *seed).map(|it| *it.0),
        };
        Ok(Cluster { source, ..cluster })
    }
}

/// A round in progress. Dropping it ends it.
pub(super) struct Round {
    pub(super) began: Instant,
    question: Arc<Question>,
    /// The peers that were not asked yet.
    peers: std::vec::IntoIter<Peer>,
    asked: FuturesUnordered<BoxFuture<'static, (Peer, Result<Cluster, Error>)>>,
    /// When to ask the next peer, unless a request fails earlier.
    next_at: Instant,
    /// The error of the last failed request.
    error: Error,
    /// The first answer without leaders.
    leaderless: Option<Cluster>,
    /// The first answer from another cluster.
    successor: Option<Cluster>,
    ends_at: Instant,
}

impl Round {
    pub(super) fn begin(question: Question, peers: Vec<Peer>, began: Instant) -> Self {
        Self {
            began,
            question: Arc::new(question),
            peers: peers.into_iter(),
            asked: FuturesUnordered::new(),
            next_at: began,
            error: Error::new(ErrorKind::Retriable, "no broker has responded"),
            leaderless: None,
            successor: None,
            ends_at: began + LASTS,
        }
    }

    /// Waits for the first successful response. Returns the last error if there is none in time. The future
    /// can be dropped: the next call continues the round.
    pub(super) async fn answer(&mut self) -> Result<Cluster, Error> {
        loop {
            if self.asked.is_empty() && !self.ask_next() {
                break;
            }
            let another = self.peers.len() > 0;
            tokio::select! {
                Some((peer, answer)) = self.asked.next() => match answer {
                    Ok(cluster) if self.is_foreign(&cluster) => {
                        self.successor.get_or_insert(cluster);
                        self.ends_at = self.ends_at.min(Instant::now() + KNOWN_CLUSTER_WAIT);
                        while self.asked.len() < PARALLEL_MAX && self.ask_next() {}
                    }
                    Ok(cluster) if cluster.brokers.len() > 1 && cluster.lacks_all_leaders() => {
                        if self.leaderless.is_none() {
                            self.doubt(&peer, cluster);
                        }
                        self.ask_next();
                    }
                    Ok(cluster) => return Ok(cluster),
                    Err(error) => {
                        // A refusal says more than the failure of a peer that is down.
                        if self.error.kind() != ErrorKind::Auth {
                            self.error = error;
                        }
                        self.ask_next();
                    }
                },
                () = sleep_until(self.next_at), if another => {
                    self.ask_next();
                }
                () = sleep_until(self.ends_at) => break,
            }
        }
        self.leaderless.take().or(self.successor.take()).ok_or_else(|| self.error.clone())
    }

    /// Whether an answer is from another cluster than the previous snapshot, or in the first round, than the first answer.
    fn is_foreign(&self, cluster: &Cluster) -> bool {
        self.question
            .known
            .as_deref()
            .or(self.leaderless.as_ref())
            .is_some_and(|known| known.id != cluster.id)
    }

    /// The error of the last failed request.
    pub(super) fn error(&self) -> &Error {
        &self.error
    }

    /// Keeps an answer without leaders, and continues with other brokers that it lists.
    fn doubt(&mut self, asked: &Peer, cluster: Cluster) {
        let known = self.question.known.as_deref();
        let others = cluster.brokers.iter().filter_map(|(id, broker)| {
            let by_id = Peer::Broker(*id);
            let by_address = Peer::Seed(broker.address.clone());
            let is_known = known.is_some_and(|known| known.brokers.get(id) == Some(broker));
            (*asked != by_id && *asked != by_address).then_some(if is_known { by_id } else { by_address })
        });
        let mut others = Vec::from_iter(others);
        // The same two brokers may be cut off too, so each round begins elsewhere.
        let first = Jitter::new().next() as usize % others.len().max(1);
        others.rotate_left(first);
        others.truncate(SECOND_OPINIONS_MAX);
        self.peers = others.into_iter();
        self.ends_at = Instant::now() + SECOND_OPINION_WAIT;
        self.leaderless = Some(cluster);
    }

    /// Asks the next peer. Returns `false` if there is none left.
    fn ask_next(&mut self) -> bool {
        self.next_at = Instant::now() + SILENCE;
        let Some(peer) = self.peers.next() else { return false };
        let question = self.question.clone();
        self.asked.push(Box::pin(async move {
            let answer = question.ask(&peer).await;
            (peer, answer)
        }));
        true
    }
}
