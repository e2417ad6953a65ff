//! The task that refreshes the metadata, one round at a time.
//!
//! A round asks known brokers and bootstrap addresses in turn. The bootstrap names are resolved again each
//! time (KIP-899). If a peer is silent for a moment, the next one is asked as well. If no peer responds, a
//! backoff follows. New requests for a snapshot are accepted at any time, and each ends at its own deadline.
//!
//! A round asks for all topics in use, unless new topics are its only reason. Such a *partial* round asks only for the topics
//! that its callers name, and the snapshot keeps the others.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use futures_util::future::poll_fn;
use ottla_protocol::messages::metadata::{MetadataRequest, MetadataRequestTopic};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep_until},
};

use super::{
    cluster::Cluster,
    round::{Question, Round},
};
use crate::{
    config::ClientConfig,
    error::{Error, ErrorKind},
    jitter::Jitter,
    logging::{FailureLog, OncePerMinute},
    net::{
        address::{Address, in_turn},
        cluster_id::KnownCluster,
        pool::{Peer, Pool, Purpose},
    },
};

/// A request for a snapshot.
struct SnapshotRequest {
    /// The topics that the snapshot must contain.
    topics: Vec<Arc<str>>,
    deadline: Instant,
    /// The number of consecutive failures of the operation that needs the snapshot.
    failures: u32,
    /// Only a round that begins at this time or later can answer the request.
    not_before: Instant,
    /// Whether the latest round has asked for its topics.
    is_asked: bool,
    answer: oneshot::Sender<Result<Arc<Cluster>, Error>>,
}

/// The handle to the task, and the latest snapshot.
pub(crate) struct Metadata {
    requests: mpsc::UnboundedSender<SnapshotRequest>,
    found: watch::Receiver<Option<Arc<Cluster>>>,
}

impl Metadata {
    /// Starts the task. It sends nothing before the first request, and ends when this handle is dropped.
    pub(crate) fn start(
        runtime: &Handle,
        pool: Arc<Pool>,
        config: Arc<ClientConfig>,
        seeds: Vec<Address>,
        jitter: Jitter,
    ) -> Self {
        let (requests, taken) = mpsc::unbounded_channel();
        let (tell, found) = watch::channel(None);
        let task = Task {
            wanted: HashMap::new(),
            is_partial: false,
            complete_at: None,
            pool,
            config,
            seeds,
            jitter,
            requests: taken,
            waiting: Vec::new(),
            tell,
            failures: 0,
            rests_until: Instant::now(),
            error: None,
            trouble: FailureLog::default(),
            replacements: OncePerMinute::default(),
        };
        runtime.spawn(task.run());
        Self { requests, found }
    }

    /// Watches the latest snapshot. `None` before the first.
    pub(crate) fn found(&self) -> watch::Receiver<Option<Arc<Cluster>>> {
        self.found.clone()
    }

    /// The latest snapshot, if it contains these topics. Otherwise the same as [`Metadata::refresh`].
    ///
    /// # Errors
    /// The same as [`Metadata::refresh`].
    pub(crate) async fn cluster(
        &self,
        topics: &[Arc<str>],
        deadline: Instant,
    ) -> Result<Arc<Cluster>, Error> {
        let found = self.found.borrow().clone();
        match found {
            Some(cluster) if topics.iter().all(|topic| cluster.topics.contains_key(topic)) => Ok(cluster),
            _ => self.refresh(topics, deadline, 0).await,
        }
    }

    /// Fetches a new snapshot with these topics. If one of them is new, topics that it does not name may stay as they were.
    /// `failures` is the number of consecutive failures of the caller's operation: if it is not 0, a backoff comes first.
    ///
    /// # Errors
    /// `Timeout`: no broker responded before the deadline. The cause is the error of the last attempt.
    /// `Auth`: TLS or SASL failed, and no other broker responded.
    pub(crate) async fn refresh(
        &self,
        topics: &[Arc<str>],
        deadline: Instant,
        failures: u32,
    ) -> Result<Arc<Cluster>, Error> {
        let (answer, answered) = oneshot::channel();
        let closed = || Error::new(ErrorKind::Closed, "the client was closed");
        let request = SnapshotRequest {
            topics: topics.to_vec(),
            deadline,
            failures,
            not_before: Instant::now(),
            is_asked: false,
            answer,
        };
        self.requests.send(request).map_err(|_| closed())?;
        answered.await.unwrap_or_else(|_| Err(closed()))
    }
}

