//! [`Kafka`]: the handle to a cluster, and its builder.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use ottla_protocol::Request;
use tokio::{runtime::Handle, time::Instant};

use crate::{
    budget::Budget,
    config::{ClientConfig, Config, ConsumerConfig, Dialer, ProducerConfig, Sasl, Tls},
    drivers::Drivers,
    error::{Error, ErrorKind},
    jitter::Jitter,
    metadata::{cluster::Cluster, task::Metadata},
    metrics::{Counters, Metrics},
    net::{
        address::Address,
        cluster_id::{self, Incarnation},
        connector::Connector,
        given_broker::GivenBroker,
        pool::{Peer, Pool, Purpose},
        versions::Wanted,
    },
    runtime::Runtime,
};

/// The largest response to a call. Responses that carry records have their own limits.
pub(crate) const ANSWER_MAX: usize = 16 << 20;

/// A Kafka cluster.
///
/// Cloning is cheap: all clones share connections and metadata. These are dropped when the last clone and all
/// producers and consumers of the client are gone.
#[derive(Clone)]
pub struct Kafka {
    shared: Arc<SharedClient>,
    /// The only cluster that the requests of this handle may reach.
    bound: Option<Incarnation>,
}

struct SharedClient {
    config: Arc<ClientConfig>,
    /// The defaults for new producers.
    producer: ProducerConfig,
    /// The defaults for new consumers.
    consumer: ConsumerConfig,
    budget: Arc<Budget>,
    counters: Arc<Counters>,
    seeds: Vec<Address>,
    connector: Arc<Connector>,
    runtime: Option<Handle>,
    /// The tasks and connections, started on first use.
    running: OnceLock<Result<Running, Error>>,
}

/// The running parts of a client.
pub(crate) struct Running {
    pub(crate) pool: Arc<Pool>,
    pub(crate) metadata: Metadata,
    pub(crate) drivers: Drivers,
    // Must stay the last field, which is dropped last: the others run on it.
    pub(crate) runtime: Runtime,
}

/// Settings of a [`Kafka`]. Only the broker addresses have no default.
#[derive(Clone, Debug)]
#[must_use = "it does nothing until it is built"]
pub struct KafkaBuilder {
    config: Config,
    runtime: Option<Handle>,
}

impl Kafka {
    /// Starts with the addresses of brokers, as `host:port`. The client finds the other brokers through any
    /// one that responds. Give several, in case one is down.
    pub fn builder<A: Into<String>>(seeds: impl IntoIterator<Item = A>) -> KafkaBuilder {
        let seeds = seeds.into_iter().map(Into::into).collect();
        let client = ClientConfig { seeds, ..ClientConfig::default() };
        KafkaBuilder { config: Config { client, ..Config::default() }, runtime: None }
    }

    /// Starts with properties, named as in the Java client and librdkafka: see [`Config::from_properties`].
    /// Properties of producers and consumers become the defaults of those made from this client.
    ///
    /// # Errors
    /// The same as [`Config::from_properties`].
    pub fn from_properties<N, V>(properties: impl IntoIterator<Item = (N, V)>) -> Result<KafkaBuilder, Error>
    where
        N: AsRef<str>,
        V: AsRef<str>,
    {
        Ok(Config::from_properties(properties)?.into())
    }

    /// Waits until a broker responds. You do not have to call it, because every other call connects by
    /// itself. Use it to check the addresses when a program starts.
    ///
    /// Dropping the future leaves nothing behind.
    ///
    /// # Errors
    /// `Timeout`: no broker responded within [`KafkaBuilder::call_timeout`]. The cause is the error of the
    /// last attempt. `Auth`, without that wait: credentials or certificates are refused, or only one side uses
    /// TLS or SASL.
    pub async fn connect(&self) -> Result<(), Error> {
        self.cluster(&[], self.deadline()).await.map(drop)
    }

    /// Counters and current state of this client and of all its producers and consumers.
    pub fn metrics(&self) -> Metrics {
        self.shared.counters.snapshot(self.shared.budget.fetched() as u64)
    }

    pub(crate) fn producer_defaults(&self) -> ProducerConfig {
        self.shared.producer.clone()
    }

    pub(crate) fn consumer_defaults(&self) -> ConsumerConfig {
        self.shared.consumer.clone()
    }

