//! A connection to a broker. One task owns it, from the first attempt to connect until the end.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI32, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt;
use ottla_protocol::{
    EncodeError, Encoder, Piece, Request, Str, encode_request, messages::sasl_handshake::SaslHandshakeRequest,
};
use tokio::{
    io::AsyncWriteExt,
    runtime::Handle,
    sync::{mpsc, oneshot, watch},
    time::{Instant, timeout},
};
use tracing::Instrument;

pub(crate) use super::exchange::{Failure, Sent};
use super::{
    address::{Address, Greeted},
    cluster_id::{self, Incarnation, KnownCluster},
    connector::Connector,
    exchange::{End, Exchange, Job},
    handshake::shake_hands_and_identify,
    progress::Traffic,
    sasl::session::Session,
    stream::Stream,
    versions::{Api, Versions, Wanted},
    wire::read_answer,
    wire::{TooLong, Wire},
};
use crate::{
    config::ClientConfig,
    error::{Error, ErrorKind},
    metrics::Counters,
};

/// The state of a connection.
#[derive(Clone, Debug)]
pub(crate) enum ConnectionState {
    /// The socket is being opened, or the handshake is in progress.
    Connecting,
    /// Requests can be sent in these versions.
    Up(Arc<Versions>),
    /// The connection has ended.
    Down {
        /// Why.
        error: Error,
        /// When.
        at: Instant,
        /// Whether it was ever ready for requests.
        was_up: bool,
    },
}

/// Settings of a connection.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionSettings {
    /// The name of the client in the brokers' logs and quotas.
    pub(crate) client_id: Str,
    /// Time limit for connecting, including the handshake.
    pub(crate) connect_timeout: Duration,
    /// How long a request may wait without any [progress](super::progress). After that, the connection is closed.
    pub(crate) request_timeout: Duration,
    /// How long the connection may stay idle.
    pub(crate) max_idle: Duration,
    /// The dialer, TLS and SASL.
    pub(crate) connector: Arc<Connector>,
    /// The cluster that the connection must lead to. `None` before the first metadata.
    pub(crate) cluster: Option<KnownCluster>,
    /// The broker's id. Without one, the connection only carries requests for metadata.
    pub(crate) broker: Option<i32>,
    pub(crate) counters: Arc<Counters>,
}

impl ConnectionSettings {
    pub(super) fn new(config: &ClientConfig, connector: Arc<Connector>) -> Self {
        Self {
            client_id: config.client_id.as_str().into(),
            connect_timeout: config.connect_timeout,
            request_timeout: config.request_timeout,
            max_idle: config.connections_max_idle,
            connector,
            cluster: None,
            broker: None,
            counters: Arc::default(),
        }
    }
}

/// A handle for sending requests. The connection ends after the last handle is dropped and the last response
/// that a caller waits for has arrived.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    jobs: mpsc::UnboundedSender<Job>,
    state: watch::Receiver<ConnectionState>,
    last_correlation_id: Arc<AtomicI32>,
    traffic: Arc<Traffic>,
    client_id: Str,
    incarnation: Incarnation,
}

impl Connection {
    /// Starts connecting. `broker` is the name used in errors.
    pub(crate) fn open(
        runtime: &Handle,
        address: Address,
        broker: String,
        settings: ConnectionSettings,
    ) -> Self {
        let (jobs, taken) = mpsc::unbounded_channel();
        let (tell, state) = watch::channel(ConnectionState::Connecting);
        let client_id = settings.client_id.clone();
        let incarnation = settings.cluster.as_ref().map(|it| it.incarnation).unwrap_or_default();
        let span = tracing::debug_span!("connection", broker);
        let traffic = Arc::<Traffic>::default();
        let driver = Driver { address, broker, settings, jobs: taken, tell, traffic: traffic.clone() };
        runtime.spawn(driver.run().instrument(span));
        Self { jobs, state, last_correlation_id: Arc::default(), traffic, client_id, incarnation }
    }

    /// The only cluster that requests on this connection can reach.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    pub(crate) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// The current state.
    pub(crate) fn state(&self) -> ConnectionState {
        self.state.borrow().clone()
    }

    /// Waits until the connection is ready, and returns the versions that the broker supports.
    ///
    /// # Errors
    /// Connecting failed, or the connection has ended.
    pub(crate) async fn versions(&self) -> Result<Arc<Versions>, Error> {
        let mut state = self.state.clone();
        let ready = state.wait_for(|state| !matches!(state, ConnectionState::Connecting)).await;
        match ready.as_deref() {
            Ok(ConnectionState::Up(versions)) => Ok(versions.clone()),
            Ok(ConnectionState::Down { error, .. }) => Err(error.clone()),
            Ok(ConnectionState::Connecting) | Err(_) => Err(ended()),
        }
    }

