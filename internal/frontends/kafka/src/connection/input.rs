//! The bytes that arrive on a connection, and their memory.
//!
//! Small frames pass through a buffer that reads ahead. A larger one is read into a buffer of its own, for which the
//! connection may have to wait. An idle connection holds neither. Records that find no memory arrive in the spool. If
//! others wait for a connection's memory, records that arrive slowly move there too, and a client that stops sending loses
//! its connection.

use std::{
    cell::Cell, future::poll_fn, io, mem, pin::Pin, sync::atomic::Ordering, task::Poll, time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use ottla_budget::Reservation;
use ottla_engine::MemoryFor;
use ottla_network::{
    Content, FrameBuffer, PROGRESS_BYTES, Pace, ReadSize, Reader, SLOW_ARRIVAL, SPOOL_AFTER,
    SPOOL_PIECE_BYTES, Spooled, TINY_BYTES, Unspooled,
};
use tokio::{
    task::yield_now,
    time::{Instant, Sleep, sleep, timeout, timeout_at},
};

use super::{Ended, Limits};
use crate::context::Context;

/// After this many bytes, the reader yields to the thread's other tasks. Otherwise responses would wait until everything
/// that a busy client has sent is read.
pub(super) const TURN_BYTES: usize = 256 << 10;
/// From this size on, the rest of a frame is read directly into its own buffer.
const DIRECT_BYTES: usize = 4 << 10;

/// While a client has to wait, how often the broker checks whether it has gone.
const CLOSED_CHECK: Duration = Duration::from_millis(500);
/// The longest wait for which the requests of a client that has gone are kept. With `acks=0`, it expects them to be read.
const CLOSED_WAIT_MAX: Duration = Duration::from_secs(10);

/// The reading half of a connection.
pub(super) struct Input<'a> {
    stream: Reader,
    context: &'a Context,
    limits: &'a Limits,
    /// The bytes that were read ahead.
    ahead: BytesMut,
    ahead_memory: FrameBuffer,
    /// The buffer of the current frame, if it has its own.
    own: Option<Own>,
    /// Whether the next records found no memory in time.
    must_spool: bool,
    /// Whether the client is known to send refused records again. With `acks=0`, it does not.
    pub(super) awaits_acks: bool,
    /// The memory for what was decoded of the current frame, if it is read in parts.
    decoded: Vec<Reservation>,
    read_size: ReadSize,
    pace: Pace,
    /// Since when fewer than [`PROGRESS_BYTES`] have arrived, and how many. `None` starts a new measurement.
    progress: Option<(Instant, usize)>,
}

/// A buffer for one frame, or for a part of a wide one.
struct Own {
    buffer: FrameBuffer,
    since: Instant,
    has_records: bool,
}

impl<'a> Input<'a> {
    pub(super) fn new(stream: Reader, context: &'a Context, limits: &'a Limits) -> Self {
        let (ahead, ahead_memory, decoded, read_size, pace) = Default::default();
        Self {
            stream,
            context,
            limits,
            ahead,
            ahead_memory,
            own: None,
            must_spool: false,
            awaits_acks: false,
            decoded,
            read_size,
            pace,
            progress: None,
        }
    }

    /// Waits as long as the client is over a quota. If it closes its side during a long wait, its unread requests are dropped.
    pub(super) async fn pause(&mut self) -> Result<(), Ended> {
        while let Some(left) = self.context.throttle.left() {
            self.shrink_ahead();
            if left > CLOSED_WAIT_MAX && self.stream.has_closed().await {
                return Err(io::Error::from(io::ErrorKind::ConnectionAborted).into());
            }
            sleep(left.min(CLOSED_CHECK)).await;
        }
        Ok(())
    }

