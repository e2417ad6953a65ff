//! Which messages a filter gets, and how subscriptions change and end.

use super::{VERSIONS, narrow, persistent, transient};
use crate::{
    client::{Got, Message, PUBACK, PUBCOMP, PUBREC, PUBREL},
    support::{connect, publish, settle, setup, start},
};

#[test]
fn new_and_retained_messages_match_byte_for_byte() {
    let broker = start(&setup(&[]));
    // The names are sorted, because retained messages come in that order.
    let names = ["$a", "/a", "A", "a", "a ", "a/", "e\u{301}", "\u{e9}", "\u{feff}a"];
    let mut publisher = connect(&broker, "p");
    publisher.publish_all(names.map(|name| Message::retained(name, "kept", 1)));
    let exact = names.iter().map(|name| (*name, std::slice::from_ref(name)));
    let plus = ["A", "a", "a ", "e\u{301}", "\u{e9}", "\u{feff}a"];
    for (filter, matched) in exact.chain([("#", &names[1..]), ("+", &plus), ("+/a", &["/a"])]) {
        let mut client = connect(&broker, "s");
        client.subscribe_with(&[], &[(filter, 0), ("$end", 0)]);
        publisher.publish_all(names.iter().chain(&["$end"]).map(|name| Message::new(name, "new", 1)));
        matched.iter().for_each(|name| assert_eq!(client.take(), Message::retained(name, "kept", 0)));
        for name in matched.iter().chain(&["$end"]) {
            assert_eq!(client.take(), Message::new(name, "new", 0), "{filter}");
        }
    }
}

#[test]
fn each_retained_message_replaces_or_removes_the_last_one_and_outlives_its_publisher() {
    let broker = start(&setup(&[]));
    for version in VERSIONS {
        let mut present = transient(&broker, version, "present");
        present.subscribe("a", 0);
        for (payload, qos) in [("first", 2), ("second", 0), ("", 1)] {
            let mut publisher = transient(&broker, version, "p");
            publisher.publish(&Message::retained("a", payload, qos));
            publisher.disconnect();
            assert_eq!(present.take(), Message::new("a", payload, 0));
            let mut late = transient(&broker, version, "late");
            late.subscribe("a", 2);
            if !payload.is_empty() {
                assert_eq!(late.message(), Message::retained("a", payload, qos));
            }
            publish(&broker, "a", "end");
            [&mut present, &mut late].into_iter().for_each(|client| client.expect(&["end"]));
        }
    }
}

#[test]
fn a_replaced_subscription_keeps_its_waiting_messages_and_gets_the_retained_ones_again() {
    let broker = start(&setup(&[]));
    connect(&broker, "p").publish(&Message::retained("a", "kept", 1));
    let mut client = narrow(&broker, "s");
    client.subscribe("a", 1);
    let first = client.message();
    publish(&broker, "a", "waiting");
    client.subscribe("a", 0);
    publish(&broker, "a", "later");
    client.ack(PUBACK, first.id);
    assert_eq!(client.take(), Message { id: 2, ..Message::new("a", "waiting", 1) });
    assert_eq!(client.take(), Message::retained("a", "kept", 0));
    assert_eq!(client.take(), Message::new("a", "later", 0));
    client.ping();
}

#[test]
fn the_filters_of_one_packet_apply_in_turn() {
    let broker = start(&setup(&[]));
    for version in VERSIONS {
        let mut client = transient(&broker, version, "s");
        assert_eq!(client.subscribe_with(&[], &[("a", 2), ("b", 1), ("a", 0)]), [2, 1, 0]);
        for (topic, qos) in [("a", 0), ("b", 1)] {
            connect(&broker, "p").publish(&Message::new(topic, "", 2));
            assert_eq!(client.take(), Message::new(topic, "", qos));
        }
    }
}

#[test]
fn each_copy_has_the_identifier_of_its_own_subscription() {
    let broker = start(&setup(&[]));
    let mut client = connect(&broker, "s");
    for (identifier, filter) in [(1, "a"), (2, "$share/g/a"), (3, "$share/h/a")] {
        client.subscribe_with(&[0x0b, identifier], &[(filter, 1)]);
    }
    publish(&broker, "a", "");
    let mut properties = [(); 3].map(|()| client.take().properties);
    properties.sort();
    assert_eq!(properties, [[0x0b, 1], [0x0b, 2], [0x0b, 3]]);
}

#[test]
fn only_the_same_text_ends_a_subscription() {
    let broker = start(&setup(&[]));
    for version in VERSIONS {
        let mut client = transient(&broker, version, "s");
        client.subscribe_with(&[], &[("a/+", 0), ("end", 0)]);
        for (filter, remains) in [("a/b", true), ("a/#", true), ("#", true), ("A/+", true), ("a/+", false)] {
            assert!(matches!(client.unsubscribe(filter), Got::Codes(_)));
            publish(&broker, "a/b", "matched");
            publish(&broker, "end", "end");
            client.expect(if remains { &["matched", "end"] } else { &["end"] });
        }
    }
}

#[test]
fn deliveries_that_have_begun_outlive_their_subscription() {
    let broker = start(&setup(&[]));
    for (version, filter) in [(4, "a"), (5, "a"), (5, "$share/g/a")] {
        let mut client = persistent(&broker, version, "s");
        let mut publisher = connect(&broker, "p");
        client.subscribe(filter, 2);
        let sent = [1, 2].map(|qos| {
            publisher.publish(&Message::new("a", "x", qos));
            client.message()
        });
        client.unsubscribe(filter);
        client.disconnect();
        publish(&broker, "a", "unwanted");
        settle(&broker);
        let mut client = persistent(&broker, version, "s");
        for message in &sent {
            assert_eq!(client.message(), Message { is_duplicate: true, ..message.clone() }, "{filter}");
        }
        client.ack(PUBACK, sent[0].id);
        client.ack(PUBREC, sent[1].id);
        assert_eq!(client.receive(), Got::Ack(PUBREL, sent[1].id, 0));
        client.ack(PUBCOMP, sent[1].id);
        client.ping();
    }
}
