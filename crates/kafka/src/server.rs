//! The server: accepts connections and distributes them over network threads.
//!
//! Each network thread has its own tokio runtime, which runs the tasks of its connections, and its own
//! [`BrokerHandle`]. The listeners and the upkeep of transactions run on the first thread.

use std::{
    io,
    net::{SocketAddr, TcpListener as StdListener},
    pin::pin,
    rc::Rc,
    sync::Arc,
    thread::{self, JoinHandle},
    time::Duration,
};

use ottla_engine::{
    Broker, BrokerHandle,
    groups::Groups,
    metrics::{AdapterMemory, Listed},
};
use ottla_storage::Storage;
use rustix::net::sockopt;
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Builder,
    sync::{mpsc, watch},
    task::LocalSet,
    time::{sleep, timeout},
};

use crate::{
    connection::{Limits, Patience, serve},
    connection_limits::{ConnectionLimits, OpenConnection},
    context::{Context, Identity},
    conversion::Conversions,
    fetch_session::FetchSessions,
    memory::Memory,
    metrics,
    probation::Probations,
    sasl::Checks,
    session::{ListenerSecurity, Session},
    throttle::Throttle,
    tls::Tls,
};

/// When the server stops, how long pending requests may take to be answered.
const LAST_ANSWERS: Duration = Duration::from_secs(3);

/// After this much silence, the operating system checks whether the client is still there.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);

/// The maximum number of network threads. A storage supports no more appenders, and would not wake fetches on
/// further threads.
const THREADS_MAX: usize = 62;

/// The configuration of a server.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// How the broker identifies itself to clients.
    pub identity: Identity,
    /// The number of network threads. Values outside 1 to 62 are set to the nearest limit.
    pub threads: usize,
    /// How many file descriptors connections may use. Storage fails if it gets none.
    pub sockets_max: usize,
    /// The maximum number of fetch sessions (`max.incremental.fetch.session.cache.slots`).
    pub fetch_sessions_max: usize,
    /// The maximum size of a request frame in bytes.
    pub request_bytes_max: usize,
    /// How long a connection may be silent (`connections.max.idle.ms`).
    pub connections_max_idle: Option<Duration>,
    /// How long to wait for slow clients.
    pub patience: Patience,
}

/// A bound socket, with what its clients must do to become known.
#[derive(Debug)]
pub struct Listener {
    /// The socket.
    pub socket: StdListener,
    /// TLS, if it has any.
    pub tls: Option<Arc<Tls>>,
    /// How clients become known.
    pub security: Arc<ListenerSecurity>,
}

impl From<StdListener> for Listener {
    /// A listener for everybody, without TLS.
    fn from(socket: StdListener) -> Self {
        Self { socket, tls: None, security: Arc::default() }
    }
}

/// A running server.
#[derive(Debug)]
pub struct Server {
    threads: Vec<JoinHandle<()>>,
    stop: watch::Sender<bool>,
}

/// A connection that was accepted and not yet handed to its thread.
struct Accepted {
    stream: std::net::TcpStream,
    tls: Option<Arc<Tls>>,
    security: Arc<ListenerSecurity>,
    open: OpenConnection,
}