struct Task {
    /// The topics in use, and when each was last requested.
    wanted: HashMap<Arc<str>, Instant>,
    /// Whether the latest round is partial.
    is_partial: bool,
    /// The beginning of the last successful round for all topics in use.
    complete_at: Option<Instant>,
    pool: Arc<Pool>,
    config: Arc<ClientConfig>,
    seeds: Vec<Address>,
    jitter: Jitter,
    requests: mpsc::UnboundedReceiver<SnapshotRequest>,
    waiting: Vec<SnapshotRequest>,
    tell: watch::Sender<Option<Arc<Cluster>>>,
    /// The number of consecutive rounds without a response.
    failures: u32,
    /// No round starts before this time.
    rests_until: Instant,
    /// The error of the last round, if it failed.
    error: Option<Error>,
    trouble: FailureLog,
    replacements: OncePerMinute,
}

impl Task {
    async fn run(mut self) {
        let mut round: Option<Round> = None;
        loop {
            let due = self.due().filter(|_| round.is_none());
            let late = self.waiting.iter().map(|request| request.deadline).min();
            tokio::select! {
                answer = answer(&mut round) => {
                    if let Some(round) = round.take() {
                        match answer {
                            Ok(cluster) => self.found(cluster, round.began),
                            Err(error) => self.failed(error, round.began),
                        }
                    }
                }
                request = self.requests.recv() => match request {
                    Some(request) => self.take(request),
                    // All handles were dropped.
                    None => return,
                },
                () = at(due) => round = Some(self.begin()),
                () = at(late) => {
                    let error = round.as_ref().map(Round::error).or(self.error.as_ref()).cloned();
                    self.tell_the_late(error.as_ref());
                }
                () = somebody_goes(&mut self.waiting) => {}
            }
            if self.waiting.is_empty() {
                round = None;
            }
        }
    }

    /// When to start the next round.
    fn due(&self) -> Option<Instant> {
        let due = self.waiting.iter().map(|request| request.not_before).min();
        due.map(|due| due.max(self.rests_until))
    }

    fn take(&mut self, mut request: SnapshotRequest) {
        self.wanted.extend(request.topics.iter().map(|topic| (topic.clone(), request.not_before)));
        if request.failures > 0 {
            request.not_before += self.backoff(request.failures);
        }
        self.waiting.push(request);
    }

