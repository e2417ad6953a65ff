//! The bytes that a client has sent. An idle connection has no buffer, and a buffer grows with the bytes that arrive.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, BytesMut};
use ottla_mqtt_protocol::{Reason, packet_len};
use ottla_network::{FrameMemory, Held, ReadSize, Reader};

use crate::hub::Ending;

/// The most bytes for one read, unless a packet is larger. They are handled without a break.
const READ_BYTES_MAX: usize = 32 << 10;

/// The reading half of a connection.
pub(super) struct Input {
    reader: Reader,
    buffer: BytesMut,
    held: Held,
    read_size: ReadSize,
    /// Waits for the memory of a larger buffer.
    growing: Option<Pin<Box<dyn Future<Output = Held>>>>,
}

impl Input {
    pub(super) fn new(reader: Reader) -> Self {
        Self {
            reader,
            buffer: BytesMut::new(),
            held: Held::default(),
            read_size: ReadSize::default(),
            growing: None,
        }
    }

    /// The next packet, if it is complete.
    pub(super) fn packet(&self, bytes_max: usize) -> Result<Option<&[u8]>, Ending> {
        match packet_len(&self.buffer)? {
            Some(len) if len > bytes_max => {
                let why = format!(
                    "the client announced a packet of {len} bytes; the limit is {bytes_max} (mqtt.max.packet.bytes, or 64 KiB for CONNECT)"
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

    pub(super) fn consume(&mut self, len: usize) {
        self.buffer.advance(len);
        self.release();
    }

    /// Its memory.
    pub(super) fn held(&self) -> &Held {
        &self.held
    }

    pub(super) fn waits_for_memory(&self) -> bool {
        self.growing.is_some()
    }

    pub(super) fn poll_readable(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.reader.poll_readable(context)
    }

    /// Reads once, and returns how many bytes came. The next packet must be incomplete.
    pub(super) fn poll_fill(
        &mut self,
        context: &mut Context<'_>,
        frames: &FrameMemory,
    ) -> Poll<Result<usize, Ending>> {
        ready!(self.poll_readable(context))?;
        if self.buffer.len() == self.buffer.capacity() {
            ready!(self.poll_grow(context, frames));
        }
        let room = self.buffer.capacity() - self.buffer.len();
        let read = self.reader.poll_read(context, &mut self.buffer);
        self.release();
        let read = ready!(read)?;
        self.read_size.note(read, room);
        Poll::Ready(if read == 0 { Err(Ending::Left) } else { Ok(read) })
    }

    /// Makes room for four times the bytes of the packet that have arrived, but not for more than the whole packet.
    fn poll_grow(&mut self, context: &mut Context<'_>, frames: &FrameMemory) -> Poll<()> {
        let (have, whole) = (self.buffer.len(), packet_len(&self.buffer).ok().flatten().unwrap_or(0));
        let wanted = whole.min(4 * have).max(have + self.read_size.get().min(READ_BYTES_MAX));
        // A busy client's buffer may never be empty, but others wait for the reserve.
        let mut from_pool = Held::default();
        if self.held.has_turn() && frames.try_grow(&mut from_pool, wanted) {
            self.held = from_pool;
        }
        if self.growing.is_some() || !frames.try_grow(&mut self.held, wanted) {
            let growing = self.growing.get_or_insert_with(|| {
                let (frames, mut held) = (frames.clone(), std::mem::take(&mut self.held));
                Box::pin(async move {
                    frames.grow(&mut held, wanted).await;
                    held
                })
            });
            self.held = ready!(growing.as_mut().poll(context));
            self.growing = None;
        }
        self.held.shrink(wanted);
        let mut buffer = BytesMut::with_capacity(wanted);
        buffer.extend_from_slice(&self.buffer);
        self.buffer = buffer;
        Poll::Ready(())
    }

    fn release(&mut self) {
        if self.buffer.is_empty() {
            (self.buffer, self.held) = Default::default();
        }
    }
}
