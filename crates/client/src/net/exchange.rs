//! The requests in flight on a connection, and their responses.
//!
//! Responses arrive in the order of the requests. If the connection is silent for too long, it is closed. Otherwise a late
//! response of a frozen broker could be mistaken for the response to another request.

use std::{
    collections::VecDeque,
    io::{self, IoSlice},
    mem,
    sync::Arc,
    time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use ottla_protocol::decode_correlation_id;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};

use super::{
    connection::ConnectionSettings,
    progress::{Progress, Traffic},
    stream::{SendQueue, Stream},
    throttle,
    versions::Api,
    wire::{LENGTH_BYTES, Wire, announced, take_frame},
};
use crate::error::{Error, ErrorKind};

/// The maximum number of buffers per write to the socket.
const PIECES_AT_ONCE: usize = 32;
/// While this many bytes wait to be written, no further request is accepted.
const WAITING_BYTES_MAX: u64 = 1 << 20;
/// The minimum free space for reading.
const READ_BYTES: usize = 16 << 10;

/// Whether the broker may have received a request that failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Sent {
    /// No byte of it was written to a socket.
    No,
    /// At least a part was written.
    Maybe,
}

/// The reason why a request has no response.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) sent: Sent,
    pub(crate) error: Error,
}

impl From<Error> for Failure {
    /// For errors before anything was sent.
    fn from(error: Error) -> Self {
        Self { sent: Sent::No, error }
    }
}

/// A request to send.
#[derive(Debug)]
pub(super) struct Job {
    pub(super) correlation_id: i32,
    pub(super) api: Api,
    pub(super) version: i16,
    pub(super) pieces: Vec<Bytes>,
    /// The maximum size of the response. `None` if the request has no response. It then counts as answered
    /// when it is completely written to the socket.
    pub(super) answer_max: Option<usize>,
    /// How long the caller waits, even if the connection makes progress.
    pub(super) deadline: Option<Instant>,
    pub(super) answer: Answer,
}

/// Delivers the response to the caller.
type Answer = oneshot::Sender<Result<Bytes, Failure>>;

/// Why a connection has ended.
pub(super) enum End {
    Unused,
    /// The broker closed it.
    Closed,
    Failed(String, Option<io::Error>),
    Damaged(Error),
}

/// Requests and responses in progress.
pub(super) struct Exchange {
    progress: Progress,
    received: BytesMut,
    /// Bytes to write, in order.
    waiting: VecDeque<Bytes>,
    /// The total number of bytes accepted for writing, and written.
    taken: u64,
    written: u64,
    /// Whether all handles were dropped.
    is_closed: bool,
    unanswered: VecDeque<Unanswered>,
    /// Requests without a response, until they are completely written.
    one_way: VecDeque<Unanswered>,
    /// Whether the stream may still hold written bytes back.
    needs_flush: bool,
    /// Whether any response has arrived.
    has_answers: bool,
    /// From this time on, the session must be renewed before the next request.
    pub(super) renew_at: Option<Instant>,
    /// The request that waits for the renewal. The later ones stay in their channel.
    held: Option<Job>,
    /// The broker has asked for a pause. Until its end, new requests stay in their channel.
    throttled_until: Option<Instant>,
}

/// A request without a response so far. It may be written completely, in part, or not yet.
struct Unanswered {
    correlation_id: i32,
    api: Api,
    version: i16,
    answer_max: usize,
    /// The values of `taken` before and after this request.
    begins_at: u64,
    ends_at: u64,
    /// The caller and its deadline, unless it was already told about a failure.
    asking: Option<(Option<Instant>, Answer)>,
}

impl Unanswered {
    /// Reports a failure to the caller, if it still waits. `written` is the total number of bytes written.
    fn fail(&mut self, written: u64, error: Error) {
        if let Some((_, answer)) = self.asking.take() {
            let sent = if written > self.begins_at { Sent::Maybe } else { Sent::No };
            // The caller may have stopped waiting.
            let _ = answer.send(Err(Failure { sent, error }));
        }
    }
}

impl Exchange {
    pub(super) fn new(traffic: Arc<Traffic>) -> Self {
        Self {
            progress: Progress::new(traffic, Instant::now()),
            received: BytesMut::new(),
            waiting: VecDeque::new(),
            taken: 0,
            written: 0,
            is_closed: false,
            unanswered: VecDeque::new(),
            one_way: VecDeque::new(),
            needs_flush: false,
            has_answers: false,
            renew_at: None,
            held: None,
            throttled_until: None,
        }
    }

