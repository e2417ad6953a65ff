//! The packets for a client, in order. A packet can wait for a commit; the later ones then wait too.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io::IoSlice,
    task::{Context, Poll, ready},
};

use ottla_mqtt_protocol::{
    Reason,
    websocket::{BINARY, CLOSE, Head},
};
use ottla_network::Writer;

use crate::{
    commit::Commit,
    hub::Ending,
    memory::{Charge, Memory, Use},
    record::SharedMessage,
};

/// Longer bodies are sent from their message, so that many slow subscribers need no copies.
const COPY_BYTES_MAX: usize = 4 << 10;
/// The code in the last frame of WebSocket.
const NORMAL_CLOSURE: u16 = 1000;

/// The writing half of a connection.
pub(super) struct Output {
    writer: Writer,
    chunks: VecDeque<Chunk>,
    /// How many bytes of the first chunk were written.
    written: usize,
    /// The length of all chunks but the last one.
    earlier_bytes: usize,
    /// Whether a write has failed. The client may still have sent packets before it went.
    pub(super) is_broken: bool,
    /// Whether each packet gets a frame of WebSocket. Several may share one, but Paho's C client then stalls.
    has_frames: bool,
    /// Where the last packet begins in the last chunk, while it lacks its frame.
    unframed: Option<usize>,
    /// How many unsent bytes the socket held at the last check.
    unsent: Option<i32>,
    charge: Charge,
}

#[derive(Default)]
struct Chunk {
    after: Option<Commit>,
    bytes: Vec<u8>,
    /// A message, with the position from which its body follows.
    tail: Option<(SharedMessage, usize)>,
}

impl Output {
    pub(super) fn new(writer: Writer, memory: &Memory) -> Self {
        let charge = memory.charge(Use::Messages, 0);
        Self {
            writer,
            chunks: VecDeque::new(),
            written: 0,
            earlier_bytes: 0,
            is_broken: false,
            has_frames: false,
            unframed: None,
            unsent: None,
            charge,
        }
    }

    /// The buffer for a packet that must wait for this commit.
    pub(super) fn after(&mut self, commit: Option<Commit>) -> &mut Vec<u8> {
        self.frame_last_packet();
        let is_open = |last: &Chunk| {
            last.tail.is_none()
                && commit.as_ref().is_none_or(|it| last.after.as_ref().is_some_and(|after| after.is(it)))
        };
        // A chunk that is being written must not grow for ever.
        if !self.chunks.back().is_some_and(is_open) || (self.chunks.len() == 1 && self.written > 0) {
            self.earlier_bytes += self.chunks.back().map_or(0, Chunk::len);
            self.chunks.push_back(Chunk { after: commit, ..Chunk::default() });
        }
        let last = self.chunks.len() - 1;
        self.unframed = self.has_frames.then_some(self.chunks[last].bytes.len());
        &mut self.chunks[last].bytes
    }

    /// Adds the answer to a request for WebSocket. If it accepts that, frames follow.
    pub(super) fn add_http(&mut self, response: String, is_upgrade: bool) {
        self.add_raw(response.into());
        self.has_frames = is_upgrade;
    }

    /// Adds a control frame, if the connection has frames.
    pub(super) fn add_control(&mut self, opcode: u8, payload: &[u8]) {
        if self.has_frames {
            self.add_raw([Head::new(opcode, payload.len()).bytes(), payload].concat());
        }
    }

    /// Adds the body of a message from this position on to the last packet.
    pub(super) fn add_body(&mut self, message: SharedMessage, from: usize) {
        let Some(last) = self.chunks.back_mut() else { return };
        if message.body.len() - from <= COPY_BYTES_MAX {
            last.bytes.extend_from_slice(&message.body[from..]);
        } else {
            last.tail = Some((message, from));
        }
    }

    /// How many bytes are not written yet.
    pub(super) fn len(&self) -> usize {
        (self.earlier_bytes + self.chunks.back().map_or(0, Chunk::len)).saturating_sub(self.written)
    }

    /// Its length without the bodies that it shares.
    pub(super) fn own_bytes(&self) -> usize {
        self.chunks.iter().map(|chunk| size_of::<Chunk>() + chunk.bytes.capacity()).sum()
    }

    /// Whether it waits for the client, and not for a commit.
    pub(super) fn is_blocked(&self) -> bool {
        self.chunks.front().is_some_and(|first| first.after.is_none())
    }

    /// Whether the client has taken bytes from the socket since the last call.
    pub(super) fn is_draining(&mut self) -> bool {
        self.writer.is_draining(&mut self.unsent)
    }

    /// Writes until everything is sent, and counts the bytes.
    pub(super) fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        count: &mut usize,
    ) -> Poll<Result<(), Ending>> {
        self.frame_last_packet();
        let polled = self.poll_chunks(context, count);
        self.charge.set(self.own_bytes());
        polled
    }

    /// Writes the rest, and tells the client that nothing follows.
    pub(super) async fn finish(&mut self) {
        self.add_control(CLOSE, &NORMAL_CLOSURE.to_be_bytes());
        let _ = poll_fn(|context| self.poll_write(context, &mut 0)).await;
        self.writer.finish().await;
    }

    fn frame_last_packet(&mut self) {
        if let (Some(at), Some(last)) = (self.unframed.take(), self.chunks.back_mut())
            && last.len() > at
        {
            let head = Head::new(BINARY, last.len() - at);
            last.bytes.splice(at..at, head.bytes().iter().copied());
        }
    }

    fn add_raw(&mut self, bytes: Vec<u8>) {
        self.frame_last_packet();
        self.earlier_bytes += self.chunks.back().map_or(0, Chunk::len);
        self.chunks.push_back(Chunk { bytes, ..Chunk::default() });
    }

    fn poll_chunks(&mut self, context: &mut Context<'_>, count: &mut usize) -> Poll<Result<(), Ending>> {
        while let Some(first) = self.chunks.front_mut() {
            if let Some(commit) = &first.after
                && !ready!(commit.poll(context))
            {
                self.is_broken = true;
                return Poll::Ready(Err(Ending::Refused(
                    Reason::SERVER_BUSY,
                    "the session cannot be saved".into(),
                )));
            }
            first.after = None;
            let mut slices = [&first.bytes[..], first.body()].map(IoSlice::new);
            let mut slices = &mut slices[..];
            IoSlice::advance_slices(&mut slices, self.written);
            let written = match self.is_broken || slices.is_empty() {
                true => None,
                false => Some(ready!(self.writer.poll_write(context, slices)).unwrap_or(0)),
            };
            self.is_broken |= written == Some(0);
            *count += written.unwrap_or(0);
            self.written += written.unwrap_or(0);
            if self.is_broken || self.written == first.len() {
                let len = first.len();
                self.chunks.pop_front();
                self.written = 0;
                self.earlier_bytes = self.earlier_bytes.saturating_sub(len);
            }
        }
        self.chunks = VecDeque::new();
        self.is_broken = self.is_broken || ready!(self.writer.poll_flush(context)).is_err();
        Poll::Ready(Ok(()))
    }
}

impl Chunk {
    fn body(&self) -> &[u8] {
        self.tail.as_ref().map_or(&[], |(message, from)| &message.body[*from..])
    }

    fn len(&self) -> usize {
        self.bytes.len() + self.body().len()
    }
}
