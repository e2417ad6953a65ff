//! The background work of a producer. It sends batches that are full or due to the leaders, and handles all
//! timeouts.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use futures_util::stream::{FuturesUnordered, StreamExt};
use ottla_protocol::messages::{
    init_producer_id::{InitProducerIdRequest, InitProducerIdResponse},
    produce::ProduceRequest,
};
use ottla_records::{Compressor, ProducerEpoch, ProducerId};
use tokio::{sync::oneshot, time::Instant};
use tracing::Instrument;

use super::{
    accumulator::{Ended, Route},
    request::{Batch, Outgoing, ends, outgoing, refused_all, unanswered},
    sequencer::Identity,
    shared_producer::SharedProducer,
    transaction::{requests::fenced_by_new_cluster, session::Session},
};
use crate::{
    config::{Acks, ProducerConfig},
    error::{Error, ErrorKind},
    kafka::{ANSWER_MAX, Kafka, Whom},
    logging::{FailureLog, OncePerMinute},
    metadata::cluster::Cluster,
    net::{
        cluster_id::{self, Incarnation},
        connection::{Connection, ConnectionState, Failure, Sent},
        pool::{Peer, Purpose},
        versions::Versions,
        wire::read_answer,
    },
};

/// How long to wait before asking for the address of an unknown broker again.
const UNKNOWN_AGAIN: Duration = Duration::from_millis(500);

/// The time limit for a refresh of metadata. After that, the producer asks again.
const REFRESH_WITHIN: Duration = Duration::from_secs(2);

/// The maximum number of topics that a log message names.
const TOPICS_LOGGED_MAX: usize = 10;

/// The background work of a producer.
pub(super) struct Driver {
    shared: Arc<SharedProducer>,
    kafka: Kafka,
    config: Arc<ProducerConfig>,
    compressor: Option<Compressor>,
    events: FuturesUnordered<Pin<Box<dyn Future<Output = Event> + Send>>>,
    /// The cluster that the accumulator's ids and sequence numbers belong to.
    incarnation: Incarnation,
    links: BTreeMap<Route, Link>,
    refresh: Refresh,
    /// Limits log messages about missing topics and partitions.
    missing: OncePerMinute,
    /// Limits log messages about partitions that take no records.
    stalls: OncePerMinute,
    is_asking_for_identity: bool,
    /// `None` if the producer is not transactional.
    session: Option<Arc<Session>>,
    is_adding_partitions: bool,
}

/// A completed asynchronous operation.
enum Event {
    /// An attempt to connect to a broker has ended.
    Connected(Route),
    Answered {
        incarnation: Incarnation,
        route: Route,
        version: i16,
        batches: Vec<Batch>,
        answer: Result<bytes::Bytes, Failure>,
    },
    Identity(Incarnation, Result<Identity, Error>),
    /// An attempt to add partitions to the transaction has ended.
    PartitionsAdded,
    Refreshed(Result<Arc<Cluster>, Error>),
}

/// The state of the connection to a broker.
#[derive(Default)]
struct Link {
    is_connecting: bool,
    /// Do not try to connect before this time.
    down_until: Option<Instant>,
    log: FailureLog,
}

/// The state of metadata refreshes.
#[derive(Default)]
struct Refresh {
    is_under_way: bool,
    last: Option<Duration>,
}

impl Driver {
    pub(super) fn new(
        shared: Arc<SharedProducer>,
        kafka: Kafka,
        config: Arc<ProducerConfig>,
        compressor: Option<Compressor>,
        session: Option<Arc<Session>>,
    ) -> Self {
        Self {
            shared,
            kafka,
            config,
            compressor,
            events: FuturesUnordered::new(),
            incarnation: Incarnation::default(),
            links: BTreeMap::new(),
            refresh: Refresh::default(),
            missing: OncePerMinute::default(),
            stalls: OncePerMinute::default(),
            is_asking_for_identity: false,
            session,
            is_adding_partitions: false,
        }
    }