    /// Runs until the connection ends. Returns `None` earlier if a request waits for the renewal of the session,
    /// and all requests before it are complete.
    pub(super) async fn run_on(
        &mut self,
        wire: &mut Wire,
        jobs: &mut mpsc::UnboundedReceiver<Job>,
        settings: &ConnectionSettings,
    ) -> Option<End> {
        if let Some(job) = self.held.take() {
            self.take(job);
        }
        self.received = mem::take(&mut wire.received);
        let queue = wire.stream.send_queue();
        let end = match &mut wire.stream {
            Stream::Tcp(stream) => self.run::<false>(stream.split(), queue, jobs, settings).await,
            Stream::Buffered(stream) | Stream::Tls(stream, _) => {
                self.run::<true>(tokio::io::split(stream), queue, jobs, settings).await
            }
        };
        wire.received = mem::take(&mut self.received);
        match end {
            End::Unused if self.held.is_some() => None,
            end => Some(end),
        }
    }

    async fn run<const IS_BUFFERED: bool>(
        &mut self,
        (mut reader, mut writer): (impl AsyncRead + Unpin, impl AsyncWrite + Unpin),
        send_queue: SendQueue,
        jobs: &mut mpsc::UnboundedReceiver<Job>,
        settings: &ConnectionSettings,
    ) -> End {
        let mut idle_since = Instant::now();
        while self.is_open() || self.has_work() {
            let wake_at =
                self.next_deadline(settings.request_timeout).unwrap_or(idle_since + settings.max_idle);
            self.make_space();
            let has_output = self.needs_flush || !self.waiting.is_empty();
            tokio::select! {
                biased;
                read = reader.read_buf(&mut self.received) => match read {
                    Ok(0) => return End::Closed,
                    Ok(_) => {
                        idle_since = Instant::now();
                        self.progress.received(idle_since);
                        if let Err(error) = self.take_answers(settings) {
                            return End::Damaged(error);
                        }
                    }
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return End::Closed,
                    Err(error) => return End::Failed("reading failed".into(), Some(error)),
                },
                written = write(&mut writer, &self.waiting, self.needs_flush), if has_output => match written {
                    Ok(bytes) => {
                        self.needs_flush = IS_BUFFERED && bytes > 0;
                        self.written(bytes);
                    }
                    Err(error) => return End::Failed("writing failed".into(), Some(error)),
                },
                job = jobs.recv(), if self.takes_more() => match job {
                    Some(job) if self.renew_at.is_some_and(|at| at <= Instant::now()) => self.held = Some(job),
                    Some(job) => self.take(job),
                    // Pending requests are still completed.
                    None => self.is_closed = true,
                },
                () = sleep_until(self.throttled_until.map_or(wake_at, |end| end.min(wake_at))) => {
                    let now = Instant::now();
                    if self.throttled_until.take_if(|end| *end <= now).is_some() {
                        continue;
                    }
                    match self.oldest().map(|first| (first.api.name, first.ends_at)) {
                        None if jobs.is_empty() => return End::Unused,
                        None => idle_since = now,
                        Some((api, ends_at)) => {
                            let delivered = self.written.saturating_sub(send_queue.bytes());
                            let timeout = settings.request_timeout;
                            if self.progress.is_silent(delivered, ends_at, timeout, now) {
                                let what = match self.unanswered.is_empty() {
                                    true => format!("the broker read nothing within {timeout:?}"),
                                    false => format!("no answer to {api} within {timeout:?}"),
                                };
                                return End::Failed(what, None);
                            }
                            self.tell_the_late(now);
                        }
                    }
                },
            }
        }
        End::Unused
    }

    /// Whether requests are pending. After the last handle is gone, only those count that a caller waits for.
    fn has_work(&self) -> bool {
        let is_awaited =
            |request: &Unanswered| request.asking.as_ref().is_some_and(|(_, answer)| !answer.is_closed());
        !self.one_way.is_empty()
            || self.unanswered.iter().any(|request| !self.is_closed || is_awaited(request))
    }

    /// Makes space for reading. A large response gets its own buffer of exactly the right size, so that
    /// keeping a part of it keeps no other data in memory.
    fn make_space(&mut self) {
        let max = self.unanswered.front().map_or(0, |first| first.answer_max);
        match announced(&self.received).filter(|bytes| *bytes <= max.saturating_add(LENGTH_BYTES)) {
            Some(bytes) if bytes > self.received.capacity() => {
                let mut larger = BytesMut::with_capacity(bytes);
                larger.extend_from_slice(&self.received);
                self.received = larger;
            }
            Some(bytes) if bytes > self.received.len() => {}
            _ => self.received.reserve(READ_BYTES),
        }
    }

    /// Whether the broker closed the connection at a client's first request, as it does if it requires SASL.
    pub(super) fn was_turned_away(&self, end: &End) -> bool {
        matches!(end, End::Closed | End::Failed(_, Some(_)))
            && !self.has_answers
            && self.unanswered.front().is_some_and(|first| first.api.name == "Metadata")
    }

