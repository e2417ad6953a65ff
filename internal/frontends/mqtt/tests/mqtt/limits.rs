//! Limits, slow clients and protocol errors.

use std::{
    io::{self, Read, Write},
    net::TcpStream,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use ottla_engine::settings::SettingChanges;
use ottla_testing_internal::{TestBroker, eventually};

use crate::{
    client::{Client, Got, Hello, Message, PUBACK, property, string},
    support::{block_on, connect, publish, records, settle, setup, start, start_with_clock, subscriber},
};

#[test]
fn an_invalid_packet_ends_the_connection_with_its_reason() {
    let broker = start(&setup(&[]));
    for (what, first, body, reason) in [
        ("a reserved type", 0x00, &b""[..], 0x81),
        ("a second CONNECT", 0x10, b"", 0x82),
        ("a packet of servers", 0xd0, b"", 0x82),
        ("AUTH", 0xf0, b"", 0x82),
        ("QoS 3", 0x36, b"\0\x01a\0\x01\0", 0x81),
        ("a wildcard in a topic", 0x30, b"\0\x01#\0", 0x90),
        ("neither topic nor alias", 0x30, b"\0\0\0", 0x82),
        ("invalid UTF-8", 0x30, b"\0\x01\xff\0", 0x81),
        ("a NUL", 0x30, b"\0\x01\0\0", 0x81),
        ("a property twice", 0x30, b"\0\x01a\x04\x01\0\x01\0", 0x82),
        ("SUBSCRIBE with wrong flags", 0x80, b"\0\x01\0\0\x01a\0", 0x81),
        ("SUBSCRIBE without a filter", 0x82, b"\0\x01\0", 0x82),
        ("PINGREQ with a body", 0xc0, b"x", 0x81),
    ] {
        let mut client = connect(&broker, "c");
        client.send(first, body);
        assert_eq!([client.receive(), client.receive()], [Got::Disconnect(reason), Got::Closed], "{what}");
    }
    assert_eq!(records(&broker, "mqtt"), []);
}

#[test]
fn an_unsupported_connect_is_refused() {
    let broker = start(&setup(&[]));
    for (hello, code) in [
        (Hello { version: 6, ..Hello::new("c") }, 1),
        (Hello { properties: [vec![0x15], string("SCRAM-SHA-1")].concat(), ..Hello::new("c") }, 0x8c),
        (Hello { properties: vec![0x21, 0, 0], ..Hello::new("c") }, 0x82),
    ] {
        let mut client = Client::dial(broker.mqtt_address(), &hello);
        assert_eq!((client.code(), client.receive()), (code, Got::Closed));
    }
}

#[test]
fn messages_before_an_invalid_packet_are_acknowledged() {
    let broker = start(&setup(&[]));
    let mut client = connect(&broker, "c");
    client.send_message(&Message::new("a", "", 1));
    client.send(0x00, &[]);
    assert_eq!([client.receive(), client.receive()], [Got::Ack(PUBACK, 1, 0), Got::Disconnect(0x81)]);
}

#[test]
fn a_packet_must_fit_the_announced_size_and_its_record_the_topic() {
    let (broker, clock) = start_with_clock(&["mqtt.max.packet.bytes=2000"]);
    let limit = SettingChanges::All(vec![("max.message.bytes".into(), Some("1000".into()))]);
    block_on(broker.broker().controller().alter_topic("mqtt", limit, false)).unwrap();
    let mut client = Client::dial(broker.mqtt_address(), &Hello::new("c"));
    let Got::ConnAck { properties, .. } = client.receive() else { panic!("no CONNACK") };
    assert!(properties.ends_with(&property(0x27, 2000)));
    // The packet has 9 bytes besides its payload.
    assert_eq!(client.try_publish(&Message::new("a", [0; 1991], 1)), 0x97);
    assert_eq!(client.try_publish(&Message::new("a", [0; 800], 1)), 0);
    client.send_message(&Message::new("a", [0; 1992], 1));
    assert_eq!(client.receive(), Got::Disconnect(0x95));
    let mut old = Client::connect(broker.mqtt_address(), &Hello { version: 4, ..Hello::new("old") });
    old.send_message(&Message::new("a", [0; 1500], 1));
    assert_eq!(old.receive(), Got::Closed);
    assert_eq!(records(&broker, "mqtt").len(), 1);
    broker.expect_case("refused-size", "topic mqtt: MQTT client \"c\"");
    broker.expect_case("refused-size", "a packet of 2001 bytes");
    broker.expect_passing_case(&clock, "stuck-device", "device \"old\": a message is larger");
}

#[test]
fn invalid_filters_and_too_many_subscriptions_are_refused_one_by_one() {
    let broker = start(&setup(&["memory.budget=32MiB"]));
    let mut client = connect(&broker, "c");
    let long = "x".repeat(4097);
    let deep = "/".repeat(128);
    let filters = ["a/#/b", "a+", "", &long, &deep, &long[1..], &deep[1..]].map(|filter| (filter, 1));
    assert_eq!(client.subscribe_with(&[], &filters), [0x8f, 0x8f, 0x8f, 0x8f, 0x8f, 1, 1]);
    let filters = Vec::from_iter((0..8000).map(|number| format!("devices/{number}/set")));
    let codes = client.subscribe_with(&[], &Vec::from_iter(filters.iter().map(|filter| (&**filter, 0))));
    assert_eq!((codes[5000], codes[7999]), (0, 0x97));
    // Others still find space.
    subscriber(&broker, "other", "a", 0);
    publish(&broker, "devices/5000/set", "on");
    client.expect(&["on"]);
}

#[test]
fn a_client_that_is_far_behind_loses_only_messages_of_qos_0() {
    let broker = start(&setup(&[]));
    let mut slow =
        Client::connect(broker.mqtt_address(), &Hello { properties: vec![0x21, 0, 1], ..Hello::new("slow") });
    slow.subscribe_with(&[], &[("reliable", 1), ("lossy", 0)]);
    let topics = ["reliable"; 2].into_iter().chain(["lossy"; 10_500]).chain(["reliable"]);
    connect(&broker, "p").publish_all(topics.map(|topic| Message::new(topic, topic, 1)));
    settle(&broker);
    let dropped = broker.broker().metrics().mqtt.dropped.get() as usize;
    assert!((501..=502).contains(&dropped), "{dropped}");
    slow.expect(&[vec!["reliable"; 2], vec!["lossy"; 10_500 - dropped], vec!["reliable"]].concat());
}

#[test]
fn subscribers_that_do_not_acknowledge_stay_within_the_budget_and_lose_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&["memory.budget=32MiB"]));
    let mut stalled = ["1", "2", "3"].map(|id| {
        let hello = Hello { properties: vec![0x21, 0, 1], ..Hello::new(id) };
        let mut client = Client::connect(broker.mqtt_address(), &hello);
        client.subscribe("a", 1);
        client
    });
    let mut publisher = connect(&broker, "p");
    let mut quick = subscriber(&broker, "quick", "a", 1);
    for number in 0..40 {
        publisher.publish(&Message::new("a", vec![number; 500_000], 1));
        assert_eq!(quick.take().payload[0], number);
        assert!(broker.broker().metrics().mqtt.memory_bytes.get() <= 8 << 20);
    }
    for client in &mut stalled {
        (0..40).for_each(|number| assert!(client.take().payload == vec![number; 500_000]));
    }
}

