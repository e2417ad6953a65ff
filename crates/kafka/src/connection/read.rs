//! The reading side of a connection: from bytes to started requests.
//!
//! An idle connection holds no buffer. A buffer grows with the bytes that have arrived, not with the
//! announced length. While memory is short, a connection whose frame makes no progress is closed.

use std::{io, rc::Rc, sync::atomic::Ordering, time::Duration};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ottla_network::{Held, ReadSize, Reader};
use ottla_protocol::{ApiKey, ELEMENT_BYTES_MIN, RequestFrame, RequestHeader};
use tokio::{
    task::yield_now,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{Ended, Limits, Pending, queue::Queue};
use crate::{
    context::Context,
    dispatch::dispatch,
    metrics,
    reply::{Part, Reply, RequestError},
};

/// After this many bytes of requests, or [`TURN_FRAMES`] requests, the reader yields to the thread's other
/// tasks. Otherwise responses would wait until everything that a busy client has sent is read.
const TURN_BYTES: usize = 256 << 10;
/// See [`TURN_BYTES`].
const TURN_FRAMES: usize = 64;
/// While memory is short, this much of an unfinished frame must arrive between two checks.
const PROGRESS_BYTES: usize = 64 << 10;
/// The frame that uses the reserve memory is checked this many times as often, for the same number of bytes,
/// because other frames wait for that memory.
const RESERVE_CHECK_FACTOR: u32 = 10;

/// While a client has to wait, how often the broker checks whether it has gone.
const CLOSED_CHECK: Duration = Duration::from_millis(500);
/// The longest wait for which the requests of a client that has gone are kept. With `acks=0`, it expects them to be read.
const CLOSED_WAIT_MAX: Duration = Duration::from_secs(10);

/// The maximum number of characters of a client id in the log.
const CLIENT_ID_SHOWN: usize = 100;

/// The requests of a connection.
pub(super) struct Requests<'a> {
    stream: Reader,
    context: &'a Context,
    limits: &'a Limits,
    buffer: BytesMut,
    /// The memory of `buffer`'s allocation. Frames that were split off the buffer share it.
    held: Rc<Held>,
    read_size: ReadSize,
    /// The progress of the frame that is being read. `None` starts a new measurement.
    progress: Option<Progress>,
}

/// The number of bytes that have arrived since a point in time.
struct Progress {
    since: Instant,
    bytes: usize,
}

impl Progress {
    fn begin() -> Self {
        Self { since: Instant::now(), bytes: 0 }
    }
}

impl<'a> Requests<'a> {
    pub(super) fn new(stream: Reader, context: &'a Context, limits: &'a Limits) -> Self {
        Self {
            stream,
            context,
            limits,
            buffer: BytesMut::new(),
            held: Rc::default(),
            read_size: ReadSize::default(),
            progress: None,
        }
    }

    /// Reads and starts requests until the client closes its side of the connection.
    pub(super) async fn read(mut self, queue: &Queue) -> Result<(), Ended> {
        let usage = &self.context.session.connection.usage;
        let mut turn = 0;
        loop {
            self.pause().await?;
            while let Some(frame) = self.next_frame()? {
                self.progress = None;
                turn += frame.len().max(TURN_BYTES / TURN_FRAMES);
                let pending = self.start(&frame).await?;
                drop(frame);
                if let Some(pending) = pending {
                    queue.push(pending).await;
                }
                if self.context.session.has_failed() {
                    return Ok(());
                }
                self.pause().await?;
                if turn >= TURN_BYTES {
                    turn = 0;
                    yield_now().await;
                }
            }
            if self.buffer.is_empty() {
                self.buffer = BytesMut::new();
                self.held = Rc::default();
                usage.request_bytes.store(0, Ordering::Relaxed);
            }
            self.wait().await?;
            self.make_room().await;
            usage.request_bytes.store(self.held.bytes(), Ordering::Relaxed);
            let room = self.buffer.capacity() - self.buffer.len();
            // A socket can seem readable and have nothing. Only `wait` may wait, because it has the time limits.
            let Some(read) = self.stream.read_now(&mut self.buffer).await? else {
                yield_now().await;
                continue;
            };
            self.read_size.note(read, room);
            usage.bytes_in.add(read as u64);
            if let Some(progress) = &mut self.progress {
                progress.bytes += read;
            }
            if read == 0 {
                let whole = self.buffer.is_empty();
                return if whole {
                    Ok(())
                } else {
                    Err(io::Error::from(io::ErrorKind::UnexpectedEof).into())
                };
            }
        }
    }

