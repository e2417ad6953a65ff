//! MQTT in a simulated cluster. `OTTLA_SEEDS` makes the tests longer.

use std::{collections::BTreeSet, io::ErrorKind, net::TcpStream, sync::Arc, thread, time::Duration};

use ottla_engine::MQTT_STATE_TOPIC;
use ottla_mqtt::{Route, Routes};
use ottla_operator::{OperatorCall, Paging, SessionName};
use ottla_records::{ProducerEpoch, ProducerId, Sequence};
use ottla_simulator::simulate;
use ottla_storage::{Random, SeededRandom};
use ottla_testing_internal::{
    TestBroker, eventually,
    schemas::{IDS, OTHER},
};

use crate::{
    client::{Client, Got, Hello, Message, PUBREC},
    device::Device,
    faults::finish,
    from_kafka::{builder, produce, produce_request, record},
    schemas::validate,
    site::{Kind, Member, Site, pause},
    support::{add_partitions, config, connect, publish, records, subscriber},
};

fn refuses(broker: &TestBroker) -> bool {
    TcpStream::connect(broker.mqtt_address()).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

fn resume(broker: &TestBroker) -> Client {
    Client::connect(broker.mqtt_address(), &Hello::persistent("lamp"))
}

/// Publishes retained messages that need uploads, so that the journal needs them too. Returns the keys of the acknowledged ones.
fn flood(mut client: Client, round: u64) -> Vec<String> {
    let is_acknowledged = |key: &String| {
        client.send_message(&Message::retained(&format!("plants/p/machines/{key}"), vec![b'f'; 70_000], 1));
        matches!(client.receive(), Got::Ack(_, _, 0))
    };
    (0..6).map(|number| format!("{round}-{number}")).take_while(is_acknowledged).collect()
}

#[test]
fn takeovers_under_load_lose_nothing_and_repeat_nothing_with_qos_2() {
    simulate(2, |seed| {
        let random = SeededRandom::new(seed);
        let mut site = Site::start(&[Kind::Plain]);
        site.config.checkpoint_interval = Duration::from_millis([50, 60_000][seed as usize % 2]);
        (0..2).for_each(|_| site.join(Kind::Mqtt));
        add_partitions(site.active(), 3);
        let mut device = Device::new(
            5,
            if seed % 3 == 1 { "$share/g/n/#" } else { "n/#" },
            if seed % 5 == 4 { 1 } else { 2 },
        );
        let mut flooded = BTreeSet::new();
        for round in 0..4 {
            let member = site.remove_active();
            let address = member.broker.mqtt_address();
            let host = member.host.clone();
            let flooder = connect(&member.broker, "flood");
            host.set_answer_delay(Duration::from_millis(30));
            let flooding = thread::spawn(move || flood(flooder, round));
            let mut member = Some(member);
            let mut packets_left = 20 + random.next_u64() % 100;
            let persist = |_: &Device| {
                packets_left = packets_left.wrapping_sub(1);
                if packets_left == 0 {
                    pause(random.next_u64() % 40);
                    match round {
                        0 => host.disconnect(),
                        1 => site.cluster.fail_over(),
                        2 => host.set_reaches_database(false),
                        _ => member = None,
                    }
                }
                true
            };
            assert_eq!(device.run(address, u32::MAX, persist), Ok(false));
            flooded.extend(flooding.join().unwrap());
            if let Some(member) = member.filter(|_| round > 0) {
                host.set_reaches_database(true);
                site.members.push(member);
            } else {
                site.join(Kind::Mqtt);
            }
            pause(2000);
        }
        let active = site.active();
        assert_eq!(finish(&mut device, active), Ok(()));
        let stored = BTreeSet::from_iter(records(active, "machines").into_iter().map(|it| it.key));
        assert!(!flooded.is_empty() && flooded.is_subset(&stored));
        let mut late = subscriber(active, "late", "plants/#", 1);
        assert_eq!(
            BTreeSet::from_iter(stored.iter().map(|_| late.take().topic.replace("plants/p/machines/", ""))),
            stored
        );
    });
}

#[test]
fn a_frozen_broker_acknowledges_nothing_and_its_successor_publishes_the_wills() {
    simulate(1, |_| {
        let mut site = Site::start(&[Kind::Mqtt; 2]);
        let frozen = site.remove_active();
        assert!(refuses(&site.members[0].broker));
        let hello = Hello { will: Some(Message::retained("will", "gone", 1)), ..Hello::new("sensor") };
        let mut sensor = Client::connect(frozen.broker.mqtt_address(), &hello);
        frozen.host.set_frozen(true);
        subscriber(site.active(), "observer", "will", 1).expect(&["gone"]);
        sensor.send_message(&Message::new("late", "", 1));
        pause(100);
        frozen.host.set_frozen(false);
        assert!(matches!(sensor.receive(), Got::Disconnect(_) | Got::Closed));
        pause(5000);
        assert!(refuses(&frozen.broker));
        assert_eq!(Vec::from_iter(records(site.active(), "mqtt").into_iter().map(|it| it.key)), ["will"]);
    });
}

#[test]
fn other_brokers_come_and_go_unnoticed_and_a_stop_repeats_nothing() {
    simulate(1, |_| {
        let mut site = Site::start(&[Kind::Mqtt]);
        let mut lamp = resume(site.active());
        lamp.subscribe("a", 1);
        (0..3).for_each(|_| site.join(Kind::Mqtt));
        site.members.remove(1);
        publish(site.active(), "a", "first");
        lamp.expect(&["first"]);
        lamp.ping();
        site.remove_active();
        publish(site.active(), "a", "second");
        resume(site.active()).expect(&["second"]);
    });
}

#[test]
fn mqtt_returns_to_the_imported_broker_and_its_stand_in_misses_the_devices() {
    simulate(1, |_| {
        const CODE: &str = "mqtt-devices-missing";
        let mut site = Site::start(&[Kind::Plain]);
        let (owner, note) = ottla_mqtt::home_note(3);
        let settings = site.members[0].broker.broker().storage().settings();
        assert!(site.run(settings.replace_settings(owner, note, u64::MAX)).unwrap());
        site.join(Kind::Mqtt);
        assert_eq!(site.active().cases(CODE), [""; 0]);
        pause(61_000);
        site.active().expect_case(CODE, "in place of broker 3");
        let mut lamp = resume(site.active());
        lamp.subscribe("a", 1);
        publish(site.active(), "a", "first");
        lamp.expect(&["first"]);
        lamp.ping();
        assert_eq!(site.active().cases(CODE), [""; 0]);

        site.join(Kind::Mqtt);
        assert!(eventually(|| site.active_index() == 2));
        publish(site.active(), "a", "second");
        resume(site.active()).expect(&["second"]);
        site.remove_active();
        publish(site.active(), "a", "third");
    });
}

#[test]
fn routed_topics_may_exist_already_grow_and_be_created_again() {
    simulate(1, |_| {
        let mut site = Site::start(&[Kind::Plain; 2]);
        let plain = site.members[0].broker.broker().clone();
        let first = site.run(plain.controller().get_or_create_with("mqtt", Some(4))).unwrap();
        site.join(Kind::Mqtt);
        resume(site.active()).subscribe("n/#", 1);
        let check = |round: &str| {
            let active = site.active();
            let names = BTreeSet::from_iter((0..20).map(|it| format!("n/{round}/{it}")));
            names.iter().for_each(|name| publish(active, name, ""));
            let mut lamp = resume(active);
            assert_eq!(BTreeSet::from_iter(names.iter().map(|_| lamp.take().topic)), names);
            lamp.disconnect();
            pause(100);
        };
        check("existing");
        add_partitions(&site.members[1].broker, 9);
        check("grown");
        site.run(plain.controller().delete(first.id)).unwrap();
        pause(1000);
        assert_eq!(
            site.run(plain.controller().get_or_create_with("mqtt", Some(3))).unwrap().partitions.len(),
            3
        );
        check("new");
    });
}

#[test]
fn new_partitions_end_no_connection() {
    simulate(2, |seed| {
        let mut site = Site::start(&[Kind::Mqtt; 3]);
        let active = site.remove_active();
        let others = &site.members;
        let mut lamp = subscriber(&active.broker, "lamp", "n/#", 1);
        let mut sensor = connect(&active.broker, "sensor");
        // The offers change at different times.
        others[seed as usize % 2].host.set_answer_delay(Duration::from_millis(200));
        for count in [3, 40] {
            add_partitions(&others[0].broker, count);
            for number in 0..200 {
                sensor.publish(&Message::new(&format!("n/{number}"), number.to_string(), 1));
                lamp.expect(&[&number.to_string()]);
                pause(30);
            }
            let topic = active.broker.broker().topics().named("mqtt").cloned().unwrap();
            assert!(
                topic.partitions[count as usize / 2..].iter().any(|log| log.bounds().high_watermark.0 > 0)
            );
        }
    });
}

#[test]
fn any_broker_answers_operators() {
    simulate(1, |_| {
        let site = Site::start(&[Kind::Plain, Kind::Mqtt]);
        let why = |member: &Member| member.broker.broker().operator().check_mqtt().unwrap_err().to_string();
        let mut lamp = resume(site.active());
        assert_eq!(why(&site.members[0]), "broker 2 serves MQTT");
        lamp.publish(&Message::retained("state", "on", 1));
        let plain = site.members[0].broker.broker();
        let retained = OperatorCall::Retained("#".into(), Paging { after: None, limit: 5 });
        assert_eq!(site.run(plain.operator().operate(retained)).unwrap()["items"][0]["payload"], "on");
        let kick = OperatorCall::Kick(SessionName { user: "ANONYMOUS".into(), client_id: "lamp".into() });
        site.run(plain.operator().operate(kick.clone())).unwrap();
        assert_eq!(lamp.receive(), Got::Disconnect(0x98));
        assert_eq!(
            site.run(plain.operator().operate(kick)).unwrap_err().to_string(),
            "\"lamp\" is not connected"
        );
        assert!(
            site.run(plain.controller().delete(plain.topics().named(MQTT_STATE_TOPIC).unwrap().id)).is_err()
        );
    });
}

#[test]
fn a_schema_counts_as_soon_as_any_broker_has_registered_it() {
    simulate(1, |_| {
        let site = Site::start(&[Kind::Mqtt, Kind::Plain]);
        validate(site.active(), &[IDS]);
        let mut client = connect(site.active(), "c");
        assert_eq!(client.try_publish(&Message::new("a", OTHER, 1)), 0x99);
        let other = &site.members[1].broker;
        other.call_registry("PUT", "/config", r#"{"compatibility":"NONE"}"#.into());
        site.members[0].host.set_answer_delay(Duration::from_millis(150));
        other.register("mqtt-value", "AVRO", r#""string""#);
        assert_eq!(client.try_publish(&Message::new("a", OTHER, 1)), 0);
    });
}

#[test]
fn the_topic_for_refused_messages_ends_no_connection_and_outlasts_a_takeover() {
    simulate(1, |_| {
        let mut site = Site::start(&[Kind::Mqtt; 3]);
        validate(site.active(), &[IDS]);
        for count in 1..=2 {
            let active = site.remove_active();
            let mut old =
                Client::connect(active.broker.mqtt_address(), &Hello { version: 4, ..Hello::new("old") });
            old.publish(&Message::new("a", OTHER, 1));
            pause(2000);
            old.ping();
            assert_eq!(records(&active.broker, "__mqtt_refused").len(), count);
            active.host.disconnect();
        }
    });
}

#[test]
fn a_message_before_connack_does_not_overtake_its_session() {
    simulate(1, |_| {
        let mut site = Site::start(&[Kind::Mqtt; 2]);
        resume(site.active()).disconnect();
        let first = site.remove_active();
        // With these wills, the journal needs an upload.
        first.host.set_object_delay(Duration::from_secs(2));
        first.host.set_answer_delay(Duration::from_millis(50));
        let will = Some(Message::new("plants/p/machines/1", vec![b'w'; 65_535], 1));
        let dial = |hello: Hello| Client::dial(first.broker.mqtt_address(), &hello);
        let _others = ["a", "b", "c"].map(|id| dial(Hello { will: will.clone(), ..Hello::new(id) }));
        pause(150);
        let mut early = dial(Hello::persistent("lamp"));
        let message = Message::new("once", "", 2);
        early.send_message(&message);
        pause(300);
        first.host.disconnect();
        let mut lamp = resume(site.active());
        lamp.send_message(&Message { is_duplicate: true, ..message });
        assert_eq!(lamp.receive(), Got::Ack(PUBREC, 1, 0));
        assert_eq!(records(site.active(), "mqtt").len(), 1);
    });
}

#[test]
fn a_takeover_waits_for_the_bucket() {
    simulate(1, |_| {
        let mut site = Site::start(&[Kind::Mqtt; 2]);
        let first = site.remove_active();
        let message = Message::new("once", vec![b'x'; 70_000], 2);
        let mut lamp = resume(&first.broker);
        lamp.send_message(&message);
        assert_eq!(lamp.receive(), Got::Ack(PUBREC, 1, 0));
        site.members[0].host.set_reaches_bucket(false);
        first.host.disconnect();
        pause(40_000);
        assert!(site.members[0].broker.broker().operator().check_mqtt().is_err());
        site.members[0].host.set_reaches_bucket(true);
        resume(site.active()).publish(&Message { is_duplicate: true, ..message });
        assert_eq!(records(site.active(), "mqtt").len(), 1);
    });
}

#[test]
fn a_broker_that_cannot_build_its_index_leaves_mqtt_to_another() {
    simulate(1, |_| {
        let mut site = Site::start(&[Kind::Mqtt]);
        resume(site.active()).publish(&Message::retained("state", "on", 1));
        site.join(Kind::Timeless);
        let broken = Arc::as_ptr(site.members[1].broker.broker()).addr();
        let name = format!("ottla-mqtt-index-{}-{broken:x}-1", std::process::id());
        let _obstacle = tempfile::Builder::new().prefix(&name).rand_bytes(0).tempfile().unwrap();
        site.remove_active();
        pause(2000);
        assert!(refuses(&site.members[0].broker));
        site.join(Kind::Mqtt);
        let mut client = subscriber(site.active(), "c", "state", 1);
        client.expect(&["on"]);
        pause(12_000);
        client.ping();
    });
}

#[test]
fn takeovers_with_other_routes_keep_backlogs_receipts_and_retained_messages() {
    const MACHINE: &str = "plants/p/machines/1";
    simulate(2, |seed| {
        let mut site = Site::start(&[Kind::Plain]);
        site.run(site.members[0].broker.broker().controller().get_or_create_with("machines", Some(6)))
            .unwrap();
        site.join(Kind::Mqtt);
        let mut lamp = resume(site.active());
        lamp.subscribe("#", 1);
        lamp.disconnect();
        let send_once = |broker: &TestBroker| {
            let mut sensor = Client::connect(broker.mqtt_address(), &Hello::persistent("sensor"));
            sensor.send_message(&Message::retained(MACHINE, "loses its route", 2));
            assert_eq!(sensor.receive(), Got::Ack(PUBREC, 1, 0));
            sensor
        };
        publish(site.active(), "d/1", "gets a route");
        let _sensor = send_once(site.active());
        site.config.routes =
            Arc::new(Routes::new(vec![Route::new("d/#", "d", None).unwrap()], "mqtt").unwrap());
        (0..2).for_each(|_| site.join(Kind::Mqtt));
        let routes = site.run(site.members[2].broker.broker().operator().operate(OperatorCall::MqttRoutes));
        assert_eq!(routes.unwrap(), "\"d/#\" to d, the rest to mqtt");
        for payload in ["new 1", "new 2"] {
            let former = site.remove_active();
            if seed % 2 == 0 {
                former.host.disconnect();
            }
            drop(former);
            let active = site.active();
            send_once(active);
            produce(active, "machines", &[record(MACHINE, "too late")]);
            produce(active, "mqtt", &[record("d/1", "too late")]);
            publish(active, "d/1", payload);
        }
        let mut lamp = resume(site.active());
        let mut payloads = [(); 4].map(|()| lamp.take().text().to_owned());
        payloads.sort();
        assert_eq!(payloads, ["gets a route", "loses its route", "new 1", "new 2"]);
        subscriber(site.active(), "late", MACHINE, 1).expect(&["loses its route"]);
        lamp.ping();

        // The first routes return, and bring no old message back.
        lamp.disconnect();
        site.config = config();
        site.join(Kind::Mqtt);
        site.remove_active();
        publish(site.active(), MACHINE, "has its route again");
        let mut lamp = resume(site.active());
        lamp.expect(&["has its route again"]);
        pause(1000);
        lamp.ping();
    });
}

#[test]
fn a_small_message_does_not_overtake_a_large_one_that_is_refused() {
    simulate(1, |_| {
        let site = Site::start(&[Kind::Mqtt]);
        let active = site.active();
        let large = vec![b'x'; 70_000];
        site.members[0].host.set_reaches_bucket(false);
        let mut first = connect(active, "first");
        first.send_message(&Message::new("plants/p/machines/1", &large, 1));
        pause(15_000);
        for _ in 0..5 {
            let mut client = connect(active, "c");
            client.send_message(&Message::new("a", &large, 1));
            client.send_message(&Message { id: 2, ..Message::new("a", "small", 1) });
            assert_eq!(client.receive(), Got::Disconnect(0x89));
        }
        publish(active, "other", "small");
        site.members[0].host.set_reaches_bucket(true);
        assert_eq!(Vec::from_iter(records(active, "mqtt").into_iter().map(|it| it.key)), ["other"]);
    });
}

#[test]
fn a_waiting_transaction_lets_no_message_overtake_a_refused_one() {
    simulate(1, |_| {
        let site = Site::start(&[Kind::Mqtt]);
        let active = site.active();
        let host = &site.members[0].host;
        let mut client = connect(active, "c");
        let mut producer = active.client();
        host.set_reaches_bucket(false);
        pause(15_000);
        // The first batch of a transaction waits for the database.
        host.set_answer_delay(Duration::from_millis(400));
        let batch = builder(&[record("k", "v")]).producer(ProducerId(7), ProducerEpoch(0), Sequence(0));
        let request = produce_request("mqtt", 0, Some("t"), batch.transactional().build().unwrap());
        let producing = thread::spawn(move || drop(producer.call(11, &request)));
        pause(100);
        client.send_message(&Message::new("a", vec![b'x'; 70_000], 1));
        client.send_message(&Message { id: 2, ..Message::new("a", "small", 1) });
        assert_eq!(client.receive(), Got::Disconnect(0x89));
        producing.join().unwrap();
        host.set_answer_delay(Duration::ZERO);
        publish(active, "other", "small");
        assert_eq!(Vec::from_iter(records(active, "mqtt").into_iter().map(|it| it.key)), ["other"]);
    });
}

#[test]
fn many_sessions_begin_at_once_while_the_bucket_is_down() {
    simulate(1, |_| {
        let site = Site::start(&[Kind::Mqtt]);
        let active = site.active();
        let host = &site.members[0].host;
        host.set_reaches_bucket(false);
        pause(15_000);
        host.set_answer_delay(Duration::from_millis(100));
        let will = Some(Message::new("plants/p/machines/1", vec![b'w'; 4000], 1));
        let connecting = Vec::from_iter((0..50).map(|number| {
            let address = active.mqtt_address();
            let will = will.clone();
            thread::spawn(move || {
                let id = number.to_string();
                let mut client = Client::connect(address, &Hello { will, ..Hello::persistent(&id) });
                client.publish(&Message::new("once", "", 2));
                client
            })
        }));
        let _connected = Vec::from_iter(connecting.into_iter().map(|it| it.join().unwrap()));
        assert_eq!(records(active, "mqtt").len(), 50);
        host.set_reaches_bucket(true);
    });
}