#[test]
fn subscribers_that_do_not_read_cannot_stop_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&["memory.budget=32MiB"]));
    // Each gets more than its socket holds, and then keeps a message of its own in memory.
    let _stalled = Vec::from_iter((0..9).map(|number| subscriber(&broker, "", &number.to_string(), 1)));
    let mut publisher = connect(&broker, "p");
    for number in 0..9 {
        publisher.publish_all((0..6).map(|_| Message::new(&number.to_string(), vec![0; 990_000], 1)));
    }
    let mut quick = subscriber(&broker, "quick", "a", 1);
    publish(&broker, "a", "through");
    quick.expect(&["through"]);
    assert!(broker.broker().metrics().mqtt.memory_bytes.get() <= 9 << 20);
}

#[test]
fn slow_downloads_are_not_cut_and_delay_no_small_message() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&["memory.budget=32MiB"]));
    let is_over = Arc::new(AtomicBool::new(false));
    let devices = Vec::from_iter((0..9).map(|number| {
        let link = SlowDownload(TcpStream::connect(broker.mqtt_address()).unwrap(), is_over.clone());
        let mut client = Client::greet(link, &Hello::new(""));
        assert_eq!(client.code(), 0);
        client.subscribe(&number.to_string(), 1);
        thread::spawn(move || (0..6).for_each(|_| assert_eq!(client.take().payload.len(), 990_000)))
    }));
    let mut publisher = connect(&broker, "p");
    let mut quick = subscriber(&broker, "quick", "a", 1);
    for number in 0..9 {
        publisher.publish_all((0..6).map(|_| Message::new(&number.to_string(), vec![0; 990_000], 1)));
    }
    for _ in 0..14 {
        publisher.publish(&Message::new("a", "through", 1));
        quick.expect(&["through"]);
        thread::park_timeout(Duration::from_millis(500));
    }
    assert!(!devices.iter().any(thread::JoinHandle::is_finished));
    is_over.store(true, Ordering::Relaxed);
    devices.into_iter().for_each(|device| device.join().unwrap());
}

