//! The handshakes of QoS 1 and 2, their order, and their repetition.

use std::{collections::BTreeSet, thread, time::Duration};

use ottla_storage::AppendError;
use ottla_storage_memory::{Commits, MemoryOptions, MemoryStorage};
use ottla_testing_internal::{TestBroker, eventually};

use super::{VERSIONS, narrow, persistent, transient};
use crate::{
    client::{Client, Got, Hello, Message, PUBACK, PUBCOMP, PUBREC, PUBREL, property},
    support::{connect, publish, settle, setup, start, start_with_clock, subscriber},
};

#[test]
fn a_first_delivery_has_the_lower_qos_and_neither_dup_nor_an_alias() {
    let broker = start(&setup(&[]));
    for (version, filter) in [(4, "a"), (5, "a"), (5, "$share/g/a")] {
        for granted in 0..=2 {
            // It would take one topic alias.
            let hello = Hello { version, properties: vec![0x22, 0, 1], ..Hello::new("s") };
            let mut client = Client::connect(broker.mqtt_address(), &hello);
            client.subscribe(filter, granted);
            let mut publisher = transient(&broker, version, "p");
            for qos in 0..=2 {
                publisher.publish(&Message { is_duplicate: qos > 0, ..Message::new("a", "x", qos) });
                let got = client.message();
                assert_eq!(got, Message { id: got.id, ..Message::new("a", "x", qos.min(granted)) });
            }
        }
    }
}

#[test]
fn a_resumed_session_repeats_each_unfinished_step_in_order_with_its_id() {
    let broker = start(&setup(&[]));
    for version in VERSIONS {
        let id = version.to_string();
        let mut client = persistent(&broker, version, &id);
        let mut publisher = connect(&broker, "p");
        client.subscribe("a", 2);
        let sent = [2, 2, 1, 1, 2, 1].map(|qos| {
            publisher.publish(&Message::new("a", "x", qos));
            client.message()
        });
        let ids = BTreeSet::from_iter(sent.iter().map(|message| message.id));
        assert!(ids.len() == sent.len() && !ids.contains(&0), "{ids:?}");
        let [completed, released, acknowledged, open @ ..] = sent;
        for id in [completed.id, released.id] {
            client.ack(PUBREC, id);
            assert_eq!(client.receive(), Got::Ack(PUBREL, id, 0));
        }
        client.ack(PUBCOMP, completed.id);
        client.ack(PUBACK, acknowledged.id);
        for _ in 0..2 {
            client.ping();
            client.disconnect();
            client = persistent(&broker, version, &id);
            assert_eq!(client.receive(), Got::Ack(PUBREL, released.id, 0));
            for message in &open {
                assert_eq!(client.message(), Message { is_duplicate: true, ..message.clone() });
            }
        }
        publisher.publish(&Message::new("a", "new", 1));
        assert!(!ids.contains(&client.message().id));
    }
}

#[test]
fn messages_and_their_acknowledgements_keep_their_order() {
    let broker = start(&setup(&[]));
    for (version, qos) in [(4, 0), (4, 1), (4, 2), (5, 0), (5, 1), (5, 2)] {
        let [mut publisher, mut client] = ["p", "s"].map(|id| transient(&broker, version, id));
        client.subscribe("a", 2);
        let ids = || (1..=20u16).rev();
        ids()
            .for_each(|id| publisher.send_message(&Message { id, ..Message::new("a", id.to_string(), qos) }));
        if qos > 0 {
            ids().for_each(|id| assert_eq!(publisher.receive(), Got::Ack(0x30 + 0x10 * qos, id, 0)));
        }
        let got = Vec::from_iter(ids().map(|_| client.message()));
        assert!(got.iter().map(Message::text).eq(ids().map(|id| id.to_string())), "{got:?}");
        if qos == 2 {
            got.iter().for_each(|message| client.ack(PUBREC, message.id));
            got.iter().for_each(|message| assert_eq!(client.receive(), Got::Ack(PUBREL, message.id, 0)));
        }
    }
}

#[test]
fn a_packet_id_is_free_after_its_handshake_or_a_refusal() {
    let broker = start(&setup(&[]));
    let mut observer = subscriber(&broker, "s", "a", 0);
    for (version, qos) in [(4, 1), (4, 2), (5, 1), (5, 2)] {
        let mut publisher = transient(&broker, version, "p");
        if version == 5 {
            publisher.send_message(&Message::new("$SYS/a", "", qos));
            assert_eq!(publisher.receive(), Got::Ack(0x30 + 0x10 * qos, 1, 0x87));
        }
        for payload in ["one", "two"] {
            publisher.publish(&Message { is_duplicate: true, ..Message::new("a", payload, qos) });
            observer.expect(&[payload]);
        }
    }
}

