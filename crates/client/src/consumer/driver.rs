//! The background work of a consumer. It executes the steps that the state plans, and reports the results to
//! the state.
//!
//! It runs as one of the futures in [`Drivers`](crate::drivers::Drivers). Each broker has at most one fetch
//! and one round of lookups in flight.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use futures_util::{
    future::BoxFuture,
    stream::{FuturesUnordered, StreamExt},
};
use ottla_protocol::messages::{
    fetch::{FetchRequest, FetchResponse},
    list_offsets::ListOffsetsResponse,
    offset_for_leader_epoch::OffsetForLeaderEpochResponse,
};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, sleep_until},
};
use tracing::Instrument;

use super::{
    fetch::{Asked, FIRST_VERSION, isolation_level},
    offsets::{CHECK_FROM, ONE_OFFSET_FROM, check_request, listing_request},
    partition::{Check, Listing},
    state::{ConsumerState, Step},
};
use crate::{
    budget::{Consuming, Reservation},
    error::{Error, ErrorKind},
    kafka::Kafka,
    metadata::cluster::Cluster,
    metrics::{Counters, Lags},
    net::{
        cluster_id::Incarnation,
        connection::Connection,
        pool::{Peer, Purpose},
        progress::Traffic,
        wire::{TooLong, read_answer},
    },
};

/// A broker may wait for records before it responds. If it stays silent for this much longer, the metadata is
/// refreshed.
const SILENCE: Duration = Duration::from_secs(1);

/// The state shared by reader and driver.
pub(super) struct SharedConsumer {
    pub(super) state: Mutex<ConsumerState>,
    /// Notifies the driver that the reader has changed the state.
    pub(super) changed: Notify,
}

impl SharedConsumer {
    pub(super) fn new(state: ConsumerState) -> Arc<Self> {
        Arc::new(Self { state: Mutex::new(state), changed: Notify::new() })
    }

    /// Changes the state, and wakes the reader if there is something for it.
    fn change<T>(&self, change: impl FnOnce(&mut ConsumerState) -> T) -> T {
        let mut state = self.state.lock();
        let changed = change(&mut state);
        let reader = state.reader_to_wake();
        drop(state);
        if let Some(reader) = reader {
            reader.wake();
        }
        changed
    }
}

impl Lags for SharedConsumer {
    fn add_lags(&self, lags: &mut BTreeMap<Arc<str>, u64>) {
        for (key, partition) in &self.state.lock().partitions {
            let lag = lags.entry(key.topic.clone()).or_default();
            *lag = lag.saturating_add(partition.lag());
        }
    }
}

/// Counts a fetch in the metrics while it is in flight.
pub(super) struct UnderWay {
    counters: Arc<Counters>,
    /// The size of the response, or `None` while there is none.
    pub(super) brought: Option<u64>,
}

impl UnderWay {
    pub(super) fn begin(counters: &Arc<Counters>) -> Self {
        counters.fetch_sent();
        Self { counters: counters.clone(), brought: None }
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.counters.fetch_ended(self.brought);
    }
}

/// Tells the reader that the driver has ended, for whatever reason.
pub(super) struct End(pub(super) Arc<SharedConsumer>);

impl Drop for End {
    fn drop(&mut self) {
        self.0.change(|state| state.has_ended = true);
    }
}

/// The background work of a consumer.
pub(super) struct Driver {
    pub(super) kafka: Kafka,
    pub(super) shared: Arc<SharedConsumer>,
    pub(super) consuming: Arc<Consuming>,
    /// Identifies the consumer's connections.
    pub(super) number: u64,
}

/// The result of a step.
enum Done {
    Refreshed(Option<Arc<Cluster>>),
    Listed(i32, Vec<Listing>, Result<ListOffsetsResponse, Error>),
    Checked(i32, Vec<Check>, Result<OffsetForLeaderEpochResponse, Error>),
    Fetched(i32, Box<Result<Option<Fetched>, Failed>>),
}

/// The response to a fetch.
struct Fetched {
    asked: Asked,
    answer: FetchResponse,
    space: Reservation,
}

/// The reason why a fetch has no response.
struct Failed {
    error: Error,
    /// When the broker can be connected to again, if that is known.
    again_at: Option<Instant>,
    /// The request, if its response was too long.
    too_long: Option<(Box<Asked>, TooLong)>,
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self { error, again_at: None, too_long: None }
    }
}

impl Driver {
    /// Runs until the consumer is dropped.
    pub(super) async fn run(self, end: End) {
        // `end` must be dropped when this function ends, even if it returns early.
        let _end = end;
        let driver = Arc::new(self);
        if let Ok(running) = driver.kafka.running() {
            let mut found = running.metadata.found();
            let mut under_way = FuturesUnordered::new();
            while let Some(wake_at) = driver.begin_what_is_due(&mut under_way) {
                let incarnation = driver.incarnation();
                tokio::select! {
                    () = driver.shared.changed.notified() => {}
                    Some(done) = under_way.next() => driver.take(done),
                    Ok(()) = found.changed() => driver.take_news(found.borrow_and_update().clone()),
                    () = sleep_until(wake_at.unwrap_or_else(Instant::now)), if wake_at.is_some() => {}
                }
                if incarnation.is_some() && incarnation != driver.incarnation() {
                    under_way.clear();
                }
            }
            drop(under_way);
            running.pool.forget(Purpose::Fetch(driver.number));
        }
    }

