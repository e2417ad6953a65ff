//! The MQTT clients of a workload. A publisher and a subscriber keep their sessions for the whole run, and visitors read the
//! retained messages.
//!
//! An `io::Error` means that a connection has failed, and the clients then resume. Any other error is a broken promise.

use std::{
    collections::BTreeSet,
    io,
    net::{SocketAddr, TcpStream},
    rc::Rc,
};

use anyhow::{Context, Result, bail, ensure};
use fastrand::Rng;
use ottla_testing_internal::{
    PATIENCE,
    mqtt::client::{Client, Got, Hello, Message, PUBACK, PUBCOMP, PUBREC, PUBREL, property, string},
};
use tokio::{task::spawn_blocking, time::Instant};

use crate::{
    load::Load,
    sequence::{Sequence, number, value},
    workload::Workload,
    writers::next_burst,
};

/// The messages of a workload go to this many MQTT topics in turn.
const TOPICS: u64 = 8;
const SUBSCRIBE: u8 = 0x82;
const SESSION_EXPIRY: u8 = 0x11;

/// Writes and reads a workload.
pub async fn exchange(load: Rc<Load>, workload: Rc<Workload>, qos: u8, mut random: Rng) -> Result<()> {
    let session = |role: &str, expiry_seconds| Session {
        hello: Hello {
            properties: property(SESSION_EXPIRY, expiry_seconds),
            ..Hello::persistent(&format!("{}-{role}", workload.topic))
        },
        addresses: load.brokers.iter().map(|it| it.mqtt).collect(),
        client: None,
        is_stored: false,
    };
    let mut devices = Devices {
        prefix: workload.topic,
        size: workload.size,
        qos,
        publisher: session("publisher", u32::MAX),
        published: 0,
        step: PublishStep::Unsent,
        subscriber: session("subscriber", u32::MAX),
        is_subscribed: false,
        received: Sequence::default(),
        unreleased: BTreeSet::new(),
    };
    loop {
        let end = next_burst(&load, &[&workload], &mut random).await.end;
        if random.u8(..4) == 0 {
            // This burst becomes the subscriber's backlog.
            devices.drop_connections();
        }
        let has_visitor = random.u8(..4) == 0;
        loop {
            let visitor = has_visitor.then(|| session(&random.u64(..).to_string(), 5));
            let start = Instant::now();
            let result;
            (result, devices) = spawn_blocking(move || (devices.advance(end, visitor), devices)).await?;
            if result.as_ref().is_err_and(|error| !error.is::<io::Error>()) {
                return result.with_context(|| format!("MQTT with QoS {qos}"));
            }
            workload.acknowledged.set(devices.published);
            if load.judge("MQTT bursts", start, result).await.is_some() {
                break;
            }
            devices.drop_connections();
        }
        workload.read.set(devices.received.next);
        load.report.count("checks of retained messages", has_visitor.into());
    }
}

struct Devices {
    prefix: &'static str,
    size: usize,
    qos: u8,
    publisher: Session,
    /// The number of messages whose handshakes are complete.
    published: u64,
    /// The progress of the next message.
    step: PublishStep,
    subscriber: Session,
    is_subscribed: bool,
    received: Sequence,
    /// The packet ids of received messages of QoS 2, until their PUBREL.
    unreleased: BTreeSet<u16>,
}

#[derive(PartialEq)]
enum PublishStep {
    Unsent,
    Sent,
    Stored,
}

impl Devices {
    /// Publishes and receives the messages below `end`.
    fn advance(&mut self, end: u64, visitor: Option<Session>) -> Result<()> {
        if !self.is_subscribed {
            subscribe(self.subscriber.connect()?, self.prefix, self.qos)?;
            self.is_subscribed = true;
        }
        while self.published < end {
            self.publish().context("publishing")?;
        }
        while self.received.next < end || !self.unreleased.is_empty() {
            self.receive().context("receiving")?;
        }
        visitor.map_or(Ok(()), |it| self.check_retained(it).context("reading retained messages"))
    }

    fn drop_connections(&mut self) {
        self.publisher.client = None;
        self.subscriber.client = None;
    }

