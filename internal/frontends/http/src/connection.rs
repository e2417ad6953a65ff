//! Accepts connections, and speaks HTTP/1.1 on them. One port serves clients with TLS and without.

use std::{cell::Cell, convert::Infallible, io, net::SocketAddr, pin::Pin, rc::Rc, time::Duration};

use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use ottla_lean::task::{JoinHandle, spawn_local};
use ottla_network::next_connection;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    time::{Instant, timeout},
};
use tokio_rustls::TlsAcceptor;

use crate::{
    reply::{Answer, Reply},
    server::CertificateSource,
    socket::Socket,
};

/// How long a connection may wait before a request or within its head.
const IDLE: Duration = Duration::from_secs(30);
/// The longest head of a request, in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// Answers a request.
pub(crate) type Answering =
    Rc<dyn Fn(hyper::Request<Incoming>, Rc<Peer>) -> Pin<Box<dyn Future<Output = Answer>>>>;

/// Tells whether others may need what a client holds that does not read.
pub(crate) type Shortage = Rc<dyn Fn() -> bool>;

/// The purpose of a listener.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Port {
    /// `http.listen`.
    Main,
    /// `registry.listen`.
    Registry,
}

/// The client of a connection.
pub(crate) struct Peer {
    pub(crate) address: SocketAddr,
    /// Whether it has connected to `registry.listen`, which serves only the registry and the health checks.
    pub(crate) is_on_registry_port: bool,
    pub(crate) has_tls: Cell<bool>,
    /// Whether one of its requests has passed authentication.
    pub(crate) is_admitted: Cell<bool>,
    /// The password of its last login, if that has succeeded.
    pub(crate) proven: Cell<Option<ottla_network::PasswordHash>>,
    last_active: Cell<Instant>,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr, port: Port) -> Self {
        Self {
            proven: Cell::new(None),
            address,
            is_on_registry_port: port == Port::Registry,
            has_tls: false.into(),
            is_admitted: false.into(),
            last_active: Instant::now().into(),
        }
    }

    /// Notes a request, or a part of a response.
    pub(crate) fn mark_active(&self) {
        self.last_active.set(Instant::now());
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// Serves a listener. A connection beyond the limit replaces an old one, so that idle clients cannot lock out a probe.
pub(crate) async fn accept(
    listener: TcpListener,
    port: Port,
    most: usize,
    tls: Option<CertificateSource>,
    answering: Answering,
    shortage: Shortage,
) {
    let mut open: Vec<(Rc<Peer>, JoinHandle<()>)> = Vec::new();
    loop {
        // No condition: the process lacks files, which the broker measures. This also runs without a broker.
        let report = |error: &io::Error| tracing::debug!("accepting an HTTP connection failed: {error}");
        let (stream, address) = next_connection(&listener, report).await;
        open.retain(|(_, task)| !task.is_finished());
        // Close clients that were not admitted first, unless they are so few that they may just have arrived.
        let is_flooded = open.iter().filter(|(peer, _)| !peer.is_admitted.get()).count() > most / 4;
        if open.len() >= most
            && let Some(at) = (0..open.len())
                .min_by_key(|at| (is_flooded && open[*at].0.is_admitted.get(), open[*at].0.last_active.get()))
        {
            let (_, task) = open.swap_remove(at);
            task.abort();
            let _ = task.await;
        }
        let peer = Rc::new(Peer::new(address, port));
        let serving = serve(stream, peer.clone(), tls.clone(), answering.clone(), shortage.clone());
        open.push((
            peer,
            spawn_local(async move {
                if let Err(error) = serving.await {
                    tracing::debug!(peer = %address, "HTTP connection ended: {error}");
                }
            }),
        ));
    }
}

async fn serve(
    stream: TcpStream,
    peer: Rc<Peer>,
    tls: Option<CertificateSource>,
    answering: Answering,
    shortage: Shortage,
) -> io::Result<()> {
    let stream = timeout(IDLE, handshake(stream, &peer, tls, shortage)).await??;
    let service = service_fn(|request| {
        peer.mark_active();
        let answer = answering(request, peer.clone());
        async { Ok::<_, Infallible>(answer.await.unwrap_or_else(Reply::from).into_response()) }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE).max_buf_size(HEAD_BYTES_MAX);
    http.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}

async fn handshake(
    stream: TcpStream,
    peer: &Rc<Peer>,
    tls: Option<CertificateSource>,
    shortage: Shortage,
) -> io::Result<Box<dyn Stream>> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    let stream = Socket::new(stream, peer.clone(), shortage);
    let Some(certificates) = tls.filter(|_| first == [TLS_HANDSHAKE]) else { return Ok(Box::new(stream)) };
    peer.has_tls.set(true);
    Ok(Box::new(TlsAcceptor::from(certificates()).accept(stream).await?))
}
