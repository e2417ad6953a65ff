//! The reading side of a connection: from frames to started requests.

use std::pin::pin;

use bytes::{BufMut, Bytes, BytesMut};
use ottla_engine::{Refused, RefusedFor};
use ottla_network::{Content, Reader, TINY_BYTES};
use ottla_protocol::{ApiKey, ELEMENT_BYTES_MIN, ELEMENT_BYTES_PER_BYTE, RequestFrame, RequestHeader};
use tokio::{
    task::yield_now,
    time::{Instant, sleep_until},
};

use super::{
    Ended, Limits, Pending, admit,
    input::{Input, TURN_BYTES},
    queue::Queue,
    refused,
    stuck_offsets::StuckOffsets,
    wide_produce::{self, WHOLE_BYTES_MAX},
};
use crate::{
    context::Context,
    dispatch::dispatch,
    handlers::produce::BATCHES_FROM,
    reply::{Part, Reply, RequestError},
};

/// After this many requests, the reader yields to the thread's other tasks, even if they are small.
const TURN_FRAMES: usize = 64;
/// The size of a frame's length field.
const LENGTH_BYTES: usize = 4;
/// The memory of a fetch that waits, for each byte of its request.
const FETCH_BYTES_PER_BYTE: usize = 12;

/// The requests of a connection.
pub(super) struct Requests<'a> {
    input: Input<'a>,
    context: &'a Context,
    limits: &'a Limits,
    stuck_offsets: StuckOffsets,
}

impl<'a> Requests<'a> {
    pub(super) fn new(stream: Reader, context: &'a Context, limits: &'a Limits) -> Self {
        let input = Input::new(stream, context, limits);
        Self { input, context, limits, stuck_offsets: StuckOffsets::default() }
    }

    /// Reads and starts requests until the client closes its side of the connection.
    pub(super) async fn read(&mut self, queue: &Queue) -> Result<(), Ended> {
        let mut turn = 0;
        let mut idle_timer = pin!(sleep_until(Instant::now()));
        loop {
            self.input.pause().await?;
            let idle = self.stuck_offsets.idle_limit(self.limits.idle);
            if !self.input.next_frame_begins(idle, idle_timer.as_mut(), &queue.downloaded_at).await? {
                return Ok(());
            }
            let len = self.read_length().await?;
            let pending = self.read_request(len).await?;
            // A request that still needs its buffer has taken it.
            self.input.release();
            if let Some(pending) = pending {
                queue.push(pending).await;
            }
            if self.context.session.has_failed() {
                return Ok(());
            }
            turn += len.max(TURN_BYTES / TURN_FRAMES);
            if turn >= TURN_BYTES {
                turn = 0;
                yield_now().await;
            }
        }
    }

    /// Reads and checks the length field of a frame.
    async fn read_length(&mut self) -> Result<usize, Ended> {
        let most = self.limits.memory.request_bytes_max.min(self.context.session.request_bytes_max());
        let start = self.input.peek(LENGTH_BYTES).await?;
        let length = i32::from_be_bytes([start[0], start[1], start[2], start[3]]);
        match usize::try_from(length) {
            Ok(bytes) if bytes <= most => {
                self.input.advance(LENGTH_BYTES);
                Ok(bytes)
            }
            _ if start.starts_with(b"GET ") || start.starts_with(b"POST") => {
                Err(Ended::misbehaved("HTTP", "the client speaks HTTP, not the Kafka protocol"))
            }
            _ if start.starts_with(&[0x10]) && start.windows(2).take(8).any(|it| it == b"MQ") => Err(
                Ended::misbehaved("MQTT", "the client speaks MQTT, which has a port of its own: see --mqtt"),
            ),
            // A TLS record: its type, such as a handshake or an alert, and the first byte of its version.
            _ if matches!(start, [0x14..=0x17, 3, ..]) => {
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
                // The bytes of a port scanner can look like this too, but they follow no valid request.
                let connection = &self.context.session.connection;
                if start[LENGTH_BYTES..].starts_with(&ApiKey::PRODUCE.0.to_be_bytes())
                    && connection.usage.requests.get() > 0
                {
                    let why = format_args!("{}: {what}", connection.describe());
                    self.context
                        .broker()
                        .refused()
                        .report_refused(Refused::new("", RefusedFor::Size, 1), &why);
                }
                Err(Ended::misbehaved("a frame's length", what))
            }
        }
    }