    fn publish(&mut self) -> Result<()> {
        // A packet id comes again soon, so a message is lost if the broker keeps its id for too long.
        let client = self.publisher.connect()?;
        let id = (self.published % 3) as u16 + 1;
        if self.step != PublishStep::Stored {
            let topic = format!("{}/{}", self.prefix, self.published % TOPICS);
            let message = Message::retained(&topic, value(self.published, self.size), self.qos);
            client.send_message(&Message { id, is_duplicate: self.step == PublishStep::Sent, ..message });
            self.step = PublishStep::Sent;
            let answer = next_packet(client)?;
            let expected = if self.qos == 1 { PUBACK } else { PUBREC };
            ensure!(answer == Got::Ack(expected, id, 0), "PUBLISH got {answer:?}");
            self.step = PublishStep::Stored;
        }
        if self.qos == 2 {
            client.ack(PUBREL, id);
            let answer = next_packet(client)?;
            ensure!(matches!(answer, Got::Ack(PUBCOMP, it, _) if it == id), "PUBREL got {answer:?}");
        }
        self.published += 1;
        self.step = PublishStep::Unsent;
        Ok(())
    }

    fn receive(&mut self) -> Result<()> {
        let client = self.subscriber.connect()?;
        match next_packet(client)? {
            Got::Publish(message) if message.qos == self.qos => {
                let number = number(Some(&message.payload), self.size)?;
                let is_new = if self.qos == 1 {
                    number >= self.received.next
                } else {
                    self.unreleased.insert(message.id)
                };
                if is_new {
                    self.received.read(number, 0)?;
                }
                client.ack(if self.qos == 1 { PUBACK } else { PUBREC }, message.id);
            }
            Got::Ack(PUBREL, id, _) => {
                self.unreleased.remove(&id);
                client.ack(PUBCOMP, id);
            }
            other => bail!("the broker sent {other:?}"),
        }
        Ok(())
    }

    /// The visitor leaves its session to expire.
    fn check_retained(&self, mut visitor: Session) -> Result<()> {
        let client = visitor.connect()?;
        subscribe(client, self.prefix, 1)?;
        let mut missing = BTreeSet::from_iter(self.published.saturating_sub(TOPICS)..self.published);
        while !missing.is_empty() {
            match next_packet(client)? {
                Got::Publish(message) if message.retain => {
                    let number = number(Some(&message.payload), self.size)?;
                    ensure!(missing.remove(&number), "message {number} came instead of one of {missing:?}");
                    client.ack(PUBACK, message.id);
                }
                other => bail!("the broker sent {other:?}"),
            }
        }
        Ok(())
    }
}

struct Session {
    hello: Hello,
    addresses: Vec<SocketAddr>,
    client: Option<Client>,
    /// Whether a broker has confirmed the session.
    is_stored: bool,
}

impl Session {
    fn connect(&mut self) -> Result<&mut Client> {
        if let Some(client) = self.client.take() {
            return Ok(self.client.insert(client));
        }
        // In a cluster, only the active broker listens.
        let stream = TcpStream::connect(&*self.addresses)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let mut client = Client::greet(stream, &self.hello);
        match next_packet(&mut client)? {
            Got::ConnAck { has_session, code: 0, .. } => {
                ensure!(has_session || !self.is_stored, "session {} is lost", self.hello.id);
            }
            refusal => return Err(io::Error::other(format!("{refusal:?}")).into()),
        }
        self.is_stored = true;
        Ok(self.client.insert(client))
    }
}

fn subscribe(client: &mut Client, prefix: &str, qos: u8) -> Result<()> {
    // The packet id is 1, and there are no properties.
    client.send(SUBSCRIBE, &[vec![0, 1, 0], string(format!("{prefix}/+")), vec![qos]].concat());
    let answer = next_packet(client)?;
    ensure!(answer == Got::Codes(vec![qos]), io::Error::other(format!("SUBSCRIBE got {answer:?}")));
    Ok(())
}

fn next_packet(client: &mut Client) -> io::Result<Got> {
    match client.try_receive()? {
        end @ (Got::Closed | Got::Disconnect(_)) => Err(io::Error::other(format!("{end:?}"))),
        packet => Ok(packet),
    }
}
