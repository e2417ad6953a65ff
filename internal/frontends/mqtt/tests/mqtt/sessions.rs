//! How sessions begin, continue and end.

use std::{sync::Arc, time::Duration};

use ottla_simulator::simulate;
use ottla_storage::ManualClock;
use ottla_testing_internal::{Setup, TestBroker, eventually};

use crate::{
    client::{Client, Got, Hello, Message, PUBACK, PUBCOMP, PUBREC, PUBREL, property, string},
    site::{Kind, Site},
    support::{connect, publish, records, settle, setup, start, start_with_clock, subscriber},
};

#[test]
fn a_second_connection_takes_the_session_and_its_unacknowledged_messages() {
    let broker = start(&setup(&[]));
    for (version, farewell) in [(4, Got::Closed), (5, Got::Disconnect(0x8e))] {
        let hello = Hello { version, ..Hello::persistent(&version.to_string()) };
        let mut first = Client::connect(broker.mqtt_address(), &hello);
        first.subscribe("a", 1);
        publish(&broker, "a", "one");
        let sent = first.message();
        let (mut second, has_session) = Client::resume(broker.mqtt_address(), &hello);
        assert_eq!((first.receive(), has_session), (farewell, true));
        assert_eq!(second.take(), Message { is_duplicate: true, ..sent });
        publish(&broker, "a", "two");
        second.expect(&["two"]);
    }
}

#[test]
fn a_clean_start_discards_subscriptions_and_messages() {
    let broker = start(&setup(&[]));
    let mut old = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    old.subscribe("a", 1);
    publish(&broker, "a", "unacknowledged");
    old.message();
    let (mut new, has_session) = Client::resume(broker.mqtt_address(), &Hello::new("s"));
    assert!(!has_session);
    new.subscribe("b", 1);
    publish(&broker, "a", "unwanted");
    publish(&broker, "b", "wanted");
    new.expect(&["wanted"]);
}

#[test]
fn the_longer_limit_of_another_broker_applies_without_a_restart() {
    simulate(1, |_| {
        let mut site = Site::start(&[]);
        site.join_with(Kind::Mqtt, &["mqtt.max.session.expiry.ms=60000"]);
        let is_granted = |site: &Site, seconds| {
            let endless = Hello { properties: property(0x11, u32::MAX), ..Hello::persistent("endless") };
            let got = Client::dial(site.active().mqtt_address(), &endless).receive();
            matches!(got, Got::ConnAck { properties, .. } if properties.ends_with(&property(0x11, seconds)))
        };
        assert!(is_granted(&site, 60));
        site.join_with(Kind::Plain, &["mqtt.max.session.expiry.ms=7200000"]);
        assert!(is_granted(&site, 7200));
    });
}

#[test]
fn a_session_ends_after_its_expiry_or_the_brokers_limit() {
    let (broker, clock) = start_with_clock(&["mqtt.max.session.expiry.ms=7200000"]);
    let endless = Hello { properties: property(0x11, u32::MAX), ..Hello::persistent("endless") };
    let Got::ConnAck { properties, .. } = Client::dial(broker.mqtt_address(), &endless).receive() else {
        panic!("no CONNACK")
    };
    assert!(properties.ends_with(&property(0x11, 7200)));
    let old = Hello { version: 4, ..Hello::persistent("old") };
    for (hello, seconds) in [(Hello::persistent("hour"), 3600), (endless, 7200), (old, 7200)] {
        Client::connect(broker.mqtt_address(), &hello).disconnect();
        for (absence, is_kept) in [(seconds - 1, true), (seconds - 1, true), (seconds, false)] {
            clock.advance(Duration::from_secs(absence));
            let (client, has_session) = Client::resume(broker.mqtt_address(), &hello);
            assert_eq!(has_session, is_kept, "{hello:?} after {absence} s");
            client.disconnect();
        }
    }
    // The last one ends although nobody asks for it.
    let sessions = &broker.broker().metrics().mqtt.sessions;
    assert!(eventually(|| sessions.get() == 1));
    clock.advance(Duration::from_secs(7200));
    assert!(eventually(|| sessions.get() == 0));
}