    /// Reads a frame of `len` bytes, and starts its request. Returns `None` if it gets no response.
    async fn read_request(&mut self, len: usize) -> Result<Option<Pending>, Ended> {
        let memory = &self.limits.memory;
        let session = &self.context.session;
        let key = match *self.input.peek(len.min(2)).await? {
            [high, low, ..] if len >= 2 && session.is_valid() && !session.expects_bare_message() => {
                Some(ApiKey(i16::from_be_bytes([high, low])))
            }
            _ => None,
        };
        let frame = if key == Some(ApiKey::PRODUCE) {
            if len > WHOLE_BYTES_MAX {
                let (header, reply) =
                    Box::pin(wide_produce::read(&mut self.input, self.context, len)).await?;
                return self.pending(&header, Instant::now(), Ok(reply), 0).await;
            }
            match self.input.try_take_in_place(len).await? {
                Some(frame) => frame,
                None => {
                    // If `acks` has not arrived yet, that of the previous large request counts. Without one, the broker assumes 0.
                    if let Some(is_zero) = has_acks_zero(self.input.peek(2).await?) {
                        self.input.awaits_acks = !is_zero;
                    }
                    self.read_whole(len, self.input.records()).await?
                }
            }
        } else if len <= TINY_BYTES {
            // The request may wait for long, so it must not keep the buffer that reads ahead.
            self.input.copy(len).await?
        } else if len <= memory.batch_bytes_max {
            self.read_whole(len, Content::Control { work: self.work(key, len) }).await?
        } else {
            let what = format!(
                "the client announced a frame of {len} bytes; the limit for a request without records is {} (memory.budget)",
                memory.batch_bytes_max
            );
            return Err(Ended::misbehaved("a frame's length", what));
        };
        self.start(&frame).await
    }

    async fn read_whole(&mut self, len: usize, content: Content) -> Result<Bytes, Ended> {
        self.input.reserve(len, content).await;
        self.input.take(len).await
    }

    /// The most memory that a request of `len` bytes needs besides its frame, until it is answered.
    fn work(&self, key: Option<ApiKey>, len: usize) -> usize {
        let elements_max = self.limits.memory.plan.request_arrays;
        match key {
            Some(ApiKey::FETCH) => (FETCH_BYTES_PER_BYTE * len).min(2 * elements_max),
            Some(_) => (ELEMENT_BYTES_PER_BYTE * len).min(elements_max),
            None => 0,
        }
    }

    /// Starts the request in a frame. Returns `None` if it gets no response.
    async fn start(&mut self, frame: &Bytes) -> Result<Option<Pending>, Ended> {
        if self.context.session.expects_bare_message() {
            return Box::pin(self.authenticate(frame)).await;
        }
        let memory = &self.limits.memory;
        let session = &self.context.session;
        let request = RequestFrame::decode(frame)
            .map_err(|error| {
                let what = format!("the client sent an invalid request: {error}. Is it a Kafka client?");
                Ended::misbehaved("an unknown request", what)
            })?
            .with_element_limit(if session.is_valid() {
                memory.plan.request_arrays
            } else {
                ELEMENT_BYTES_MIN
            });
        let arrived = Instant::now();
        admit(self.context, &request.header)?;
        let key = request.header.api_key;
        self.stuck_offsets.note(self.context, key);
        if key == ApiKey::PRODUCE {
            // Only produce requests need space for records. Other requests proceed without it.
            self.context.broker_handle.appender().ready(frame.len()).await;
        }
        let reply = dispatch(self.context, &request);
        let work = if key == ApiKey::FETCH { usize::MAX } else { request.element_bytes() };
        self.pending(&request.header, arrived, reply, work).await
    }

    /// Waits until the reply is known. A handler that runs later keeps the frame, and up to `work` bytes besides it.
    async fn pending(
        &mut self,
        header: &RequestHeader,
        arrived: Instant,
        mut reply: Result<Reply, RequestError>,
        work: usize,
    ) -> Result<Option<Pending>, Ended> {
        while let Ok(Reply::First(first)) = reply {
            reply = first.await;
        }
        let arrived = Some((header.api_key, arrived));
        Ok(match reply.map_err(|error| refused(header, &error))? {
            Reply::Nothing | Reply::First(_) => None,
            Reply::Now(frame) => {
                Some(Pending { answer: Box::pin(std::future::ready(Ok(frame))), arrived, request: None })
            }
            Reply::Detached(answer) => Some(Pending { answer, arrived, request: None }),
            Reply::Later(answer) => {
                let mut buffer = self.input.release().unwrap_or_default();
                buffer.hand_over(work);
                Some(Pending { answer, arrived, request: Some(Box::new(buffer)) })
            }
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
}

/// Whether the produce request that begins with these bytes has `acks=0`. `None` if they are too few.
fn has_acks_zero(start: &[u8]) -> Option<bool> {
    let number_at = |at: usize| start.get(at..at + 2).map(|it| i16::from_be_bytes([it[0], it[1]]));
    let version = number_at(2)?;
    let client_id_end = 10 + usize::try_from(number_at(8)?).unwrap_or(0);
    // No tagged fields, no transactional id, and then `acks`.
    let expected: &[u8] = if version >= ApiKey::PRODUCE.flexible_from() {
        &[0, 0, 0, 0]
    } else if version >= BATCHES_FROM {
        &[0xff, 0xff, 0, 0]
    } else {
        &[0, 0]
    };
    Some(start.get(client_id_end..client_id_end + expected.len())? == expected)
}

#[cfg(test)]
mod tests {
    use super::has_acks_zero;

    #[test]
    fn acks_are_found_in_each_layout() {
        for (version, before) in [(2, vec![]), (8, vec![0xff, 0xff]), (9, vec![0, 0])] {
            for (acks, expected) in [(vec![0, 0], Some(true)), (vec![0, 1], Some(false)), (vec![0], None)] {
                let header = vec![0, 0, 0, version, 0, 0, 0, 7, 0, 1, b'c'];
                assert_eq!(has_acks_zero(&[header, before.clone(), acks].concat()), expected);
            }
        }
    }
}
