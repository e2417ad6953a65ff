//! The bytes that a client has sent. An idle connection has no buffer.
//!
//! A packet arrives in the spool if it finds no memory, or if it is slow while others wait for its memory.

use std::{
    io, mem,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, Bytes, BytesMut};
use ottla_engine::{MemoryFor, headroom};
use ottla_mqtt_protocol::{Reason, packet_len, websocket::Decoder};
use ottla_network::{
    Content, FrameBuffer, NetworkThread, Pace, ReadSize, Reader, SLOW_ARRIVAL, SPOOL_AFTER,
    SPOOL_PIECE_BYTES, Spooled, Unspooled,
};
use tokio::time::{Instant, timeout};

use crate::hub::Ending;

/// The most bytes for one read, unless a packet is larger. They are handled without a break.
const READ_BYTES_MAX: usize = 32 << 10;

/// The reading half of a connection.
pub(super) struct Input {
    reader: Reader,
    /// Set for WebSocket. The buffer has only the data of its frames.
    frames: Option<Box<Decoder>>,
    buffer: BytesMut,
    held: FrameBuffer,
    read_size: ReadSize,
    pace: Pace,
    /// When the current packet got a buffer of its own, unless it must stay there.
    arriving_since: Option<Instant>,
    /// The current packet and its whole length, while it arrives in the spool.
    spooled: Option<(Spooled, usize)>,
    /// Waits for memory or for the spool.
    moving: Option<Pin<Box<dyn Future<Output = io::Result<Destination>>>>>,
}

/// Where a packet continues to arrive.
enum Destination {
    /// In a new buffer, from which it may move to the spool.
    Buffer(BytesMut, FrameBuffer),
    /// In a buffer in which it stays. `None` keeps the memory that the connection holds.
    LastBuffer(BytesMut, Option<FrameBuffer>),
    Spool(Spooled, usize),
}

impl Input {
    pub(super) fn new(reader: Reader) -> Self {
        Self {
            reader,
            frames: None,
            buffer: BytesMut::new(),
            held: FrameBuffer::default(),
            read_size: ReadSize::default(),
            pace: Pace::default(),
            arriving_since: None,
            spooled: None,
            moving: None,
        }
    }

    /// The next packet, if it is complete.
    pub(super) fn packet(&self, bytes_max: usize) -> Result<Option<&[u8]>, Ending> {
        match packet_len(&self.buffer)? {
            Some(len) if len > bytes_max => {
                let why = format!(
                    "the client announced a packet of {len} bytes; the limit is {bytes_max} (mqtt.max.packet.bytes, at most 1/32 of memory.budget; 64 KiB for CONNECT)"
                );
                Err(Ending::Refused(Reason::PACKET_TOO_LARGE, why.into()))
            }
            len => Ok(len.and_then(|len| self.buffer.get(..len))),
        }
    }

