//! A blocking MQTT client that sends exactly what a test says. It shares no code with the server.

use std::{
    io::{BufReader, ErrorKind, Read, Write},
    net::{SocketAddr, TcpStream},
};

use crate::PATIENCE;

pub const PUBACK: u8 = 0x40;
pub const PUBREC: u8 = 0x50;
pub const PUBREL: u8 = 0x62;
pub const PUBCOMP: u8 = 0x70;

/// The fields of a CONNECT.
#[derive(Clone, Debug)]
pub struct Hello {
    /// 3, 4 or 5.
    pub version: u8,
    pub id: String,
    pub clean: bool,
    pub keep_alive: u16,
    pub properties: Vec<u8>,
    pub will: Option<Message>,
    pub login: Option<(&'static str, &'static str)>,
}

/// A PUBLISH, or a will.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Message {
    pub topic: String,
    pub payload: Vec<u8>,
    pub qos: u8,
    pub retain: bool,
    pub is_duplicate: bool,
    pub id: u16,
    pub properties: Vec<u8>,
}

/// A packet of the server.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Got {
    ConnAck {
        has_session: bool,
        code: u8,
        properties: Vec<u8>,
    },
    Publish(Message),
    /// The first byte, the packet id and the reason.
    Ack(u8, u16, u8),
    /// The codes of a SUBACK or UNSUBACK.
    Codes(Vec<u8>),
    Pong,
    Disconnect(u8),
    Closed,
}

/// A socket, with or without TLS.
pub trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

pub struct Client {
    stream: BufReader<Box<dyn Stream>>,
    is_v5: bool,
}

impl Hello {
    /// MQTT 5 with a session that ends with the connection.
    pub fn new(id: &str) -> Self {
        Self {
            version: 5,
            id: id.into(),
            clean: true,
            keep_alive: 0,
            properties: Vec::new(),
            will: None,
            login: None,
        }
    }

    /// MQTT 5 with a session that lasts for an hour.
    pub fn persistent(id: &str) -> Self {
        Self { clean: false, properties: vec![0x11, 0, 0, 0x0e, 0x10], ..Self::new(id) }
    }
}

impl Message {
    pub fn new(topic: &str, payload: impl AsRef<[u8]>, qos: u8) -> Self {
        Self {
            topic: topic.into(),
            payload: payload.as_ref().into(),
            qos,
            id: qos.min(1).into(),
            ..Self::default()
        }
    }

    pub fn retained(topic: &str, payload: impl AsRef<[u8]>, qos: u8) -> Self {
        Self { retain: true, ..Self::new(topic, payload, qos) }
    }

    pub fn text(&self) -> &str {
        str::from_utf8(&self.payload).unwrap()
    }
}