    /// Runs until the producer is closed and either all outcomes are known or the time limit for closing has
    /// passed. If the future is dropped earlier, all remaining records fail.
    pub(super) async fn run(mut self) {
        let _end = End(self.shared.clone());
        let Ok(running) = self.kafka.running() else { return };
        let runtime = running.runtime.clone();
        let mut found = running.metadata.found();
        // This fails when the client's runtime has ended.
        while found.has_changed().is_ok() {
            let now = self.shared.now();
            let Some(looks_at) = self.turn(now) else { return };
            let looks_at = self.shared.instant(looks_at.min(self.next_link()));
            tokio::select! {
                biased;
                // This comes first, because requests for a replaced cluster fail at once and are repeated.
                Ok(()) = found.changed() => {
                    let cluster = found.borrow_and_update().clone();
                    self.learn(cluster);
                }
                Some(event) = self.events.next() => self.happened(event),
                () = self.shared.woken() => {}
                () = runtime.sleep_until(looks_at) => {}
            }
        }
    }

    /// Does all pending work. Returns when to call it again, or `None` at the end.
    fn turn(&mut self, now: Duration) -> Option<Duration> {
        let (recipients, has_stalls) = self.shared.change(|state| {
            state.accumulator.tick(now);
            (state.accumulator.recipients(now), state.accumulator.has_stalls_to_log())
        });
        if has_stalls {
            self.log_stalls();
        }
        for route in recipients {
            if let Some((connection, versions)) = self.link(route) {
                while self.ship(route, &connection, &versions, now) {}
            }
        }
        self.see_to_identity(now);
        self.see_to_transaction(now);
        self.see_to_metadata(now);
        let is_asking = self.refresh.is_under_way;
        let is_old_at = self.metadata_due();
        self.shared.change(|state| {
            let is_over =
                state.ends_at.is_some_and(|ends_at| ends_at <= now || state.accumulator.unsettled() == 0);
            if is_over {
                return None;
            }
            let next = state.accumulator.looks_at(now);
            let asks_at = state.accumulator.asks_at().filter(|_| !is_asking).into_iter().chain(is_old_at);
            Some(next.into_iter().chain(state.ends_at).chain(asks_at).min().unwrap_or(Duration::MAX))
        })
    }

    fn log_stalls(&mut self) {
        self.stalls.say(Instant::now(), || {
            let stalls = self.shared.change(|state| state.accumulator.take_stalls());
            let Some((topic, partition, error)) = stalls.first() else { return };
            let topics: BTreeSet<&str> = stalls.iter().map(|(topic, ..)| &**topic).collect();
            let topics: Vec<&str> = topics.into_iter().take(TOPICS_LOGGED_MAX).collect();
            let topic = &**topic;
            let partitions = stalls.len();
            tracing::warn!(partitions, ?topics, topic, partition, %error, "partitions take no records");
        });
    }

    /// The connection to a broker, if it is ready.
    fn link(&mut self, route: Route) -> Option<(Connection, Arc<Versions>)> {
        if self.is_session_stale() {
            return None;
        }
        let broker = route.broker;
        let purpose = self.purpose(route);
        let link = self.links.entry(route).or_default();
        let now = Instant::now();
        if link.is_connecting || link.down_until.is_some_and(|until| until > now) {
            return None;
        }
        let pool = &self.kafka.running().ok()?.pool;
        match pool.connection(&Peer::Broker(broker), purpose, now) {
            // The metadata of the new cluster is about to arrive.
            Ok(connection) if connection.incarnation() != self.incarnation => None,
            Ok(connection) => match connection.state() {
                ConnectionState::Up(versions) => {
                    if link.down_until.take().is_some() {
                        self.shared.change(|state| state.accumulator.set_down(route, false));
                        link.log.is_over(|| tracing::info!(broker, "broker is reachable again"));
                    }
                    Some((connection, versions))
                }
                ConnectionState::Connecting | ConnectionState::Down { .. } => {
                    link.is_connecting = true;
                    let connected = async move {
                        // Ignore the error. It is returned again when the connection is used.
                        let _ = connection.versions().await;
                        Event::Connected(route)
                    };
                    self.events.push(Box::pin(connected));
                    None
                }
            },
            Err(unavailable) => {
                let error = &unavailable.error;
                link.log.fails(now, || tracing::warn!(broker, %error, "broker is unreachable"));
                link.down_until = Some(unavailable.again_at.unwrap_or(now + UNKNOWN_AGAIN));
                self.shared.change(|state| state.accumulator.set_down(route, true));
                None
            }
        }
    }

