//! Retained messages.

use std::{sync::Arc, time::Duration};

use ottla_storage::ManualClock;
use ottla_testing_internal::{Setup, TestBroker, eventually};

use crate::{
    client::{Client, Hello, Message, property},
    support::{connect, publish, records, settle, setup, start, start_with_clock, subscriber},
};

#[test]
fn a_new_subscription_gets_the_last_message_of_each_topic_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let mut publisher = connect(&broker, "p");
    for (topic, payload, qos) in [
        ("a", "parent", 0),
        ("a/1", "old", 1),
        ("a/1", "new", 2),
        ("a/2", "removed", 1),
        ("a/2", "", 1),
        ("ab", "other", 1),
    ] {
        publisher.publish(&Message::retained(topic, payload, qos));
    }
    publish(&broker, "a/1", "not retained");
    assert_eq!(records(&broker, "mqtt")[4].value, None);
    for _ in 0..2 {
        settle(&broker);
        let mut client = subscriber(&broker, "s", "a/#", 1);
        assert_eq!(client.take(), Message::retained("a", "parent", 0));
        assert_eq!(client.take(), Message::retained("a/1", "new", 1));
        publish(&broker, "a/3", "end");
        client.expect(&["end"]);
        drop(broker);
        broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    }
}

#[test]
fn more_retained_messages_than_a_queue_holds_arrive_also_across_connections() {
    let broker = start(&setup(&[]));
    let names = Vec::from_iter((0..2500).map(|number| format!("{number:04}")));
    connect(&broker, "p").publish_all(names.iter().map(|name| Message::retained(name, name, 1)));
    settle(&broker);
    let mut client = subscriber(&broker, "qos 0", "+", 0);
    names.iter().for_each(|name| client.expect(&[name]));

    let mut first = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    first.subscribe("+", 1);
    first.message();
    let mut second = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    names.iter().for_each(|name| second.expect(&[name]));
}

#[test]
fn retain_handling_decides_whether_a_subscription_gets_them() {
    let broker = start(&setup(&[]));
    connect(&broker, "p").publish(&Message::retained("a", "kept", 1));
    settle(&broker);
    for (filter, handling, expected) in [
        ("a", 0, [true, true]),
        ("a", 1, [true, false]),
        ("a", 2, [false, false]),
        ("$share/g/a", 0, [false, false]),
    ] {
        let mut client = connect(&broker, "s");
        for is_sent in expected {
            client.subscribe(filter, handling << 4);
            publish(&broker, "a", "end");
            client.expect(if is_sent { &["kept", "end"] } else { &["end"] });
        }
    }
}

#[test]
fn a_new_message_keeps_its_flag_only_with_retain_as_published() {
    let broker = start(&setup(&[]));
    let mut clients = [("a", 0), ("a", 8), ("$share/g/a", 0), ("$share/h/a", 8)]
        .map(|(filter, options)| subscriber(&broker, "", filter, options));
    for payload in ["set", ""] {
        connect(&broker, "p").publish(&Message::retained("a", payload, 1));
        assert_eq!(clients.each_mut().map(|client| client.take().retain), [false, true, false, true]);
    }
}

#[test]
fn a_retained_message_expires() {
    let (broker, clock) = start_with_clock(&[]);
    connect(&broker, "p")
        .publish(&Message { properties: property(2, 60), ..Message::retained("a", "kept", 1) });
    settle(&broker);
    clock.advance(Duration::from_secs(59));
    assert_eq!(subscriber(&broker, "s", "a", 0).take().properties, property(2, 1));
    clock.advance(Duration::from_secs(1));
    let mut late = subscriber(&broker, "s", "a", 0);
    publish(&broker, "a", "end");
    late.expect(&["end"]);
}

#[test]
fn a_stalled_subscriber_does_not_use_up_the_space_for_retained_messages() {
    let broker = start(&setup(&["memory.budget=32MiB"]));
    let mut stalled = Client::connect(
        broker.mqtt_address(),
        &Hello { properties: vec![0x21, 0, 1], ..Hello::new("stalled") },
    );
    stalled.subscribe("camera", 1);
    let mut publisher = connect(&broker, "p");
    (0..50).for_each(|number| publisher.publish(&Message::retained("camera", vec![number; 200_000], 1)));
    settle(&broker);
    assert_eq!(publisher.try_publish(&Message::retained("lamp", "on", 1)), 0);
    assert_eq!(subscriber(&broker, "s", "camera", 0).take().payload[0], 49);
    (0..50).for_each(|number| assert_eq!(stalled.take().payload[0], number));
}