    /// Sends a request and returns the response. Uses the newest version that both sides support, among
    /// those `wanted`.
    ///
    /// # Errors
    /// See [`Failure`].
    pub(crate) async fn call<R: Request>(
        &self,
        wanted: impl Into<Wanted>,
        request: impl Fn(i16) -> R + Send + Sync,
        answer_max: usize,
        deadline: impl Into<Option<Instant>>,
    ) -> Result<R::Response, Failure> {
        let wanted = wanted.into();
        let deadline = deadline.into();
        let api = Api::of::<R>();
        let calling = async {
            let version = self.versions().await?.choose(api, wanted)?;
            let encode = |out: &mut Encoder, id| {
                encode_request(out, id, Some(&self.client_id), version, &request(version))
            };
            let answered = self.queue(api, version, &encode, &[], Some(answer_max), deadline)?;
            let frame =
                answered.await.unwrap_or_else(|_| Err(Failure { sent: Sent::Maybe, error: ended() }))?;
            read_answer::<R>(&frame, version).map_err(|error| Failure { sent: Sent::Maybe, error })
        };
        calling.instrument(tracing::debug_span!("call", api = api.name)).await
    }

    /// Queues a request, and returns a receiver for the frame of its response. If `answer_max` is `None`, no
    /// response is expected. `records` holds the content of the request's external records, by index.
    ///
    /// # Errors
    /// The version cannot express the request, or the connection has ended.
    pub(crate) fn send<R: Request>(
        &self,
        version: i16,
        request: &R,
        records: &[[Bytes; 2]],
        answer_max: Option<usize>,
        deadline: Option<Instant>,
    ) -> Result<oneshot::Receiver<Result<Bytes, Failure>>, Error> {
        let encode = |out: &mut Encoder, id| encode_request(out, id, Some(&self.client_id), version, request);
        self.queue(Api::of::<R>(), version, &encode, records, answer_max, deadline)
    }

    /// `encode` writes the request's frame with a correlation id.
    fn queue(
        &self,
        api: Api,
        version: i16,
        encode: &dyn Fn(&mut Encoder, i32) -> Result<(), EncodeError>,
        records: &[[Bytes; 2]],
        answer_max: Option<usize>,
        deadline: Option<Instant>,
    ) -> Result<oneshot::Receiver<Result<Bytes, Failure>>, Error> {
        let correlation_id = self.last_correlation_id.fetch_add(1, Ordering::Relaxed);
        let mut encoder = Encoder::new();
        encode(&mut encoder, correlation_id).map_err(|error| {
            let what = format!("{} version {version} cannot express this request", api.name);
            Error::because(ErrorKind::UnsupportedVersion, what, error)
        })?;
        let mut pieces = Vec::new();
        for piece in encoder.finish() {
            match piece {
                Piece::Bytes(bytes) => pieces.push(bytes),
                Piece::External { id, .. } => {
                    pieces.extend(records.get(id as usize).into_iter().flatten().cloned())
                }
            }
        }
        let (answer, answered) = oneshot::channel();
        let job = Job { correlation_id, api, version, pieces, answer_max, deadline, answer };
        self.jobs.send(job).map_err(|_| match self.state() {
            ConnectionState::Down { error, .. } => error,
            _ => ended(),
        })?;
        Ok(answered)
    }
}

fn ended() -> Error {
    Error::new(ErrorKind::Closed, "the client was closed")
}

/// The task of a connection.
struct Driver {
    address: Address,
    broker: String,
    settings: ConnectionSettings,
    jobs: mpsc::UnboundedReceiver<Job>,
    tell: watch::Sender<ConnectionState>,
    traffic: Arc<Traffic>,
}

impl Drop for Driver {
    /// If the runtime ends, this marks the connection as ended.
    fn drop(&mut self) {
        let was_up = match &*self.tell.borrow() {
            ConnectionState::Down { .. } => return,
            ConnectionState::Up(_) => true,
            ConnectionState::Connecting => false,
        };
        self.tell.send_replace(ConnectionState::Down { error: ended(), at: Instant::now(), was_up });
    }
}

impl Driver {
    async fn run(mut self) {
        // In a box, so that the task holds the state of the handshakes only while it needs it.
        let (error, was_up) = match Box::pin(self.connect()).await {
            Ok((wire, versions, session)) => {
                let versions = Arc::new(versions);
                self.tell.send_replace(ConnectionState::Up(versions.clone()));
                tracing::debug!(broker = %self.broker, "connected");
                let error = self.serve(wire, &versions, session).await;
                // If the broker turns out to require SASL, a backoff must follow.
                let was_up = error.kind() != ErrorKind::Auth;
                (error, was_up)
            }
            Err(error) => (error, false),
        };
        self.tell.send_replace(ConnectionState::Down { error: error.clone(), at: Instant::now(), was_up });
        // Requests after this get the error from the state.
        self.jobs.close();
        while let Some(job) = self.jobs.recv().await {
            let _ = job.answer.send(Err(Failure { sent: Sent::No, error: error.clone() }));
        }
    }