    /// Waits as long as the client is over a quota. If it closes its side during a long wait, its unread requests are dropped.
    async fn pause(&self) -> Result<(), Ended> {
        while let Some(left) = self.context.throttle.left() {
            if left > CLOSED_WAIT_MAX && self.stream.has_closed().await {
                return Err(io::Error::from(io::ErrorKind::ConnectionAborted).into());
            }
            sleep(left.min(CLOSED_CHECK)).await;
        }
        Ok(())
    }

    /// Splits a complete frame off the buffer, without its length field.
    fn next_frame(&mut self) -> Result<Option<Bytes>, Ended> {
        let Some(announced) = self.announced()? else { return Ok(None) };
        if self.buffer.len() < announced {
            return Ok(None);
        }
        let mut frame = self.buffer.split_to(announced);
        frame.advance(4);
        Ok(Some(frame.freeze()))
    }

    /// The size of the first frame in the buffer, including the four bytes of its length field.
    fn announced(&self) -> Result<Option<usize>, Ended> {
        let Some(length) = self.buffer.first_chunk::<4>() else { return Ok(None) };
        let most = self.limits.memory.frames.frame_bytes_max().min(self.context.session.request_bytes_max());
        let length = i32::from_be_bytes(*length);
        match usize::try_from(length) {
            Ok(bytes) if bytes <= most => Ok(Some(4 + bytes)),
            _ if self.buffer.starts_with(b"GET ") || self.buffer.starts_with(b"POST") => {
                Err(Ended::misbehaved("HTTP", "the client speaks HTTP, not the Kafka protocol"))
            }
            _ if self.buffer.starts_with(&[0x10]) && self.buffer.windows(2).take(8).any(|it| it == b"MQ") => {
                Err(Ended::misbehaved(
                    "MQTT",
                    "the client speaks MQTT, which has a port of its own: see --mqtt",
                ))
            }
            // A TLS record: its type, such as a handshake or an alert, and the first byte of its version.
            _ if matches!(self.buffer[..], [0x14..=0x17, 3, ..]) => {
                Err(Ended::misbehaved("TLS", "TLS is not supported on this port: connect without it"))
            }
            _ if !self.context.session.is_valid() => {
                let what = format!(
                    "the client announced a frame of {length} bytes; the limit before authentication is {most}"
                );
                Err(Ended::misbehaved("a frame's length", what))
            }
            _ => {
                let what = format!(
                    "the client announced a frame of {length} bytes; the limit is {most} (socket.request.max.bytes)"
                );
                Err(Ended::misbehaved("a frame's length", what))
            }
        }
    }

    /// Starts the request in a frame. Returns `None` if it gets no response.
    async fn start(&self, frame: &Bytes) -> Result<Option<Pending>, Ended> {
        if self.context.session.expects_bare_message() {
            return Box::pin(self.authenticate(frame)).await;
        }
        let (memory, session) = (&self.limits.memory, &self.context.session);
        let request = RequestFrame::decode(frame)
            .map_err(|error| {
                let what = format!("the client sent an invalid request: {error}. Is it a Kafka client?");
                Ended::misbehaved("an unknown request", what)
            })?
            .with_element_limit(if session.is_valid() { memory.elements_max } else { ELEMENT_BYTES_MIN });
        if let Err(why) = session.admit(request.header.api_key) {
            let api = request.header.api_key.name().unwrap_or("an unknown API");
            return Err(Ended::misbehaved(why, format!("the client sent {api}, but {why}")));
        }
        let arrived = Some((request.header.api_key, Instant::now()));
        metrics::request(&session.connection, &request.header);
        self.context.broker().metrics().note_activity();
        let mut elements = Held::default();
        if request.header.api_key == ApiKey::PRODUCE {
            // Only produce requests need room for records. Other requests proceed without it.
            self.context.broker_handle.ready(frame.len()).await;
        } else if request.element_bytes_max() > ELEMENT_BYTES_MIN && !self.held.has_turn() {
            // Counts decoded requests that take much memory while they await their response. Record batches
            // do not: appends start at once. A frame that holds the reserve must not wait, because others wait for it.
            memory.frames.grow(&mut elements, request.element_bytes_max()).await;
        }
        let mut reply = dispatch(self.context, &request);
        while let Ok(Reply::First(first)) = reply {
            reply = first.await;
        }
        let reply = reply.map_err(|error| refused(&request.header, &error))?;
        elements.shrink(request.element_bytes());
        let holds = || Some((self.held.clone(), elements));
        Ok(match reply {
            Reply::Nothing | Reply::First(_) => None,
            Reply::Now(frame) => {
                Some(Pending { answer: Box::pin(std::future::ready(Ok(frame))), arrived, request: None })
            }
            Reply::Detached(answer) => Some(Pending { answer, arrived, request: None }),
            Reply::Later(answer) => Some(Pending { answer, arrived, request: holds() }),
        })
    }

