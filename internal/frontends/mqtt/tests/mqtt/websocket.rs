//! MQTT over WebSocket, with a client that shares no code with the server.

use std::{
    collections::VecDeque,
    io::{self, Read, Write},
    net::TcpStream,
    sync::Arc,
    time::Duration,
};

use ottla_network::Tls;
use ottla_testing_internal::{Authority, Setup, TestBroker};

use crate::{
    client::{Client, Got, Hello, Message, Stream},
    support::{setup, start},
};

/// The key of the example in RFC 6455, and its answer.
const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
const ACCEPT: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";

/// Sends each write in frames of a fixed length, with a ping between them.
struct Frames<S> {
    stream: S,
    frame_len: usize,
    unread: VecDeque<u8>,
}

impl<S: Stream> Frames<S> {
    /// Returns the head of the response too.
    fn open(mut stream: S, headers: &str, frame_len: usize) -> (Self, String) {
        let request = format!(
            "GET /mqtt HTTP/1.1\r\nHost: broker\r\nConnection: keep-alive, Upgrade\r\nUpgrade: WebSocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {KEY}\r\n{headers}\r\n"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let mut frames = Self { stream, frame_len, unread: VecDeque::new() };
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.extend(frames.next_bytes(1).unwrap());
        }
        (frames, String::from_utf8(head).unwrap())
    }

    fn send(&mut self, first: u8, payload: &[u8]) -> io::Result<()> {
        let mask = [7, 0, 200, 33];
        let len = payload.len() as u64;
        let head = if len < 126 {
            vec![first, 0x80 | len as u8]
        } else {
            [&[first, 0xff], &len.to_be_bytes()[..]].concat()
        };
        let masked = Vec::from_iter(payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        self.stream.write_all(&[&head, &mask[..], &masked].concat())
    }

    fn receive(&mut self) -> io::Result<(u8, Vec<u8>)> {
        let head = self.next_bytes(2)?;
        let len = match head[1] {
            126 | 127 => self
                .next_bytes(if head[1] == 126 { 2 } else { 8 })?
                .iter()
                .fold(0, |len, byte| len << 8 | usize::from(*byte)),
            len => len.into(),
        };
        Ok((head[0], self.next_bytes(len)?))
    }

    fn next_bytes(&mut self, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len];
        self.stream.read_exact(&mut bytes).map(|()| bytes)
    }
}

impl<S: Stream> Write for Frames<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = bytes.len().min(self.frame_len);
        self.send(0x02, &bytes[..len / 2])?;
        self.send(0x89, b"ping")?;
        self.send(0x80, &bytes[len / 2..len]).map(|()| len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<S: Stream> Read for Frames<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            match self.receive()? {
                (0x82, data) => self.unread.extend(data),
                (0x88, _) => return Ok(0),
                other => assert_eq!(other, (0x8a, b"ping".into())),
            }
        }
        self.unread.read(buffer)
    }
}

fn socket(broker: &TestBroker) -> TcpStream {
    let socket = TcpStream::connect(broker.mqtt_address()).unwrap();
    socket.set_nodelay(true).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    socket
}

fn echo(stream: impl Stream + 'static, frame_len: usize, payload_lens: &[usize]) {
    let mut client = Client::greet(Frames::open(stream, "", frame_len).0, &Hello::new(""));
    assert_eq!(client.code(), 0);
    client.subscribe("a", 0);
    for len in payload_lens {
        let message = Message::new("a", Vec::from_iter((0..*len).map(|at| at as u8)), 0);
        client.publish(&message);
        assert!(client.take() == message, "{len}");
    }
    client.send(0x00, &[]);
    assert_eq!([client.receive(), client.receive()], [Got::Disconnect(0x81), Got::Closed]);
}

#[test]
fn packets_cross_frames_in_both_directions() {
    let broker = start(&setup(&[]));
    echo(socket(&broker), 3, &[0, 200]);
    echo(socket(&broker), 50_001, &[100, 5000, 70_000, 1_500_000, 1]);
    let authority = Authority::new();
    let broker =
        start(&Setup { tls: Some(Arc::new(Tls::new(authority.server(), Default::default()))), ..setup(&[]) });
    echo(authority.stream(broker.mqtt_address(), None), usize::MAX, &[100, 300_000]);
}