impl Server {
    /// Serves `broker` and its groups on listeners that are already bound.
    ///
    /// # Errors
    /// A thread cannot be started, or a listener cannot be used.
    pub fn start<S: Storage>(
        broker: &Arc<Broker<S>>,
        groups: &Groups<S>,
        listeners: Vec<impl Into<Listener>>,
        config: &ServerConfig,
    ) -> io::Result<Self> {
        let (stop, stopping) = watch::channel(false);
        let connection_limits = ConnectionLimits::new(broker.clone(), config.sockets_max);
        let shares = broker.settings().memory_shares();
        let memory = Memory::new(&shares, config.request_bytes_max, broker.memory().clone());
        let conversions = Conversions::new(broker.memory().clone());
        let sessions = Arc::new(FetchSessions::new(
            broker.random().clone(),
            config.fetch_sessions_max,
            shares.session_partitions,
        ));
        let (frames, measured) = (memory.frames.clone(), sessions.clone());
        let measure =
            move || AdapterMemory { requests: frames.used(), fetch_sessions: measured.memory_bytes() };
        let _ = broker.metrics().adapter_memory.set(Box::new(measure));
        let (senders, receivers): (Vec<_>, Vec<_>) =
            (0..config.threads.clamp(1, THREADS_MAX)).map(|_| mpsc::unbounded_channel::<Accepted>()).unzip();
        let listeners: Vec<Listener> = listeners.into_iter().map(Into::into).collect();
        for listener in &listeners {
            listener.socket.set_nonblocking(true)?;
        }
        let authentication = Checks::new();
        let probations = Probations::new(shares.frames);
        let mut listeners = Some(listeners);
        let mut threads = Vec::new();
        for (number, connections) in receivers.into_iter().enumerate() {
            let thread = NetworkThread {
                broker: broker.clone(),
                groups: groups.clone(),
                config: config.clone(),
                stopping: stopping.clone(),
                connection_limits: connection_limits.clone(),
                memory: memory.clone(),
                conversions: conversions.clone(),
                sessions: sessions.clone(),
                authentication: authentication.clone(),
                probations: probations.clone(),
            };
            let listeners = listeners.take().unwrap_or_default();
            let senders = senders.clone();
            // Without one of its threads, the broker would lose a part of the connections.
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let run = move || {
                let tasks = LocalSet::new();
                if number == 0 {
                    tasks.spawn_local(thread.broker.clone().keep_transactions());
                    tasks.spawn_local(thread.broker.clone().follow_cluster());
                }
                tasks.block_on(&runtime, thread.serve(connections, listeners, senders));
            };
            threads.push(thread::Builder::new().name(format!("network-{number}")).spawn(run)?);
        }
        Ok(Self { threads, stop })
    }

    /// Stops accepting and reading, answers pending requests, and ends the threads, which then release the
    /// groups. This blocks until the threads have ended. So do not call it on a network thread, or on the
    /// thread that runs the owner of the groups.
    pub fn shutdown(self) {
        let _ = self.stop.send(true);
        for thread in self.threads {
            // A thread that panicked has already reported the panic.
            let _ = thread.join();
        }
    }
}

struct NetworkThread<S: Storage> {
    broker: Arc<Broker<S>>,
    groups: Groups<S>,
    config: ServerConfig,
    stopping: watch::Receiver<bool>,
    connection_limits: ConnectionLimits<S>,
    memory: Memory,
    conversions: Conversions,
    sessions: Arc<FetchSessions>,
    authentication: Checks,
    probations: Probations,
}

impl<S: Storage> NetworkThread<S> {
    async fn serve(
        self,
        mut connections: mpsc::UnboundedReceiver<Accepted>,
        listeners: Vec<Listener>,
        senders: Vec<mpsc::UnboundedSender<Accepted>>,
    ) {
        metrics::attach(self.broker.metrics());
        let (broker_handle, advances) = BrokerHandle::open(self.broker.clone());
        let broker_handle = Rc::new(broker_handle);
        tokio::task::spawn_local(advances.run());
        for listener in listeners {
            let accepting =
                accept(self.broker.clone(), listener, senders.clone(), self.connection_limits.clone());
            tokio::task::spawn_local(accepting);
        }
        drop(senders);
        let (identity, groups) = (Arc::new(self.config.identity.clone()), Rc::new(self.groups.clone()));
        let limits = Rc::new(Limits {
            idle: self.config.connections_max_idle,
            memory: self.memory.clone(),
            conversions: self.conversions.clone(),
            patience: self.config.patience,
        });
        let mut stopping = self.stopping.clone();
        // Each connection holds a sender: the channel closes when the last connection has ended.
        let (alive, mut ended) = mpsc::channel::<()>(1);
        loop {
            let accepted = tokio::select! {
                accepted = connections.recv() => accepted,
                _ = stopping.wait_for(|stop| *stop) => None,
            };
            let Some(accepted) = accepted else { break };
            let tls = accepted.tls.clone();
            let served = self.connection(accepted, &broker_handle, &groups, &identity);
            match served {
                Ok((stream, context, open, listed)) => {
                    let (alive, limits) = (alive.clone(), limits.clone());
                    let mut stopping = self.stopping.clone();
                    tokio::task::spawn_local(async move {
                        let stopped = pin!(async {
                            let _ = stopping.wait_for(|stop| *stop).await;
                        });
                        serve(stream, tls.as_deref(), &context, &limits, stopped).await;
                        drop((context, open, listed, alive));
                    });
                }
                Err(error) => tracing::debug!("a new connection cannot be served: {error}"),
            }
        }
        drop(alive);
        let last = async {
            ended.recv().await;
            // Topic changes that requests started run on this thread, even if their connection is closed.
            self.broker.finish_topic_changes().await;
        };
        let _ = timeout(LAST_ANSWERS, last).await;
    }

