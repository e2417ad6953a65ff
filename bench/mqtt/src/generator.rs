//! The load generator: one thread and epoll, with one read and one write for each ready connection.
//!
//! Each payload has its publisher and its number. A missing, repeated, reordered or altered message fails the run.

use std::io::{self, ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use crate::wire::{self, Packet};
use crate::{PATIENCE, Result, system};

pub const PAYLOAD_BYTES: usize = 100;

pub struct Generator {
    poll: Poll,
    /// Their tokens come first.
    publishers: Vec<Publisher>,
    subscribers: Vec<Subscriber>,
    /// The unacknowledged messages that each publisher may have.
    in_flight: u64,
    /// The publishers pause while the slowest subscriber is this many messages behind.
    lag_max: u64,
    sent: u64,
    pub acknowledged: u64,
    pub delivered: u64,
}

impl Generator {
    pub fn new(sockets: Vec<std::net::TcpStream>, in_flight: u64, lag_max: u64) -> Result<Self> {
        let poll = Poll::new()?;
        let mut publishers = Vec::new();
        for (index, socket) in sockets.into_iter().enumerate() {
            let link = Link::new(&poll, socket, index)?;
            let topic = format!("devices/{index}/data");
            publishers.push(Publisher { link, topic, sent: 0, acknowledged: 0 });
        }
        let subscribers = Vec::new();
        Ok(Self { poll, publishers, subscribers, in_flight, lag_max, sent: 0, acknowledged: 0, delivered: 0 })
    }

    /// Adds a client that must get every message, from the first one on.
    pub fn add_subscriber(&mut self, socket: std::net::TcpStream, qos: u8) -> Result<()> {
        let link = Link::new(&self.poll, socket, self.publishers.len() + self.subscribers.len())?;
        self.subscribers.push(Subscriber { link, qos, next: vec![0; self.publishers.len()], received: 0 });
        Ok(())
    }

    /// Publishes for this time. Then waits until every message is acknowledged and has reached every subscriber.
    pub fn run(&mut self, duration: Duration) -> Result<()> {
        let mut events = Events::with_capacity(1024);
        let mut buffer = vec![0; 64 << 10];
        let end = Instant::now() + duration;
        let mut last_progress = Instant::now();
        // The publishers with space in their window, in the order in which they got it.
        let mut ready: std::collections::VecDeque<_> = (0..self.publishers.len()).collect();
        loop {
            system::check_interrupt()?;
            let now = Instant::now();
            let lag = self
                .subscribers
                .iter()
                .map(|each| self.sent.saturating_sub(each.received))
                .max()
                .unwrap_or(0);
            if now < end {
                let mut space = if self.subscribers.is_empty() { u64::MAX } else { self.lag_max - lag };
                while space > 0
                    && let Some(index) = ready.pop_front()
                {
                    let publisher = &mut self.publishers[index];
                    let free = self.in_flight - publisher.pending();
                    let count = free.min(space);
                    publisher.publish(index, count)?;
                    self.sent += count;
                    space -= count;
                    if count < free {
                        ready.push_front(index);
                    }
                }
            } else if lag == 0 && self.acknowledged == self.sent {
                return Ok(());
            }
            if now - last_progress > PATIENCE {
                let sent = self.sent;
                let acknowledged = self.acknowledged;
                let counts = format!("{sent} sent, {acknowledged} acknowledged, a subscriber lacks {lag}");
                return Err(format!("no progress for {PATIENCE:?}: {counts}").into());
            }
            match self.poll.poll(&mut events, Some(Duration::from_millis(100))) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                outcome => outcome?,
            }
            let before = self.acknowledged + self.delivered;
            for Token(index) in events.iter().map(|event| event.token()) {
                if let Some(publisher) = self.publishers.get_mut(index) {
                    let was_full = publisher.pending() == self.in_flight;
                    let count = publisher.read(&mut buffer)?;
                    self.acknowledged += count;
                    if was_full && count > 0 {
                        ready.push_back(index);
                    }
                } else {
                    self.delivered += self.subscribers[index - self.publishers.len()].read(&mut buffer)?;
                }
            }
            if self.acknowledged + self.delivered > before {
                last_progress = now;
            }
        }
    }
}

