//! The writing side of a connection: awaits each response in turn, and writes those that are ready.
//!
//! A client that does not read costs little memory: records that are not written within a second are dropped.
//! They are read again, in small pieces, when the client continues.
//!
//! Such a client holds no lock either: no handler runs while the connection waits for its socket. A handler that
//! nobody polls would keep its locks, and also each fair lock that it has queued for.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    pin::pin,
    sync::atomic::Ordering,
    task::Poll,
    time::Duration,
};

use bytes::{Buf, Bytes};
use ottla_engine::metrics::ConnectionUsage;
use ottla_network::Writer;
use ottla_storage::{FileRange, Reservation};
use tokio::time::timeout;

use super::{Ended, Limits, queue::Queue};
use crate::{
    metrics,
    reply::{Frame, Part},
};

/// Responses are combined up to this size before they are written.
const GATHER_BYTES: usize = 256 << 10;
/// The maximum number of buffers in one vectored write.
const SLICES_MAX: usize = 256;
/// How much of the dropped records is read at a time.
const REREAD_BYTES: usize = 256 << 10;
/// A response whose bytes, apart from records, exceed this size counts against the memory for responses.
const SMALL_ANSWER: usize = 16 << 10;
/// A connection without requests keeps room for this many parts.
const KEPT_PARTS: usize = 4;

/// The responses of a connection.
pub(super) struct Answers<'a> {
    stream: Writer,
    requests: &'a Queue,
    limits: &'a Limits,
    usage: &'a ConnectionUsage,
    /// The parts to write next.
    ready: Frame,
    bytes: usize,
}

impl<'a> Answers<'a> {
    pub(super) fn new(
        stream: Writer,
        requests: &'a Queue,
        limits: &'a Limits,
        usage: &'a ConnectionUsage,
    ) -> Self {
        Self { stream, requests, limits, usage, ready: Vec::new(), bytes: 0 }
    }

    /// Writes the responses to all requests from the queue.
    pub(super) async fn write(&mut self) -> Result<(), Ended> {
        let requests = self.requests;
        loop {
            if requests.is_handler_next() && !self.ready.is_empty() {
                self.flush().await?;
            }
            let next = match requests.try_pop() {
                Some(next) => Some(next),
                None => {
                    self.flush().await?;
                    self.ready.shrink_to(KEPT_PARTS);
                    requests.pop().await
                }
            };
            let Some(mut next) = next else {
                self.stream.finish().await;
                return Ok(());
            };
            let answered = poll_fn(|context| match next.answer.as_mut().poll(context) {
                Poll::Ready(answer) => Poll::Ready(Some(answer)),
                Poll::Pending => Poll::Ready(None),
            });
            let answer = match answered.await {
                Some(answer) => answer,
                None => {
                    // This response is not ready: write those that are.
                    if !self.ready.is_empty() {
                        self.flush().await?;
                    }
                    next.answer.as_mut().await
                }
            };
            let frame = answer.map_err(|error| {
                Ended::misbehaved("a response", format!("a response cannot be encoded: {error}"))
            })?;
            if let Some((api, arrived)) = next.arrived {
                metrics::response(api, arrived.elapsed());
            }
            drop(next);
            self.add(frame).await?;
        }
    }

    async fn add(&mut self, frame: Frame) -> Result<(), Ended> {
        let own = frame.iter().map(|part| if let Part::Bytes(bytes) = part { bytes.len() } else { 0 });
        let own: usize = own.sum();
        self.bytes += frame.iter().map(Part::len).sum::<usize>();
        self.ready.extend(frame);
        if own > SMALL_ANSWER {
            let _counted = self.count(own).await;
            return self.flush().await;
        }
        if self.bytes >= GATHER_BYTES || self.ready.len() >= SLICES_MAX { self.flush().await } else { Ok(()) }
    }

    /// Reserves memory for the bytes of a response. If it has to wait, it first drops the records that are
    /// ready to be written. Otherwise two connections that hold records could wait for each other.
    async fn count(&mut self, bytes: usize) -> Option<Reservation> {
        let responses = &self.limits.memory.responses;
        let counted = responses.try_reserve(bytes);
        if counted.is_some() || self.ready.iter().any(Part::is_converted) {
            return counted;
        }
        self.ready.iter_mut().for_each(Part::forget);
        responses.reserve(bytes).await
    }

    /// Writes everything that is ready.
    async fn flush(&mut self) -> Result<(), Ended> {
        self.usage.bytes_out.add(std::mem::take(&mut self.bytes) as u64);
        self.report_memory(&self.ready);
        let mut parts = std::mem::take(&mut self.ready);
        let mut next = 0;
        let last_converted = parts.iter().rposition(Part::is_converted);
        while next < parts.len() {
            let stall = self.stall(last_converted.is_some_and(|last| next <= last));
            next += match &parts[next] {
                Part::Bytes(_) | Part::Records { .. } | Part::Converted { .. } => {
                    self.write_memory(&mut parts[next..]).await?
                }
                Part::File(range) => self.send_file(range, stall).await?,
                Part::Reread { origin, len } => {
                    let (origin, len) = (origin.clone(), *len);
                    let mut written = 0;
                    while written < len {
                        stall.wait(self.stream.writable()).await?;
                        let some = REREAD_BYTES.min(len - written);
                        let _counted = self.limits.memory.responses.reserve(some).await;
                        let bytes = origin.read(written, some).await.map_err(gone)?;
                        written += self.write_some(bytes).await?;
                    }
                    1
                }
            };
        }
        if self.stream.needs_flush() {
            self.stall(false).wait(self.stream.writable()).await?;
        }
        parts.clear();
        self.report_memory(&parts);
        // The list keeps its allocation for the next responses.
        self.ready = parts;
        Ok(())
    }

