//! When wills are published, and when they are not.

use std::time::Duration;

use ottla_testing_internal::TestBroker;

use crate::{
    client::{Client, Got, Hello, Message, property, string},
    support::{publish, settle, setup, start, start_with_clock, subscriber},
};

/// A client with a session of an hour. The payload of its will is its id.
fn mortal(id: &str, delay: u32) -> Hello {
    let will = Message { properties: property(0x18, delay), ..Message::new("gone", id, 1) };
    Hello { will: Some(will), ..Hello::persistent(id) }
}

/// Disconnects, and asks for the will.
fn leave_with_will(mut client: Client) {
    client.send(0xe0, &[4]);
    assert_eq!(client.receive(), Got::Closed);
}

#[test]
fn every_end_but_a_normal_disconnect_publishes_the_will() {
    let broker = start(&setup(&[]));
    let mut heir = subscriber(&broker, "heir", "gone", 1);
    let connect = |id| Client::connect(broker.mqtt_address(), &mortal(id, 0));
    connect("normal").disconnect();
    drop(connect("dropped"));
    heir.expect(&["dropped"]);
    leave_with_will(connect("asked"));
    heir.expect(&["asked"]);
    connect("invalid").send(0x00, &[]);
    heir.expect(&["invalid"]);
    let _first = connect("replaced");
    let mut second = connect("replaced");
    second.publish(&Message::new("gone", "back", 1));
    heir.expect(&["replaced", "back"]);
}

#[test]
fn a_will_keeps_its_properties_and_can_be_retained() {
    let broker = start(&setup(&[]));
    let properties =
        [vec![0x26], string("why"), string("battery"), vec![0x03], string("text/plain")].concat();
    let will = Message { properties, ..Message::retained("gone", "bye", 1) };
    leave_with_will(Client::connect(
        broker.mqtt_address(),
        &Hello { will: Some(will.clone()), ..Hello::new("c") },
    ));
    settle(&broker);
    assert_eq!(subscriber(&broker, "heir", "gone", 2).take(), will);
}

#[test]
fn a_will_waits_for_its_delay_or_the_end_of_its_session() {
    let (broker, clock) = start_with_clock(&[]);
    let mut heir = subscriber(&broker, "heir", "gone", 1);
    for (id, delay) in [("minute", 60), ("day", 86_400), ("returns", 60), ("starts clean", 60)] {
        leave_with_will(Client::connect(broker.mqtt_address(), &mortal(id, delay)));
    }
    clock.advance(Duration::from_secs(59));
    let _back = Client::connect(broker.mqtt_address(), &Hello::persistent("returns"));
    let _new = Client::connect(broker.mqtt_address(), &Hello::new("starts clean"));
    publish(&broker, "gone", "59 s");
    heir.expect(&["starts clean", "59 s"]);
    clock.advance(Duration::from_secs(1));
    heir.expect(&["minute"]);
    publish(&broker, "gone", "60 s");
    heir.expect(&["60 s"]);
    clock.advance(Duration::from_secs(3540));
    heir.expect(&["day"]);
    publish(&broker, "gone", "end");
    heir.expect(&["end"]);
}

#[test]
fn a_stop_publishes_each_will_once() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let mut heir = Client::connect(broker.mqtt_address(), &Hello::persistent("heir"));
    heir.subscribe("gone", 1);
    heir.disconnect();
    let _client = Client::connect(broker.mqtt_address(), &mortal("stopped", 0));
    drop(broker);
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let mut heir = Client::connect(broker.mqtt_address(), &Hello::persistent("heir"));
    publish(&broker, "gone", "end");
    heir.expect(&["stopped", "end"]);
}

#[test]
fn a_will_with_a_wildcard_is_refused() {
    let broker = start(&setup(&[]));
    let hello = Hello { will: Some(Message::new("gone/#", "", 0)), ..Hello::new("c") };
    assert_eq!(Client::dial(broker.mqtt_address(), &hello).code(), 0x90);
    // MQTT 3.1.1 has no code for it. "Server unavailable" would send its user on a wrong search.
    assert_eq!(Client::dial(broker.mqtt_address(), &Hello { version: 4, ..hello }).receive(), Got::Closed);
}