    /// The running parts. The first call starts them.
    ///
    /// # Errors
    /// The system refused to start a thread.
    pub(crate) fn running(&self) -> Result<&Running, Error> {
        let SharedClient { config, counters, seeds, connector, runtime, running, .. } = &*self.shared;
        let started = running.get_or_init(|| {
            let runtime = runtime.clone().map_or_else(Runtime::own, |handle| Ok(Runtime::on(handle)))?;
            let mut jitter = Jitter::new();
            let for_pool = Jitter::seeded(jitter.next());
            let pool = Arc::new(Pool::new(
                runtime.handle().clone(),
                config.clone(),
                connector.clone(),
                counters.clone(),
                for_pool,
            ));
            let metadata =
                Metadata::start(runtime.handle(), pool.clone(), config.clone(), seeds.clone(), jitter);
            let drivers = Drivers::start(runtime.handle());
            Ok(Running { pool, metadata, drivers, runtime })
        });
        started.as_ref().map_err(Clone::clone)
    }

    fn metadata(&self) -> Result<&Metadata, Error> {
        Ok(&self.running()?.metadata)
    }

    /// The cluster that this handle is bound to, or else the current one.
    pub(crate) fn incarnation(&self) -> Incarnation {
        let current = || Some(self.shared.running.get()?.as_ref().ok()?.pool.incarnation());
        self.bound.or_else(current).unwrap_or_default()
    }

    /// A handle whose requests fail with [`cluster_id::replaced`] instead of reaching another cluster.
    pub(crate) fn bound_to(&self, incarnation: Incarnation) -> Self {
        Self { shared: self.shared.clone(), bound: Some(incarnation) }
    }

    /// Waits until the metadata is that of a later cluster, and returns its number.
    pub(crate) async fn replaced(&self, old: Incarnation) -> Incarnation {
        let later =
            |found: &Option<Arc<Cluster>>| found.as_ref().map(|it| it.incarnation).filter(|it| *it > old);
        if let Ok(mut found) = self.metadata().map(Metadata::found) {
            let new = found.wait_for(|it| later(it).is_some()).await.ok().and_then(|it| later(&it));
            if let Some(new) = new {
                return new;
            }
        }
        std::future::pending().await
    }

    pub(crate) fn config(&self) -> &Arc<ClientConfig> {
        &self.shared.config
    }

    pub(crate) fn counters(&self) -> &Arc<Counters> {
        &self.shared.counters
    }

    pub(crate) fn budget(&self) -> &Arc<Budget> {
        &self.shared.budget
    }

    /// The deadline of a call that starts now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.shared.config.call_timeout
    }

    /// Fetches the metadata of the cluster again.
    pub(crate) async fn refresh(&self, deadline: Instant) -> Result<Arc<Cluster>, Error> {
        self.metadata()?.refresh(&[], deadline, 0).await
    }

    /// Sends a request to a broker and returns the response. Retries until the deadline if the broker cannot
    /// be reached, or if `judge` finds a retriable error in the response.
    ///
    /// # Errors
    /// The error of the last attempt, or `Timeout` with that error as its cause if the deadline has passed.
    pub(crate) async fn call<R: Request + Clone>(
        &self,
        whom: Whom,
        least: i16,
        request: &R,
        deadline: Instant,
        judge: impl Fn(&R::Response) -> Result<(), Error> + Sync,
    ) -> Result<R::Response, Error> {
        self.call_with(whom, least, |_| request.clone(), deadline, judge).await
    }

    /// Like [`Kafka::call`], for a request that differs between versions. `least` is the first version that
    /// can express the request.
    ///
    /// # Errors
    /// The same as [`Kafka::call`].
    pub(crate) async fn call_with<R: Request>(
        &self,
        whom: Whom,
        least: i16,
        request: impl Fn(i16) -> R + Send + Sync,
        deadline: Instant,
        judge: impl Fn(&R::Response) -> Result<(), Error> + Sync,
    ) -> Result<R::Response, Error> {
        let mut cluster = self.cluster(&[], deadline).await?;
        let mut failures = 0;
        loop {
            let attempt = async {
                let broker = whom.find(&cluster, failures)?;
                let answer = self.ask(broker, least, &request, deadline).await?;
                judge(&answer).map(|()| answer)
            };
            match attempt.await {
                // This waits for the backoff and refreshes the metadata, which may name another broker.
                Err(error) if error.kind() == ErrorKind::Retriable => {
                    failures += 1;
                    cluster = self.again(&[], deadline, failures, error).await?;
                }
                done => return done,
            }
        }
    }

    /// Sends a request to a broker once.
    ///
    /// # Errors
    /// The broker cannot be reached, does not respond in time, or is too old.
    pub(crate) async fn ask<R: Request>(
        &self,
        broker: i32,
        least: i16,
        request: impl Fn(i16) -> R + Send + Sync,
        deadline: Instant,
    ) -> Result<R::Response, Error> {
        self.ask_on(Purpose::Calls, broker, least, request, deadline).await
    }

    /// Like [`Kafka::ask`], on the connection with this purpose.
    ///
    /// # Errors
    /// The same as [`Kafka::ask`].
    pub(crate) async fn ask_on<R: Request>(
        &self,
        purpose: Purpose,
        broker: i32,
        wanted: impl Into<Wanted>,
        request: impl Fn(i16) -> R + Send + Sync,
        deadline: Instant,
    ) -> Result<R::Response, Error> {
        let Running { pool, runtime, .. } = self.running()?;
        let connection = pool.connection(&Peer::Broker(broker), purpose, Instant::now());
        let reached = connection.as_ref().map_or_else(|_| pool.incarnation(), |it| it.incarnation());
        if self.bound.is_some_and(|bound| bound != reached) {
            return Err(cluster_id::replaced());
        }
        let connection = connection?;
        tokio::select! {
            answer = connection.call(wanted, request, ANSWER_MAX, deadline) => answer.map_err(|failure| failure.error),
            // The connection may still be being established.
            () = runtime.sleep_until(deadline) => {
                let what = format!("broker {broker} did not respond in time");
                Err(Error::new(ErrorKind::Timeout, what))
            }
        }
    }

    /// The known state of the cluster and these topics. Waits for metadata if there is none yet.
    ///
    /// # Errors
    /// No broker responded before the deadline.
    pub(crate) async fn cluster(
        &self,
        topics: &[Arc<str>],
        deadline: Instant,
    ) -> Result<Arc<Cluster>, Error> {
        self.metadata()?.cluster(topics, deadline).await
    }

    /// Fetches the metadata again after a backoff. `failures` is the number of consecutive failed calls, and
    /// `error` the last one.
    ///
    /// # Errors
    /// `Timeout` with `error` as its cause, if the deadline has passed or no broker responded before it.
    pub(crate) async fn again(
        &self,
        topics: &[Arc<str>],
        deadline: Instant,
        failures: u32,
        error: Error,
    ) -> Result<Arc<Cluster>, Error> {
        let refreshed = self.metadata()?.refresh(topics, deadline, failures).await;
        refreshed.map_err(|late| match late.kind() {
            ErrorKind::Timeout => Error::because(ErrorKind::Timeout, late.to_string(), error),
            _ => late,
        })
    }
}