struct Publisher {
    link: Link,
    topic: String,
    sent: u64,
    acknowledged: u64,
}

impl Publisher {
    fn pending(&self) -> u64 {
        self.sent - self.acknowledged
    }

    fn publish(&mut self, index: usize, count: u64) -> io::Result<()> {
        for number in self.sent..self.sent + count {
            wire::publish(
                &mut self.link.output,
                &self.topic,
                Some(packet_id(number)),
                &payload(index, number),
            );
        }
        self.sent += count;
        self.link.flush()
    }

    /// Returns the number of new acknowledgements.
    fn read(&mut self, buffer: &mut [u8]) -> Result<u64> {
        let before = self.acknowledged;
        self.link.exchange(buffer, |packet, _| {
            let number = self.acknowledged;
            if packet.first != wire::PUBACK || packet.body != packet_id(number) || number == self.sent {
                let got = format!("{:#04x} {:02x?}", packet.first, packet.body);
                return Err(
                    format!("expected PUBACK for message {number} of {}, got {got}", self.topic).into()
                );
            }
            self.acknowledged += 1;
            Ok(())
        })?;
        Ok(self.acknowledged - before)
    }
}

struct Subscriber {
    link: Link,
    qos: u8,
    /// The number of the next message of each publisher.
    next: Vec<u64>,
    received: u64,
}

impl Subscriber {
    /// Returns the number of new messages.
    fn read(&mut self, buffer: &mut [u8]) -> Result<u64> {
        let before = self.received;
        self.link.exchange(buffer, |packet, output| {
            let (id, got) = packet.message(self.qos)?;
            let index = usize::from(u16::from_be_bytes(*got.first_chunk().ok_or("a payload is too short")?));
            let next = self.next.get_mut(index).ok_or("a message has an unknown publisher")?;
            if got != payload(index, *next) {
                return Err(format!("expected message {next} of publisher {index}, got {got:02x?}").into());
            }
            *next += 1;
            self.received += 1;
            if let &[high, low] = id {
                output.extend_from_slice(&[wire::PUBACK, 2, high, low]);
            }
            Ok(())
        })?;
        Ok(self.received - before)
    }
}

/// A non-blocking connection and its buffers.
struct Link {
    socket: TcpStream,
    /// The beginning of an incomplete packet.
    input: Vec<u8>,
    output: Vec<u8>,
}

impl Link {
    fn new(poll: &Poll, socket: std::net::TcpStream, token: usize) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        let mut socket = TcpStream::from_std(socket);
        poll.registry().register(&mut socket, Token(token), Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self { socket, input: Vec::new(), output: Vec::new() })
    }

    /// Passes each packet that has arrived to `handle`, and sends the answers.
    fn exchange(
        &mut self,
        buffer: &mut [u8],
        mut handle: impl FnMut(Packet<'_>, &mut Vec<u8>) -> Result<()>,
    ) -> Result<()> {
        loop {
            let kept = self.input.len();
            buffer.get_mut(..kept).ok_or("a packet is too large")?.copy_from_slice(&self.input);
            let filled = match self.socket.read(&mut buffer[kept..]) {
                Ok(0) => return Err("the broker closed a connection".into()),
                Ok(count) => kept + count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error.into()),
            };
            let mut bytes = &buffer[..filled];
            while let Some(packet) = Packet::take(&mut bytes) {
                handle(packet, &mut self.output)?;
            }
            bytes.clone_into(&mut self.input);
            // A short read has emptied the socket, and epoll reports later bytes. That saves a call.
            if filled < buffer.len() {
                break;
            }
        }
        Ok(self.flush()?)
    }

    fn flush(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.socket.write(&self.output) {
                Ok(count) => drop(self.output.drain(..count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

pub fn packet_id(number: u64) -> [u8; 2] {
    ((number % 0xffff) as u16 + 1).to_be_bytes()
}

pub fn payload(publisher: usize, number: u64) -> [u8; PAYLOAD_BYTES] {
    let mut bytes = [number as u8; PAYLOAD_BYTES];
    bytes[..2].copy_from_slice(&(publisher as u16).to_be_bytes());
    bytes[2..10].copy_from_slice(&number.to_be_bytes());
    bytes
}