#[test]
fn each_packet_for_the_client_has_its_own_frame() {
    let broker = start(&setup(&[]));
    let (mut frames, _) = Frames::open(socket(&broker), &"Via: a proxy\r\n".repeat(100), 0);
    frames.send(0x82, b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0\xc0\0\xc0\0").unwrap();
    for packet in [&b"\x20\x02\0\0"[..], b"\xd0\0", b"\xd0\0"] {
        assert_eq!(frames.receive().unwrap(), (0x82, packet.into()));
    }
}

#[test]
fn the_handshake_names_the_subprotocol() {
    let broker = start(&setup(&[]));
    let cookie = format!("Cookie: {}\r\n", "x".repeat(20_000));
    for (offered, chosen) in [("chat, mqtt", "mqtt"), ("mqttv3.1", "mqttv3.1")] {
        let (mut frames, head) =
            Frames::open(socket(&broker), &format!("{cookie}Sec-WebSocket-Protocol: {offered}\r\n"), 0);
        assert!(
            head.starts_with("HTTP/1.1 101 ")
                && head.contains(ACCEPT)
                && head.contains(&format!("Protocol: {chosen}\r\n")),
            "{head}"
        );
        // One frame has two packets.
        frames.send(0x82, b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0\xc0\0").unwrap();
        let mut answers = [0; 6];
        frames.read_exact(&mut answers).unwrap();
        frames.send(0x89, b"there?").unwrap();
        assert_eq!(
            (answers, frames.receive().unwrap()),
            ([0x20, 2, 0, 0, 0xd0, 0], (0x8a, b"there?".into()))
        );
        frames.send(0x88, b"").unwrap();
        assert_eq!(frames.receive().unwrap().0, 0x88);
    }
    let mut browser = socket(&broker);
    let mut page = String::new();
    browser.write_all(b"GET / HTTP/1.1\r\nHost: broker\r\n\r\n").unwrap();
    browser.read_to_string(&mut page).unwrap();
    assert!(page.starts_with("HTTP/1.1 426 ") && page.contains("this port serves MQTT"), "{page}");
}

#[test]
fn control_frames_are_answered_before_a_connect() {
    let broker = start(&setup(&[]));
    let mut frames = Frames::open(socket(&broker), "", 0).0;
    frames.send(0x89, b"there?").unwrap();
    assert_eq!(frames.receive().unwrap(), (0x8a, b"there?".into()));
    frames.send(0x88, b"").unwrap();
    assert_eq!(frames.receive().unwrap(), (0x88, 1000u16.to_be_bytes().into()));
}

#[test]
fn a_text_frame_ends_the_connection() {
    let broker = start(&setup(&[]));
    let mut frames = Frames::open(socket(&broker), "", 0).0;
    frames.send(0x81, b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0").unwrap();
    assert!(frames.receive().is_err());
}

#[test]
fn a_page_of_another_site_needs_a_password_or_the_setting() {
    let code = |setup: &Setup<'_>, agent: &str, login| {
        let broker = start(setup);
        let headers = format!("Origin: https://panel.example\r\nUser-Agent: {agent}\r\n");
        Client::greet(Frames::open(socket(&broker), &headers, 1000).0, &Hello { login, ..Hello::new("c") })
            .code()
    };
    let login = Some(("alice", "secret"));
    assert_eq!([None, login].map(|login| code(&setup(&[]), "Mozilla/5.0", login)), [0x87; 2]);
    assert_eq!(code(&setup(&[]), "a library", None), 0);
    assert_eq!(code(&setup(&["mqtt.websocket.origins=https://panel.example"]), "Mozilla/5.0", None), 0);
    let checking = setup(&["authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"]);
    assert_eq!(code(&Setup { users: &[("alice", "secret")], ..checking }, "Mozilla/5.0", login), 0);
}

#[test]
fn pings_of_websocket_do_not_keep_a_client_alive() {
    let broker = start(&setup(&[]));
    let (mut frames, _) = Frames::open(socket(&broker), "", usize::MAX);
    frames.send(0x82, b"\x10\x0c\0\x04MQTT\x04\x02\0\x01\0\0").unwrap();
    assert_eq!(frames.receive().unwrap(), (0x82, vec![0x20, 2, 0, 0]));
    let mut is_answered = || {
        std::thread::park_timeout(Duration::from_millis(100));
        frames.send(0x89, b"").is_ok() && frames.receive().is_ok_and(|(first, _)| first == 0x8a)
    };
    assert!((0..300).any(|_| !is_answered()));
}