/// Which broker a request is for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Whom {
    /// Any broker.
    Any,
    /// The controller, which changes topics.
    Controller,
}

impl Whom {
    /// The broker to ask. For `Any`, each failure leads to another broker.
    pub(crate) fn find(self, cluster: &Cluster, failures: u32) -> Result<i32, Error> {
        let found = match self {
            Self::Any => cluster.any_broker(failures),
            Self::Controller => cluster.controller,
        };
        let nobody = || Error::new(ErrorKind::Retriable, "the cluster has no controller at the moment");
        found.ok_or_else(nobody)
    }
}

impl fmt::Debug for Kafka {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kafka").field("seeds", &self.shared.config.seeds).finish_non_exhaustive()
    }
}

impl From<Config> for KafkaBuilder {
    fn from(config: Config) -> Self {
        Self { config, runtime: None }
    }
}

impl KafkaBuilder {
    /// The name of the client in the logs and quotas of brokers (`client.id`). Default: `ottla-client`.
    pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
        self.config.client.client_id = client_id.into();
        self
    }

    /// How long a request and its response may make no progress (`request.timeout.ms`). After that, the connection
    /// counts as dead. Default: 30 s.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.config.client.request_timeout = timeout;
        self
    }

    /// How long establishing a connection may take (`socket.connection.setup.timeout.ms`). Default: 10 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.config.client.connect_timeout = timeout;
        self
    }

    /// How long a call may take in total, with all retries (`default.api.timeout.ms`). Default: 60 s.
    pub fn call_timeout(mut self, timeout: Duration) -> Self {
        self.config.client.call_timeout = timeout;
        self
    }

    /// The rack of the client, as named by the brokers (`client.rack`). Consumers read from a replica in the
    /// same rack, if there is one (KIP-392). Default: none.
    pub fn client_rack(mut self, rack: impl Into<String>) -> Self {
        self.config.client.client_rack = Some(rack.into());
        self
    }

    /// The limit, in bytes, for records that wait or are being sent, for responses, and for data decompressed
    /// from them (`buffer.memory`). Default: 64 MiB.
    ///
    /// The budget is divided. If a client has both producers and consumers, each kind gets half. Of the
    /// producers' share, the records for one broker may use at most half, so that an unavailable broker
    /// leaves space for the others. If the cluster has only one broker, they may use seven eighths. So with
    /// 64 MiB, the records for one broker may use:
    ///
    /// | | one broker | several brokers |
    /// |---|---|---|
    /// | only producers | 56 MiB | 32 MiB |
    /// | producers and consumers | 28 MiB | 16 MiB |
    pub fn memory_budget(mut self, bytes: usize) -> Self {
        self.config.client.memory_budget = bytes;
        self
    }

    /// How long a connection may stay idle before it is closed (`connections.max.idle.ms`). Default: 9
    /// minutes.
    pub fn connections_max_idle(mut self, time: Duration) -> Self {
        self.config.client.connections_max_idle = time;
        self
    }

    /// The shortest and the longest time between two attempts (`retry.backoff.ms`, `retry.backoff.max.ms`).
    /// The time grows with each failure. Default: 50 ms to 1 s.
    pub fn retry_backoff(mut self, least: Duration, most: Duration) -> Self {
        (self.config.client.retry_backoff, self.config.client.retry_backoff_max) = (least, most);
        self
    }

    /// After what time the metadata of topics in use is refreshed, even without a reason
    /// (`metadata.max.age.ms`). Topics that are not used for this long are forgotten. Default: 5 minutes.
    pub fn metadata_max_age(mut self, age: Duration) -> Self {
        self.config.client.metadata_max_age = age;
        self
    }

    /// Whether brokers may create a missing topic when the client asks for it (`allow.auto.create.topics`).
    /// Such a topic has the broker's default replication factor, which is often 1. Default: no.
    pub fn allow_auto_create_topics(mut self, allow: bool) -> Self {
        self.config.client.allow_auto_create_topics = allow;
        self
    }

    /// Whether the client stays in the cluster that answered first. A broker with another cluster id then causes an error
    /// with the kind `Auth` and the code `INCONSISTENT_CLUSTER_ID`. Default: no, the client
    /// [follows its bootstrap addresses](crate::guide::outages#a-replaced-cluster) to a new cluster.
    ///
    /// If the bootstrap address leads to a single Ottla broker, the client also refuses any second broker, such as the original of
    /// a restored one.
    pub fn check_cluster_id(mut self, check: bool) -> Self {
        self.config.client.checks_cluster_id = check;
        self
    }

    /// Encrypts all connections, whatever `security.protocol` says. Settings that `tls` leaves out come from the
    /// properties `ssl.*`. Needs the feature `tls`. Default: no encryption.
    pub fn tls(mut self, tls: Tls) -> Self {
        self.config.client.security.tls = Some(tls);
        self
    }

    /// Authenticates all connections, whatever `security.protocol` says. It replaces the properties `sasl.*`,
    /// and does not turn TLS on or off. Default: no authentication.
    pub fn sasl(mut self, sasl: Sasl) -> Self {
        self.config.client.security.sasl = Some(sasl);
        self
    }

    /// Opens all connections with this dialer. Default: TCP to each address of the host in turn.
    pub fn dialer(mut self, dialer: Dialer) -> Self {
        self.config.client.security.dialer = Some(dialer);
        self
    }

    /// Runs the client on the caller's tokio runtime instead of its own thread. A task that blocks that
    /// runtime then also blocks the client.
    ///
    /// # Panics
    /// If called outside of a tokio runtime.
    pub fn on_current_runtime(mut self) -> Self {
        self.runtime = Some(Handle::current());
        self
    }

    /// Builds the client. This opens no connection and starts no thread. With TLS, it reads the certificates.
    ///
    /// # Errors
    /// `Config`: an address is invalid, there is none, a setting is out of range or needs a feature, or a
    /// certificate or key is unusable.
    pub fn build(self) -> Result<Kafka, Error> {
        let Self { config: Config { client: config, producer, consumer, ignored }, runtime } = self;
        config.validate()?;
        for property in &ignored {
            tracing::info!("{property}");
        }
        if config.seeds.is_empty() {
            return Err(Error::new(ErrorKind::Config, "a client needs the address of at least one broker"));
        }
        let mut connector = Connector::new(&config.security)?;
        let seeds =
            config.seeds.iter().map(|seed| seed.trim().strip_prefix(connector.scheme()).unwrap_or(seed));
        let seeds: Vec<_> = seeds.map(str::parse).collect::<Result<_, _>>()?;
        connector.given_broker = config.checks_cluster_id.then(|| GivenBroker::new(seeds.clone()));
        let connector = Arc::new(connector);
        let budget = Arc::new(Budget::new(config.memory_budget));
        let config = Arc::new(config);
        let counters = Arc::default();
        let running = OnceLock::new();
        let shared =
            SharedClient { config, producer, consumer, budget, counters, seeds, connector, runtime, running };
        Ok(Kafka { shared: Arc::new(shared), bound: None })
    }

    /// Builds the client and waits until a broker responds: see [`Kafka::connect`].
    ///
    /// # Errors
    /// The same as [`KafkaBuilder::build`] and [`Kafka::connect`].
    pub async fn connect(self) -> Result<Kafka, Error> {
        let kafka = self.build()?;
        kafka.connect().await?;
        Ok(kafka)
    }
}
