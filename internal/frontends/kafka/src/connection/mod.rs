//! A connection reads frames, starts the requests in the order in which they arrive, and writes the responses
//! in the same order.
//!
//! [`read`] decodes and dispatches requests. [`write`] awaits each response in turn and combines those that
//! are ready into one write. Both run in the connection's single task, with a bounded queue between them:
//! when a client does not read its responses, the broker stops reading its requests. Appends start as soon as
//! they are read; other requests start when their turn comes.

mod input;
mod queue;
mod read;
mod stuck_offsets;
mod wide_produce;
mod write;

use std::{
    cell::Cell,
    future::{Future, poll_fn},
    io,
    pin::pin,
    task::Poll,
    time::Duration,
};

use ottla_budget::as_own_holder;
use ottla_network::{FrameBuffer, HandshakeError, Stream, Tls, accept_tls, when_woken};
use ottla_protocol::{ApiKey, DecodeErrorKind, RequestHeader};
use tokio::{
    net::TcpStream,
    time::{Instant, timeout},
};

use self::{queue::Queue, read::Requests, write::Answers};
use crate::{
    context::Context,
    memory::Memory,
    metrics,
    reply::{Answer, RequestError},
};

/// The maximum number of characters of a client id in the log.
const CLIENT_ID_SHOWN: usize = 100;
/// How long the remaining responses may take after the connection has stopped reading.
const LAST_ANSWERS: Duration = Duration::from_secs(3);

/// The kind of [`Fault`] of a request to a broker that has lost its database.
const OUT_OF_TOUCH: &str = "no database";
/// That of a change which the bucket has not taken, with `durability = "bucket"`.
const NOT_DURABLE: &str = "a change without its upload";

/// How long the server waits for slow clients.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// While memory is short: the time limit for an unfinished request, or for a response that the client
    /// does not read.
    pub stalled: Duration,
    /// How long a response keeps its records in memory while the client does not read them, or while others need the
    /// memory. After that, they are dropped and read again later.
    pub records: Duration,
    /// How long a response keeps the files of its records, and so their disk space if they are deleted. After that, the connection
    /// closes when it reaches records that are gone.
    pub files: Duration,
}

impl Default for Patience {
    fn default() -> Self {
        Self {
            stalled: Duration::from_secs(5),
            records: Duration::from_secs(1),
            files: Duration::from_secs(20),
        }
    }
}

/// The limits of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    /// How long the connection may be silent, or leave its responses unread.
    pub(crate) idle: Option<Duration>,
    /// The memory for its buffers.
    pub(crate) memory: Memory,
    /// How long to wait for a slow client.
    pub(crate) patience: Patience,
}

/// A request that was started.
struct Pending {
    answer: Answer,
    /// The API of the request, and when it was complete. `None` for a bare message of SASL.
    arrived: Option<(ApiKey, Instant)>,
    /// The memory of the frame and of its decoded elements, if the request's handler has yet to run.
    request: Option<Box<FrameBuffer>>,
}

/// Serves a connection until it ends, or until `stopping` completes and the pending requests are answered.
pub(crate) async fn serve(
    socket: TcpStream,
    tls: Option<&Tls>,
    context: &Context,
    limits: &Limits,
    mut stopping: impl Future<Output = ()> + Unpin,
) {
    let peer = context.peer;
    let broker = context.broker();
    let session = &context.session;
    tracing::debug!(%peer, "connection opened");
    let must_stop = Cell::new(false);
    let closed = pin!(async {
        loop {
            tokio::select! {
                biased;
                why = session.failed_probation() => return Err(Ended::misbehaved(why, why)),
                // Users can remove themselves, and must get the answer to that request.
                () = session.connection.close.notified() => if !session.connection.is_revoked() {
                    return Ok(());
                },
                () = &mut stopping, if !must_stop.get() => {}
            }
            must_stop.set(true);
        }
    });
    // It needs no waker, because the task polls `serving` after `closed`.
    let mut stopping = poll_fn(|_| if must_stop.get() { Poll::Ready(()) } else { Poll::Pending });
    let serving = async {
        let stream = match tls.zip(session.probation()) {
            None => Stream::plain(socket, &limits.memory.headroom),
            Some((tls, probation)) => {
                // In a box, so that the state of the handshake does not enlarge the task of every connection.
                let (stream, user) = tokio::select! {
                    accepted = Box::pin(accept_tls(tls, socket, probation.clone(), &limits.memory.headroom)) => accepted.map_err(Ended::in_handshake)?,
                    () = &mut stopping => return Ok(()),
                };
                // With SASL, the certificate names nobody.
                let user = user.filter(|_| session.listener.mechanisms.is_empty());
                let name = user.map(|it| context.authentication.check_certificate(it)).transpose();
                session.secured(name.map_err(|why| Ended::misbehaved("a certificate", why))?.as_deref());
                stream
            }
        };
        exchange(stream, context, limits, stopping).await
    };
    let ended = tokio::select! {
        biased;
        ended = when_woken(closed) => ended,
        ended = serving => ended,
    };
    match ended {
        Ok(()) => tracing::debug!(%peer, "connection closed"),
        Err(Ended::Io(error)) => tracing::debug!(%peer, "connection ended: {error}"),
        Err(Ended::Idle) => tracing::debug!(%peer, "connection closed after being idle"),
        Err(Ended::Misbehaved(Fault { kind, what })) => broker.notices().closed(kind, peer, &what),
    }
}

