//! The bytes that a client has sent. An idle connection has no buffer.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, BytesMut};
use ottla_engine::MemoryFor;
use ottla_mqtt_protocol::{Reason, packet_len};
use ottla_network::{Content, FrameBuffer, NetworkThread, Pace, ReadSize, Reader};
use tokio::time::Instant;

use crate::hub::Ending;

/// The most bytes for one read, unless a packet is larger. They are handled without a break.
const READ_BYTES_MAX: usize = 32 << 10;

/// The reading half of a connection.
pub(super) struct Input {
    reader: Reader,
    buffer: BytesMut,
    held: FrameBuffer,
    read_size: ReadSize,
    pace: Pace,
    /// When the current packet got a buffer of its own.
    arriving_since: Option<Instant>,
    /// Waits for the memory of a larger buffer.
    growing: Option<Pin<Box<dyn Future<Output = FrameBuffer>>>>,
}

impl Input {
    pub(super) fn new(reader: Reader) -> Self {
        Self {
            reader,
            buffer: BytesMut::new(),
            held: FrameBuffer::default(),
            read_size: ReadSize::default(),
            pace: Pace::default(),
            arriving_since: None,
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
    pub(super) fn held(&self) -> &FrameBuffer {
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
        network: &NetworkThread,
    ) -> Poll<Result<usize, Ending>> {
        ready!(self.poll_readable(context))?;
        if self.buffer.len() == self.buffer.capacity() {
            ready!(self.poll_grow(context, network));
        }
        let room = self.buffer.capacity() - self.buffer.len();
        let read = self.reader.poll_read(context, &mut self.buffer);
        self.release();
        let read = ready!(read)?;
        self.read_size.note(read, room);
        if let Some(since) = self.arriving_since.take_if(|_| read == room) {
            self.pace.note(self.buffer.len(), since.elapsed());
        }
        Poll::Ready(if read == 0 { Err(Ending::Left) } else { Ok(read) })
    }

    /// Replaces the full buffer by one that has room for the whole packet, as far as its length is known.
    fn poll_grow(&mut self, context: &mut Context<'_>, network: &NetworkThread) -> Poll<()> {
        let have = self.buffer.len();
        let needed = packet_len(&self.buffer).ok().flatten().unwrap_or(have + 1);
        let usual = have + self.read_size.get().min(READ_BYTES_MAX);
        let read_ahead =
            if self.growing.is_none() { network.frames.try_read_ahead(needed, usual) } else { None };
        let (mut buffer, held) = match read_ahead {
            Some(mut held) => (held.take(), held),
            None => {
                let growing = self.growing.get_or_insert_with(|| {
                    let (frames, broker) = (network.frames.clone(), network.handle.broker().clone());
                    let content = Content::Records(self.pace);
                    Box::pin(async move {
                        broker.wait_for_memory(MemoryFor::Requests, frames.take(needed, content)).await
                    })
                });
                let mut held = ready!(growing.as_mut().poll(context));
                (self.growing, self.arriving_since) = (None, Some(Instant::now()));
                // The buffer ends with the packet, so it is released before the connection waits for another.
                (held.split(needed), held)
            }
        };
        buffer.extend_from_slice(&self.buffer);
        (self.buffer, self.held) = (buffer, held);
        Poll::Ready(())
    }

    fn release(&mut self) {
        if self.buffer.is_empty() {
            (self.buffer, self.held) = Default::default();
        }
    }
}