    /// Handles a message of a SASL mechanism that has no request around it. The answer has none either.
    async fn authenticate(&self, message: &[u8]) -> Result<Option<Pending>, Ended> {
        // After a failure, the connection closes without an answer.
        let Ok(authenticated) = self.context.authenticate(message).await else { return Ok(None) };
        let mut answer = BytesMut::with_capacity(4 + authenticated.answer.len());
        answer.put_u32(u32::try_from(authenticated.answer.len()).unwrap_or_default());
        answer.extend_from_slice(&authenticated.answer);
        let frame = vec![Part::Bytes(answer.freeze())];
        Ok(Some(Pending { answer: Box::pin(std::future::ready(Ok(frame))), arrived: None, request: None }))
    }

    /// Waits until there is something to read.
    async fn wait(&mut self) -> Result<(), Ended> {
        if self.buffer.is_empty() {
            self.progress = None;
            let readable = self.stream.readable();
            return match self.limits.idle {
                Some(idle) => timeout(idle, readable).await.map_err(|_| Ended::Idle)?,
                None => readable.await,
            }
            .map_err(Ended::Io);
        }
        let begun = Instant::now();
        loop {
            let stalled = self.limits.patience.stalled;
            let stalled = if self.held.has_turn() { stalled / RESERVE_CHECK_FACTOR } else { stalled };
            let progress = self.progress.get_or_insert_with(Progress::begin);
            let next_check = progress.since + stalled;
            let check_at = self.limits.idle.map_or(next_check, |idle| next_check.min(begun + idle));
            if let Ok(readable) = timeout_at(check_at, self.stream.readable()).await
                && Instant::now() < check_at
            {
                return readable.map_err(Ended::Io);
            }
            if self.limits.idle.is_some_and(|idle| begun.elapsed() >= idle) {
                return Err(Ended::Idle);
            }
            if self.limits.memory.frames.is_short() && progress.bytes < PROGRESS_BYTES {
                let bytes = progress.bytes;
                let what = format!(
                    "memory is short, and only {bytes} bytes of the client's request arrived in {stalled:?}"
                );
                return Err(Ended::misbehaved("a frame that stalls", what));
            }
            self.progress = None;
        }
    }

    /// Makes room to read more: four times the bytes of the frame that have arrived, but no more than the
    /// whole frame.
    async fn make_room(&mut self) {
        let have = self.buffer.len();
        let whole = self.announced().ok().flatten().unwrap_or(0);
        let wanted = whole.min(have * 4).max(have + 1).max(self.read_size.get());
        // `reserve` may have allocated more than is counted.
        let room = self.buffer.capacity().min(self.held.bytes());
        if room > have && room >= wanted.min(whole.max(have + self.read_size.get() / 4)) {
            return;
        }
        if let Some(probation) = self.context.session.probation() {
            probation.charge(wanted - have);
        }
        let frames = &self.limits.memory.frames;
        let waited = match Rc::get_mut(&mut self.held) {
            // No frame was split off this allocation: it begins with the frame that is being read.
            Some(held) if have > 0 => {
                let waited = frames.grow(held, wanted).await;
                self.buffer.reserve(wanted - have);
                waited
            }
            _ => {
                let mut held = Held::default();
                let waited = frames.grow(&mut held, wanted).await;
                let mut buffer = BytesMut::with_capacity(wanted);
                buffer.extend_from_slice(&self.buffer);
                (self.buffer, self.held) = (buffer, Rc::new(held));
                waited
            }
        };
        if waited {
            // The client did not cause this wait.
            self.progress = None;
        }
    }
}

/// Ends a connection whose request failed. The message is meant for the person who runs the client.
fn refused(header: &RequestHeader, error: &RequestError) -> Ended {
    let client: String = header.client_id.iter().flat_map(|id| id.chars()).take(CLIENT_ID_SHOWN).collect();
    let api = header.api_key.name().unwrap_or("an unknown API");
    let kind = match error {
        RequestError::Unanswered(_) => "a request without an answer",
        _ => api,
    };
    let version = header.api_version;
    Ended::misbehaved(kind, format!("client {client:?} sent {api} in version {version}: {error}"))
}
