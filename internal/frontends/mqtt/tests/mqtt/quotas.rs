//! Quotas delay a client, and lose nothing.

use std::time::Duration;

use ottla_engine::rules::{QuotaChange, QuotaEntity, QuotaKind};
use ottla_testing_internal::TestBroker;
use tokio::time::Instant;

use crate::{
    client::{Client, Got, Hello, Message},
    support::{block_on, connect, setup, start, subscriber},
};

fn set_quota(broker: &TestBroker, kind: QuotaKind, client_id: &str, value: Option<f64>) {
    let entity = QuotaEntity { client_id: Some(Some(client_id.into())), ..QuotaEntity::default() };
    block_on(broker.broker().controller().alter_quotas(vec![QuotaChange { entity, kind, value }])).unwrap();
}

#[test]
fn each_quota_slows_its_client_down() {
    // Each allows 100 of these messages in a second, and as many in one burst.
    for (kind, client_id, value) in [
        (QuotaKind::MqttMessageRate, "p", 100.0),
        (QuotaKind::ProducerByteRate, "p", 100_000.0),
        (QuotaKind::ConsumerByteRate, "s", 100_000.0),
    ] {
        let broker = start(&setup(&["quota.window.num=2"]));
        set_quota(&broker, kind, client_id, Some(value));
        let mut client = subscriber(&broker, "s", "a", 1);
        let started = Instant::now();
        connect(&broker, "p").publish_all((0..170).map(|number| Message::new("a", [number; 1000], 1)));
        (0..170).for_each(|number| assert_eq!(client.take().payload[0], number));
        assert!(started.elapsed() > Duration::from_millis(300), "{kind:?}");
    }
}

#[test]
fn a_new_connection_inherits_the_delay_until_the_quota_is_removed() {
    let broker = start(&setup(&[]));
    set_quota(&broker, QuotaKind::MqttMessageRate, "p", Some(0.01));
    connect(&broker, "p").publish(&Message::new("a", "", 1));
    let mut client = Client::connect(broker.mqtt_address(), &Hello { keep_alive: 1, ..Hello::new("p") });
    client.send_message(&Message::new("a", "", 1));
    assert_eq!(client.receive(), Got::Pong, "the server answers pings in advance");
    let removed = Instant::now();
    set_quota(&broker, QuotaKind::MqttMessageRate, "p", None);
    while client.receive() == Got::Pong {}
    assert_eq!(broker.broker().metrics().mqtt.received.get(), 2);
    assert!(removed.elapsed() < Duration::from_secs(15));
}

#[test]
fn a_delayed_client_that_returns_loses_no_message_and_has_no_will_published() {
    let broker = start(&setup(&["quota.window.num=2"]));
    set_quota(&broker, QuotaKind::MqttMessageRate, "p", Some(10.0));
    let mut watcher = subscriber(&broker, "s", "a", 1);
    let hello = Hello { will: Some(Message::new("a", "will", 1)), ..Hello::new("p") };
    let mut first = Client::connect(broker.mqtt_address(), &hello);
    (0..25).for_each(|_| first.send_message(&Message::new("a", "line", 0)));
    first.send(0xe0, &[]);
    watcher.expect(&["line"; 12]);
    connect(&broker, "p").publish(&Message::new("a", "end", 1));
    watcher.expect(&[vec!["line"; 13], vec!["end"]].concat());
}