    async fn connect(&self) -> Result<(Wire, Versions, Option<Session>), Error> {
        let within = self.settings.connect_timeout;
        let connector = &self.settings.connector;
        let named = |error: Error| match error.kind() {
            ErrorKind::Auth => {
                Error::because(ErrorKind::Auth, format!("cannot connect to {}", self.broker), error)
            }
            _ => error,
        };
        let mut awaited = self.broker.as_str();
        let connecting = async {
            let greet = |stream| {
                let mut wire = Wire::new(stream, self.settings.client_id.clone());
                async move {
                    let shaken =
                        shake_hands_and_identify(&mut wire, &self.broker, connector.given_broker.is_some())
                            .await;
                    Ok((wire, shaken.map_err(named)?))
                }
                .boxed()
            };
            let Greeted { outcome: (mut wire, (versions, process)), is_remembered } =
                connector.open(&self.address, within, &greet).await?;
            if let Some(given) = &connector.given_broker {
                let ask = |seed| Box::pin(connector.process_at(seed, within));
                given.check(&self.address, process, ask).await.map_err(named)?;
            }
            let mut ends_at = None;
            if let Some(sasl) = &connector.sasl {
                // Only now, so that a dead broker causes no load on the identity provider.
                awaited = "the callback for credentials";
                let credentials = sasl.credentials().await?;
                awaited = &self.broker;
                ends_at = sasl.authenticate(&mut wire, &versions, credentials).await.map_err(named)?;
            }
            // Only a bootstrap address may lead to another cluster, and only after a lookup.
            let needs_check =
                |known: &&KnownCluster| known.is_final || is_remembered || self.settings.broker.is_some();
            if let Some(known) = self.settings.cluster.as_ref().filter(needs_check) {
                match cluster_id::ask(&mut wire, &versions).await {
                    Err(error)
                        if error.kind() == ErrorKind::Retriable
                            && versions.newest::<SaslHandshakeRequest>().is_ok() =>
                    {
                        return Err(Box::pin(connector.missing_sasl(&self.address)).await.unwrap_or(error));
                    }
                    id => {
                        let accepted = known.accept(id.map_err(named)?.as_deref());
                        if accepted.is_err() && is_remembered {
                            connector.names.forget(&self.address.host);
                            let what =
                                format!("the last known address of {} leads to another cluster", self.broker);
                            return Err(Error::new(ErrorKind::Retriable, what));
                        }
                        accepted.map_err(named)?;
                    }
                }
            }
            Ok((wire, versions, ends_at.map(|end| Session::until(end, &self.settings))))
        };
        let connected = tokio::select! {
            connected = timeout(within, connecting) => connected,
            // Every handle was dropped.
            () = self.tell.closed() => return Err(ended()),
        };
        connected.unwrap_or_else(|_| {
            let what = format!("{awaited} did not answer within {within:?} of connecting");
            Err(Error::new(ErrorKind::Retriable, what))
        })
    }

    /// Serves requests until the connection ends. Returns the reason.
    async fn serve(&mut self, mut wire: Wire, versions: &Versions, mut session: Option<Session>) -> Error {
        let Self { jobs, settings, traffic, .. } = self;
        let mut exchange = Exchange::new(traffic.clone());
        let end = loop {
            exchange.renew_at = session.as_ref().map(|session| session.renew_at);
            if let Some(end) = exchange.run_on(&mut wire, jobs, settings).await {
                break end;
            }
            if let Some((old, sasl)) = session.take().zip(settings.connector.sasl.as_ref()) {
                match Box::pin(old.renew(sasl, &mut wire, versions, settings)).await {
                    Ok(renewed) => session = renewed,
                    // A new connection may succeed, for example if the user has changed.
                    Err(error) => break End::Failed(format!("renewing its session failed: {error}"), None),
                }
            }
        };
        if let Stream::Buffered(stream) | Stream::Tls(stream, _) = &mut wire.stream {
            // TLS announces the end, if that is possible without waiting.
            let _ = stream.shutdown().now_or_never();
        }
        drop(wire);
        let may_need_sasl =
            exchange.was_turned_away(&end) && versions.newest::<SaslHandshakeRequest>().is_ok();
        let refusal = match may_need_sasl {
            true => Box::pin(self.settings.connector.missing_sasl(&self.address)).await,
            false => None,
        };
        let error = refusal.unwrap_or_else(|| self.explain(end));
        exchange.fail(&error);
        // A caller can repeat its request before it sees the end of the connection. The old response is then no reason to give up.
        if TooLong::find(&error).is_some() {
            Error::new(ErrorKind::Retriable, error.to_string())
        } else {
            error
        }
    }

    fn explain(&self, end: End) -> Error {
        match end {
            End::Closed => self.explain(End::Failed("the broker closed it".into(), None)),
            End::Unused => {
                let what = format!("the idle connection to {} was closed", self.broker);
                Error::new(ErrorKind::Retriable, what)
            }
            End::Failed(what, source) => {
                let what = format!("the connection to {} ended: {what}", self.broker);
                match source {
                    Some(source) => Error::because(ErrorKind::Retriable, what, source),
                    None => Error::new(ErrorKind::Retriable, what),
                }
            }
            End::Damaged(error) => {
                let what = format!("{} sent an invalid response; the connection is closed", self.broker);
                Error::because(ErrorKind::DataCorruption, what, error)
            }
        }
    }
}
