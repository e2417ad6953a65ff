//! The writing side of a connection: awaits each response in turn, and writes those that are ready.
//!
//! A client that reads slowly costs little memory. Records are dropped if the client reads nothing for a second, or if they
//! are a second old and others need their memory. They are read again, in small pieces, when their turn comes.
//! It costs no disk space for long, because its response soon stops holding files that may be deleted.
//!
//! Such a client holds no lock either: no handler runs while the connection waits for its socket. A handler that
//! nobody polls would keep its locks, and also each fair lock that it has queued for.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io::{self, IoSlice},
    sync::atomic::Ordering,
    task::Poll,
    time::Duration,
};

use bytes::{Buf, Bytes};
use ottla_budget::Reservation;
use ottla_engine::MemoryFor;
use ottla_network::Writer;
use ottla_protocol::ApiKey;
use tokio::time::{Instant, timeout};

use super::{Ended, Limits, NOT_DURABLE, queue::Queue};
use crate::{
    context::Context,
    dispatch::CHANGES,
    memory::{ResponseMemory, UNCOUNTED_BYTES},
    metrics,
    reply::{Frame, Origin, Part, own_bytes},
};

/// Responses are combined up to this size before they are written.
const GATHER_BYTES: usize = 256 << 10;
/// The maximum number of buffers in one vectored write.
const SLICES_MAX: usize = 256;
/// How long a response waits for the memory to read dropped records again. The broker reports the wait before it ends.
const REREAD_WAIT_MAX: Duration = Duration::from_secs(6);
/// How long ranges of files may wait for a client. Later another program may have loaded their pages again, which the storage cannot see.
const FILE_WAIT_MAX: Duration = Duration::from_secs(5);
/// A client that reads nothing may keep this many bytes besides records. A slow one can look the same for many seconds.
const KEPT_BYTES_MAX: usize = 128 << 10;
/// A connection without requests keeps space for this many parts.
const KEPT_PARTS: usize = 4;

/// The responses of a connection.
pub(super) struct Answers<'a> {
    stream: Writer,
    requests: &'a Queue,
    limits: &'a Limits,
    context: &'a Context,
    /// The parts to write next.
    ready: VecDeque<Part>,
    bytes: usize,
    /// Whether a wait for the memory to reread records has timed out since the last flush began.
    has_waited_in_vain: bool,
}

impl<'a> Answers<'a> {
    pub(super) fn new(stream: Writer, requests: &'a Queue, limits: &'a Limits, context: &'a Context) -> Self {
        Self {
            stream,
            requests,
            limits,
            context,
            ready: VecDeque::new(),
            bytes: 0,
            has_waited_in_vain: false,
        }
    }