    fn is_open(&self) -> bool {
        !self.is_closed && self.held.is_none()
    }

    fn takes_more(&self) -> bool {
        self.is_open() && self.throttled_until.is_none() && self.taken - self.written < WAITING_BYTES_MAX
    }

    /// The request whose progress counts.
    fn oldest(&self) -> Option<&Unanswered> {
        self.unanswered.front().or(self.one_way.front())
    }

    /// The next deadline of any caller, or the next check for silence.
    fn next_deadline(&self, request_timeout: Duration) -> Option<Instant> {
        let asking = self.unanswered.iter().filter_map(|request| request.asking.as_ref()?.0);
        asking
            .chain(self.oldest().map(|first| self.progress.next_check(first.ends_at, request_timeout)))
            .min()
    }

    /// Reports a timeout to callers whose deadline has passed. Their responses are dropped if they still
    /// arrive.
    fn tell_the_late(&mut self, now: Instant) {
        let is_late = |request: &&mut Unanswered| {
            request.asking.as_ref().is_some_and(|(at, _)| at.is_some_and(|at| at <= now))
        };
        for request in self.unanswered.iter_mut().filter(is_late) {
            let what = format!("no answer to {} in time", request.api.name);
            // The connection stays open, so it may still write everything that it has taken.
            request.fail(self.taken, Error::new(ErrorKind::Timeout, what));
        }
    }

    fn take(&mut self, job: Job) {
        let Job { correlation_id, api, version, pieces, answer_max, deadline, answer } = job;
        if self.oldest().is_none() {
            self.progress.restart(Instant::now());
        }
        let begins_at = self.taken;
        let asking = Some((deadline, answer));
        self.taken += pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
        let request = Unanswered {
            correlation_id,
            api,
            version,
            answer_max: answer_max.unwrap_or_default(),
            begins_at,
            ends_at: self.taken,
            asking,
        };
        match answer_max {
            Some(_) => self.unanswered.push_back(request),
            None => self.one_way.push_back(request),
        }
        self.waiting.extend(pieces.into_iter().filter(|piece| !piece.is_empty()));
    }

    fn written(&mut self, mut bytes: usize) {
        self.written += bytes as u64;
        while !self.needs_flush && self.one_way.front().is_some_and(|first| first.ends_at <= self.written) {
            if self.unanswered.is_empty() {
                self.progress.restart(Instant::now());
            }
            let asking = self.one_way.pop_front().and_then(|request| request.asking);
            if let Some((_, answer)) = asking {
                let _ = answer.send(Ok(Bytes::new()));
            }
        }
        while let Some(first) = self.waiting.front_mut() {
            let done = bytes.min(first.len());
            first.advance(done);
            bytes -= done;
            if !first.is_empty() {
                return;
            }
            self.waiting.pop_front();
        }
    }

    /// Delivers the responses that have arrived.
    fn take_answers(&mut self, settings: &ConnectionSettings) -> Result<(), Error> {
        loop {
            let max = self.unanswered.front().map_or(0, |first| first.answer_max);
            if self.unanswered.is_empty() && self.received.len() >= LENGTH_BYTES {
                return Err(Error::new(ErrorKind::DataCorruption, "received a response without a request"));
            }
            let Some(frame) = take_frame(&mut self.received, max)? else { return Ok(()) };
            let Some(first) = self.unanswered.pop_front() else { return Ok(()) };
            match decode_correlation_id(&frame) {
                // The caller may have stopped waiting.
                Ok(id) if id == first.correlation_id => {
                    self.has_answers = true;
                    self.progress.completed(frame.len());
                    if let Some(pause) = throttle::asked_in(&frame, first.api.key, first.version) {
                        self.pause(pause, first.api, settings);
                    }
                    if let Some((_, answer)) = first.asking {
                        let _ = answer.send(Ok(frame));
                    }
                }
                _ => {
                    let what = format!("the response to {} has a wrong correlation id", first.api.name);
                    self.unanswered.push_front(first);
                    return Err(Error::new(ErrorKind::DataCorruption, what));
                }
            }
        }
    }

    /// Obeys a throttle, but no longer than a silent broker could delay a request.
    fn pause(&mut self, pause: Duration, api: Api, settings: &ConnectionSettings) {
        let now = Instant::now();
        settings.counters.throttled(settings.broker, api.name, pause, now);
        self.throttled_until = self.throttled_until.max(Some(now + pause.min(settings.request_timeout)));
    }

