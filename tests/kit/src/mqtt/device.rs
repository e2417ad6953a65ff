//! A model of a client that keeps its side of a session. It publishes numbers, and subscribes to them.

use std::{collections::BTreeSet, net::SocketAddr};

use super::client::{Client, Got, Hello, Message, PUBACK, PUBCOMP, PUBREC, PUBREL};

/// It uses so few packet ids that each comes again soon.
const IDS: u16 = 3;
/// The numbers are spread over this many topics.
pub const TOPICS: u32 = 4;

/// Everything that the client would keep on its own disk.
#[derive(Clone, Debug, Default)]
pub struct Device {
    hello_version: u8,
    filter: &'static str,
    pub qos: u8,
    /// Its client id, and the start of its topics.
    pub name: &'static str,
    pub retains: bool,
    /// Every so many messages, one is so large that a cluster uploads it.
    pub large_every: Option<u32>,
    is_subscribed: bool,
    /// How many numbers it has begun to publish.
    pub published: u32,
    /// Its unfinished messages in order: the packet id, and the number until PUBREC has come.
    unfinished: Vec<(u16, Option<u32>)>,
    /// The packet ids of the QoS 2 messages that it has got, until their PUBREL.
    unreleased: BTreeSet<u16>,
    pub received: Vec<u32>,
}

impl Device {
    pub fn new(hello_version: u8, filter: &'static str, qos: u8) -> Self {
        Self { hello_version, filter, qos, name: "n", ..Self::default() }
    }

    pub fn hello(&self) -> Hello {
        Hello { version: self.hello_version, ..Hello::persistent(self.name) }
    }

    /// Connects, and works until it has published and received `total` numbers. Before each packet that it sends, it calls
    /// `persist`. If that returns `false`, the connection breaks, and this packet and all unread ones are lost.
    /// Returns `Ok(false)` then.
    pub fn run(
        &mut self,
        address: SocketAddr,
        total: u32,
        persist: impl FnMut(&Self) -> bool,
    ) -> Result<bool, String> {
        self.run_on(Client::resume(address, &self.hello()), total, persist)
    }

    /// The same on a connection that has got its CONNACK.
    pub fn run_on(
        &mut self,
        (mut client, has_session): (Client, bool),
        total: u32,
        mut persist: impl FnMut(&Self) -> bool,
    ) -> Result<bool, String> {
        if self.is_subscribed && !has_session {
            return Err("the session is lost".into());
        }
        if !self.is_subscribed {
            client.subscribe(self.filter, self.qos);
            self.is_subscribed = true;
        }
        let mut due = Vec::from_iter(self.unfinished.iter().map(|(id, number)| match number {
            Some(number) => Got::Publish(Message { is_duplicate: true, ..self.message(*id, *number) }),
            None => Got::Ack(PUBREL, *id, 0),
        }));
        loop {
            while self.published < total
                && let Some(id) = (1..=IDS).find(|id| self.unfinished.iter().all(|(other, _)| other != id))
            {
                self.unfinished.push((id, Some(self.published)));
                due.push(Got::Publish(self.message(id, self.published)));
                self.published += 1;
            }
            for packet in due.drain(..) {
                match packet {
                    _ if !persist(self) => return Ok(false),
                    Got::Publish(message) => client.send_message(&message),
                    Got::Ack(first, id, _) => client.ack(first, id),
                    _ => unreachable!(),
                }
            }
            if self.unfinished.is_empty()
                && self.unreleased.is_empty()
                && (0..total).all(|it| self.received.contains(&it))
            {
                return Ok(true);
            }
            // A broker that has lost a message leaves the device waiting for it.
            match client.try_receive().map_err(|error| format!("nothing comes: {error}"))? {
                Got::Closed | Got::Disconnect(_) => return Ok(false),
                packet => due.extend(self.handle(packet)),
            }
            self.check_order()?;
        }
    }

    /// Checks numbers in the order in which they came.
    pub fn check(&self, numbers: &[u32]) -> Result<(), String> {
        let mut next = Vec::from_iter(0..TOPICS);
        for number in numbers {
            let next = &mut next[(number % TOPICS) as usize];
            if number > next || (number < next && self.qos == 2) {
                return Err(format!("{number} came instead of {next}: {numbers:?}"));
            }
            *next = (*next).max(number + TOPICS);
        }
        Ok(())
    }

    fn check_order(&self) -> Result<(), String> {
        self.check(&self.received)
    }

    fn message(&self, id: u16, number: u32) -> Message {
        let is_large = self.large_every.is_some_and(|every| number.is_multiple_of(every));
        let payload = "0".repeat(if is_large { 70_000 } else { 0 }) + &number.to_string();
        let topic = format!("{}/{}", self.name, number % TOPICS);
        Message { id, retain: self.retains, ..Message::new(&topic, payload, self.qos) }
    }

    /// Returns the answer.
    fn handle(&mut self, packet: Got) -> Option<Got> {
        match packet {
            Got::Publish(message) => {
                assert_eq!(message.qos, self.qos);
                if message.qos == 1 || self.unreleased.insert(message.id) {
                    self.received.push(message.text().parse().unwrap());
                }
                return Some(Got::Ack(if message.qos == 1 { PUBACK } else { PUBREC }, message.id, 0));
            }
            Got::Ack(PUBREL, id, _) => {
                self.unreleased.remove(&id);
                return Some(Got::Ack(PUBCOMP, id, 0));
            }
            Got::Ack(PUBREC, id, 0) => {
                self.unfinished.iter_mut().find(|(other, _)| *other == id).unwrap().1 = None;
                return Some(Got::Ack(PUBREL, id, 0));
            }
            Got::Ack(PUBACK | PUBCOMP, id, _) => self.unfinished.retain(|(other, _)| *other != id),
            other => panic!("{other:?}"),
        }
        None
    }
}
