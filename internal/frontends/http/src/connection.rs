//! Accepts connections, and speaks HTTP/1.1 on them. One port serves clients with TLS and without.

use std::{
    cell::Cell,
    convert::Infallible,
    future::{pending, poll_fn},
    io,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use ottla_budget::Headroom;
use ottla_network::{SocketMemory, next_connection};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader},
    net::TcpListener,
    task::{JoinHandle, spawn_local, yield_now},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;

use crate::{
    long_poll::{LongPoll, keeps_alive},
    peer::{Peer, Port, Shortage},
    reply::{Answer, Reply},
    socket::Socket,
};

/// How long a connection may wait before a request or within its head.
const IDLE: Duration = Duration::from_secs(30);
/// The longest head of a request, in bytes.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The same for workers, which have many more connections.
const WORKER_HEAD_BYTES_MAX: usize = 16 << 10;
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// Answers a request.
pub(crate) type Answering =
    Rc<dyn Fn(hyper::Request<Incoming>, Rc<Peer>) -> Pin<Box<dyn Future<Output = Answer>>>>;

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// Serves a listener. A connection beyond the limit replaces an old one, so that idle clients cannot lock out a probe.
/// The connections of workers have their own limit. There is no `headroom` while there is no broker.
pub(crate) async fn accept(
    listener: TcpListener,
    port: Port,
    most: usize,
    tls: Option<CertificateSource>,
    answering: Answering,
    shortage: Shortage,
    headroom: impl Fn() -> Option<Headroom>,
) {
    let mut open: Vec<(Rc<Peer>, JoinHandle<()>)> = Vec::new();
    loop {
        // No condition: the process lacks files, which the broker measures. This also runs without a broker.
        let report = |error: &io::Error| tracing::debug!("accepting an HTTP connection failed: {error}");
        let (stream, address) = next_connection(&listener, report).await;
        // The earlier connections read their requests first. Otherwise workers that start together would replace each other.
        yield_now().await;
        open.retain(|(peer, task)| !task.is_finished() && !peer.is_worker());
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
        let memory = SocketMemory::new(&stream, &headroom().unwrap_or_default());
        let socket = Socket::new(stream, memory, peer.clone(), shortage.clone());
        let serving = serve(socket, peer.clone(), tls.clone(), answering.clone());
        open.push((
            peer.clone(),
            spawn_local(async move {
                if let Err(error) = serving.await {
                    tracing::debug!(peer = %address, "HTTP connection ended: {error}");
                }
                // The list may keep the peer until the next connection arrives.
                peer.worker.take();
            }),
        ));
    }
}

async fn serve(
    socket: Socket,
    peer: Rc<Peer>,
    tls: Option<CertificateSource>,
    answering: Answering,
) -> io::Result<()> {
    let stream = timeout(IDLE, Box::pin(handshake(socket, &peer, tls))).await??;
    // One byte shows whether the client has left or has begun a request. Longer reads bypass this buffer.
    let mut stream = BufReader::with_capacity(1, stream);
    while let Some(poll) = Box::pin(serve_requests(&mut stream, &peer, &answering)).await? {
        if !poll.serve(&mut stream).await? || timeout(IDLE, stream.fill_buf()).await??.is_empty() {
            break;
        }
    }
    Ok(())
}

/// Answers requests until the connection ends, or until one is a long poll.
async fn serve_requests(
    stream: &mut dyn Stream,
    peer: &Rc<Peer>,
    answering: &Answering,
) -> io::Result<Option<LongPoll>> {
    let found = &Cell::new(None);
    let service = service_fn(|request| {
        peer.mark_active();
        let keeps_alive = keeps_alive(&request);
        let answer = answering(request, peer.clone());
        async move {
            let mut reply = answer.await.unwrap_or_else(Reply::from);
            if let Some(answer) = reply.later.take() {
                found.set(Some(LongPoll { answer, keeps_alive }));
                pending::<()>().await;
            }
            Ok::<_, Infallible>(reply.into_response())
        }
    });
    let mut http = http1::Builder::new();
    let head_bytes_max = if peer.is_worker() { WORKER_HEAD_BYTES_MAX } else { HEAD_BYTES_MAX };
    http.timer(TokioTimer::new()).header_read_timeout(IDLE).max_buf_size(head_bytes_max);
    let mut connection = http.serve_connection(TokioIo::new(stream), service);
    let serving = poll_fn(|context| match Pin::new(&mut connection).poll(context) {
        Poll::Ready(result) => Poll::Ready(result.map(|()| None)),
        Poll::Pending => found.take().map_or(Poll::Pending, |poll| Poll::Ready(Ok(Some(poll)))),
    });
    let poll = serving.await.map_err(io::Error::other)?;
    // If hyper has read a further request, the client must send that again on a new connection.
    let has_read_ahead = !connection.into_parts().read_buf.is_empty();
    Ok(poll.map(|it| LongPoll { keeps_alive: it.keeps_alive && !has_read_ahead, ..it }))
}

async fn handshake(
    stream: Socket,
    peer: &Rc<Peer>,
    tls: Option<CertificateSource>,
) -> io::Result<Box<dyn Stream>> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    let Some(certificates) = tls.filter(|_| first == [TLS_HANDSHAKE]) else { return Ok(Box::new(stream)) };
    peer.has_tls.set(true);
    Ok(Box::new(TlsAcceptor::from(certificates()).accept(stream).await?))
}

/// Returns the current configuration of TLS.
pub type CertificateSource = Arc<dyn Fn() -> Arc<rustls::ServerConfig> + Send + Sync>;