#[test]
fn expiry_does_not_end_a_handshake_of_qos_2() {
    let (broker, clock) = start_with_clock(&[]);
    let mut client = persistent(&broker, 5, "s");
    let mut publisher = connect(&broker, "p");
    client.subscribe("a", 2);
    publisher.send_message(&Message { properties: property(2, 10), ..Message::new("a", "x", 2) });
    assert_eq!(publisher.receive(), Got::Ack(PUBREC, 1, 0));
    let sent = client.message();
    client.disconnect();
    clock.advance(Duration::from_secs(60));
    publisher.ack(PUBREL, 1);
    assert_eq!(publisher.receive(), Got::Ack(PUBCOMP, 1, 0));
    let mut client = persistent(&broker, 5, "s");
    assert_eq!(client.message(), Message { is_duplicate: true, properties: property(2, 0), ..sent });
    client.ack(PUBREC, sent.id);
    assert_eq!(client.receive(), Got::Ack(PUBREL, sent.id, 0));
}

#[test]
fn a_refused_message_reaches_neither_its_client_again_nor_another_member() {
    for filter in ["a", "$share/g/a"] {
        let broker = start(&setup(&[]));
        let mut client = persistent(&broker, 5, "s");
        client.subscribe(filter, 2);
        for (qos, kind) in [(1, PUBACK), (2, PUBREC)] {
            connect(&broker, "p").publish(&Message::new("a", "refused", qos));
            let [high, low] = client.message().id.to_be_bytes();
            client.send(kind, &[high, low, 0x80]);
        }
        let mut other = subscriber(&broker, "other", filter, 1);
        client.disconnect();
        let mut client = persistent(&broker, 5, "s");
        client.subscribe("b", 0);
        publish(&broker, "b", "end");
        client.expect(&["end"]);
        client.disconnect();
        publish(&broker, "a", "end");
        other.expect(&["end"]);
    }
}

#[test]
fn a_shared_message_of_qos_2_ends_with_the_session_that_it_was_sent_to() {
    let broker = start(&setup(&[]));
    let mut leaving = subscriber(&broker, "leaving", "$share/g/a", 2);
    connect(&broker, "p").publish(&Message::new("a", "once", 2));
    leaving.message();
    let mut staying = subscriber(&broker, "staying", "$share/g/a", 2);
    leaving.disconnect();
    publish(&broker, "a", "end");
    staying.expect(&["end"]);
}

#[test]
fn a_full_window_holds_back_only_messages() {
    let broker = start(&setup(&[]));
    let mut client = narrow(&broker, "s");
    let mut publisher = connect(&broker, "p");
    client.subscribe("a", 2);
    ["one", "two"].into_iter().for_each(|payload| publisher.publish(&Message::new("a", payload, 2)));
    settle(&broker);
    let id = client.message().id;
    client.subscribe("b", 0);
    assert_eq!(client.unsubscribe("b"), Got::Codes(vec![0]));
    [1, 2].into_iter().for_each(|qos| client.publish(&Message::new("b", "", qos)));
    client.ack(PUBREC, id);
    assert_eq!(client.receive(), Got::Ack(PUBREL, id, 0));
    client.ping();
    client.ack(PUBCOMP, id);
    assert_eq!(client.message().text(), "two");
}

#[test]
fn a_failed_write_ends_the_connection_without_an_acknowledgement() {
    let storage = MemoryStorage::new(MemoryOptions { commits: Commits::Manual, ..MemoryOptions::default() });
    let broker = TestBroker::over(storage, &setup(&[]));
    // The server takes clients after its first checkpoint.
    assert!(eventually(|| broker.memory_storage().waiting() > 0));
    broker.memory_storage().commit();
    for (version, farewell) in [(4, Got::Closed), (5, Got::Disconnect(0x89))] {
        let mut client = transient(&broker, version, "p");
        client.send_message(&Message::new("a", "", 1));
        let answer = thread::spawn(move || client.receive());
        assert!(eventually(|| {
            broker.memory_storage().fail(&AppendError::DiskFull);
            answer.is_finished()
        }));
        assert_eq!(answer.join().unwrap(), farewell);
    }
}

#[test]
fn a_repeated_shared_message_keeps_its_identifier() {
    let broker = start(&setup(&[]));
    let mut client = persistent(&broker, 5, "s");
    client.subscribe_with(&[0x0b, 7], &[("$share/g/a", 2)]);
    connect(&broker, "p").publish(&Message::new("a", "x", 2));
    let sent = client.message();
    client.disconnect();
    assert_eq!(persistent(&broker, 5, "s").message(), Message { is_duplicate: true, ..sent });
}

#[test]
fn a_release_does_not_wait_behind_a_message_that_has_no_space() {
    let broker = start(&setup(&[]));
    let mut client = persistent(&broker, 5, "s");
    let mut publisher = connect(&broker, "p");
    client.subscribe("a", 2);
    let ids = [1, 1, 2].map(|qos| {
        publisher.publish(&Message::new("a", "x", qos));
        client.message().id
    });
    client.ack(PUBREC, ids[2]);
    assert_eq!(client.receive(), Got::Ack(PUBREL, ids[2], 0));
    client.disconnect();
    let properties = [property(0x11, 60), vec![0x21, 0, 1]].concat();
    let mut client = Client::connect(broker.mqtt_address(), &Hello { properties, ..Hello::persistent("s") });
    let first = client.receive();
    client.send(0xc0, &[]);
    let got = [first, client.receive()];
    assert!(got.contains(&Got::Ack(PUBREL, ids[2], 0)), "{got:?}");
}
