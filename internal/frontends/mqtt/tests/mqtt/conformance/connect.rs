//! CONNECT and CONNACK, and the sessions and wills that they set up.

use std::time::Duration;

use ottla_engine::settings::SettingChanges;

use super::{VERSIONS, Wire, persistent, transient};
use crate::{
    client::{Client, Got, Hello, Message, property, string},
    support::{block_on, publish, settle, setup, start, start_with_clock, subscriber},
};

#[test]
fn a_refused_connect_has_no_effect_and_neither_has_the_next_packet() {
    let broker = start(&setup(&[]));
    // Most of the packets have its client id.
    let mut observer = persistent(&broker, 5, "c");
    observer.subscribe("#", 0);
    let malformed = [None, Some(0x81)];
    // The codes of CONNACK are those for 3.1.1 and for 5.0.
    for (what, packet, codes) in [
        ("another packet first", "c0 _", [None; 2]),
        ("another protocol", "10 _ 0004 4d515458 V 00 0000 P 0001 63", [None; 2]),
        ("an unknown version", "10 _ MQTT 06 00 0000 P 0001 63", [Some(1); 2]),
        ("the reserved flag", "10 _ MQTT V 01 0000 P 0001 63", malformed),
        ("no client id", "10 _ MQTT V 00 0000 P", malformed),
        ("an invalid client id", "10 _ MQTT V 00 0000 P 0001 ff", malformed),
        ("Will QoS without a will", "10 _ MQTT V 08 0000 P 0001 63", malformed),
        ("Will Retain without a will", "10 _ MQTT V 20 0000 P 0001 63", malformed),
        ("a will with QoS 3", "10 _ MQTT V 1c 0000 P 0001 63 P 0001 61 0000", malformed),
        ("a missing will", "10 _ MQTT V 04 0000 P 0001 63", malformed),
        ("a will without its flag", "10 _ MQTT V 00 0000 P 0001 63 P 0001 61 0000", malformed),
        ("an invalid will topic", "10 _ MQTT V 04 0000 P 0001 63 P 0001 ff 0000", malformed),
        (
            "a will for $SYS/a",
            "10 _ MQTT V 04 0000 P 0001 63 P 0006 245359532f61 0000",
            [Some(5), Some(0x87)],
        ),
        ("a missing user", "10 _ MQTT V 80 0000 P 0001 63", malformed),
        ("a user without its flag", "10 _ MQTT V 00 0000 P 0001 63 0001 75", malformed),
        ("an invalid user", "10 _ MQTT V 80 0000 P 0001 63 0001 ff", malformed),
        ("a missing password", "10 _ MQTT V c0 0000 P 0001 63 0001 75", malformed),
        ("a password without its flag", "10 _ MQTT V 80 0000 P 0001 63 0001 75 0001 70", malformed),
    ] {
        for (version, code) in VERSIONS.into_iter().zip(codes) {
            let mut wire = Wire::open(&broker, version);
            wire.send(&[packet, "30 _ 0001 61 P 78"]);
            let answer = wire.receive().map(|packet| [packet[0], packet[2], packet[3]]);
            assert_eq!(answer, code.map(|code| [0x20, 0, code]), "version {version}: {what}");
            assert_eq!(wire.receive(), None, "version {version}: {what}");
        }
    }
    publish(&broker, "a", "end");
    observer.expect(&["end"]);
}

#[test]
fn connack_comes_first_and_announces_only_limits() {
    let broker = start(&setup(&["mqtt.max.packet.bytes=2000"]));
    // Receive Maximum, Topic Alias Maximum and Maximum Packet Size.
    for (version, connack) in [(4, "20 _ 00 00"), (5, "20 _ 00 00 0b 210400 220020 27000007d0")] {
        let mut wire = Wire::open(&broker, version);
        // It has a keep alive, and a retained will of QoS 2.
        wire.send(&["10 _ MQTT V 36 003c P 0001 63 P 0001 61 0000", "c0 _", "e0 _"]);
        wire.expect(connack);
        wire.expect("d0 _");
        assert_eq!(wire.receive(), None);
    }
}

#[test]
fn plain_and_empty_client_ids_each_get_their_own_session() {
    let broker = start(&setup(&[]));
    let ids = ["a", "A", "0123456789abcdefghijklm", "nopqrstuvwxyzABCDEFGHIJ", "KLMNOPQRSTUVWXYZ", "", ""];
    for version in VERSIONS {
        ids.map(|id| transient(&broker, version, id)).iter_mut().for_each(Client::ping);
    }
}

