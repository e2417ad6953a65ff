//! The options and properties of MQTT 5.

use std::time::Duration;

use crate::{
    client::{Client, Got, Hello, Message, PUBACK, PUBREC, property},
    support::{connect, publish, settle, setup, start, start_with_clock, subscriber},
};

#[test]
fn overlapping_filters_give_one_copy_for_each_identifier_with_its_highest_qos() {
    let broker = start(&setup(&[]));
    let mut client = connect(&broker, "s");
    for (identifier, filter, qos) in [(1, "a/#", 0), (2, "a/+", 1), (2, "a/1", 0), (3, "b", 0)] {
        assert_eq!(client.subscribe_with(&[0x0b, identifier], &[(filter, qos)]), [qos]);
    }
    let copy = |properties: &[u8], qos| Message {
        properties: properties.into(),
        ..Message::new("a/1", "both", qos)
    };
    publish(&broker, "a/1", "both");
    assert_eq!([client.take(), client.take()], [copy(&[0x0b, 1], 0), copy(&[0x0b, 2], 1)]);
    // This replaces the subscriptions, with their QoS and their identifiers.
    client.subscribe_with(&[], &[("a/+", 0), ("a/1", 0)]);
    publish(&broker, "a/1", "both");
    assert_eq!([client.take(), client.take()], [copy(&[], 0), copy(&[0x0b, 1], 0)]);
    client.ping();
}

#[test]
fn no_local_leaves_out_the_clients_own_messages() {
    let broker = start(&setup(&[]));
    let mut client = connect(&broker, "s");
    client.subscribe_with(&[0x0b, 1], &[("a/#", 4)]);
    client.subscribe_with(&[0x0b, 2], &[("a/echo", 0)]);
    client.publish(&Message::new("a/1", "own", 1));
    publish(&broker, "a/1", "foreign");
    client.expect(&["foreign"]);
    let echo = Message::new("a/echo", "own", 0);
    client.publish(&echo);
    assert_eq!(client.take(), Message { properties: vec![0x0b, 2], ..echo });
}

#[test]
fn a_wildcard_at_the_start_does_not_match_a_dollar() {
    let broker = start(&setup(&[]));
    let [mut all, mut own] = ["#", "$own/#"].map(|filter| subscriber(&broker, "", filter, 0));
    publish(&broker, "$own/a", "hidden");
    publish(&broker, "a", "end");
    own.expect(&["hidden"]);
    all.expect(&["end"]);
    assert_eq!(all.try_publish(&Message::new("$SYS/a", "", 1)), 0x87);
}

#[test]
fn an_alias_stands_for_its_last_topic_until_the_connection_ends() {
    let broker = start(&setup(&[]));
    let mut observer = subscriber(&broker, "s", "#", 0);
    let aliased = |topic, alias| Message { properties: vec![0x23, 0, alias], ..Message::new(topic, "", 1) };
    let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("p"));
    for (topic, alias, meant) in
        [("a", 1, "a"), ("b", 32, "b"), ("", 1, "a"), ("c", 1, "c"), ("", 1, "c"), ("", 32, "b")]
    {
        client.publish(&aliased(topic, alias));
        assert_eq!(observer.take(), Message::new(meant, "", 0));
    }
    for (topic, alias, reason) in [("", 1, 0x82), ("a", 0, 0x94), ("a", 33, 0x94)] {
        let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("p"));
        client.send_message(&aliased(topic, alias));
        assert_eq!(client.receive(), Got::Disconnect(reason));
    }
}

#[test]
fn a_client_has_at_most_its_receive_maximum_or_128_unacknowledged_messages() {
    let broker = start(&setup(&[]));
    for (properties, window) in [(vec![0x21, 0, 2], 2), (vec![], 128)] {
        let mut client = Client::connect(broker.mqtt_address(), &Hello { properties, ..Hello::new("s") });
        client.subscribe("a", 1);
        connect(&broker, "p")
            .publish_all((0..window + 2).map(|number| Message::new("a", number.to_string(), 1)));
        settle(&broker);
        let ids = Vec::from_iter((0..window).map(|_| client.message().id));
        client.ping();
        client.ack(PUBACK, ids[1]);
        assert_eq!(client.message().text(), window.to_string());
        client.ping();
    }
}

#[test]
fn a_refusal_in_pubrec_ends_the_delivery() {
    let broker = start(&setup(&[]));
    let mut client =
        Client::connect(broker.mqtt_address(), &Hello { properties: vec![0x21, 0, 1], ..Hello::new("s") });
    client.subscribe("a", 2);
    connect(&broker, "p").publish(&Message::new("a", "refused", 2));
    publish(&broker, "a", "next");
    let [high, low] = client.message().id.to_be_bytes();
    client.send(PUBREC, &[high, low, 0x80]);
    client.expect(&["next"]);
}

#[test]
fn a_message_above_the_clients_maximum_packet_size_is_left_out() {
    let broker = start(&setup(&[]));
    let hello = Hello { properties: [property(0x27, 30), vec![0x21, 0, 1]].concat(), ..Hello::new("s") };
    let mut client = Client::connect(broker.mqtt_address(), &hello);
    client.subscribe("a", 1);
    // The packet has 8 bytes besides its payload.
    [23, 22].into_iter().for_each(|len| publish(&broker, "a", &"x".repeat(len)));
    assert_eq!(client.take().payload.len(), 22);
}

#[test]
fn a_waiting_message_ages_and_expires_unless_it_was_sent_with_qos_2() {
    let (broker, clock) = start_with_clock(&[]);
    let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    client.subscribe("a", 2);
    let mut publisher = connect(&broker, "p");
    let mut publish = |payload, qos, seconds| {
        publisher.publish(&Message { properties: property(2, seconds), ..Message::new("a", payload, qos) });
    };
    for (payload, qos) in [("sent and expired", 1), ("sent", 2)] {
        publish(payload, qos, 10);
        assert_eq!(client.message().properties, property(2, 10));
    }
    client.disconnect();
    publish("expired", 2, 10);
    publish("aged", 1, 60);
    clock.advance(Duration::from_secs(10));
    let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    assert_eq!(client.message().text(), "sent");
    let aged = client.take();
    assert_eq!((aged.text(), &aged.properties), ("aged", &property(2, 50)));
}

#[test]
fn an_older_client_gets_the_payload_without_the_properties() {
    let broker = start(&setup(&[]));
    let mut old = Client::connect(broker.mqtt_address(), &Hello { version: 4, ..Hello::new("s") });
    old.subscribe("a", 1);
    for len in [1, 10_000] {
        let message = Message::new("a", vec![b'x'; len], 0);
        connect(&broker, "").publish(&Message {
            properties: [vec![1, 1], property(2, 600)].concat(),
            qos: 1,
            id: 1,
            ..message.clone()
        });
        let got = old.take();
        assert_eq!((got.topic, got.payload), (message.topic, message.payload));
    }
}

#[test]
fn a_payload_format_of_0_is_forwarded() {
    let broker = start(&setup(&[]));
    let mut client = subscriber(&broker, "s", "a", 1);
    let message = Message { properties: vec![1, 0], ..Message::new("a", "x", 1) };
    connect(&broker, "p").publish(&message);
    assert_eq!(client.take(), message);
}
