//! Messages become records, and reach subscribers.

use ottla_testing_internal::TestBroker;

use crate::{
    client::{Client, Got, Hello, Message, string},
    support::{Stored, records, setup},
};

#[test]
fn each_version_publishes_and_subscribes_with_each_qos() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    for version in [3, 4, 5] {
        let connect = |id| Client::connect(broker.mqtt_address(), &Hello { version, ..Hello::new(id) });
        let mut publisher = connect("p");
        let mut subscriber = connect("s");
        subscriber.subscribe("a/+", 1);
        for qos in [0, 1, 2] {
            publisher.publish(&Message::new("a/b", qos.to_string(), qos));
            let got = subscriber.take();
            assert_eq!(
                (&*got.topic, got.text(), got.qos, got.retain),
                ("a/b", &*qos.to_string(), qos.min(1), false)
            );
        }
        subscriber.send(0xc0, &[]);
        assert_eq!(subscriber.receive(), Got::Pong);
    }
    let values = Vec::from_iter(records(&broker, "mqtt").into_iter().map(|it| it.value.unwrap()));
    assert_eq!(values.concat(), "012012012");
}

#[test]
fn a_route_makes_the_key_and_properties_become_headers_and_come_back() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let [mut publisher, mut subscriber] =
        ["p", "s"].map(|id| Client::connect(broker.mqtt_address(), &Hello::new(id)));
    subscriber.subscribe("#", 1);
    let user = |name, value| [vec![0x26], string(name), string(value)].concat();
    let properties = [
        user("unit", "°C"),
        user("mqtt.qos", "mine"),
        user("content-type", "too"),
        user("unit", "K"),
        vec![0x01, 1],
        [vec![0x03], string("text/plain"), vec![0x08], string("answers/1"), vec![0x09], string("42")]
            .concat(),
    ];
    let message =
        Message { properties: properties.concat(), ..Message::new("plants/ulm/machines/7/heat", "21.5", 1) };
    publisher.publish(&message);
    assert_eq!(subscriber.take(), message);
    let headers = [
        ("mqtt.topic", "plants/ulm/machines/7/heat"),
        ("mqtt.qos", "1"),
        ("content-type", "text/plain"),
        ("mqtt.utf8", "true"),
        ("mqtt.response.topic", "answers/1"),
        ("mqtt.correlation", "42"),
        ("unit", "°C"),
        ("mqtt.user.mqtt.qos", "mine"),
        ("mqtt.user.content-type", "too"),
        ("unit", "K"),
    ];
    let headers = headers.map(|(name, value)| (name.into(), value.into())).into();
    assert_eq!(
        records(&broker, "machines"),
        [Stored { key: "7".into(), value: Some("21.5".into()), headers }]
    );
}

#[test]
fn an_absent_session_gets_more_than_its_queue_holds_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let mut subscriber = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    subscriber.subscribe("wanted", 1);
    subscriber.disconnect();
    let mut publisher = Client::connect(broker.mqtt_address(), &Hello::new("p"));
    for round in 0..50 {
        for id in 1..=200 {
            let topic = if id % 2 == 0 { "wanted" } else { "other" };
            publisher.send_message(&Message {
                id,
                ..Message::new(topic, (round * 100 + (id - 1) / 2).to_string(), 1)
            });
        }
        (0..200).for_each(|_| assert!(matches!(publisher.receive(), Got::Ack(_, _, 0))));
    }
    drop(broker);
    assert_eq!(publisher.receive(), Got::Disconnect(0x8b));

    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let (mut subscriber, has_session) = Client::resume(broker.mqtt_address(), &Hello::persistent("s"));
    assert!(has_session);
    (0..5000).for_each(|number| assert_eq!(subscriber.take().text(), number.to_string()));
    Client::connect(broker.mqtt_address(), &Hello::new("p")).publish(&Message::new("wanted", "new", 1));
    assert_eq!(subscriber.take().text(), "new");
}
