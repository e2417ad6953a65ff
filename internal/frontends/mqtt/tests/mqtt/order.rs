//! The order of messages across partitions, backlogs and retained messages.

use std::convert::Infallible;

use ottla_testing_internal::{TestBroker, eventually};

use crate::{
    client::{Client, Hello, Message, PUBACK, property},
    schemas::validate,
    support::{
        add_partitions, block_on, connect, publish, records, settle, setup, start, start_with_clock,
        subscriber,
    },
};

/// A lasting session that takes one message at a time.
fn narrow() -> Hello {
    Hello { properties: [property(0x11, 60), vec![0x21, 0, 1]].concat(), ..Hello::persistent("s") }
}

fn numbers(topic: &str, count: usize) -> impl Iterator<Item = Message> {
    (0..count).map(move |number| Message::new(topic, number.to_string(), 1))
}

#[test]
fn the_topics_of_mqtt_have_one_partition_whatever_the_default() {
    let broker = start(&setup(&["num.partitions=6"]));
    assert_eq!(
        ["mqtt", "machines"].map(|name| broker.broker().topics().named(name).unwrap().partitions.len()),
        [1, 1]
    );
}

#[test]
fn a_devices_messages_keep_their_order_across_partitions_and_routes() {
    let broker = start(&setup(&[]));
    add_partitions(&broker, 6);
    let mut host = subscriber(&broker, "host", "#", 1);
    let topic = |number: usize| {
        if number % 7 == 3 { "plants/ulm/machines/7".into() } else { format!("edge/{}", number % 11) }
    };
    connect(&broker, "edge")
        .publish_all((0..900).map(|number| Message::new(&topic(number), number.to_string(), 1)));
    (0..900).for_each(|number| host.expect(&[&number.to_string()]));
    assert_eq!(records(&broker, "machines").len(), 129);
}

#[test]
fn compressed_messages_keep_their_order() {
    let broker = start(&setup(&["memory.budget=32MiB", "compression.type=zstd"]));
    add_partitions(&broker, 3);
    let mut host = subscriber(&broker, "host", "a", 1);
    let payload = |number: usize| format!("{number:2000}");
    connect(&broker, "edge")
        .publish_all((0..900).map(|number| Message::new(["a", "b", "c"][number % 3], payload(number), 1)));
    (0..900).step_by(3).for_each(|number| host.expect(&[&payload(number)]));
    let bytes: u64 =
        broker.broker().topics().named("mqtt").unwrap().partitions.iter().map(|log| log.size()).sum();
    assert!(bytes < 180_000, "{bytes}");
}

#[test]
fn a_message_that_waits_for_a_worker_holds_back_only_its_topic() {
    let broker = start(&setup(&[]));
    validate(&broker, &[("compression.type", "lz4")]);
    let workers = broker.broker().workers();
    let mut host = subscriber(&broker, "host", "a", 1);
    let occupied = block_on(workers.run_and_keep(workers.limits().ordinary, |_| Ok::<_, Infallible>(())));
    let mut edge = connect(&broker, "edge");
    let large = "x".repeat(300_000);
    edge.send_message(&Message::new("a", &large, 0));
    assert!(eventually(|| workers.is_short()));
    validate(&broker, &[]);
    edge.send_message(&Message::new("a", "needs no worker", 0));
    edge.publish(&Message::new("plants/ulm/machines/7", "passes", 1));
    assert_eq!(records(&broker, "mqtt"), []);
    drop(occupied);
    host.expect(&[&large, "needs no worker"]);
}

#[test]
fn a_retained_message_comes_before_a_newer_one() {
    for qos in [0, 1] {
        let broker = start(&setup(&[]));
        let names = Vec::from_iter((0..700).map(|number| format!("{number:03}")));
        connect(&broker, "p").publish_all(names.iter().map(|name| Message::retained(name, "old", 1)));
        let mut client = Client::connect(broker.mqtt_address(), &narrow());
        client.subscribe("+", 1);
        let mut publisher = connect(&broker, "p");
        publisher.publish(&Message::new("699", "live", qos));
        publisher.publish(&Message::retained("698", "replaced", 1));
        settle(&broker);
        client.expect(&[vec!["old"; 699], vec!["live", "replaced"]].concat());
    }
}

#[test]
fn a_backlog_comes_before_the_retained_message_of_a_repeated_subscription() {
    let broker = start(&setup(&[]));
    let mut client = Client::connect(broker.mqtt_address(), &narrow());
    client.subscribe("a", 1);
    connect(&broker, "p").publish_all(numbers("a", 1200).map(|it| Message { retain: true, ..it }));
    let first = client.message();
    client.subscribe("a", 1);
    publish(&broker, "a", "live");
    client.ack(PUBACK, first.id);
    (1..1200).for_each(|number| client.expect(&[&number.to_string()]));
    assert!(client.take().retain);
    client.expect(&["live"]);
}

#[test]
fn subscribing_again_with_another_qos_keeps_the_backlog_as_it_was() {
    let broker = start(&setup(&[]));
    let mut client = Client::connect(broker.mqtt_address(), &narrow());
    client.subscribe_with(&[], &[("a", 1), ("raised", 0)]);
    connect(&broker, "p").publish_all(numbers("a", 1200).chain(numbers("raised", 1)).chain(numbers("a", 1)));
    client.message();
    client.subscribe_with(&[], &[("a", 0), ("raised", 1)]);
    publish(&broker, "raised", "new");
    client.disconnect();
    let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    (0..1200).for_each(|number| client.expect(&[&number.to_string()]));
    client.expect(&["0", "new"]);
}

#[test]
fn a_restart_continues_the_retained_messages_of_a_subscription_even_without_their_records() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let names = Vec::from_iter((0..600).map(|number| format!("{}/{number:03}", number / 500)));
    connect(&broker, "p").publish_all(names.iter().map(|name| Message::retained(name, name, 1)));
    let mut client = Client::connect(broker.mqtt_address(), &narrow());
    client.subscribe_with(&[], &[("0/#", 1), ("1/+", 1)]);
    names[..200].iter().for_each(|name| client.expect(&[name]));
    client.message();
    let log = broker.broker().topics().named("mqtt").unwrap().partitions[0].clone();
    block_on(broker.storage().delete_records(&log, log.bounds().high_watermark)).unwrap();
    drop(broker);
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    publish(&broker, "1/599", "live");
    let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    names[200..].iter().for_each(|name| client.expect(&[name]));
    client.expect(&["live"]);
}

#[test]
fn a_crash_keeps_the_last_retained_message_of_a_topic_that_has_moved_to_another_partition() {
    let (broker, clock) = start_with_clock(&[]);
    let mut publisher = connect(&broker, "p");
    for (partitions, payload) in [(3, "old"), (4, "new")] {
        add_partitions(&broker, partitions);
        publisher.publish_all((0..60).map(|number| Message::retained(&number.to_string(), payload, 1)));
        clock.advance(std::time::Duration::from_millis(1));
    }
    let broker = TestBroker::over(broker.memory_storage().restart(), &setup(&[]));
    subscriber(&broker, "s", "+", 1).expect(&["new"; 60]);
}
