//! Accepts connections, and hands them to the network threads in turn.

use std::{
    io,
    net::{self, SocketAddr},
    sync::Arc,
};

use ottla_engine::Broker;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
};

use crate::{
    connection_limits::{ConnectionLimits, OpenConnection},
    gate::Gate,
    sockets::next_connection,
    thread::Task,
    tls::Tls,
};

/// A bound socket. `A` says how the clients of its protocol authenticate.
#[derive(Debug)]
pub struct Listener<A> {
    pub socket: net::TcpListener,
    /// TLS, if it has any.
    pub tls: Option<Arc<Tls>>,
    /// How clients authenticate.
    pub security: Arc<A>,
}

/// A new connection.
#[derive(Debug)]
pub struct Accepted<A> {
    pub socket: TcpStream,
    /// The broker's address.
    pub local: SocketAddr,
    /// The client's address.
    pub peer: SocketAddr,
    /// The TLS of its listener.
    pub tls: Option<Arc<Tls>>,
    /// The authentication of its listener.
    pub security: Arc<A>,
    /// Counts it against the limits.
    pub open: OpenConnection,
    /// Counts it as waiting for its handshakes. While too many wait, the listener accepts no more.
    pub waiting: OwnedSemaphorePermit,
}

/// A connection that the accepting thread hands to the serving thread.
#[derive(Debug)]
pub(crate) struct Handed<A> {
    socket: net::TcpStream,
    tls: Option<Arc<Tls>>,
    security: Arc<A>,
    open: OpenConnection,
    waiting: OwnedSemaphorePermit,
}

/// The new connections of one protocol on one thread.
#[derive(Debug)]
pub struct Incoming<A> {
    pub(crate) handed: mpsc::UnboundedReceiver<Handed<A>>,
    pub(crate) stopping: watch::Receiver<bool>,
}

impl<A> Incoming<A> {
    /// The next connection. `None` when the server stops.
    pub async fn next(&mut self) -> Option<Accepted<A>> {
        loop {
            let handed = tokio::select! {
                Some(handed) = self.handed.recv() => handed,
                _ = self.stopping.wait_for(|stop| *stop) => return None,
            };
            match handed.register() {
                Ok(accepted) => return Some(accepted),
                Err(error) => tracing::debug!("a new connection cannot be served: {error}"),
            }
        }
    }
}

impl<A> Handed<A> {
    fn register(self) -> io::Result<Accepted<A>> {
        let Self { socket, tls, security, open, waiting } = self;
        let socket = TcpStream::from_std(socket)?;
        Ok(Accepted {
            local: socket.local_addr()?,
            peer: socket.peer_addr()?,
            socket,
            tls,
            security,
            open,
            waiting,
        })
    }
}

/// The parts that the listeners of one protocol share.
pub(crate) struct Acceptor<A> {
    pub(crate) broker: Arc<Broker>,
    pub(crate) threads: Vec<mpsc::UnboundedSender<Handed<A>>>,
    pub(crate) limits: ConnectionLimits,
    pub(crate) waiting: Arc<Semaphore>,
}

impl<A: Send + Sync + 'static> Acceptor<A> {
    /// The task for one listener. Behind a gate, the listener closes at once.
    pub(crate) fn task(self: Arc<Self>, listener: Listener<A>, gate: Option<&Gate>) -> io::Result<Task> {
        let Listener { socket, tls, security } = listener;
        let broker = self.broker.clone();
        let accept = async move |listener: &TcpListener| self.accept(listener, tls.as_ref(), &security).await;
        if let Some(gate) = gate {
            let gated = gate.add(socket)?;
            let report = move |why: &str| broker.failures().failed("listening", &why);
            return Ok(Box::new(|_| Box::pin(gated.run(accept, report))));
        }
        socket.set_nonblocking(true)?;
        Ok(Box::new(move |_| {
            Box::pin(async move {
                match TcpListener::from_std(socket) {
                    Ok(listener) => accept(&listener).await,
                    Err(error) => broker.failures().task_failed("opening a listener", &error),
                }
            })
        }))
    }

    async fn accept(&self, listener: &TcpListener, tls: Option<&Arc<Tls>>, security: &Arc<A>) {
        let Self { broker, threads, limits, waiting } = self;
        let mut turn = 0;
        while let Ok(waiting) = waiting.clone().acquire_owned().await {
            let report = |error: &io::Error| broker.failures().failed("accepting a connection", error);
            let (socket, peer) = next_connection(listener, report).await;
            let Ok(socket) = socket.into_std().inspect_err(report) else { continue };
            let Some((socket, open)) = limits.admit(socket, peer).await else { continue };
            turn = (turn + 1) % threads.len();
            let handed = Handed { socket, tls: tls.cloned(), security: security.clone(), open, waiting };
            if threads[turn].send(handed).is_err() {
                return;
            }
        }
    }
}
