//! The statements of the specifications that no other test covers. `docs/internals/mqtt-conformance.md` maps each statement
//! to its tests.

mod connect;
mod delivery;
mod packets;
mod page;
mod subscribe;

use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    time::Duration,
};

use ottla_testing_internal::TestBroker;

use crate::client::{Client, Hello};

/// MQTT 3.1.1 and 5.0.
const VERSIONS: [u8; 2] = [4, 5];

/// A connection for exact bytes. It takes packets of less than 130 bytes.
struct Wire {
    stream: TcpStream,
    version: u8,
}

impl Wire {
    fn open(broker: &TestBroker, version: u8) -> Self {
        let stream = TcpStream::connect(broker.mqtt_address()).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        Self { stream, version }
    }

    /// Connects without a lasting session.
    fn connect(broker: &TestBroker, version: u8) -> Self {
        let mut wire = Self::open(broker, version);
        wire.send(&["10 _ MQTT V 02 0000 P 0000"]);
        assert_eq!(wire.receive().unwrap()[2..4], [0, 0]);
        wire
    }

    /// Sends the packets with one write, so that the server has them all before it answers.
    fn send(&mut self, packets: &[&str]) {
        let bytes = Vec::from_iter(packets.iter().flat_map(|packet| self.bytes(packet)));
        self.stream.write_all(&bytes).unwrap();
    }

    #[track_caller]
    fn expect(&mut self, packet: &str) {
        assert_eq!(self.receive(), Some(self.bytes(packet)), "version {}: {packet}", self.version);
    }

    /// The next packet. `None` if the server has closed the connection.
    fn receive(&mut self) -> Option<Vec<u8>> {
        let mut packet = vec![0; 2];
        if let Err(error) = self.stream.read_exact(&mut packet) {
            assert!(matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset), "{error}");
            return None;
        }
        assert!(packet[1] < 128);
        packet.resize(2 + usize::from(packet[1]), 0);
        self.stream.read_exact(&mut packet[2..]).unwrap();
        Some(packet)
    }

    /// Reads hexadecimal digits. `_` stands for the length of the rest, `MQTT` for that string, `V` for the version, and `P`
    /// for an empty list of properties.
    fn bytes(&self, text: &str) -> Vec<u8> {
        if let Some((first, rest)) = text.split_once('_') {
            let body = self.bytes(rest);
            return [self.bytes(first), vec![body.len() as u8], body].concat();
        }
        let hex = text
            .replace("MQTT", "00044d515454")
            .replace('V', &format!("{:02x}", self.version))
            .replace('P', if self.version == 5 { "00" } else { "" })
            .replace(' ', "");
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    }
}

/// A client whose session ends with its connection.
fn transient(broker: &TestBroker, version: u8, id: &str) -> Client {
    Client::connect(broker.mqtt_address(), &Hello { version, ..Hello::new(id) })
}

/// A client whose session outlives its connection.
fn persistent(broker: &TestBroker, version: u8, id: &str) -> Client {
    Client::connect(broker.mqtt_address(), &Hello { version, ..Hello::persistent(id) })
}

/// A client of MQTT 5 that takes one unacknowledged message.
fn narrow(broker: &TestBroker, id: &str) -> Client {
    Client::connect(broker.mqtt_address(), &Hello { properties: vec![0x21, 0, 1], ..Hello::new(id) })
}