    fn purpose(&self, route: Route) -> Purpose {
        if route.is_for_held {
            Purpose::ProduceHeld
        } else if self.config.acks == Acks::All && !self.config.idempotence {
            Purpose::ProduceOnce
        } else {
            Purpose::Produce
        }
    }

    /// Whether the producer is transactional, and its id comes from a cluster that was replaced.
    fn is_session_stale(&self) -> bool {
        self.session.as_ref().is_some_and(|session| session.requests.incarnation() < self.incarnation)
    }

    /// When to try an unreachable broker again, as time since the producer started.
    fn next_link(&self) -> Duration {
        let now = Instant::now();
        let waits = self.links.values().filter_map(|link| link.down_until).filter(|until| *until > now);
        waits.min().map_or(Duration::MAX, |until| self.shared.since_began(until))
    }

    /// Sends one request to a broker. Returns whether there was something to send.
    fn ship(&mut self, route: Route, connection: &Connection, versions: &Versions, now: Duration) -> bool {
        let in_flight = self.session.as_deref().map(Session::delay_abort);
        let shipments = self.shared.change(|state| state.accumulator.ship(route, now));
        if shipments.is_empty() {
            return false;
        }
        self.shared.counters.sent(shipments.len() as u64);
        let timeout = self.kafka.config().request_timeout;
        // A broker that waits for replicas must respond before the request times out.
        let longest = timeout.mul_f64(0.8);
        // Without idempotence, the retry after a timeout writes a duplicate.
        let wanted = shipments.iter().map(|it| it.replica_wait).max().filter(|_| self.config.idempotence);
        let waits = wanted.map_or(longest, |wanted| wanted.min(longest));
        let transactions = self.session.as_ref().map(|session| &session.requests);
        let made =
            outgoing(&shipments, versions, self.config.acks, waits, self.compressor.as_mut(), transactions);
        let Outgoing { version, request, records, batches } = match made {
            Ok(made) => made,
            Err(error) => {
                self.shared.counters.ended(shipments.len() as u64);
                self.shared.change(|state| {
                    state.accumulator.unanswered(route, now);
                    for (slot, batch, ended) in refused_all(shipments, &error) {
                        state.accumulator.ended(slot, batch, ended, now);
                    }
                });
                return true;
            }
        };
        let answer_max = (self.config.acks != Acks::None).then_some(ANSWER_MAX);
        let metrics = self.shared.counters.brokers.row(&route.broker);
        let began = Instant::now();
        metrics.lock().produce_requests += 1;
        metrics.lock().bytes_produced += records.iter().flatten().map(|part| part.len() as u64).sum::<u64>();
        connection.traffic().count_in(&self.shared.counters);
        let sent = connection.send(version, &request, &records, answer_max, None);
        let incarnation = self.incarnation;
        let answered = async move {
            let answer = match sent {
                Ok(answered) => answered.await.unwrap_or_else(|_| Err(gone())),
                Err(error) => Err(Failure { sent: Sent::No, error }),
            };
            drop(in_flight);
            match answer {
                Ok(_) => metrics.lock().produce_latency.add(began.elapsed()),
                Err(_) => metrics.lock().requests_failed += 1,
            }
            Event::Answered { incarnation, route, version, batches, answer }
        };
        let span = tracing::debug_span!("produce", broker = route.broker, batches = shipments.len());
        self.events.push(Box::pin(answered.instrument(span)));
        true
    }