#[test]
fn setting_the_clock_ends_no_session() {
    let (broker, clock) = start_with_clock(&[]);
    Client::connect(broker.mqtt_address(), &Hello::persistent("s")).disconnect();
    clock.set_wall_by(100 * 3_600_000);
    assert!(Client::resume(broker.mqtt_address(), &Hello::persistent("s")).1);
}

#[test]
fn downtime_counts_only_after_an_hour_without_a_correction_of_the_clock() {
    const DAY_MS: i64 = 86_400_000;
    let hello = |id, hours: u32| Hello { properties: property(0x11, hours * 3600), ..Hello::persistent(id) };
    for is_corrected in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let clock = Arc::new(ManualClock::at(1_800_000_000_000));
        let start =
            || TestBroker::in_directory_with(dir.path(), &Setup { clock: clock.clone(), ..setup(&[]) });
        let broker = start();
        let sessions = [hello("early", 5), hello("late", 5), hello("long", 50), hello("short", 1)];
        sessions.iter().for_each(|hello| Client::connect(broker.mqtt_address(), hello).disconnect());
        drop(broker);
        clock.set_wall_by(2 * DAY_MS);
        let broker = start();
        let (_early, has_session) = Client::resume(broker.mqtt_address(), &sessions[0]);
        assert!(has_session);
        if is_corrected {
            clock.set_wall_by(-2 * DAY_MS);
            broker.broker().time().check();
        }
        clock.advance(Duration::from_secs(3700));
        let left = if is_corrected { 3 } else { 2 };
        assert!(eventually(|| broker.broker().metrics().mqtt.sessions.get() == left), "{is_corrected}");
        assert_eq!(Client::resume(broker.mqtt_address(), &sessions[1]).1, is_corrected);
        assert!(Client::resume(broker.mqtt_address(), &sessions[2]).1);
    }
}

#[test]
fn the_limit_of_sessions_refuses_only_new_persistent_ones() {
    let broker = start(&setup(&["mqtt.max.sessions=2"]));
    let address = broker.mqtt_address();
    for id in ["a", "b"] {
        Client::connect(address, &Hello::persistent(id)).disconnect();
    }
    assert_eq!(Client::dial(address, &Hello::persistent("c")).code(), 0x97);
    assert!(broker.measured("refused-requests").concat().contains("mqtt.max.sessions"));
    assert!(Client::resume(address, &Hello::persistent("a")).1);
    connect(&broker, "b").disconnect();
    Client::connect(address, &Hello::persistent("c")).ping();
    connect(&broker, "transient").ping();
}

#[test]
fn disconnect_can_shorten_an_expiry_but_cannot_add_one() {
    let broker = start(&setup(&[]));
    for (hello, expiry, answer) in
        [(Hello::persistent("s"), 0, Got::Closed), (Hello::new("s"), 60, Got::Disconnect(0x82))]
    {
        let mut client = Client::connect(broker.mqtt_address(), &hello);
        client.send(0xe0, &[vec![0, 5], property(0x11, expiry)].concat());
        assert_eq!(client.receive(), answer);
        assert!(!Client::resume(broker.mqtt_address(), &Hello::persistent("s")).1);
    }
}

#[test]
fn an_absent_client_gets_no_messages_of_qos_0() {
    let broker = start(&setup(&[]));
    let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    client.subscribe("a", 1);
    client.disconnect();
    let mut publisher = connect(&broker, "p");
    [0, 1, 2].into_iter().for_each(|qos| publisher.publish(&Message::new("a", qos.to_string(), qos)));
    settle(&broker);
    Client::connect(broker.mqtt_address(), &Hello::persistent("s")).expect(&["1", "2"]);
}

#[test]
fn a_new_subscription_of_a_session_that_is_behind_gets_no_old_messages() {
    let broker = start(&setup(&[]));
    let hello =
        Hello { properties: [property(0x11, 60), vec![0x21, 0, 1]].concat(), ..Hello::persistent("s") };
    let mut client = Client::connect(broker.mqtt_address(), &hello);
    client.subscribe("a", 1);
    connect(&broker, "p").publish_all((0..1200).map(|number| Message::new("a", number.to_string(), 1)));
    publish(&broker, "b", "old");
    settle(&broker);
    client.message();
    client.subscribe("b", 1);
    publish(&broker, "b", "new");
    let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    (0..1200).for_each(|number| client.expect(&[&number.to_string()]));
    client.expect(&["new"]);
}

