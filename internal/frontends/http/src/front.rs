//! The HTTP address of a temporary server with faults. It answers the routes of the faults itself, even while all brokers are dead,
//! and passes every other request to a broker.

use std::{
    io,
    net::{SocketAddr, TcpListener},
    rc::Rc,
    sync::Arc,
    thread::{self, JoinHandle},
    time::Duration,
};

use http_body_util::{BodyExt, Limited};
use hyper::{StatusCode, body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use ottla_storage::BoxFuture;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use tokio::{
    net::TcpStream,
    sync::oneshot,
    task::{LocalSet, spawn_local},
    time::timeout,
};

use crate::{
    connection::{self, Answering},
    guard::Access,
    peer::{Peer, Port},
    reply::{Answer, Error, Reply},
    request::parse_json,
    server::{adopt, new_runtime},
};

const PREFIX: &str = "/api/v1/faults";
/// The most connections at a time.
const CONNECTIONS_MAX: usize = 128;
/// The longest body, in bytes, and how long it may take to arrive.
const BODY_BYTES_MAX: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// A request for a fault.
#[derive(Debug)]
pub struct FaultCall {
    pub method: String,
    /// The decoded parts of the path after `/api/v1/faults/`.
    pub path: Vec<String>,
    /// `Null` without a body.
    pub body: Value,
}

/// The temporary server behind a [`Front`].
pub trait FaultRoutes: Send + Sync + 'static {
    /// The HTTP address of a broker that runs.
    fn broker(&self) -> Option<SocketAddr>;

    /// Returns the body of the response, or a status with a message for people.
    fn answer(&self, call: FaultCall) -> BoxFuture<Result<Value, (u16, String)>>;
}

/// A running server. Dropping it closes its connections, and waits for the end of its thread.
#[derive(Debug)]
pub struct Front(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Front {
    /// Serves a listener, which must be on the loopback interface.
    pub fn start(listener: TcpListener, routes: impl FaultRoutes) -> io::Result<Self> {
        let runtime = new_runtime()?;
        let (stop, stopped) = oneshot::channel();
        let listener = adopt(&runtime, listener)?;
        let routes: Arc<dyn FaultRoutes> = Arc::new(routes);
        let thread = thread::Builder::new().name("http-faults".into()).spawn(move || {
            let answering: Answering =
                Rc::new(move |request, peer| Box::pin(answer(routes.clone(), request, peer)));
            let tasks = LocalSet::new();
            tasks.spawn_local(connection::accept(
                listener,
                Port::Main,
                CONNECTIONS_MAX,
                None,
                answering,
                Rc::new(|| false),
                || None,
            ));
            let _ = tasks.block_on(&runtime, stopped);
        })?;
        Ok(Self(Some((stop, thread))))
    }
}

impl Drop for Front {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            // A thread that panicked has already reported that.
            let _ = thread.join();
        }
    }
}

async fn answer(routes: Arc<dyn FaultRoutes>, request: hyper::Request<Incoming>, peer: Rc<Peer>) -> Answer {
    peer.is_admitted.set(true);
    let Some(path) = request.uri().path().strip_prefix(PREFIX) else {
        let broker = routes.broker().ok_or_else(|| Error::unavailable("all brokers are killed or frozen"))?;
        return forward(request, broker).await.map_err(Error::unavailable);
    };
    let decoded = |part| percent_decode_str(part).decode_utf8_lossy().into_owned();
    let path = path.split('/').skip(1).map(decoded).collect();
    let (head, body) = request.into_parts();
    Access::default().admit(&head, &peer)?;
    if head.uri.query().is_some_and(|query| !query.is_empty()) {
        return Err(Error::invalid("the routes of faults take no parameters in the URL"));
    }
    let body = timeout(BODY_TIMEOUT, Limited::new(body, BODY_BYTES_MAX).collect()).await;
    let body = body.map_err(Error::invalid)?.map_err(Error::invalid)?.to_bytes();
    let body = if body.is_empty() { Value::Null } else { parse_json(&body)? };
    match routes.answer(FaultCall { method: head.method.to_string(), path, body }).await {
        Ok(value) => Ok(Reply::json(&value)),
        Err((status, why)) => Err(Error::new(StatusCode::from_u16(status).map_err(Error::invalid)?, why)),
    }
}

async fn forward(request: hyper::Request<Incoming>, broker: SocketAddr) -> io::Result<Reply> {
    let stream = TokioIo::new(TcpStream::connect(broker).await?);
    let (mut sender, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
    spawn_local(connection);
    sender.send_request(request).await.map(Reply::forwarded).map_err(io::Error::other)
}