    /// The bytes that have arrived.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.buffer
    }

    /// Whether any bytes of the next packet have arrived.
    pub(super) fn has_data(&self) -> bool {
        !self.buffer.is_empty() || self.spooled.is_some() || self.moving.is_some()
    }

    pub(super) fn consume(&mut self, len: usize) {
        self.buffer.advance(len);
        self.release();
    }

    /// Reads all further bytes as frames of WebSocket, and also those that have arrived.
    pub(super) fn begin_frames(&mut self) -> Result<(), Ending> {
        self.frames = Some(Box::default());
        unframe(&mut self.frames, &mut self.buffer, 0)?;
        self.release();
        Ok(())
    }

    /// The payload of the last ping of WebSocket that has no answer yet.
    pub(super) fn take_ping(&mut self) -> Option<Vec<u8>> {
        self.frames.as_mut()?.take_ping()
    }

    /// Its memory.
    pub(super) fn held(&self) -> &FrameBuffer {
        &self.held
    }

    pub(super) fn waits_for_memory(&self) -> bool {
        self.moving.is_some()
    }

    pub(super) fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.moving.is_some() || self.is_closed() {
            Poll::Ready(Ok(()))
        } else {
            self.reader.poll_readable(context)
        }
    }

    /// Reads once, or moves the packet. Returns how many bytes came. The next packet must be incomplete.
    pub(super) fn poll_fill(
        &mut self,
        context: &mut Context<'_>,
        network: &NetworkThread,
    ) -> Poll<Result<usize, Ending>> {
        ready!(self.poll_readable(context))?;
        if self.moving.is_none() && self.is_closed() {
            return Poll::Ready(Err(Ending::Left));
        }
        if self.moving.is_none() && self.spooled.is_none() {
            self.make_space(network);
        }
        if let Some(moving) = &mut self.moving {
            let destination = ready!(moving.as_mut().poll(context));
            self.moving = None;
            self.continue_in(destination?);
            return Poll::Ready(Ok(0));
        }
        let read = match self.spooled.is_some() {
            true => ready!(self.poll_read_for_spool(context, network)),
            false => ready!(self.poll_read(context)),
        }?;
        Poll::Ready(if read == 0 { Err(Ending::Left) } else { Ok(read) })
    }

    /// Whether the client has closed its WebSocket.
    fn is_closed(&self) -> bool {
        self.frames.as_ref().is_some_and(|frames| frames.is_closed())
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<Result<usize, Ending>> {
        let have = self.buffer.len();
        let space = self.buffer.capacity() - self.buffer.len();
        let read = self.reader.poll_read(context, &mut self.buffer);
        unframe(&mut self.frames, &mut self.buffer, have)?;
        let is_full = self.buffer.len() == have + space;
        self.release();
        let read = ready!(read)?;
        self.read_size.note(read, space);
        if let Some(since) = self.arriving_since.take_if(|_| is_full) {
            self.pace.note(self.buffer.len(), since.elapsed());
        }
        Poll::Ready(Ok(read))
    }

    fn poll_read_for_spool(
        &mut self,
        context: &mut Context<'_>,
        network: &NetworkThread,
    ) -> Poll<Result<usize, Ending>> {
        let missing = self.spooled.as_ref().map_or(0, |(spooled, len)| len - spooled.bytes());
        let mut piece = BytesMut::with_capacity(missing.min(SPOOL_PIECE_BYTES));
        let read = ready!(self.reader.poll_read(context, &mut piece))?;
        unframe(&mut self.frames, &mut piece, 0)?;
        if let Some((spooled, len)) = self.spooled.take() {
            self.moving = Some(Box::pin(append_to_spool(network.clone(), spooled, len, piece.freeze())));
        }
        Poll::Ready(Ok(read))
    }

    /// Replaces a full buffer by one that has space for the whole packet, as far as its length is known. Gives up a buffer
    /// that fills slowly while others wait.
    fn make_space(&mut self, network: &NetworkThread) {
        let have = self.buffer.len();
        if have < self.buffer.capacity() {
            if self.held.is_wanted()
                && self.arriving_since.take_if(|since| since.elapsed() > SLOW_ARRIVAL).is_some()
            {
                let network = network.clone();
                let len = self.buffer.capacity();
                let first = mem::take(&mut self.buffer);
                self.pace.note(len, Duration::MAX);
                self.moving = Some(Box::pin(async move { begin_in_spool(&network, len, first).await }));
            }
            return;
        }
        // The request for WebSocket has no length.
        let needed =
            packet_len(&self.buffer).ok().flatten().filter(|len| *len > have).unwrap_or(have + have / 8 + 1);
        match network.frames.try_read_ahead(needed, have + self.read_size.get().min(READ_BYTES_MAX)) {
            Some(mut held) => {
                let mut buffer = held.take();
                buffer.extend_from_slice(&self.buffer);
                self.buffer = buffer;
                self.held = held;
            }
            None => {
                let first = mem::take(&mut self.buffer);
                self.moving = Some(Box::pin(grow(network.clone(), needed, self.pace, first)));
            }
        }
    }

    fn continue_in(&mut self, destination: Destination) {
        match destination {
            Destination::Buffer(buffer, held) => {
                self.buffer = buffer;
                self.held = held;
                self.arriving_since = Some(Instant::now());
            }
            Destination::LastBuffer(buffer, held) => {
                self.buffer = buffer;
                self.held = held.unwrap_or_else(|| mem::take(&mut self.held));
            }
            Destination::Spool(spooled, len) => {
                (self.spooled, self.held) = (Some((spooled, len)), FrameBuffer::default())
            }
        }
    }

    fn release(&mut self) {
        if self.buffer.is_empty() {
            (self.buffer, self.held) = Default::default();
        }
    }
}

/// Replaces the bytes from a position on with the data of their frames, if the connection has any.
fn unframe(frames: &mut Option<Box<Decoder>>, bytes: &mut BytesMut, from: usize) -> Result<(), Ending> {
    if let Some(frames) = frames {
        let len = frames.decode(&mut bytes[from..])?;
        bytes.truncate(from + len);
    }
    Ok(())
}

/// Finds space for a packet of `len` bytes that begins with `first`: in memory, or else in the spool.
async fn grow(
    network: NetworkThread,
    len: usize,
    pace: Pace,
    mut first: BytesMut,
) -> io::Result<Destination> {
    let mut held = match timeout(SPOOL_AFTER, wait_for_buffer(&network, len, pace)).await {
        Ok(held) => held,
        Err(_) => {
            match begin_in_spool(&network, len, first).await? {
                Destination::LastBuffer(same, _) => first = same,
                spool => return Ok(spool),
            }
            wait_for_buffer(&network, len, pace).await
        }
    };
    // The buffer ends with the packet, so it is released before the connection waits for another.
    let mut buffer = held.split(len);
    buffer.extend_from_slice(&first);
    Ok(Destination::Buffer(buffer, held))
}

async fn begin_in_spool(network: &NetworkThread, len: usize, first: BytesMut) -> io::Result<Destination> {
    match network.spool.begin(len, first).await {
        Ok(spooled) => Ok(Destination::Spool(spooled, len)),
        Err(Unspooled { bytes, error }) => {
            network.handle.broker().failures().spool_failed(&error);
            Ok(Destination::LastBuffer(bytes.ok_or(error)?, None))
        }
    }
}

/// Adds a piece. The packet returns to memory if it is complete, or if the spool fails.
async fn append_to_spool(
    network: NetworkThread,
    mut spooled: Spooled,
    len: usize,
    mut piece: Bytes,
) -> io::Result<Destination> {
    match spooled.append(piece.clone()).await {
        Ok(()) if spooled.bytes() < len => return Ok(Destination::Spool(spooled, len)),
        Ok(()) => piece.clear(),
        Err(error) => network.handle.broker().failures().spool_failed(&error),
    }
    let mut held = wait_for_buffer(&network, len, Pace::default()).await;
    let mut packet = spooled.read(held.split(len)).await?;
    packet.extend_from_slice(&piece);
    Ok(Destination::LastBuffer(packet, Some(held)))
}

async fn wait_for_buffer(network: &NetworkThread, len: usize, pace: Pace) -> FrameBuffer {
    let taking = network.frames.take(len, Content::Records(pace));
    let env = network.handle.broker().env();
    let buffer = env.wait_for_memory(MemoryFor::Requests, taking).await;
    headroom(env).delay(len).await;
    buffer
}
