//! Publishes and receives given messages with QoS 1, over blocking sockets. The payloads are those of the generator.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::clients::{self, Session};
use crate::generator::{packet_id, payload};
use crate::wire::{self, Packet};
use crate::{Result, system};

/// The publisher sends this many messages, and then waits for their acknowledgements.
const WINDOW: usize = 2000;

#[derive(Debug, PartialEq)]
pub struct Message {
    pub topic: String,
    /// The number in the payload.
    pub number: usize,
    pub retain: bool,
}

impl Message {
    /// A message that is not retained.
    pub fn new(topic: String, number: usize) -> Self {
        Self { topic, number, retain: false }
    }

    fn encode(&self, id: [u8; 2], out: &mut Vec<u8>) {
        let start = out.len();
        wire::publish(out, &self.topic, Some(id), &payload(0, self.number as u64));
        if self.retain {
            out[start] |= wire::RETAIN;
        }
    }

    /// Returns the packet id too. Fails if the payload is altered.
    fn decode<'a>(packet: &Packet<'a>) -> Result<(&'a [u8], Self)> {
        let (id, got) = packet.message(1)?;
        let topic = str::from_utf8(&packet.body[2..packet.body.len() - id.len() - got.len()])?.into();
        let number = u64::from_be_bytes(got.get(2..10).ok_or("a payload is too short")?.try_into()?);
        if got != payload(0, number) {
            return Err(format!("a message of {topic} has the payload {got:02x?}").into());
        }
        Ok((id, Self { topic, number: number as usize, retain: packet.first & wire::RETAIN != 0 }))
    }
}

/// Publishes through one connection. Each message must get its PUBACK, in order.
pub fn publish(broker: SocketAddr, messages: impl IntoIterator<Item = Message>) -> Result<()> {
    let mut socket = clients::connect(broker, "publisher", 1, Session::Clean)?.remove(0);
    let mut messages = messages.into_iter().zip((0..).map(packet_id)).peekable();
    while messages.peek().is_some() {
        system::check_interrupt()?;
        let mut packets = Vec::new();
        let mut answers = Vec::new();
        for (message, id) in messages.by_ref().take(WINDOW) {
            message.encode(id, &mut packets);
            answers.push([wire::PUBACK, 2, id[0], id[1]]);
        }
        socket.write_all(&packets)?;
        let mut got = vec![0; answers.as_flattened().len()];
        socket.read_exact(&mut got).map_err(|error| format!("cannot read PUBACK: {error}"))?;
        if let Some((got, answer)) = got.chunks(4).zip(&answers).find(|(got, answer)| got != answer) {
            return Err(format!("PUBACK is {got:02x?}, not {answer:02x?}").into());
        }
    }
    Ok(())
}

/// The messages of a subscriber.
pub struct Inbox {
    socket: TcpStream,
    /// The beginning of an incomplete packet.
    input: Vec<u8>,
    /// These messages are acknowledged already.
    arrived: VecDeque<Message>,
}

impl Inbox {
    pub fn new(socket: TcpStream) -> Self {
        Self { socket, input: Vec::new(), arrived: VecDeque::new() }
    }

    pub fn next(&mut self) -> Result<Message> {
        loop {
            match self.arrived.pop_front() {
                Some(message) => return Ok(message),
                None => self.read()?,
            }
        }
    }

    /// The next messages must be these, in this order.
    pub fn expect(&mut self, messages: &[Message]) -> Result<()> {
        messages.iter().try_for_each(|expected| match self.next() {
            Ok(got) if got == *expected => Ok(()),
            Ok(got) => Err(format!("expected {expected:?}, got {got:?}").into()),
            Err(error) => Err(format!("expected {expected:?}: {error}").into()),
        })
    }

    /// Proves that no message is pending: a new message for `topic` must be the next one. Then disconnects.
    pub fn expect_no_more(mut self, broker: SocketAddr, topic: &str) -> Result<()> {
        let last = || [Message::new(topic.into(), usize::MAX)];
        publish(broker, last())?;
        self.expect(&last())?;
        clients::disconnect(vec![self.socket])
    }

    fn read(&mut self) -> Result<()> {
        system::check_interrupt()?;
        let mut buffer = [0; 32 << 10];
        match self.socket.read(&mut buffer).map_err(|error| format!("cannot read a message: {error}"))? {
            0 => return Err("the broker closed a connection".into()),
            count => self.input.extend_from_slice(&buffer[..count]),
        }
        let mut bytes = &self.input[..];
        let mut answers = Vec::new();
        while let Some(packet) = Packet::take(&mut bytes) {
            let (id, message) = Message::decode(&packet)?;
            self.arrived.push_back(message);
            answers.extend([wire::PUBACK, 2, id[0], id[1]]);
        }
        self.input = bytes.to_vec();
        Ok(self.socket.write_all(&answers)?)
    }
}
