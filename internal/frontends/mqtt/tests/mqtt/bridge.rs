//! Another broker as a client, and the topics below `$SYS/`.

use crate::{
    client::{Client, Hello, Message},
    support::{connect, publish, setup, start, subscriber},
};

const STATE: &str = "$SYS/broker/connection/home.cloud/state";

#[test]
fn a_bridge_gets_no_echo_and_keeps_retain_flags_and_has_its_will() {
    let broker = start(&setup(&[]));
    let mut watcher = subscriber(&broker, "", "$SYS/broker/connection/#", 1);
    let hello = Hello {
        version: 0x84,
        will: Some(Message::retained(STATE, "0", 1)),
        ..Hello::persistent("home.cloud")
    };
    let mut bridge = Client::connect(broker.mqtt_address(), &hello);
    bridge.subscribe("#", 1);
    bridge.publish(&Message::retained(STATE, "1", 1));
    bridge.publish(&Message::new("a", "own", 1));
    connect(&broker, "p").publish(&Message::retained("a", "foreign", 1));
    assert_eq!(bridge.take(), Message::retained("a", "foreign", 1));
    bridge.publish(&Message::new("a", "own, and then absent", 1));
    drop(bridge);
    watcher.expect(&["1", "0"]);
    publish(&broker, "a", "end");
    Client::connect(broker.mqtt_address(), &hello).expect(&["end"]);
    assert_eq!(watcher.try_publish(&Message::new("$SYS/broker/uptime", "", 1)), 0x87);
}

#[test]
fn a_subscription_gets_the_current_figures_and_their_changes() {
    let broker = start(&setup(&[]));
    Client::connect(broker.mqtt_address(), &Hello::persistent("away")).disconnect();
    let mut watcher = subscriber(&broker, "watcher", "$SYS/broker/clients/+", 1);
    for (name, value) in [("connected", "1"), ("disconnected", "1"), ("maximum", "1"), ("total", "2")] {
        assert_eq!(watcher.take(), Message::retained(&format!("$SYS/broker/clients/{name}"), value, 0));
    }
    watcher.publish(&Message::new("a", "", 1));
    let mut second = subscriber(&broker, "second", "$SYS/broker/publish/messages/received", 0);
    second.expect(&["1"]);
    assert_eq!(watcher.take(), Message::new("$SYS/broker/clients/connected", "2", 0));
}

#[test]
fn a_forbidden_message_does_not_block_a_bridge() {
    let broker = start(&setup(&[]));
    let mut watcher = subscriber(&broker, "", "a", 1);
    let mut bridge =
        Client::connect(broker.mqtt_address(), &Hello { version: 0x84, ..Hello::persistent("edge") });
    (0..3).for_each(|qos| bridge.publish(&Message::new("$SYS/broker/uptime", "1", qos)));
    bridge.publish(&Message::new("a", "next", 1));
    watcher.expect(&["next"]);
}