impl Client {
    /// Sends CONNECT, and does not wait for the answer.
    pub fn dial(address: SocketAddr, hello: &Hello) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Self::greet(stream, hello)
    }

    /// Sends CONNECT on this stream.
    pub fn greet(stream: impl Stream + 'static, hello: &Hello) -> Self {
        let mut client = Self { stream: BufReader::new(Box::new(stream)), is_v5: hello.version == 5 };
        let will = hello.will.as_ref().map_or(0, |will| 4 | will.qos << 3 | u8::from(will.retain) << 5);
        let flags = u8::from(hello.clean) << 1 | will | hello.login.map_or(0, |_| 0xc0);
        let mut body =
            [string(if hello.version == 3 { "MQIsdp" } else { "MQTT" }), vec![hello.version, flags]].concat();
        body.extend(
            [&hello.keep_alive.to_be_bytes()[..], &client.list(&hello.properties), &string(&hello.id)]
                .concat(),
        );
        if let Some(will) = &hello.will {
            body.extend([client.list(&will.properties), string(&will.topic), string(&will.payload)].concat());
        }
        body.extend(
            hello.login.iter().flat_map(|(user, password)| [string(user), string(password)].concat()),
        );
        client.send(0x10, &body);
        client
    }

    /// Connects, and tells whether the server had the session.
    pub fn resume(address: SocketAddr, hello: &Hello) -> (Self, bool) {
        let mut client = Self::dial(address, hello);
        match client.receive() {
            Got::ConnAck { has_session, code: 0, .. } => (client, has_session),
            other => panic!("{other:?}"),
        }
    }

    pub fn connect(address: SocketAddr, hello: &Hello) -> Self {
        Self::resume(address, hello).0
    }

    /// Sends a packet. If the server has closed the connection, [`receive`](Self::receive) tells that.
    pub fn send(&mut self, first: u8, body: &[u8]) {
        let _ = self.stream.get_mut().write_all(&[&[first], &varint(body.len())[..], body].concat());
    }

    pub fn send_message(&mut self, message: &Message) {
        let id = if message.qos == 0 { Vec::new() } else { message.id.to_be_bytes().into() };
        let body =
            [string(&message.topic), id, self.list(&message.properties), message.payload.clone()].concat();
        self.send(
            0x30 | u8::from(message.is_duplicate) << 3 | message.qos << 1 | u8::from(message.retain),
            &body,
        );
    }

    /// Publishes, and completes the handshake of its QoS. No message may arrive meanwhile.
    #[track_caller]
    pub fn publish(&mut self, message: &Message) {
        self.send_message(message);
        if message.qos > 0 {
            assert_eq!(self.receive(), Got::Ack(0x30 + 0x10 * message.qos, message.id, 0));
        }
        if message.qos == 2 {
            self.ack(PUBREL, message.id);
            assert_eq!(self.receive(), Got::Ack(PUBCOMP, message.id, 0));
        }
    }

    /// Publishes a message of QoS 1, and returns the reason in its PUBACK.
    #[track_caller]
    pub fn try_publish(&mut self, message: &Message) -> u8 {
        self.send_message(message);
        match self.receive() {
            Got::Ack(PUBACK, _, reason) => reason,
            other => panic!("{other:?}"),
        }
    }

    /// Publishes messages of QoS 1, many at a time.
    pub fn publish_all(&mut self, messages: impl IntoIterator<Item = Message>) {
        for chunk in Vec::from_iter(messages).chunks(200) {
            (1..).zip(chunk).for_each(|(id, message)| self.send_message(&Message { id, ..message.clone() }));
            (1..).zip(chunk).for_each(|(id, _)| assert_eq!(self.receive(), Got::Ack(PUBACK, id, 0)));
        }
    }

    /// Waits until the server has handled the earlier packets. No other packet may arrive meanwhile.
    #[track_caller]
    pub fn ping(&mut self) {
        self.send(0xc0, &[]);
        assert_eq!(self.receive(), Got::Pong);
    }

    #[track_caller]
    pub fn unsubscribe(&mut self, filter: &str) -> Got {
        self.send(0xa2, &[vec![0xff, 0xff], self.list(&[]), string(filter)].concat());
        self.receive()
    }

    /// The code in the CONNACK, which must be the next packet.
    #[track_caller]
    pub fn code(&mut self) -> u8 {
        match self.receive() {
            Got::ConnAck { code, .. } => code,
            other => panic!("{other:?}"),
        }
    }

    /// Takes one message for each of these payloads.
    #[track_caller]
    pub fn expect(&mut self, payloads: &[&str]) {
        for payload in payloads {
            assert_eq!(self.take().text(), *payload);
        }
    }

    pub fn ack(&mut self, first: u8, id: u16) {
        self.send(first, &id.to_be_bytes());
    }

    /// Subscribes to filters, each with its byte of options. Returns the codes.
    #[track_caller]
    pub fn subscribe_with(&mut self, properties: &[u8], filters: &[(&str, u8)]) -> Vec<u8> {
        let filters = filters.iter().flat_map(|(filter, options)| [string(filter), vec![*options]].concat());
        self.send(0x82, &[vec![0xff, 0xff], self.list(properties), filters.collect()].concat());
        match self.receive() {
            Got::Codes(codes) => codes,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub fn subscribe(&mut self, filter: &str, options: u8) {
        assert_eq!(self.subscribe_with(&[], &[(filter, options)]), [options & 3]);
    }

    /// The next packet, which must be a message. It is not acknowledged.
    #[track_caller]
    pub fn message(&mut self) -> Message {
        match self.receive() {
            Got::Publish(message) => message,
            other => panic!("{other:?}"),
        }
    }

    /// The next message, which must have QoS 0 or 1. It is acknowledged.
    #[track_caller]
    pub fn take(&mut self) -> Message {
        let message = self.message();
        assert!(message.qos < 2);
        if message.qos == 1 {
            self.ack(PUBACK, message.id);
        }
        message
    }

    /// Sends DISCONNECT, and waits until the server has handled it.
    pub fn disconnect(mut self) {
        self.send(0xe0, &[]);
        while self.receive() != Got::Closed {}
    }

    pub fn receive(&mut self) -> Got {
        self.try_receive().expect("the server sends something")
    }

    /// Fails if no packet arrives in time.
    pub fn try_receive(&mut self) -> std::io::Result<Got> {
        let mut first = [0];
        match self.stream.read_exact(&mut first).and_then(|()| self.read_body()) {
            Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
                Ok(Got::Closed)
            }
            read => read.map(|body| self.decode(first[0], &body)),
        }
    }

    fn read_body(&mut self) -> std::io::Result<Vec<u8>> {
        let mut body = vec![0; read_varint(&mut self.stream)];
        self.stream.read_exact(&mut body).map(|()| body)
    }

    fn decode(&self, first: u8, body: &[u8]) -> Got {
        let rest = &mut &*body;
        match first {
            0x20 => Got::ConnAck {
                has_session: take(rest, 1) == [1],
                code: take(rest, 1)[0],
                properties: self.read_list(rest),
            },
            0x30..0x40 => {
                let qos = first >> 1 & 3;
                let topic_len = number(rest);
                Got::Publish(Message {
                    topic: String::from_utf8(take(rest, topic_len.into())).unwrap(),
                    id: if qos == 0 { 0 } else { number(rest) },
                    properties: self.read_list(rest),
                    payload: rest.to_vec(),
                    qos,
                    retain: first & 1 != 0,
                    is_duplicate: first & 8 != 0,
                })
            }
            PUBACK | PUBREC | PUBREL | PUBCOMP => {
                Got::Ack(first, number(rest), rest.first().copied().unwrap_or(0))
            }
            0x90 | 0xb0 => {
                let _ = (number(rest), self.read_list(rest));
                Got::Codes(rest.to_vec())
            }
            0xd0 => Got::Pong,
            0xe0 => Got::Disconnect(body[0]),
            _ => panic!("an unknown packet: {first:#x}"),
        }
    }

    fn list(&self, properties: &[u8]) -> Vec<u8> {
        if self.is_v5 { [&varint(properties.len())[..], properties].concat() } else { Vec::new() }
    }

    fn read_list(&self, rest: &mut &[u8]) -> Vec<u8> {
        let len = if self.is_v5 { read_varint(rest) } else { 0 };
        take(rest, len)
    }
}

/// A property with a number of four bytes.
pub fn property(id: u8, number: u32) -> Vec<u8> {
    [&[id][..], &number.to_be_bytes()].concat()
}

/// Bytes with their length.
pub fn string(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    [&u16::try_from(bytes.as_ref().len()).unwrap().to_be_bytes(), bytes.as_ref()].concat()
}

fn varint(number: usize) -> Vec<u8> {
    if number < 128 { vec![number as u8] } else { [vec![number as u8 | 128], varint(number >> 7)].concat() }
}

fn read_varint(from: &mut impl Read) -> usize {
    let byte = usize::from(take(from, 1)[0]);
    if byte < 128 { byte } else { byte - 128 + (read_varint(from) << 7) }
}

fn number(from: &mut impl Read) -> u16 {
    u16::from_be_bytes(take(from, 2).try_into().unwrap())
}

fn take(from: &mut impl Read, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    from.read_exact(&mut bytes).unwrap();
    bytes
}