/// Reads requests and writes responses.
async fn exchange(
    stream: Stream,
    context: &Context,
    limits: &Limits,
    stopping: impl Future<Output = ()>,
) -> Result<(), Ended> {
    let Stream { reader, writer } = stream;
    let queue = Queue::default();
    let mut answers = Answers::new(writer, &queue, limits, context);
    let refusal = 'refused: {
        let mut writing = pin!(as_own_holder(answers.write()));
        let read = {
            let mut requests = Requests::new(reader, context, limits);
            let mut reading = pin!(requests.read(&queue));
            // The queue depends on this order.
            tokio::select! {
                biased;
                ended = &mut reading => ended,
                ended = &mut writing => match ended {
                    Err(refusal @ Ended::Misbehaved(Fault { kind: NOT_DURABLE, .. })) => break 'refused refusal,
                    ended => return ended,
                },
                () = stopping => Ok(()),
            }
        };
        queue.close();
        if context.session.has_share_sessions.get() {
            context.share_sessions.end_fetches_of(context.session.connection.id);
        }
        // The first request is usually ApiVersions.
        let is_new = context.session.connection.usage.requests.get() <= 2;
        match read {
            Err(refusal @ Ended::Misbehaved(Fault { kind: OUT_OF_TOUCH, .. })) if is_new => refusal,
            // Requests that were read before are still answered.
            Ok(()) | Err(Ended::Misbehaved(_)) => {
                return read.and(timeout(LAST_ANSWERS, writing).await.unwrap_or(Ok(())));
            }
            Err(Ended::Io(_) | Ended::Idle) => return read,
        }
    };
    // franz-go takes an orderly close of a new connection for missing SASL, and fails its records. It retries after a reset.
    answers.into_stream().reset()?;
    Err(refusal)
}

/// Why a connection ended.
#[derive(Debug)]
enum Ended {
    Io(io::Error),
    Idle,
    Misbehaved(Fault),
}

/// The mistake of a client for which its connection is closed.
#[derive(Debug)]
struct Fault {
    /// The log has at most one line per minute for each kind.
    kind: &'static str,
    what: String,
}

impl Ended {
    fn misbehaved(kind: &'static str, what: impl Into<String>) -> Self {
        Self::Misbehaved(Fault { kind, what: what.into() })
    }

    fn in_handshake(error: HandshakeError) -> Self {
        match error {
            HandshakeError::Io(error) => Self::Io(error),
            HandshakeError::NoTls => Self::misbehaved(
                "no TLS",
                "this port needs TLS: set the client's security.protocol to SSL or SASL_SSL",
            ),
            HandshakeError::Refused(why) => {
                Self::misbehaved("a TLS handshake", format!("the TLS handshake failed: {why}"))
            }
        }
    }
}

impl From<io::Error> for Ended {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Counts a request, if the client may send it now.
fn admit(context: &Context, header: &RequestHeader) -> Result<(), Ended> {
    if let Err(why) = context.session.admit(header.api_key) {
        let api = header.api_key.name().unwrap_or("an unknown API");
        return Err(Ended::misbehaved(why, format!("the client sent {api}, but {why}")));
    }
    context.note_library(header);
    context.note_role(header.api_key);
    context.note_zone(header.client_id.as_deref());
    metrics::request(&context.session.connection, header);
    context.broker().metrics().note_activity();
    Ok(())
}

/// Ends a connection whose request failed. The message is meant for the person who runs the client.
fn refused(header: &RequestHeader, error: &RequestError) -> Ended {
    let client: String = header.client_id.iter().flat_map(|id| id.chars()).take(CLIENT_ID_SHOWN).collect();
    let api = header.api_key.name().unwrap_or("an unknown API");
    let kind = match error {
        RequestError::Unanswered(_) => "a request without an answer",
        RequestError::OutOfTouch => OUT_OF_TOUCH,
        _ => api,
    };
    let version = header.api_version;
    let setting = match error {
        RequestError::Decode(error) if matches!(error.kind(), DecodeErrorKind::TooManyElements { .. }) => {
            " (memory.budget)"
        }
        _ => "",
    };
    Ended::misbehaved(kind, format!("client {client:?} sent {api} in version {version}: {error}{setting}"))
}