    fn happened(&mut self, event: Event) {
        let now = self.shared.now();
        match event {
            Event::Connected(route) => self.links.entry(route).or_default().is_connecting = false,
            Event::Answered { incarnation, route, version, batches, answer } => {
                self.shared.counters.ended(batches.len() as u64);
                if incarnation == self.incarnation {
                    self.answered(route, version, batches, answer, now);
                }
            }
            Event::Identity(incarnation, _) if incarnation != self.incarnation => {}
            Event::Identity(_, identity) => {
                self.is_asking_for_identity = false;
                self.shared.change(|state| match identity {
                    Ok(identity) => state.accumulator.set_identity(identity, now),
                    Err(error) if is_for_good(&error) => state.accumulator.fail_all(&error, now),
                    // The accumulator will ask for an identity again if there are records.
                    Err(_) => {}
                });
            }
            Event::PartitionsAdded => self.is_adding_partitions = false,
            Event::Refreshed(refreshed) => {
                self.refresh.is_under_way = false;
                if let Err(error) = refreshed {
                    self.shared.change(|state| state.accumulator.not_learnt(error));
                }
            }
        }
    }

    fn answered(
        &mut self,
        route: Route,
        version: i16,
        batches: Vec<Batch>,
        answer: Result<bytes::Bytes, Failure>,
        now: Duration,
    ) {
        let is_told = self.config.acks != Acks::None;
        let read = answer.and_then(|frame| {
            let read = is_told.then(|| read_answer::<ProduceRequest>(&frame, version));
            read.transpose().map_err(|error| Failure { sent: Sent::Maybe, error })
        });
        let (ended, throttle) = match read {
            Ok(Some(answer)) => {
                let throttle = Duration::from_millis(answer.throttle_time_ms.max(0).unsigned_abs().into());
                (ends(batches, &answer), Some(throttle))
            }
            Ok(None) => {
                let written = |batch| (batch, Ended::Written(None));
                (batches.into_iter().map(written).collect(), Some(Duration::ZERO))
            }
            Err(failure) => (unanswered(batches, &failure), None),
        };
        self.shared.change(|state| {
            match throttle {
                Some(throttle) => state.accumulator.answered(route, throttle, now),
                None => state.accumulator.unanswered(route, now),
            }
            for (Batch { slot, number, .. }, ended) in ended {
                state.accumulator.ended(slot, number, ended, now);
            }
        });
    }

    fn learn(&mut self, cluster: Option<Arc<Cluster>>) {
        let Some(cluster) = cluster else { return };
        let now = self.shared.now();
        let wall = super::shared_producer::wall();
        if std::mem::replace(&mut self.incarnation, cluster.incarnation) != cluster.incarnation {
            // Do not wait for the brokers of the old cluster.
            self.is_asking_for_identity = false;
            self.links.values_mut().for_each(|link| link.is_connecting = false);
            self.see_to_transaction(now);
        }
        // The brokers may have new addresses, so connect again at once.
        self.links.values_mut().for_each(|link| link.down_until = link.down_until.map(|_| Instant::now()));
        let known: BTreeSet<i32> = cluster.brokers.keys().copied().collect();
        self.links.retain(|route, link| known.contains(&route.broker) || link.is_connecting);
        let missing = self.shared.change(|state| {
            state.accumulator.learn(&cluster, wall, now);
            state.accumulator.missing_topic(now)
        });
        if let Some((topic, error)) = missing {
            let max_wait = self.config.max_wait;
            self.missing.say(Instant::now(), || {
                let what = "records wait for a missing topic or partition";
                tracing::warn!(topic = &*topic, %error, ?max_wait, "{what}");
            });
        }
    }

    /// Gets a new identity (producer id and epoch) if one is needed.
    fn see_to_identity(&mut self, now: Duration) {
        let wanted = self.shared.change(|state| state.accumulator.identity_wanted());
        match wanted {
            Some(Some(Identity { id, epoch })) if epoch.0 < i16::MAX => {
                let next = Identity { id, epoch: ProducerEpoch(epoch.0 + 1) };
                self.shared.change(|state| state.accumulator.set_identity(next, now));
                self.shared.wake();
            }
            Some(_) if !self.is_asking_for_identity => {
                self.is_asking_for_identity = true;
                let incarnation = self.incarnation;
                let kafka = self.kafka.bound_to(self.incarnation);
                let asked = async move { Event::Identity(incarnation, new_identity(&kafka).await) };
                self.events.push(Box::pin(asked));
            }
            _ => {}
        }
    }

