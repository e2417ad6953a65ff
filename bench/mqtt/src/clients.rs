//! Connects and subscribes clients with blocking sockets. Nothing here is timed.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::wire::{self, Packet};
use crate::{PATIENCE, Result, system};

/// The clients that connect together. Mosquitto's listen backlog is 100.
const BATCH: usize = 50;
/// The longest wait for a broker that loads its data.
const START_PATIENCE: Duration = Duration::from_secs(120);

/// The kind of session that a client asks for.
#[derive(Clone, Copy, PartialEq)]
pub enum Session {
    Clean,
    /// A new session that outlives its connection.
    Persistent,
    /// A persistent session that the broker must have already.
    Resumed,
}

/// Connects the clients `NAME0`, `NAME1` and so on.
pub fn connect(broker: SocketAddr, name: &str, count: usize, session: Session) -> Result<Vec<TcpStream>> {
    connect_with(broker, count, session, |index| {
        wire::connect(&format!("{name}{index}"), session == Session::Clean)
    })
}

/// Connects clients that each send the CONNECT `packet(index)`.
pub fn connect_with(
    broker: SocketAddr,
    count: usize,
    session: Session,
    packet: impl Fn(usize) -> Vec<u8>,
) -> Result<Vec<TcpStream>> {
    let mut sockets = Vec::with_capacity(count);
    for start in (0..count).step_by(BATCH) {
        system::check_interrupt()?;
        for index in start..count.min(start + BATCH) {
            let mut socket = TcpStream::connect_timeout(&broker, PATIENCE)
                .map_err(|error| format!("cannot connect client {index}: {error}"))?;
            socket.set_nodelay(true)?;
            socket.set_read_timeout(Some(PATIENCE))?;
            system::reset_on_close(&socket)?;
            socket.write_all(&packet(index))?;
            sockets.push(socket);
        }
        for socket in &sockets[start..] {
            expect(socket, "CONNACK", &[wire::CONNACK, 2, u8::from(session == Session::Resumed), 0])?;
        }
    }
    Ok(sockets)
}

/// Waits for a CONNACK from a broker that may still be loading its data.
pub fn wait_for_answer(broker: SocketAddr) -> Result<()> {
    let mut socket = TcpStream::connect_timeout(&broker, PATIENCE)?;
    socket.set_read_timeout(Some(START_PATIENCE))?;
    socket.write_all(&wire::connect("probe", true))?;
    expect(&socket, "the first CONNACK after a start", &[wire::CONNACK, 2, 0, 0])
}

/// Gives each client the subscription `filter(index)`.
pub fn subscribe(sockets: &[TcpStream], qos: u8, filter: impl Fn(usize) -> String) -> Result<()> {
    subscribe_to_several(sockets, qos, |index| [filter(index)])
}

/// Gives each client the subscriptions `filters(index)`, with one packet.
pub fn subscribe_to_several<const N: usize>(
    sockets: &[TcpStream],
    qos: u8,
    filters: impl Fn(usize) -> [String; N],
) -> Result<()> {
    for (number, batch) in sockets.chunks(BATCH).enumerate() {
        for (index, mut socket) in batch.iter().enumerate() {
            socket.write_all(&wire::subscribe(&filters(number * BATCH + index), qos))?;
        }
        batch.iter().try_for_each(|socket| expect(socket, "SUBACK", &wire::suback(N, qos)))?;
    }
    Ok(())
}

/// Returns when the broker has closed the connections.
pub fn disconnect(sockets: Vec<TcpStream>) -> Result<()> {
    sockets.iter().try_for_each(|mut socket| socket.write_all(&wire::DISCONNECT))?;
    for mut socket in sockets {
        socket.read_to_end(&mut Vec::new())?;
    }
    Ok(())
}

/// Reads the payload of the next message, which must have QoS 0.
pub fn receive(mut socket: &TcpStream) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    loop {
        let mut byte = [0];
        socket.read_exact(&mut byte)?;
        bytes.push(byte[0]);
        if let Some(packet) = Packet::take(&mut &bytes[..]) {
            return Ok(packet.message(0)?.1.to_vec());
        }
    }
}

/// Clients that send nothing. Each subscribes to a topic of its own, beside the topics of the publishers.
pub struct IdleClients(pub Vec<TcpStream>);

impl IdleClients {
    pub fn connect(broker: SocketAddr, count: usize) -> Result<Self> {
        let sockets = connect(broker, "idle", count, Session::Clean)?;
        subscribe(&sockets, 1, Self::topic)?;
        Ok(Self(sockets))
    }

    /// Proves that the broker still serves each subscription: each client must get a message, and none before it.
    pub fn check(&self, broker: SocketAddr) -> Result<()> {
        let mut publisher = connect(broker, "checker", 1, Session::Clean)?.remove(0);
        let packets: Vec<_> = (0..self.0.len())
            .map(|index| {
                let mut packet = Vec::new();
                wire::publish(&mut packet, &Self::topic(index), None, b"on");
                packet
            })
            .collect();
        for (sockets, packets) in self.0.chunks(500).zip(packets.chunks(500)) {
            publisher.write_all(&packets.concat())?;
            for (socket, packet) in sockets.iter().zip(packets) {
                expect(socket, "the message for an idle client", packet)?;
            }
        }
        Ok(())
    }

    pub fn topic(index: usize) -> String {
        format!("devices/{index}/set")
    }
}

fn expect(mut socket: &TcpStream, what: &str, expected: &[u8]) -> Result<()> {
    let mut got = vec![0; expected.len()];
    socket.read_exact(&mut got).map_err(|error| format!("cannot read {what}: {error}"))?;
    if got == expected { Ok(()) } else { Err(format!("{what} is {got:02x?}, not {expected:02x?}").into()) }
}