#[test]
fn a_refused_client_id_ends_the_connection() {
    let broker = start(&setup(&[]));
    let long = "x".repeat(1025);
    for (version, id, code) in [(4, "", 2), (4, &long, 2), (5, &long, 0x85)] {
        let mut client = Client::dial(broker.mqtt_address(), &Hello { version, ..Hello::persistent(id) });
        assert_eq!((client.code(), client.receive()), (code, Got::Closed));
    }
}

#[test]
fn only_a_lasting_session_is_resumed_with_the_messages_that_it_has_missed() {
    let broker = start(&setup(&[]));
    for version in VERSIONS {
        let id = version.to_string();
        let [clean, lasting] = [Hello::new(&id), Hello::persistent(&id)].map(|it| Hello { version, ..it });
        for (hello, is_resumed) in [(&lasting, false), (&lasting, true), (&clean, false), (&lasting, false)] {
            let (mut client, has_session) = Client::resume(broker.mqtt_address(), hello);
            assert_eq!(has_session, is_resumed, "{hello:?}");
            if is_resumed {
                client.expect(&["missed"]);
            }
            client.subscribe("a", 1);
            publish(&broker, "a", "new");
            client.expect(&["new"]);
            client.disconnect();
            publish(&broker, "a", "missed");
        }
    }
}

#[test]
fn a_connected_session_does_not_expire() {
    let (broker, clock) = start_with_clock(&[]);
    for version in VERSIONS {
        let mut client = persistent(&broker, version, "s");
        client.subscribe("a", 1);
        client.disconnect();
        let mut client = persistent(&broker, version, "s");
        clock.advance(Duration::from_secs(30 * 86_400));
        publish(&broker, "a", "late");
        client.expect(&["late"]);
        client.disconnect();
        assert!(Client::resume(broker.mqtt_address(), &Hello { version, ..Hello::persistent("s") }).1);
    }
}

#[test]
fn a_will_has_the_qos_and_the_retain_flag_of_its_connect() {
    let broker = start(&setup(&[]));
    let user = |name, value| [vec![0x26], string(name), string(value)].concat();
    let users = [user("b", "2"), user("a", "1"), user("b", "1")].concat();
    for (version, properties) in [(4, Vec::new()), (5, users)] {
        for (qos, retain) in [(0, true), (1, false), (2, true)] {
            let topic = format!("{version}/{qos}");
            let will =
                Message { retain, properties: properties.clone(), ..Message::new(&topic, "gone", qos) };
            // It asks for Retain As Published.
            let mut heir = subscriber(&broker, "", &topic, 2 | 8);
            let hello = Hello { version, will: Some(will.clone()), ..Hello::new("") };
            drop(Client::connect(broker.mqtt_address(), &hello));
            assert_eq!(heir.message(), will);
            let mut late = subscriber(&broker, "", &topic, 0);
            publish(&broker, &topic, "end");
            late.expect(if retain { &["gone", "end"] } else { &["end"] });
        }
    }
}

#[test]
fn a_will_does_not_pass_to_the_next_connection() {
    let broker = start(&setup(&[]));
    let mut heir = subscriber(&broker, "heir", "gone", 0);
    for version in VERSIONS {
        let connect = |payload| {
            let will = Some(Message::new("gone", payload, 1));
            Client::connect(broker.mqtt_address(), &Hello { version, will, ..Hello::persistent("c") })
        };
        connect("discarded").disconnect();
        drop(persistent(&broker, version, "c"));
        drop(connect("published"));
        drop(persistent(&broker, version, "c"));
        // This ends the session, which would publish a remaining will.
        transient(&broker, version, "c").disconnect();
        settle(&broker);
        publish(&broker, "gone", "end");
        heir.expect(&["published", "end"]);
    }
}

#[test]
fn a_will_that_cannot_be_stored_is_refused() {
    let broker = start(&setup(&[]));
    let limit = SettingChanges::All(vec![("max.message.bytes".into(), Some("1000".into()))]);
    block_on(broker.broker().controller().alter_topic("mqtt", limit, false)).unwrap();
    let hello = Hello { will: Some(Message::new("a", [0; 2000], 1)), ..Hello::new("c") };
    assert_eq!(Client::dial(broker.mqtt_address(), &hello).code(), 0x97);
}

#[test]
fn a_delayed_will_is_not_sent_after_a_takeover() {
    let broker = start(&setup(&[]));
    let mut heir = subscriber(&broker, "heir", "a", 1);
    let will = Some(Message { properties: property(0x18, 60), ..Message::new("a", "will", 1) });
    let _first = Client::connect(broker.mqtt_address(), &Hello { will, ..Hello::persistent("s") });
    let _second = persistent(&broker, 5, "s");
    publish(&broker, "a", "end");
    heir.expect(&["end"]);
}