    /// Gives up the records of a failed transaction, or adds the partitions for which records wait.
    fn see_to_transaction(&mut self, now: Duration) {
        let Some(session) = self.session.clone() else { return };
        if self.is_session_stale() {
            session.fail(&fenced_by_new_cluster());
        }
        let in_flight = session.delay_abort();
        let (slots, partitions) = self.shared.change(|state| {
            if let Some(failure) = state.accumulator.transaction_failure().cloned() {
                state.accumulator.fail_transaction(&failure, now);
            }
            state.accumulator.partitions_to_add()
        });
        if !slots.is_empty() && !self.is_adding_partitions {
            self.is_adding_partitions = true;
            self.events.push(Box::pin(async move {
                session.add_partitions(&slots, &partitions).await;
                drop(in_flight);
                Event::PartitionsAdded
            }));
        }
    }

    /// Refreshes the metadata if it is needed or outdated.
    fn see_to_metadata(&mut self, now: Duration) {
        if self.refresh.is_under_way {
            return;
        }
        let is_old = self.metadata_due().is_some_and(|due| due <= now);
        let topics = self.shared.change(|state| {
            let wanted = state.accumulator.metadata_wanted(now);
            wanted.or_else(|| is_old.then(|| state.accumulator.topics_in_use()))
        });
        let Some(topics) = topics else { return };
        self.refresh.last = Some(now);
        if topics.is_empty() {
            return;
        }
        self.refresh.is_under_way = true;
        let kafka = self.kafka.clone();
        let refreshed = async move {
            let metadata = &kafka.running()?.metadata;
            // No backoff here: the accumulator has already chosen the time.
            metadata.refresh(&topics, Instant::now() + REFRESH_WITHIN, 0).await
        };
        self.events.push(Box::pin(async move { Event::Refreshed(refreshed.await) }));
    }

    /// When the metadata must be refreshed because of its age.
    fn metadata_due(&self) -> Option<Duration> {
        let age = self.kafka.config().metadata_max_age;
        self.refresh.last.map(|last| last.saturating_add(age)).filter(|_| !self.refresh.is_under_way)
    }
}

fn gone() -> Failure {
    Failure { sent: Sent::Maybe, error: Error::new(ErrorKind::Closed, "the client was closed") }
}

/// Whether asking for an identity again cannot help.
fn is_for_good(error: &Error) -> bool {
    !matches!(error.kind(), ErrorKind::Retriable | ErrorKind::Timeout) && !cluster_id::is_replaced(error)
}

/// Asks a broker for a new producer id.
async fn new_identity(kafka: &Kafka) -> Result<Identity, Error> {
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        producer_id: ProducerId::NONE.0,
        producer_epoch: ProducerEpoch::NONE.0,
        ..InitProducerIdRequest::default()
    };
    let judge = |answer: &InitProducerIdResponse| match answer.error_code {
        code if code.is_none() => Ok(()),
        code => {
            let error = Error::refused(code, "getting a producer id", None);
            if error.kind() != ErrorKind::Auth {
                return Err(error);
            }
            let what = format!(
                "{error}: an idempotent producer needs the permission IdempotentWrite on the cluster or, \
                 since Kafka 2.8, Write on a topic; alternatively, set idempotence (enable.idempotence) to \
                 false, which allows duplicates after retries"
            );
            Err(Error::because(ErrorKind::Auth, what, error))
        }
    };
    let deadline = kafka.deadline();
    let answer = kafka.call(Whom::Any, 0, &request, deadline, judge).await?;
    Ok(Identity { id: ProducerId(answer.producer_id), epoch: ProducerEpoch(answer.producer_epoch) })
}

/// Fails all remaining records when the background work ends.
struct End(Arc<SharedProducer>);

impl Drop for End {
    fn drop(&mut self) {
        let now = self.0.now();
        let ended: Vec<oneshot::Sender<()>> = self.0.change(|state| {
            let closed = Error::new(ErrorKind::Closed, "the producer was closed");
            state.accumulator.stop(closed.clone());
            state.accumulator.fail_all(&closed, now);
            state.has_ended = true;
            std::mem::take(&mut state.closing)
        });
        // Dropping the senders wakes all callers of `close`.
        drop(ended);
    }
}