    fn incarnation(&self) -> Option<Incarnation> {
        self.shared.state.lock().incarnation()
    }

    /// The client for lookups. They must reach only the cluster that the positions belong to.
    fn bound_kafka(&self) -> Kafka {
        self.kafka.bound_to(self.incarnation().unwrap_or_default())
    }

    /// Starts all steps that are due. Returns when to look again, or `None` if the consumer is closed.
    fn begin_what_is_due(
        self: &Arc<Self>,
        under_way: &mut FuturesUnordered<BoxFuture<'static, Done>>,
    ) -> Option<Option<Instant>> {
        let now = Instant::now();
        let share = self.consuming.share();
        let mut state = self.shared.state.lock();
        if state.is_closed {
            return None;
        }
        let plan = state.plan(now, share);
        drop(state);
        under_way.extend(plan.steps.into_iter().map(|step| self.clone().begin(step)));
        Some(plan.wake_at)
    }

    fn begin(self: Arc<Self>, step: Step) -> BoxFuture<'static, Done> {
        match step {
            Step::Refresh(topics) => Box::pin(async move { Done::Refreshed(self.refresh(topics).await) }),
            Step::List(leader, listings) => Box::pin(async move {
                let answer = self.list(leader, &listings).await;
                Done::Listed(leader, listings, answer)
            }),
            Step::Check(leader, checks) => Box::pin(async move {
                let answer = self.check(leader, &checks).await;
                Done::Checked(leader, checks, answer)
            }),
            Step::Fetch(source, least, into) => {
                let span = tracing::debug_span!("fetch", broker = source);
                let fetching =
                    async move { Done::Fetched(source, Box::new(self.fetch(source, least, into).await)) };
                Box::pin(fetching.instrument(span))
            }
        }
    }

    /// Reports the result of a step to the state.
    fn take(&self, done: Done) {
        let now = Instant::now();
        self.shared.change(|state| match done {
            // The state may have got a later snapshot already, and must not go back.
            Done::Refreshed(cluster) => state.refreshed(cluster.and_then(|_| self.latest_snapshot()), now),
            Done::Listed(leader, listings, answer) => {
                state.lookups_are_over(leader);
                state.listed(listings, answer, now);
            }
            Done::Checked(leader, checks, answer) => {
                state.lookups_are_over(leader);
                state.checked(checks, answer, now);
            }
            Done::Fetched(source, fetched) => {
                state.fetch_is_over(source);
                match *fetched {
                    Ok(None) => {}
                    Ok(Some(Fetched { asked, answer, space })) => {
                        state.fetched(source, &asked, answer, space, now);
                    }
                    Err(Failed { too_long: Some((asked, too_long)), .. }) => {
                        state.too_long(source, &asked, too_long, self.consuming.most());
                    }
                    Err(Failed { error, again_at, .. }) => state.fetch_failed(source, &error, again_at, now),
                }
            }
        });
    }

    fn latest_snapshot(&self) -> Option<Arc<Cluster>> {
        self.kafka.running().ok()?.metadata.found().borrow().clone()
    }

    /// Applies metadata that another part of the client has fetched.
    fn take_news(&self, cluster: Option<Arc<Cluster>>) {
        if let Some(cluster) = cluster {
            self.shared.change(|state| state.set_cluster(cluster, Instant::now()));
        }
    }

    async fn refresh(&self, topics: Vec<Arc<str>>) -> Option<Arc<Cluster>> {
        let metadata = &self.kafka.running().ok()?.metadata;
        // The metadata task logs failures.
        let refreshed = metadata.refresh(&topics, self.kafka.deadline(), 0).await;
        if let Some(error) = refreshed.as_ref().err().filter(|error| error.kind() == ErrorKind::Auth) {
            self.shared.change(|state| {
                let keys: Vec<_> = state.partitions.keys().cloned().collect();
                keys.iter().for_each(|key| state.tell(key, error.clone()));
            });
        }
        refreshed.ok()
    }

    async fn list(&self, leader: i32, listings: &[Listing]) -> Result<ListOffsetsResponse, Error> {
        let level = isolation_level(self.shared.state.lock().config.isolation_level);
        let request = listing_request(listings, level);
        let kafka = self.bound_kafka();
        let answer = kafka.ask(leader, ONE_OFFSET_FROM, |_| request.clone(), self.answer_by());
        self.or_refresh(leader, Duration::ZERO, None, answer).await
    }

    async fn check(&self, leader: i32, checks: &[Check]) -> Result<OffsetForLeaderEpochResponse, Error> {
        let request = check_request(checks);
        let kafka = self.bound_kafka();
        let answer = kafka.ask(leader, CHECK_FROM, |_| request.clone(), self.answer_by());
        self.or_refresh(leader, Duration::ZERO, None, answer).await
    }

    fn answer_by(&self) -> Instant {
        Instant::now() + self.kafka.config().request_timeout
    }

    /// Waits for a broker. If it is silent for too long, the partition may have a new leader, so this also
    /// requests a metadata refresh. It then frees the memory for the response, which other brokers may need.
    async fn or_refresh<T>(
        &self,
        broker: i32,
        may_wait: Duration,
        mut fetch: Option<(&Traffic, &mut Reservation)>,
        answer: impl Future<Output = T>,
    ) -> T {
        let mut answer = pin!(answer);
        let traffic = fetch.as_ref().map(|(traffic, _)| *traffic);
        loop {
            let steps = traffic.map(Traffic::slow_steps);
            tokio::select! {
                answer = &mut answer => return answer,
                () = sleep(may_wait + SILENCE) => if steps == traffic.map(Traffic::slow_steps) {
                    if let Some((_, space)) = &mut fetch {
                        space.shrink_to(0);
                    }
                    self.shared.state.lock().note_silence(broker);
                    self.shared.changed.notify_one();
                }
            }
        }
    }

    /// Fetches from a broker. Reserves up to `most` bytes for the response, but at least `least`. Returns
    /// `None` if there is nothing left to fetch when the connection and the memory are ready.
    async fn fetch(&self, source: i32, least: usize, most: usize) -> Result<Option<Fetched>, Failed> {
        let connection = self.connection(source)?;
        let versions = self.or_refresh(source, Duration::ZERO, None, connection.versions()).await?;
        if Some(connection.incarnation()) != self.incarnation() {
            return Err(Error::new(ErrorKind::Retriable, "the broker belongs to another cluster").into());
        }
        let newest = versions.from::<FetchRequest>(FIRST_VERSION)?;
        let alone = self.shared.state.lock().bytes_alone(source);
        let mut space = match alone {
            Some(bytes) => self.space_alone(bytes.min(self.consuming.most())).await,
            None => self.space(least, most).await,
        };
        let asked = self.shared.state.lock().ask(source, newest, space.bytes(), Instant::now());
        let Some(mut asked) = asked else { return Ok(None) };
        let traffic = connection.traffic();
        traffic.count_in(self.kafka.counters());
        asked.fit_to_link(traffic.response_bytes());
        let reserved = space.bytes();
        let answer_max = asked.answer_max(reserved);
        let sent = connection.send(asked.version, &asked.request, &[], Some(answer_max), None)?;
        let mut under_way = UnderWay::begin(self.kafka.counters());
        let metrics = self.kafka.counters().brokers.row(&source);
        metrics.lock().fetch_requests += 1;
        let may_wait = Duration::from_millis(u64::try_from(asked.request.max_wait_ms).unwrap_or(0));
        let frame = match self.or_refresh(source, may_wait, Some((traffic, &mut space)), sent).await {
            Ok(Ok(frame)) => frame,
            Ok(Err(failure)) => {
                metrics.lock().requests_failed += 1;
                let too_long = TooLong::find(&failure.error).filter(|too_long| too_long.length > 0);
                let too_long = too_long.map(|too_long| (Box::new(asked), too_long));
                return Err(Failed { error: failure.error, again_at: None, too_long });
            }
            Err(_) => return Err(Error::new(ErrorKind::Closed, "the client was closed").into()),
        };
        under_way.brought = Some(frame.len() as u64);
        metrics.lock().bytes_fetched += frame.len() as u64;
        // A late response takes its memory back. If that exceeds the budget, further fetches wait.
        space.resize(frame.len().min(reserved));
        let answer = read_answer::<FetchRequest>(&frame, asked.version)?;
        Ok(Some(Fetched { asked, answer, space }))
    }

    fn connection(&self, source: i32) -> Result<Connection, Failed> {
        let running = self.kafka.running()?;
        let purpose = Purpose::Fetch(self.number);
        running.pool.connection(&Peer::Broker(source), purpose, Instant::now()).map_err(|unavailable| {
            Failed { error: unavailable.error, again_at: unavailable.again_at, too_long: None }
        })
    }

    async fn space_alone(&self, bytes: usize) -> Reservation {
        self.shared.state.lock().begin_to_wait_for_space();
        let space = self.consuming.claim(bytes).await;
        self.shared.state.lock().waiting_for_space -= 1;
        space
    }

    async fn space(&self, least: usize, most: usize) -> Reservation {
        if let Some(space) = self.consuming.try_reserve_for_fetch(least, most) {
            return space;
        }
        self.shared.state.lock().begin_to_wait_for_space();
        let space = self.consuming.reserve_for_fetch(least, most).await;
        self.shared.state.lock().waiting_for_space -= 1;
        space
    }
}