    pub(super) fn into_stream(self) -> Writer {
        self.stream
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
            let answer = if self.ready.is_empty() {
                next.answer.as_mut().await
            } else if let Poll::Ready(answer) =
                poll_fn(|context| Poll::Ready(next.answer.as_mut().poll(context))).await
            {
                answer
            } else {
                // This response is not ready: write those that are.
                self.flush().await?;
                next.answer.as_mut().await
            };
            let frame = answer.map_err(|error| {
                Ended::misbehaved("a response", format!("a response cannot be encoded: {error}"))
            })?;
            if let Some((api, arrived)) = next.arrived {
                // A fetch that has waited may have found records that were written after the revocation.
                if matches!(api, ApiKey::FETCH | ApiKey::SHARE_FETCH)
                    && self.context.session.connection.is_revoked()
                {
                    return self.flush().await;
                }
                if self.context.broker().env().waits_for_bucket() && CHANGES.contains(&api) {
                    self.flush().await?;
                    // Each API has other errors, but every client repeats a request whose connection closes.
                    let upload = self.context.broker().env().wait_until_durable();
                    upload.await.map_err(|error| Ended::misbehaved(NOT_DURABLE, error.for_client()))?;
                }
                metrics::response(api, arrived.elapsed());
            }
            drop(next);
            self.add(frame).await?;
        }
    }

    async fn add(&mut self, mut frame: Frame) -> Result<(), Ended> {
        let own = own_bytes(&frame);
        if own > UNCOUNTED_BYTES && !matches!(frame.last(), Some(Part::Counted(_))) {
            frame = ResponseMemory::for_built(&self.limits.memory, own).attach(frame);
        }
        self.bytes += frame.iter().map(Part::len).sum::<usize>();
        self.ready.extend(frame);
        let is_enough = own > UNCOUNTED_BYTES || self.bytes >= GATHER_BYTES || self.ready.len() >= SLICES_MAX;
        if is_enough { self.flush().await } else { Ok(()) }
    }

    /// Writes everything that is ready.
    async fn flush(&mut self) -> Result<(), Ended> {
        self.context.session.connection.usage.bytes_out.add(std::mem::take(&mut self.bytes) as u64);
        self.report_memory();
        let patience = self.limits.patience.records;
        let mut stalled = Duration::ZERO;
        let mut records_until = None;
        let mut unsent = None;
        let mut waits_since = None;
        self.has_waited_in_vain = false;
        self.advance(0);
        while !self.ready.is_empty() {
            let written = match &self.ready[0] {
                // In a box, so that it does not enlarge the task of every connection.
                Part::Reread { origin, len } => Box::pin(self.reread(origin.clone(), *len)).await?,
                _ => self.write_next().await?,
            };
            self.advance(written);
            stalled = if written == 0 && !self.stream.is_draining(&mut unsent) {
                stalled + patience
            } else {
                Duration::ZERO
            };
            if written == 0 {
                self.forget_records();
                self.check_stall(stalled)?;
            }
            if !self.ready.is_empty() {
                let now = Instant::now();
                if stalled.is_zero() {
                    self.requests.downloaded_at.set(Some(now));
                }
                let waited = now - *waits_since.get_or_insert(now);
                if waited >= self.limits.patience.files {
                    self.ready.iter_mut().for_each(Part::release_files);
                } else if waited >= FILE_WAIT_MAX {
                    self.ready.iter_mut().for_each(Part::forget_file);
                }
                if now >= *records_until.get_or_insert(now + patience) && self.are_records_wanted() {
                    self.forget_records();
                    records_until = None;
                }
            }
        }
        while self.stream.needs_flush()
            && timeout(patience, self.stream.writable()).await.ok().transpose()?.is_none()
        {
            stalled = if self.stream.is_draining(&mut unsent) { Duration::ZERO } else { stalled + patience };
            self.check_stall(stalled)?;
        }
        self.report_memory();
        Ok(())
    }

    /// Writes from the next parts in memory, or from the next file. Returns how many bytes the client took in time.
    async fn write_next(&mut self) -> Result<usize, Ended> {
        // Most responses have one part, which the socket takes at once. They need no timer.
        if self.ready.len() == 1
            && let Some(bytes) = self.ready[0].in_memory()
            && let Poll::Ready(written) =
                poll_fn(|context| Poll::Ready(self.stream.poll_write(context, &[IoSlice::new(bytes)]))).await
        {
            return progress(written);
        }
        let patience = self.limits.patience.records;
        let written = if let Part::File(range, origin) = &self.ready[0] {
            let len = range.len as usize;
            let sent = timeout(patience, self.stream.send_file(range, range.at, len)).await;
            // Pages were evicted meanwhile, and would come from the disk unchecked.
            if matches!(&sent, Ok(Err(error)) if error.kind() == io::ErrorKind::Unsupported) {
                let origin = origin.clone();
                self.ready[0].forget_file();
                return Box::pin(self.reread(origin, len)).await;
            }
            sent
        } else {
            let in_memory = self.ready.iter().map_while(Part::in_memory).take(SLICES_MAX);
            let slices = Vec::from_iter(in_memory.map(|bytes| IoSlice::new(bytes)));
            timeout(patience, self.stream.write_vectored(&slices)).await
        };
        written.map_or(Ok(0), progress)
    }

    /// Reads some of the `len` bytes that were dropped, and writes them. Returns how many the client took in time.
    async fn reread(&mut self, origin: Origin, len: usize) -> Result<usize, Ended> {
        let patience = self.limits.patience.records;
        let Ok(writable) = timeout(patience, self.stream.writable()).await else { return Ok(0) };
        writable?;
        let most = self.context.broker().capabilities().reread_bytes;
        let memory = self.memory_to_reread(len.min(most)).await;
        let len = memory.as_ref().map_or(len.min(UNCOUNTED_BYTES), Reservation::bytes);
        let mut bytes = origin.read(len).await.map_err(gone)?;
        let len = bytes.len();
        let writing = async {
            while !bytes.is_empty() {
                bytes.advance(progress(self.stream.write(&bytes).await)?);
            }
            Ok::<_, Ended>(())
        };
        timeout(patience, writing).await.unwrap_or(Ok(()))?;
        Ok(len - bytes.len())
    }

    /// Takes memory for records that are read again. Without it, the connection goes on in pieces that are not counted.
    async fn memory_to_reread(&mut self, bytes: usize) -> Option<Reservation> {
        let responses = &self.limits.memory.responses;
        if bytes <= UNCOUNTED_BYTES {
            return None;
        }
        if let Some(memory) = responses.try_reserve(bytes) {
            return Some(memory);
        }
        // Connections that wait while they hold records would wait for each other.
        self.forget_records();
        let holds_memory =
            |part: &Part| part.is_converted() || matches!(part, Part::Counted(it) if it.is_shared());
        if self.has_waited_in_vain || self.ready.iter().any(holds_memory) {
            return responses.try_reserve(bytes);
        }
        let waiting =
            self.context.broker().env().wait_for_memory(MemoryFor::Responses, responses.reserve(bytes));
        let memory = timeout(REREAD_WAIT_MAX, waiting).await.ok().flatten();
        self.has_waited_in_vain = memory.is_none();
        memory
    }

    /// Removes the bytes that were written, and frees their memory.
    fn advance(&mut self, mut written: usize) {
        while let Some(part) = self.ready.front_mut() {
            if written < part.len() {
                return part.advance(written);
            }
            written -= part.len();
            self.ready.pop_front();
        }
    }

    fn forget_records(&mut self) {
        self.ready.iter_mut().for_each(Part::forget);
        self.report_memory();
    }

    fn are_records_wanted(&self) -> bool {
        self.limits.memory.are_responses_short() || self.context.broker().env().is_storage_memory_short()
    }

    /// Ends the connection if its client has accepted nothing for `stalled`, and others need memory that it cannot give up.
    fn check_stall(&self, stalled: Duration) -> Result<(), Ended> {
        let Limits { idle, memory, patience } = self.limits;
        if idle.is_some_and(|idle| stalled >= idle) {
            return Err(Ended::Idle);
        }
        let are_responses_wanted = memory.responses.is_short()
            || memory.headroom.is_short()
            || memory.oversized.is_short()
            || memory.responses.free() < UNCOUNTED_BYTES;
        let kept_bytes = own_bytes(&self.ready) + self.ready.capacity() * size_of::<Part>();
        let is_wanted = (are_responses_wanted && kept_bytes > KEPT_BYTES_MAX)
            || ((are_responses_wanted || memory.converted.is_short())
                && self.ready.iter().any(Part::is_converted))
            || self.requests.holds_wanted_frames()
            || (self.requests.is_full() && memory.frames.is_short());
        if stalled >= patience.stalled && is_wanted {
            let what =
                format!("memory is short, and the client read nothing of its response for {stalled:?}");
            return Err(Ended::misbehaved("an answer that stalls", what));
        }
        Ok(())
    }

    fn report_memory(&self) {
        let bytes = self.ready.iter().filter_map(Part::in_memory).map(Bytes::len).sum();
        self.context.session.connection.usage.response_bytes.store(bytes, Ordering::Relaxed);
    }
}

/// The number of bytes that a write has taken. None at all means that the socket or the file has ended.
fn progress(written: io::Result<usize>) -> Result<usize, Ended> {
    match written? {
        0 => Err(io::Error::from(io::ErrorKind::WriteZero).into()),
        written => Ok(written),
    }
}

/// Records that a response has announced can no longer be read. Only closing the connection is left.
fn gone(error: ottla_storage::ReadError) -> Ended {
    Ended::Io(io::Error::other(format!("records for a slow client cannot be read again: {error}")))
}