    /// Fails all pending requests.
    pub(super) fn fail(&mut self, error: &Error) {
        for mut request in self.unanswered.drain(..).chain(self.one_way.drain(..)) {
            request.fail(self.written, error.clone());
        }
        if let Some(job) = self.held.take() {
            let _ = job.answer.send(Err(error.clone().into()));
        }
    }
}

/// Writes as much as the stream accepts, or only flushes it and returns 0.
async fn write(
    writer: &mut (impl AsyncWrite + Unpin),
    waiting: &VecDeque<Bytes>,
    flush: bool,
) -> io::Result<usize> {
    if flush {
        return writer.flush().await.map(|()| 0);
    }
    let mut slices = [IoSlice::new(&[]); PIECES_AT_ONCE];
    let count = waiting.len().min(PIECES_AT_ONCE);
    for (slice, piece) in slices.iter_mut().zip(waiting) {
        *slice = IoSlice::new(piece);
    }
    let written = writer.write_vectored(&slices[..count]).await?;
    if written == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(written) }
}

#[cfg(test)]
mod tests {
    use ottla_protocol::messages::{fetch::FetchRequest, produce::ProduceRequest};

    use super::*;
    use crate::config::ClientConfig;

    /// Sends 100 KB over a link of 1 KB/s, and gets as much back. The link dies after `seconds`. Returns the time, and whether
    /// the response has arrived.
    async fn over_a_thin_link(seconds: usize) -> (u64, bool) {
        let (ours, mut theirs) = tokio::io::duplex(1000);
        let (answer, answered) = oneshot::channel();
        let mut exchange = Exchange::new(Arc::default());
        let began = Instant::now();
        let pieces = vec![vec![0; 100_000].into()];
        exchange.take(Job {
            correlation_id: 0,
            api: Api::of::<ProduceRequest>(),
            version: 3,
            pieces,
            answer_max: Some(1 << 20),
            deadline: None,
            answer,
        });
        let link = async {
            for second in 0..seconds {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let mut packet = [0; 1000];
                if second == 100 {
                    packet[..LENGTH_BYTES].copy_from_slice(&99_996_i32.to_be_bytes());
                }
                match second {
                    ..100 => _ = theirs.read_exact(&mut packet).await.unwrap(),
                    _ => theirs.write_all(&packet).await.unwrap(),
                }
            }
            std::future::pending().await
        };
        let (_handle, mut jobs) = mpsc::unbounded_channel();
        let settings = ConnectionSettings::new(&ClientConfig::default(), Arc::default());
        let has_answer = tokio::select! {
            () = link => false,
            _ = exchange.run::<true>(tokio::io::split(ours), SendQueue::default(), &mut jobs, &settings) => false,
            answer = answered => answer.unwrap().is_ok(),
        };
        (began.elapsed().as_secs(), has_answer)
    }

    #[tokio::test(start_paused = true)]
    async fn only_silence_ends_a_request() {
        assert_eq!(over_a_thin_link(200).await, (200, true));
        assert!(matches!(over_a_thin_link(50).await, (79..=81, false)));
        assert_eq!(over_a_thin_link(150).await, (180, false));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn bytes_in_the_send_buffer_do_not_count_as_delivered() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        socket.writable().await.unwrap();
        while socket.try_write(&[0; 1 << 16]).is_ok() {}
        assert!(Stream::Tcp(socket).send_queue().bytes() > 0);
    }

    #[test]
    fn a_large_response_gets_its_own_buffer() {
        let mut exchange = Exchange::new(Arc::default());
        let (answer, _answered) = oneshot::channel();
        let answer_max = 1 << 20;
        exchange.unanswered.push_back(Unanswered {
            correlation_id: 0,
            api: Api::of::<FetchRequest>(),
            version: 4,
            answer_max,
            begins_at: 0,
            ends_at: 0,
            asking: Some((None, answer)),
        });
        exchange.make_space();
        let first = exchange.received.capacity();
        assert!((READ_BYTES..READ_BYTES * 2).contains(&first), "{first}");
        // Too large a response gets no memory.
        exchange.received.extend_from_slice(&(answer_max as i32 + 1).to_be_bytes());
        exchange.make_space();
        assert!(exchange.received.capacity() < READ_BYTES * 3);

        exchange.received.clear();
        exchange.received.extend_from_slice(&500_000_i32.to_be_bytes());
        exchange.make_space();
        assert_eq!(exchange.received.capacity(), LENGTH_BYTES + 500_000);
        assert_eq!(exchange.received[..], 500_000_i32.to_be_bytes());
        exchange.received.resize(LENGTH_BYTES + 500_000, 0);
        exchange.take_answers(&ConnectionSettings::new(&ClientConfig::default(), Arc::default())).unwrap();
        exchange.make_space();
        assert!(exchange.received.capacity() < READ_BYTES * 10, "{}", exchange.received.capacity());
    }
}