#[test]
fn retained_messages_that_exceed_the_memory_are_all_kept_and_can_change() {
    let dir = tempfile::tempdir().unwrap();
    let start = || TestBroker::in_directory_with(dir.path(), &setup(&["memory.budget=32MiB"]));
    let broker = start();
    let picture = |number: u8| Message::retained(&format!("cameras/{number:02}"), vec![number; 500_000], 1);
    let mut cameras = Vec::from_iter((0..24).map(|_| connect(&broker, "")));
    std::thread::scope(|scope| {
        for (number, camera) in (0..).zip(&mut cameras) {
            scope.spawn(move || camera.publish(&picture(number)));
        }
    });
    let mut fleet = connect(&broker, "fleet");
    fleet.publish_all((0..9000).map(|number| Message::retained(&format!("plugs/{number}"), "ON", 1)));
    fleet.publish(&Message::retained("plugs/7", "OFF", 1));
    let check = |broker: TestBroker| {
        let metrics = &broker.broker().metrics().mqtt;
        assert!(eventually(|| metrics.retained.get() == 9024 && metrics.memory_bytes.get() < 1 << 20));
        subscriber(&broker, "", "+/7", 1).expect(&["OFF"]);
        let mut viewer = subscriber(&broker, "", "cameras/#", 1);
        (0..24).for_each(|number| assert!(viewer.take().payload == picture(number).payload));
    };
    check(broker);
    check(start());
}

#[test]
fn removed_and_expired_messages_stay_away_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::at(1_800_000_000_000));
    let start = || TestBroker::in_directory_with(dir.path(), &Setup { clock: clock.clone(), ..setup(&[]) });
    let broker = start();
    let expiring = Message { properties: property(2, 60), ..Message::retained("a", "expires", 1) };
    connect(&broker, "p").publish_all([
        expiring,
        Message::retained("b", "removed", 1),
        Message::retained("c", "stays", 1),
    ]);
    let broker = (settle(&broker), drop(broker), start()).2;
    connect(&broker, "p").publish(&Message::retained("b", "", 1));
    clock.advance(Duration::from_secs(60));
    assert!(eventually(|| broker.broker().metrics().mqtt.retained.get() == 1));
    drop(broker);
    clock.set_wall_by(-60_000);
    subscriber(&start(), "s", "+", 1).expect(&["stays"]);
}

#[test]
fn a_start_with_a_clock_far_ahead_ends_no_message_and_no_session() {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::at(1_800_000_000_000));
    let start = || TestBroker::in_directory_with(dir.path(), &Setup { clock: clock.clone(), ..setup(&[]) });
    let broker = start();
    Client::connect(broker.mqtt_address(), &Hello::persistent("away")).disconnect();
    connect(&broker, "p")
        .publish(&Message { properties: property(2, 60), ..Message::retained("a", "stays", 1) });
    drop(broker);
    clock.set_wall_by(3650 * 86_400_000);
    let broker = start();
    subscriber(&broker, "s", "+", 1).expect(&["stays"]);
    assert!(Client::resume(broker.mqtt_address(), &Hello::persistent("away")).1);
}

#[test]
fn at_their_limit_retained_messages_can_change_but_no_topic_is_added() {
    let broker = start(&setup(&["mqtt.max.retained.messages=2"]));
    let mut publisher = connect(&broker, "p");
    for (topic, payload) in [("a", "1"), ("b", "2"), ("c", "3"), ("a", "4")] {
        publisher.publish(&Message::retained(topic, payload, 1));
    }
    let mut reader = subscriber(&broker, "", "+", 1);
    reader.expect(&["4", "2"]);
    assert!(broker.measured("refused-requests").concat().contains("\"c\" has no retained message"));
    publisher.publish(&Message::retained("b", "", 1));
    publisher.publish(&Message::retained("aa", "5", 1));
    reader.expect(&["", "5"]);
    subscriber(&broker, "", "+", 1).expect(&["4", "5"]);
}