    fn connection(
        &self,
        accepted: Accepted,
        broker_handle: &Rc<BrokerHandle<S>>,
        groups: &Rc<Groups<S>>,
        identity: &Arc<Identity>,
    ) -> io::Result<(TcpStream, Context<S>, OpenConnection, Listed)> {
        let stream = TcpStream::from_std(accepted.stream)?;
        stream.set_nodelay(true)?;
        // Keepalive detects clients that vanished without closing the connection, even while a response waits
        // for them.
        sockopt::set_socket_keepalive(&stream, true)?;
        sockopt::set_tcp_keepidle(&stream, KEEPALIVE_IDLE)?;
        let (local, peer): (SocketAddr, SocketAddr) = (stream.local_addr()?, stream.peer_addr()?);
        let has_handshake = accepted.tls.is_some() || !accepted.security.mechanisms.is_empty();
        let probation = has_handshake.then(|| self.probations.begin(peer.ip()));
        let protocol = match (accepted.tls.is_some(), accepted.security.mechanisms.is_empty()) {
            (false, true) => "PLAINTEXT",
            (true, true) => "SSL",
            (false, false) => "SASL_PLAINTEXT",
            (true, false) => "SASL_SSL",
        };
        let listener = if accepted.security.name.is_empty() { protocol } else { &accepted.security.name };
        let listed =
            self.broker.metrics().connections.add(peer, protocol, listener, self.broker.clock().wall());
        let context = Context {
            broker_handle: broker_handle.clone(),
            groups: groups.clone(),
            identity: identity.clone(),
            session: Rc::new(Session::new(accepted.security, listed.clone(), probation)),
            authentication: self.authentication.clone(),
            sessions: self.sessions.clone(),
            memory: self.memory.clone(),
            conversions: self.conversions.clone(),
            stopping: self.stopping.clone(),
            throttle: Throttle::default(),
            local,
            peer,
        };
        Ok((stream, context, accepted.open, listed))
    }
}

async fn accept<S: Storage>(
    broker: Arc<Broker<S>>,
    listener: Listener,
    senders: Vec<mpsc::UnboundedSender<Accepted>>,
    limits: ConnectionLimits<S>,
) {
    let Listener { socket, tls, security } = listener;
    let listener = match TcpListener::from_std(socket) {
        Ok(listener) => listener,
        Err(error) => {
            tracing::error!("a listener cannot be used: {error}");
            return;
        }
    };
    let mut turn = 0;
    loop {
        match listener.accept().await.and_then(|(stream, peer)| Ok((stream.into_std()?, peer))) {
            Ok((stream, peer)) => {
                let Some((stream, open)) = limits.admit(stream, peer).await else { continue };
                turn = (turn + 1) % senders.len();
                let accepted = Accepted { stream, tls: tls.clone(), security: security.clone(), open };
                if senders[turn].send(accepted).is_err() {
                    return;
                }
            }
            Err(error) => {
                // Most likely the process has no free file descriptors, so an immediate retry would fail too.
                broker.notices().failed("accepting a connection", &error);
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}
