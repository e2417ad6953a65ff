//! One round of requests for metadata, to several brokers and bootstrap addresses in turn.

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
    net::{
        pool::{Peer, Pool, Purpose},
        versions::EMPTY_IS_NONE_FROM,
    },
};

/// After this time without a response, the next peer is asked as well.
const SILENCE: Duration = Duration::from_millis(500);
/// The time limit for a round. Without it, a lost request would block new rounds until the longest deadline
/// of all callers. It also limits the number of parallel requests to ten.
const LASTS: Duration = Duration::from_secs(5);
/// The maximum size of a response.
const ANSWER_MAX: usize = 16 << 20;

/// The first version with reliable leader epochs (Kafka 2.4). Older brokers may report an outdated epoch
/// during a reassignment, and requests with that epoch are refused.
const EPOCHS_FROM: i16 = 9;

/// The request, and what is needed to send it.
pub(super) struct Question {
    pub(super) pool: Arc<Pool>,
    pub(super) request: MetadataRequest,
    /// The time limit for each peer.
    pub(super) timeout: Duration,
    /// The previous snapshot.
    pub(super) known: Option<Arc<Cluster>>,
}

impl Question {
    async fn ask(self: Arc<Self>, peer: Peer) -> Result<Cluster, Error> {
        let now = Instant::now();
        let connection = self.pool.connection(&peer, Purpose::Calls, now)?;
        let version = connection.versions().await?.from::<MetadataRequest>(EMPTY_IS_NONE_FROM)?;
        let request = |_| self.request.clone();
        let answer = connection.call(EMPTY_IS_NONE_FROM, request, ANSWER_MAX, now + self.timeout).await;
        let mut answer = answer.map_err(|failure| failure.error)?;
        self.pool.accept_cluster(answer.cluster_id.as_deref())?;
        if version < EPOCHS_FROM {
            let partitions = answer.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
            partitions.for_each(|partition| partition.leader_epoch = -1);
        }
        Cluster::told(&answer, self.known.as_deref())
    }
}

/// A round in progress. Dropping it ends it.
pub(super) struct Round {
    pub(super) began: Instant,
    question: Arc<Question>,
    /// The peers that were not asked yet.
    peers: std::vec::IntoIter<Peer>,
    asked: FuturesUnordered<BoxFuture<'static, Result<Cluster, Error>>>,
    /// When to ask the next peer, unless a request fails earlier.
    next_at: Instant,
    /// The error of the last failed request.
    error: Error,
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
        }
    }

    /// Waits for the first successful response. Returns the last error if there is none in time. The future
    /// can be dropped: the next call continues the round.
    pub(super) async fn answer(&mut self) -> Result<Cluster, Error> {
        loop {
            if self.asked.is_empty() && !self.ask_next() {
                return Err(self.error.clone());
            }
            let another = self.peers.len() > 0;
            tokio::select! {
                Some(answer) = self.asked.next() => match answer {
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
                () = sleep_until(self.began + LASTS) => return Err(self.error.clone()),
            }
        }
    }

    /// The error of the last failed request.
    pub(super) fn error(&self) -> &Error {
        &self.error
    }

    /// Asks the next peer. Returns `false` if there is none left.
    fn ask_next(&mut self) -> bool {
        self.next_at = Instant::now() + SILENCE;
        let Some(peer) = self.peers.next() else { return false };
        self.asked.push(Box::pin(self.question.clone().ask(peer)));
        true
    }
}