    /// Starts a round for the requests that are due.
    fn begin(&mut self) -> Round {
        while let Ok(request) = self.requests.try_recv() {
            self.take(request);
        }
        let began = Instant::now();
        self.waiting.iter_mut().for_each(|request| request.is_asked = request.not_before <= began);
        let known = self.tell.borrow().clone();
        self.is_partial = known.as_deref().is_some_and(|known| self.needs_only_new_topics(known, began));
        let mut topics =
            BTreeSet::from_iter(self.waiting.iter().filter(|it| it.is_asked).flat_map(|it| &it.topics));
        if !self.is_partial {
            let unused = self.config.metadata_max_age;
            self.wanted.retain(|_, requested| began.saturating_duration_since(*requested) < unused);
            topics.extend(self.wanted.keys());
        }
        // An empty list requests no topics. A missing list would request all.
        let topic =
            |name: &Arc<str>| MetadataRequestTopic { name: Some((&**name).into()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(topics.into_iter().map(topic).collect()),
            allow_auto_topic_creation: self.config.allow_auto_create_topics,
            ..MetadataRequest::default()
        };
        let peers = self.peers(known.as_deref());
        let pool = self.pool.clone();
        let seeds = self.seeds.clone();
        let question = Question { pool, seeds, request, timeout: self.config.request_timeout, known };
        Round::begin(question, peers, began)
    }

    /// Whether a partial round is enough.
    fn needs_only_new_topics(&self, known: &Cluster, now: Instant) -> bool {
        let is_for_new_topic = |request: &SnapshotRequest| {
            request.failures == 0 && request.topics.iter().any(|topic| !known.topics.contains_key(topic))
        };
        // An answer without the topics that are behind would end the wait for their epochs.
        known.behind_since.is_none()
            && self
                .complete_at
                .is_some_and(|at| now.saturating_duration_since(at) < self.config.metadata_max_age)
            && self.waiting.iter().filter(|request| request.is_asked).all(is_for_new_topic)
    }

    /// The peers to ask, in order. Brokers start at a random position, but those with an open connection come
    /// first. They alternate with the bootstrap addresses. If the cluster has moved, all of its old brokers
    /// may be silent, and the round would end before it reaches an address that responds.
    fn peers(&mut self, known: Option<&Cluster>) -> Vec<Peer> {
        let brokers = known.iter().flat_map(|cluster| cluster.brokers.keys().map(|id| Peer::Broker(*id)));
        let mut brokers: Vec<Peer> = brokers.collect();
        let mut seeds: Vec<Peer> = self.seeds.iter().cloned().map(Peer::Seed).collect();
        for peers in [&mut brokers, &mut seeds] {
            if !peers.is_empty() {
                let first = self.jitter.next() as usize % peers.len();
                peers.rotate_left(first);
            }
        }
        // The broker with the open connection may be the only one that is behind.
        if known.is_none_or(|known| known.behind_since.is_none()) {
            brokers.sort_by_key(|broker| !self.pool.is_up(broker, Purpose::Calls));
        }
        in_turn(brokers, seeds)
    }

    /// Answers the requests that this round covers.
    fn found(&mut self, mut cluster: Cluster, began: Instant) {
        match self.tell.borrow().as_deref().filter(|_| self.is_partial) {
            Some(before) => cluster.keep_topics_of(before),
            None => self.complete_at = Some(began),
        }
        self.failures = 0;
        self.error = None;
        self.trouble
            .is_over(|| tracing::info!(cluster = cluster.id.as_deref(), "the cluster is reachable again"));
        if let Some(old) = self.pool.cluster().filter(|old| old.incarnation != cluster.incarnation) {
            let (old, new) = (old.id.as_deref(), cluster.id.as_deref());
            self.replacements.say(Instant::now(), || {
                tracing::warn!(old, new, "another cluster has replaced the one at the bootstrap address");
            });
        }
        let is_final = self.config.checks_cluster_id;
        let known = KnownCluster { id: cluster.id.clone(), incarnation: cluster.incarnation, is_final };
        self.pool.set_cluster(known, cluster.addresses());
        let cluster = Arc::new(cluster);
        self.tell.send_replace(Some(cluster.clone()));
        for request in self.take_those(|request| request.is_asked) {
            // The caller may have stopped waiting.
            let _ = request.answer.send(Ok(cluster.clone()));
        }
    }

    /// Removes and returns the requests that match.
    fn take_those(&mut self, is_so: impl Fn(&SnapshotRequest) -> bool) -> Vec<SnapshotRequest> {
        let (taken, waiting) = std::mem::take(&mut self.waiting).into_iter().partition(is_so);
        self.waiting = waiting;
        taken
    }

    /// Ends a round in which no peer gave metadata. If one refused the client, the callers learn it at once. Their
    /// next requests wait for the backoff.
    fn failed(&mut self, error: Error, began: Instant) {
        self.failures = self.failures.saturating_add(1);
        self.rests_until = Instant::now() + self.backoff(self.failures);
        self.say_that_nobody_answers(&error);
        if error.kind() == ErrorKind::Auth {
            for request in self.take_those(|request| request.not_before <= began) {
                let _ = request.answer.send(Err(error.clone()));
            }
        }
        self.error = Some(error);
    }

    /// How long to wait after a number of consecutive failures.
    fn backoff(&mut self, failures: u32) -> Duration {
        self.jitter.backoff(failures, self.config.retry_backoff, self.config.retry_backoff_max)
    }

    /// Fails the requests whose deadline has passed, with the last error as the cause.
    fn tell_the_late(&mut self, error: Option<&Error>) {
        let now = Instant::now();
        for request in self.take_those(|request| request.deadline <= now) {
            let late = match error.filter(|_| request.not_before <= now) {
                Some(error) if error.kind() == ErrorKind::Auth => {
                    self.say_that_nobody_answers(error);
                    error.clone()
                }
                Some(error) => {
                    self.say_that_nobody_answers(error);
                    let what = "no broker of the cluster responded in time";
                    Error::because(ErrorKind::Timeout, what, error.clone())
                }
                None => Error::new(ErrorKind::Timeout, "the deadline passed before the first attempt"),
            };
            let _ = request.answer.send(Err(late));
        }
    }

    fn say_that_nobody_answers(&mut self, error: &Error) {
        self.trouble.fails(Instant::now(), || match error.kind() {
            ErrorKind::Auth => tracing::warn!(%error, "TLS or authentication failed"),
            _ => tracing::warn!(%error, "no broker responds"),
        });
    }
}

/// Waits for the result of the round. Waits forever if there is none.
async fn answer(round: &mut Option<Round>) -> Result<Cluster, Error> {
    match round {
        Some(round) => round.answer().await,
        None => std::future::pending().await,
    }
}

/// Waits until a point in time. Waits forever for `None`.
async fn at(when: Option<Instant>) {
    match when {
        Some(when) => sleep_until(when).await,
        None => std::future::pending().await,
    }
}

/// Waits until a caller gives up, and removes its request.
async fn somebody_goes(waiting: &mut Vec<SnapshotRequest>) {
    poll_fn(|context| {
        let before = waiting.len();
        waiting.retain_mut(|request| request.answer.poll_closed(context).is_pending());
        if waiting.len() < before { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::{
        net::TcpListener,
        pin::pin,
        task::{Context, Waker},
    };

    use super::*;
    use crate::{Kafka, block_on};

    /// Callers with long deadlines must not delay those with short ones.
    fn check_that_callers_keep_their_own_deadlines(address: std::net::SocketAddr) {
        // All other timers are so long that only its own deadline can end a call.
        let long = Duration::from_secs(300);
        let kafka = Kafka::builder([address.to_string()]).connect_timeout(long).request_timeout(long);
        let kafka = kafka.retry_backoff(long, long).build().unwrap();
        let mut patient = pin!(kafka.refresh(Instant::now() + long));
        let mut context = Context::from_waker(Waker::noop());
        assert!(patient.as_mut().poll(&mut context).is_pending());
        for within in [300, 0, 600].map(Duration::from_millis) {
            let began = Instant::now();
            let error = block_on(kafka.refresh(began + within)).unwrap_err();
            let took = began.elapsed();
            assert_eq!(error.kind(), ErrorKind::Timeout);
            assert!((within..Duration::from_secs(30)).contains(&took), "{took:?} of {within:?}");
        }
        assert!(patient.as_mut().poll(&mut context).is_pending(), "another caller's deadline ended the call");
    }

    /// Before Kafka 2.4, brokers may report outdated epochs during a reassignment.
    #[test]
    fn leader_epochs_of_old_brokers_are_not_trusted() {
        use ottla_testing::{Cluster, KafkaVersion};
        for (version, epoch) in [(KafkaVersion::V2_1, -1), (KafkaVersion::V2_4, 1)] {
            let cluster = Cluster::builder().nodes(1).version(version).topic("orders", 1).start();
            cluster.move_leader("orders", 0, 1);
            let kafka = Kafka::builder([cluster.bootstrap_servers()]).build().unwrap();
            let found = block_on(kafka.cluster(&["orders".into()], kafka.deadline())).unwrap();
            assert_eq!(found.topics["orders"].as_ref().unwrap().partitions[&0].epoch, epoch, "{version:?}");
        }
    }

    /// A moved leader shows whether a round has asked for its topic.
    #[test]
    #[expect(clippy::disallowed_methods, reason = "the metadata ages with the time of the machine")]
    fn a_new_topic_is_requested_alone_unless_the_others_need_a_refresh() {
        let long = Duration::from_secs(300);
        let short = Duration::from_millis(200);
        for (age, failures, leader) in [(long, 0, Some(1)), (long, 1, Some(2)), (short, 0, None)] {
            let cluster = ottla_testing::Cluster::builder().nodes(2).topic("old", 1).topic("new", 1).start();
            cluster.move_leader("old", 0, 1);
            let kafka =
                Kafka::builder([cluster.address(1).to_string()]).metadata_max_age(age).build().unwrap();
            let metadata = &kafka.running().unwrap().metadata;
            let refresh = |topics: &[Arc<str>], failures| {
                block_on(metadata.refresh(topics, kafka.deadline(), failures)).unwrap()
            };
            refresh(&["old".into()], 0);
            cluster.move_leader("old", 0, 2);
            if age == short {
                std::thread::sleep(short);
            }
            let found = refresh(&["new".into()], failures);
            // A complete round drops a topic that nobody has requested for `age`.
            assert_eq!(found.leader("old", 0).ok(), leader);
            assert!(found.leader("new", 0).is_ok());
            assert_eq!(refresh(&["old".into(), "missing".into()], 0).leader("old", 0).unwrap(), 2);
        }
    }

    #[test]
    fn an_answer_without_leaders_counts_only_if_other_brokers_agree() {
        use ottla_protocol::{ApiKey, ErrorCode};
        use ottla_testing::{Action, Cluster, Filter};
        let cluster = Cluster::builder().nodes(5).topic("orders", 1).start();
        let cut_off = |filter| cluster.on_request(filter, Action::Fail(ErrorCode::LEADER_NOT_AVAILABLE));
        let has_leader = || {
            let kafka = Kafka::builder([cluster.address(1).to_string()]).build().unwrap();
            block_on(kafka.cluster(&["orders".into()], kafka.deadline())).unwrap().leader("orders", 0).is_ok()
        };
        let first = cut_off(Filter::api(ApiKey::METADATA).node(1));
        assert!(has_leader());
        first.remove();
        let all = cut_off(Filter::api(ApiKey::METADATA));
        assert!(!has_leader() && all.hits() <= 3);
    }

    #[test]
    fn callers_keep_their_own_deadlines_if_a_broker_is_silent() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        check_that_callers_keep_their_own_deadlines(silent.local_addr().unwrap());
    }

    #[test]
    fn callers_keep_their_own_deadlines_if_connections_are_refused() {
        let not_listening = tokio::net::TcpSocket::new_v4().unwrap();
        not_listening.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        check_that_callers_keep_their_own_deadlines(not_listening.local_addr().unwrap());
    }
}