#[test]
fn a_repeated_message_of_qos_2_is_stored_once() {
    let broker = start(&setup(&[]));
    for is_duplicate in [false, true] {
        let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("p"));
        client.send_message(&Message { is_duplicate, ..Message::new("a", "one", 2) });
        assert_eq!(client.receive(), Got::Ack(PUBREC, 1, 0));
    }
    let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("p"));
    for reason in [0, 0x92] {
        client.ack(PUBREL, 1);
        assert_eq!(client.receive(), Got::Ack(PUBCOMP, 1, reason));
    }
    client.publish(&Message::new("a", "two", 2));
    assert_eq!(Vec::from_iter(records(&broker, "mqtt").into_iter().flat_map(|it| it.value)), ["one", "two"]);
}

#[test]
fn receive_maximum_does_not_delay_the_releases_of_a_resumed_session() {
    let broker = start(&setup(&[]));
    let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    client.subscribe("a", 2);
    let mut publisher = connect(&broker, "p");
    let ids = ["one", "two"].map(|payload| {
        publisher.publish(&Message::new("a", payload, 2));
        let id = client.message().id;
        client.ack(PUBREC, id);
        assert_eq!(client.receive(), Got::Ack(PUBREL, id, 0));
        id
    });
    let narrow =
        Hello { properties: [property(0x11, 60), vec![0x21, 0, 1]].concat(), ..Hello::persistent("s") };
    let mut client = Client::connect(broker.mqtt_address(), &narrow);
    client.send(0xc0, &[]);
    assert_eq!([client.receive(), client.receive()], ids.map(|id| Got::Ack(PUBREL, id, 0)));
}

#[test]
fn unsubscribing_ends_only_that_subscription() {
    let broker = start(&setup(&[]));
    let mut client = subscriber(&broker, "s", "a", 1);
    client.subscribe("b", 1);
    assert_eq!([client.unsubscribe("a"), client.unsubscribe("a")], [0, 0x11].map(|it| Got::Codes(vec![it])));
    // An acknowledgement of nothing does no harm.
    client.ack(PUBACK, 9);
    publish(&broker, "a", "unwanted");
    publish(&broker, "b", "wanted");
    client.expect(&["wanted"]);
}

#[test]
fn only_a_silent_client_with_a_keep_alive_is_disconnected() {
    let broker = start(&setup(&[]));
    let mut patient = subscriber(&broker, "patient", "gone", 0);
    let hello = Hello { keep_alive: 1, will: Some(Message::new("gone", "silent", 0)), ..Hello::new("s") };
    let started = tokio::time::Instant::now();
    let mut silent = Client::connect(broker.mqtt_address(), &hello);
    assert_eq!([silent.receive(), silent.receive()], [Got::Disconnect(0x8d), Got::Closed]);
    assert!(started.elapsed() >= Duration::from_millis(1500));
    patient.expect(&["silent"]);
}

#[test]
fn a_client_without_an_id_gets_one_that_resumes_its_session() {
    let broker = start(&setup(&[]));
    let Got::ConnAck { properties, .. } =
        Client::dial(broker.mqtt_address(), &Hello::persistent("")).receive()
    else {
        panic!("no CONNACK")
    };
    let id = str::from_utf8(&properties[properties.len() - 22..]).unwrap();
    assert!(properties.ends_with(&[vec![0x12], string(id)].concat()));
    assert!(Client::resume(broker.mqtt_address(), &Hello::persistent(id)).1);
    for (hello, code) in [(Hello::new(""), 0), (Hello::persistent(""), 2), (Hello::new(&"x".repeat(1025)), 2)]
    {
        assert_eq!(Client::dial(broker.mqtt_address(), &Hello { version: 4, ..hello }).code(), code);
    }
}