    /// Waits until the next frame begins. Returns false if the client has closed its side instead. All calls share the
    /// `idle_timer`, because postponing a timer is cheaper than starting one.
    pub(super) async fn next_frame_begins(
        &mut self,
        idle: Option<Duration>,
        mut idle_timer: Pin<&mut Sleep>,
        downloaded_at: &Cell<Option<Instant>>,
    ) -> Result<bool, Ended> {
        (self.progress, self.decoded) = Default::default();
        let mut active_at = None;
        while self.ahead.is_empty() {
            self.shrink_ahead();
            let idle_at =
                idle.and_then(|idle| active_at.take().unwrap_or_else(Instant::now).checked_add(idle));
            if let Some(idle_at) = idle_at {
                idle_timer.as_mut().reset(idle_at);
            }
            let readable = poll_fn(|context| match self.stream.poll_readable(context) {
                Poll::Pending if idle_at.is_some() => {
                    idle_timer.as_mut().poll(context).map(|()| Err(Ended::Idle))
                }
                polled => polled.map_err(Ended::Io),
            });
            match readable.await {
                // A worker may be silent for as long as its job takes.
                Err(Ended::Idle) if self.context.holds_locks() => continue,
                Err(Ended::Idle) if downloaded_at.get().is_some() => {
                    active_at = downloaded_at.take();
                    continue;
                }
                readable => readable?,
            }
            self.make_space(1);
            if self.read(None).await? == Some(0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns at least the next `len` bytes, without consuming them. `len` must not exceed [`TINY_BYTES`].
    pub(super) async fn peek(&mut self, len: usize) -> Result<&[u8], Ended> {
        debug_assert!(len <= TINY_BYTES);
        self.try_fill(len).await?;
        Ok(&self.ahead)
    }

    /// Consumes bytes that [`peek`](Self::peek) has returned.
    pub(super) fn advance(&mut self, len: usize) {
        self.ahead.advance(len);
    }

    /// Consumes the next `len` bytes without keeping them.
    pub(super) async fn skip(&mut self, mut len: usize) -> Result<(), Ended> {
        while len > 0 {
            let some = self.peek(1).await?.len().min(len);
            self.advance(some);
            len -= some;
        }
        Ok(())
    }

    /// Takes the next `len` bytes from the buffer that reads ahead, if they fit there. The caller must drop them before it
    /// reads on.
    pub(super) async fn try_take_in_place(&mut self, len: usize) -> Result<Option<Bytes>, Ended> {
        Ok(self.try_fill(len).await?.then(|| self.ahead.split_to(len).freeze()))
    }

    /// Waits for a buffer in which [`take`](Self::take) has space for `len` bytes. The last one must be released. Records
    /// wait only briefly. The caller must then take them at once.
    pub(super) async fn reserve(&mut self, len: usize, content: Content) {
        self.charge(len);
        match content {
            Content::Records(_) => {
                self.must_spool = timeout(SPOOL_AFTER, self.wait_for_buffer(len, content)).await.is_err()
            }
            Content::Control { .. } => self.wait_for_buffer(len, content).await,
        }
    }

    async fn wait_for_buffer(&mut self, len: usize, content: Content) {
        debug_assert!(self.own.is_none());
        if self.limits.memory.frames.is_short() {
            self.shrink_ahead();
        }
        let has_records = matches!(content, Content::Records(_));
        let taking = self.limits.memory.frames.take(len, content);
        // In a box, so that it does not enlarge the task of every connection.
        let buffer = Box::pin(self.context.broker().env().wait_for_memory(MemoryFor::Requests, taking)).await;
        self.own = Some(Own { buffer, since: Instant::now(), has_records });
        self.progress = None;
        self.report_memory();
    }

    /// The content of a buffer for this client's records.
    pub(super) fn records(&self) -> Content {
        Content::Records(self.pace)
    }

    /// How many bytes are left in the reserved buffer.
    pub(super) fn space(&self) -> usize {
        self.own.as_ref().map_or(0, |own| own.buffer.space())
    }

    /// Whether the client sends so slowly that a buffer should hold only one batch.
    pub(super) fn is_slow(&self) -> bool {
        self.pace.is_slow()
    }

    /// Reads the next `len` bytes into the reserved buffer. If they are its first and arrive slowly, they may go through the
    /// spool. The connection then has another buffer.
    pub(super) async fn take(&mut self, len: usize) -> Result<Bytes, Ended> {
        if mem::take(&mut self.must_spool) {
            let since = Instant::now();
            match Box::pin(self.begin_in_spool(len, BytesMut::new())).await? {
                Ok(spooled) => return Box::pin(self.finish_in_spool(spooled, len, since)).await,
                Err(_) => self.wait_for_buffer(len, self.records()).await,
            }
        }
        self.admit(len).await?;
        let Some(Own { buffer, since, has_records }) = &mut self.own else { return self.copy(len).await };
        let since = *since;
        let mut may_spool = *has_records && buffer.is_unused();
        let mut part = buffer.split(len);
        let mut turn_end = TURN_BYTES;
        while part.len() < len {
            if may_spool
                && self.own.as_ref().is_some_and(|own| own.buffer.is_wanted())
                && since.elapsed() > SLOW_ARRIVAL
            {
                match Box::pin(self.begin_in_spool(len, part)).await? {
                    Ok(spooled) => return Box::pin(self.finish_in_spool(spooled, len, since)).await,
                    Err(same) => (part, may_spool) = (same, false),
                }
            }
            self.read_some(&mut part, len).await?;
            if (turn_end..len).contains(&part.len()) {
                turn_end = part.len() + 4 * TURN_BYTES;
                yield_now().await;
            }
        }
        let used = self.own.as_ref().map_or(0, |own| own.buffer.bytes().saturating_sub(own.buffer.space()));
        self.pace.note(used, since.elapsed());
        Ok(part.freeze())
    }

    /// Waits until the host has the memory to fill `len` bytes of the reserved buffer. Only records are refused. An answer would
    /// need the request, so the connection closes, and the client sends them again. With `acks=0`, they are only delayed.
    async fn admit(&self, len: usize) -> Result<(), Ended> {
        let headroom = &self.limits.memory.headroom;
        let has_records = self.own.as_ref().is_some_and(|own| own.has_records);
        match if has_records { headroom.admit(len).await } else { headroom.admit_read(len).await } {
            Err(why) if self.awaits_acks && has_records => {
                Err(Ended::misbehaved("no memory on the host", why.to_string()))
            }
            _ => Ok(()),
        }
    }

    /// Reads the next `len` bytes into a buffer that is not counted. So they must be few.
    pub(super) async fn copy(&mut self, len: usize) -> Result<Bytes, Ended> {
        let mut buffer = BytesMut::with_capacity(len);
        while buffer.len() < len {
            self.read_some(&mut buffer, len).await?;
        }
        Ok(buffer.freeze())
    }

    /// Moves the first bytes of a frame to the spool. Returns them if it has no space.
    async fn begin_in_spool(&self, len: usize, first: BytesMut) -> io::Result<Result<Spooled, BytesMut>> {
        match self.limits.memory.spool.begin(len, first).await {
            Ok(spooled) => Ok(Ok(spooled)),
            Err(Unspooled { bytes, error }) => {
                self.context.broker().failures().spool_failed(&error);
                bytes.map(Err).ok_or(error)
            }
        }
    }

    /// Gives up the buffer until all `len` bytes have arrived, or the spool fails. Then reads them back.
    async fn finish_in_spool(
        &mut self,
        mut spooled: Spooled,
        len: usize,
        since: Instant,
    ) -> Result<Bytes, Ended> {
        self.release();
        let mut unwritten = Bytes::new();
        while spooled.bytes() < len && unwritten.is_empty() {
            let piece = self.copy((len - spooled.bytes()).min(SPOOL_PIECE_BYTES)).await?;
            if let Err(error) = spooled.append(piece.clone()).await {
                self.context.broker().failures().spool_failed(&error);
                unwritten = piece;
            }
        }
        self.pace.note(len, since.elapsed());
        // A complete frame fills its buffer at once.
        self.wait_for_buffer(len, Content::Records(Pace::default())).await;
        self.admit(len).await?;
        let buffer = self.own.as_mut().map(|own| own.buffer.split(len)).unwrap_or_default();
        let mut frame = spooled.read(buffer).await?;
        frame.extend_from_slice(&unwritten);
        while frame.len() < len {
            self.read_some(&mut frame, len).await?;
        }
        Ok(frame.freeze())
    }

    /// Takes memory for decoded fields until the next frame begins, if it is free now.
    pub(super) fn try_hold(&mut self, bytes: usize) -> bool {
        self.limits.memory.frames.try_hold(bytes).map(|more| self.decoded.extend(more)).is_some()
    }

    /// Gives up the reserved buffer.
    pub(super) fn release(&mut self) -> Option<FrameBuffer> {
        self.progress = None;
        let Own { buffer, .. } = self.own.take()?;
        self.report_memory();
        Some(buffer)
    }

    /// Frees the part of the buffer for reading ahead that is empty. Call it before a long wait.
    pub(super) fn shrink_ahead(&mut self) {
        if self.ahead.is_empty() {
            mem::take(&mut self.ahead_memory).recycle(mem::take(&mut self.ahead));
            self.report_memory();
        } else if self.ahead.len() <= TINY_BYTES && self.ahead_memory.bytes() > TINY_BYTES {
            self.ahead = BytesMut::from(&self.ahead[..]);
            self.ahead_memory = FrameBuffer::default();
            self.report_memory();
        }
    }

    /// Adds bytes to a buffer whose capacity is `len`.
    async fn read_some(&mut self, buffer: &mut BytesMut, len: usize) -> Result<(), Ended> {
        let missing = len - buffer.len();
        if self.ahead.is_empty() && missing >= DIRECT_BYTES {
            self.shrink_ahead();
            return self.read_more(Some(buffer)).await;
        }
        let ahead = self.peek(1).await?;
        let some = ahead.len().min(missing);
        buffer.extend_from_slice(&ahead[..some]);
        self.advance(some);
        Ok(())
    }

    /// Reads ahead until `len` bytes are there. Returns false if they need a buffer of their own.
    async fn try_fill(&mut self, len: usize) -> Result<bool, Ended> {
        if self.ahead.capacity() < len && !self.make_space(len) {
            return Ok(false);
        }
        while self.ahead.len() < len {
            self.read_more(None).await?;
        }
        Ok(true)
    }

    /// Replaces the buffer for reading ahead by one for at least `len` bytes, if that is possible without waiting.
    fn make_space(&mut self, len: usize) -> bool {
        let Some(mut memory) = self.limits.memory.frames.try_read_ahead(len, self.read_size.get()) else {
            return false;
        };
        self.charge(memory.bytes() - self.ahead.len());
        let old = mem::replace(&mut self.ahead, memory.take());
        self.ahead.extend_from_slice(&old);
        self.ahead_memory = memory;
        self.report_memory();
        true
    }

    /// Waits for more bytes of the current frame, and reads them.
    async fn read_more(&mut self, own: Option<&mut BytesMut>) -> Result<(), Ended> {
        self.wait().await?;
        match self.read(own).await? {
            Some(0) => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            _ => Ok(()),
        }
    }

    /// Reads what has arrived into `own`, or else ahead. Returns how many bytes, and 0 at the end.
    async fn read(&mut self, own: Option<&mut BytesMut>) -> Result<Option<usize>, Ended> {
        let space = own.is_none().then(|| self.ahead.capacity() - self.ahead.len());
        // A socket can seem readable and have nothing. This must not wait, because it has no time limit.
        let Some(read) = self.stream.read_now(own.unwrap_or(&mut self.ahead)).await? else {
            yield_now().await;
            return Ok(None);
        };
        if let Some(space) = space.filter(|space| *space > TINY_BYTES) {
            self.read_size.note(read, space);
        }
        self.context.session.connection.usage.bytes_in.add(read as u64);
        self.progress = self
            .progress
            .map(|(since, bytes)| (since, bytes + read))
            .filter(|(_, bytes)| *bytes < PROGRESS_BYTES);
        Ok(Some(read))
    }

    /// Waits until the current frame continues.
    async fn wait(&mut self) -> Result<(), Ended> {
        let begun = Instant::now();
        let idle = self.limits.idle;
        let stalled = self.limits.patience.stalled;
        loop {
            let (since, bytes) = *self.progress.get_or_insert_with(|| (Instant::now(), 0));
            let check_at = idle.map_or(since + stalled, |idle| (since + stalled).min(begun + idle));
            let readable = timeout_at(check_at, self.stream.readable()).await;
            // A thread that was busy must not blame a client whose bytes are waiting.
            if let Ok(readable) = readable
                && (bytes == 0 || Instant::now() < check_at)
            {
                return Ok(readable?);
            }
            if idle.is_some_and(|idle| begun.elapsed() >= idle) {
                return Err(Ended::Idle);
            }
            if self.holds_wanted_memory() {
                let what = format!(
                    "others wait for memory, and only {bytes} bytes of the client's request arrived in {stalled:?}"
                );
                return Err(Ended::misbehaved("a frame that stalls", what));
            }
            self.progress = None;
        }
    }

    fn holds_wanted_memory(&self) -> bool {
        self.own.iter().any(|own| own.buffer.is_wanted())
            || self.ahead_memory.is_wanted()
            || (!self.decoded.is_empty() && self.limits.memory.frames.is_short())
    }

    /// Counts memory of a client that has not authenticated yet.
    fn charge(&self, bytes: usize) {
        if let Some(probation) = self.context.session.probation() {
            probation.charge(bytes);
        }
    }

    fn report_memory(&self) {
        let bytes = self.ahead_memory.bytes() + self.own.as_ref().map_or(0, |own| own.buffer.bytes());
        self.context.session.connection.usage.request_bytes.store(bytes, Ordering::Relaxed);
    }
}
