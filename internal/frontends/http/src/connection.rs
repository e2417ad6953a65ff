//! Accepts connections, and speaks HTTP/1.1 on them. One port serves clients with TLS and without.

use std::{convert::Infallible, io, pin::Pin, rc::Rc, sync::Arc, time::Duration};

use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use ottla_lean::task::{JoinHandle, spawn_local};
use ottla_network::next_connection;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;

use crate::{
    peer::{Peer, Port, Shortage},
    reply::{Answer, Reply},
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

/// Returns the current configuration of TLS.
pub type CertificateSource = Arc<dyn Fn() -> Arc<rustls::ServerConfig> + Send + Sync>;