    fn report_memory(&self, parts: &[Part]) {
        let bytes = parts.iter().filter_map(Part::in_memory).map(Bytes::len).sum();
        self.usage.response_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Writes parts that are in memory, and returns how many. Parts that are not written in time are dropped
    /// and left to be read again.
    async fn write_memory(&mut self, parts: &mut [Part]) -> Result<usize, Ended> {
        let (mut done, mut stalled) = (0, Duration::ZERO);
        loop {
            while parts.get(done).is_some_and(|part| part.in_memory().is_some_and(Bytes::is_empty)) {
                done += 1;
            }
            let slices: Vec<IoSlice<'_>> = parts[done..]
                .iter()
                .map_while(Part::in_memory)
                .take(SLICES_MAX)
                .map(|bytes| IoSlice::new(bytes))
                .collect();
            if slices.is_empty() {
                return Ok(done);
            }
            let Ok(written) =
                timeout(self.limits.patience.records, self.stream.write_vectored(&slices)).await
            else {
                parts.iter_mut().for_each(Part::forget);
                self.report_memory(parts);
                stalled += self.limits.patience.records;
                let is_short = self.limits.memory.responses.free() < SMALL_ANSWER;
                self.stall(parts[done..].iter().any(Part::is_converted)).check(stalled, is_short)?;
                continue;
            };
            stalled = Duration::ZERO;
            let mut written = written?;
            if written == 0 {
                return Err(io::Error::from(io::ErrorKind::WriteZero).into());
            }
            while written > 0 {
                let len = parts[done].len().min(written);
                parts[done].advance(len);
                written -= len;
                if parts[done].len() == 0 {
                    done += 1;
                }
            }
        }
    }

    /// Writes as much of `bytes` as the client accepts before the time limit for records.
    async fn write_some(&mut self, mut bytes: Bytes) -> Result<usize, Ended> {
        let len = bytes.len();
        while !bytes.is_empty() {
            match timeout(self.limits.patience.records, self.stream.write(&bytes)).await {
                Ok(Ok(0)) => return Err(io::Error::from(io::ErrorKind::WriteZero).into()),
                Ok(written) => bytes.advance(written?),
                Err(_) => break,
            }
        }
        Ok(len - bytes.len())
    }

    fn stall(&self, has_converted: bool) -> Stall<'a> {
        Stall { limits: self.limits, requests: self.requests, has_converted }
    }

    /// Sends a range of a file. Returns 1, the number of parts written.
    async fn send_file(&mut self, range: &FileRange, stall: Stall<'_>) -> Result<usize, Ended> {
        let (mut at, mut left) = (range.at, range.len as usize);
        while left > 0 {
            let sent = stall.wait(self.stream.send_file(range, at, left)).await?;
            if sent == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
            at += sent as u64;
            left -= sent;
        }
        Ok(1)
    }
}

/// Decides how long a client may accept nothing of its response.
#[derive(Clone, Copy)]
struct Stall<'a> {
    limits: &'a Limits,
    requests: &'a Queue,
    /// Whether converted records wait to be written. They cannot be dropped and read again.
    has_converted: bool,
}

impl Stall<'_> {
    /// Waits for an operation on the socket.
    async fn wait<T>(self, operation: impl Future<Output = io::Result<T>>) -> Result<T, Ended> {
        let (mut operation, mut stalled) = (pin!(operation), Duration::ZERO);
        loop {
            if let Ok(outcome) = timeout(self.limits.patience.records, &mut operation).await {
                return Ok(outcome?);
            }
            stalled += self.limits.patience.records;
            self.check(stalled, false)?;
        }
    }

    /// Ends the connection if its client has accepted nothing for `stalled` and others need its memory.
    fn check(self, stalled: Duration, are_responses_short: bool) -> Result<(), Ended> {
        let Limits { idle, memory, conversions, patience } = self.limits;
        if idle.is_some_and(|idle| stalled >= idle) {
            return Err(Ended::Idle);
        }
        let is_short = are_responses_short
            || (self.has_converted && conversions.is_short())
            || (memory.frames.is_short() && self.requests.holds_frames());
        if stalled >= patience.stalled && is_short {
            let what =
                format!("memory is short, and the client read nothing of its response for {stalled:?}");
            return Err(Ended::misbehaved("an answer that stalls", what));
        }
        Ok(())
    }
}

/// Records that a response has announced can no longer be read. Only closing the connection is left.
fn gone(error: ottla_storage::ReadError) -> Ended {
    Ended::Io(io::Error::other(format!("records for a slow client cannot be read again: {error}")))
}