/// A link that receives 80 kB a second until its flag is set.
struct SlowDownload(TcpStream, Arc<AtomicBool>);

impl Read for SlowDownload {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.1.load(Ordering::Relaxed) || buffer.len() < 4000 {
            return self.0.read(buffer);
        }
        thread::park_timeout(Duration::from_millis(50));
        self.0.read(&mut buffer[..4000])
    }
}

impl Write for SlowDownload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A link that sends 20 kB a second until its flag is set.
struct SlowLink(TcpStream, Arc<AtomicBool>);

impl Read for SlowLink {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for SlowLink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.1.load(Ordering::Relaxed) {
            return self.0.write(bytes);
        }
        thread::park_timeout(Duration::from_millis(50));
        self.0.write(&bytes[..bytes.len().min(1000)])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn slow_uploads_stop_nobody_else_and_arrive_whole() {
    const UPLOADS: usize = 9;
    let broker = start(&setup(&["memory.budget=32MiB"]));
    let is_fast = Arc::new(AtomicBool::new(false));
    let payload = String::from_iter((0..140_000).map(|number| format!("{number:07}")));
    let message = Message::new("large", &payload, 1);
    thread::scope(|scope| {
        for number in 0..UPLOADS {
            let link = SlowLink(TcpStream::connect(broker.mqtt_address()).unwrap(), is_fast.clone());
            let message = &message;
            scope.spawn(move || {
                let mut client = Client::greet(link, &Hello::new(&number.to_string()));
                assert_eq!(client.code(), 0);
                client.publish(message);
            });
        }
        // The memory has space for seven of them.
        let connections = || broker.broker().metrics().connections.all().into_iter();
        assert!(
            eventually(|| connections().filter(|it| it.usage.bytes_in.get() > 70_000).count() == UPLOADS)
        );
        connect(&broker, "fast").publish(&message);
        let stored = records(&broker, "mqtt").len();
        is_fast.store(true, Ordering::Relaxed);
        assert_eq!(stored, 1, "no slow upload has ended");
    });
    let whole = records(&broker, "mqtt").into_iter().filter(|it| it.value.as_ref() == Some(&payload));
    assert_eq!(whole.count(), UPLOADS + 1);
}

#[test]
fn the_limit_for_packets_alone_decides_unless_another_one_is_given() {
    for (settings, len, reason) in [
        (&[][..], 2_000_000, 0),
        (&["mqtt.max.packet.bytes=4000000"], 3_900_000, 0),
        (&["mqtt.max.packet.bytes=4000", "message.max.bytes=1000"], 3000, 0),
        (&["message.max.bytes=1000"], 3000, 0x97),
    ] {
        let broker = start(&setup(settings));
        assert_eq!(
            connect(&broker, "p").try_publish(&Message::retained("a", vec![7; len], 1)),
            reason,
            "{settings:?}"
        );
        if reason == 0 {
            assert_eq!(subscriber(&broker, "s", "a", 1).take().payload.len(), len);
        }
    }
}

#[test]
fn more_slow_handshakes_than_fit_into_memory_wait_for_their_turn() {
    let broker = start(&setup(&["memory.budget=32MiB"]));
    let mut sockets = Vec::from_iter((0..300).map(|_| TcpStream::connect(broker.mqtt_address()).unwrap()));
    connect(&broker, "passes the silent ones").ping();
    sockets.iter_mut().for_each(|socket| socket.write_all(&[0x10, 12]).unwrap());
    assert!(eventually(|| broker.broker().metrics().connections.all().len() > 30));
    sockets.iter_mut().for_each(|socket| socket.write_all(b"\0\x04MQTT\x04\x02\0\0\0\0").unwrap());
    for socket in &mut sockets {
        let mut connack = [0; 4];
        socket.read_exact(&mut connack).unwrap();
        assert_eq!(connack, [0x20, 2, 0, 0]);
    }
}
