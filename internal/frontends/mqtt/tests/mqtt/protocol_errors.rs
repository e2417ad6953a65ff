//! Packets that are well encoded, but break a rule.

use crate::{
    client::{Client, Got, Hello, Message, PUBACK, PUBCOMP, PUBREC, property, string},
    support::{connect, setup, start, subscriber},
};

#[test]
fn an_ill_formed_filter_closes_a_connection_before_mqtt_5() {
    let broker = start(&setup(&[]));
    for (first, options) in [(0x82, &[0][..]), (0xa2, &[])] {
        let mut client = Client::connect(broker.mqtt_address(), &Hello { version: 4, ..Hello::new("c") });
        // This one is well formed, and only too long.
        assert_eq!(client.subscribe_with(&[], &[(&"x".repeat(5000), 0)]), [0x80]);
        client.send(first, &[&[0, 1], &string("a/#/b")[..], options].concat());
        assert_eq!(client.receive(), Got::Closed);
    }
    assert_eq!(connect(&broker, "c").unsubscribe("a/#/b"), Got::Codes(vec![0x8f]));
}

#[test]
fn an_acknowledgement_of_the_wrong_kind_closes_the_connection() {
    let broker = start(&setup(&[]));
    for (qos, wrong) in [(1, PUBCOMP), (1, PUBREC), (2, PUBACK), (2, PUBCOMP)] {
        let mut client = subscriber(&broker, "", "a", 2);
        connect(&broker, "p").publish(&Message::new("a", "", qos));
        let id = client.message().id;
        client.ack(wrong, id);
        assert_eq!(client.receive(), Got::Disconnect(0x82), "{qos} {wrong}");
    }
}

#[test]
fn no_answer_exceeds_the_clients_maximum_packet_size() {
    let broker = start(&setup(&[]));
    let dial = |bytes| {
        Client::dial(broker.mqtt_address(), &Hello { properties: property(0x27, bytes), ..Hello::new("c") })
    };
    assert_eq!(dial(4).receive(), Got::Closed);
    assert_eq!(dial(15).receive(), Got::ConnAck { has_session: false, code: 0x95, properties: Vec::new() });
    let mut client = dial(16);
    assert_eq!((client.code(), client.subscribe_with(&[], &[("a", 0); 8])), (0, vec![0; 8]));
    client.send(0x82, &[vec![0, 1, 0], [string("a"), vec![0]].concat().repeat(12)].concat());
    assert_eq!(client.receive(), Got::Disconnect(0x95));
}
