//! Sessions without a connection: they cost no memory, and miss nothing.

use std::{collections::BTreeSet, time::Duration};

use ottla_mqtt::MqttConfig;
use ottla_mqtt_protocol::names;
use ottla_storage::{Random, SeededRandom};
use ottla_storage_local::Options;
use ottla_sweep::sample_or_full;
use ottla_testing_internal::{MachineImage, NOTHING, Setup, SimMachine, TestBroker, eventually};

use crate::{
    client::{Client, Got, Hello, Message, PUBCOMP, PUBREC, PUBREL},
    support::{add_partitions, config, connect, journal_bytes, journal_keys, publish, settle, setup, start},
};

const FILTERS: [&str; 6] = ["all", "d/0/set", "d/1/set", "d/+/set", "d/1/#", "+/0/state"];
const TOPICS: [&str; 6] = ["all", "d/0/set", "d/1/set", "d/1/state", "e/0/state", "other"];

fn with_checkpoints(millis: u64) -> Setup<'static> {
    Setup {
        mqtt: Some(MqttConfig { checkpoint_interval: Duration::from_millis(millis), ..config() }),
        ..setup(&[])
    }
}

fn resume(broker: &TestBroker, id: &str) -> Client {
    Client::connect(broker.mqtt_address(), &Hello::persistent(id))
}

fn leave_subscribed(broker: &TestBroker, id: &str, filters: &[&str]) {
    let mut client = resume(broker, id);
    assert!(
        client
            .subscribe_with(&[], &Vec::from_iter(filters.iter().map(|it| (*it, 1))))
            .iter()
            .all(|code| *code == 1)
    );
    client.disconnect();
}

/// The payloads that a session gets before a new message on its filter `end/ID`.
fn drain(broker: &TestBroker, id: &str) -> Vec<String> {
    let end =
        broker.broker().topics().named("mqtt").unwrap().partitions[0].bounds().high_watermark.to_string();
    publish(broker, &format!("end/{id}"), &end);
    let mut client = resume(broker, id);
    let mut payloads = Vec::new();
    loop {
        let message = client.take();
        if !message.topic.starts_with("end/") {
            payloads.push(message.text().into());
        } else if message.text() == end {
            client.disconnect();
            return payloads;
        }
    }
}

#[test]
fn random_absences_and_restarts_neither_lose_nor_repeat() {
    for seed in ottla_simulator::seeds(sample_or_full(1, 2)) {
        let random = SeededRandom::new(seed);
        let dir = tempfile::tempdir().unwrap();
        let below = |end: usize| random.next_u64() as usize % end;
        let start = || TestBroker::in_directory_with(dir.path(), &with_checkpoints([1, 60_000][below(2)]));
        let mut broker = start();
        let mut number = 0;
        let mut sessions =
            ["0", "1", "2", "3"].map(|id| (id, [FILTERS[below(6)], FILTERS[below(6)]], Vec::new()));
        sessions.iter().for_each(|(id, [one, other], _)| {
            leave_subscribed(&broker, id, &[one, other, &format!("end/{id}")])
        });
        for _ in 0..40 {
            match below(8) {
                0 => broker = (drop(broker), start()).1,
                1..4 => {
                    let (id, _, expected) = &mut sessions[below(4)];
                    assert_eq!(drain(&broker, id), std::mem::take(expected), "seed {seed}");
                }
                _ => {
                    let topics = Vec::from_iter((0..[1, 5, 90][below(3)]).map(|_| TOPICS[below(6)]));
                    let messages = Vec::from_iter(
                        topics
                            .iter()
                            .zip(number..)
                            .map(|(it, number)| Message::new(it, number.to_string(), 1)),
                    );
                    number += messages.len();
                    for (_, filters, expected) in &mut sessions {
                        let wanted = messages
                            .iter()
                            .filter(|it| filters.iter().any(|filter| names::matches(filter, &it.topic)));
                        expected.extend(wanted.map(|it| it.text().to_owned()));
                    }
                    connect(&broker, "p").publish_all(messages);
                }
            }
        }
    }
}

#[test]
fn a_power_cut_at_any_step_loses_no_message_of_an_absent_session() {
    let options = Options {
        arena_bytes: 16 << 20,
        wal_file_bytes: 64 << 10,
        wal_max: Some(2 << 20),
        ..Options::default()
    };
    let machine = SimMachine::start(MachineImage::default(), &options, &with_checkpoints(1));
    leave_subscribed(machine.broker(), "away", &["a/+", "end/away"]);
    leave_subscribed(machine.broker(), "visits", &["a/b", "end/visits"]);
    let mut publisher = connect(machine.broker(), "p");
    for count in 1..=6 {
        publisher.publish(&Message::new("a/b", count.to_string(), 1));
        machine.disk().mark(count);
        // It takes its matches, and acknowledges nothing.
        if count % 2 == 0 {
            drop(resume(machine.broker(), "visits"));
        }
    }
    let recording = machine.stop();
    let steps = Vec::from_iter(
        recording.steps().into_iter().filter_map(|step| Some((step, recording.mark_before(step)?))),
    );
    assert!(steps.len() >= 6);
    for (step, count) in steps.into_iter().step_by(sample_or_full(4, 1)) {
        let machine = SimMachine::start(recording.cut(step, 0, NOTHING), &options, &setup(&[]));
        for id in ["away", "visits"] {
            let got = drain(machine.broker(), id);
            assert!(
                (1..=count).all(|it| got.get(it as usize - 1) == Some(&it.to_string())),
                "{id}, step {step}: {got:?}"
            );
        }
    }
}

#[test]
fn abandoned_sessions_take_no_memory_and_lock_nobody_out() {
    let dir = tempfile::tempdir().unwrap();
    let mut broker = TestBroker::in_directory_with(dir.path(), &setup(&["memory.budget=32MiB"]));
    // In memory, these would take more than twice the space for clients.
    for device in 0..120 {
        let filters = Vec::from_iter((0..100).map(|number| format!("devices/{device}/{number}/a/b/c")));
        leave_subscribed(&broker, &device.to_string(), &Vec::from_iter(filters.iter().map(|it| &**it)));
    }
    for payload in ["before", "after"] {
        let metrics = &broker.broker().metrics().mqtt;
        assert!(eventually(|| {
            (metrics.sessions.get(), metrics.subscriptions.get()) == (120, 12_000)
                && metrics.memory_bytes.get() < 1 << 20
        }));
        publish(&broker, "devices/7/99/a/b/c", payload);
        broker =
            (drop(broker), TestBroker::in_directory_with(dir.path(), &setup(&["memory.budget=32MiB"]))).1;
    }
    resume(&broker, "7").expect(&["before", "after"]);
}

#[test]
fn an_ended_session_leaves_nothing_for_the_next_one_with_its_id() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &with_checkpoints(1));
    let filters = Vec::from_iter((0..40).map(|number| number.to_string()));
    leave_subscribed(&broker, "s", &Vec::from_iter(filters.iter().map(|it| &**it)));
    publish(&broker, "39", "old");
    connect(&broker, "s").disconnect();
    leave_subscribed(&broker, "s", &["end/s"]);
    drop(broker);
    let broker = TestBroker::in_directory_with(dir.path(), &with_checkpoints(1));
    publish(&broker, "39", "new");
    assert_eq!(drain(&broker, "s"), [""; 0]);
    let kinds = || {
        let mut keys = BTreeSet::new();
        for (key, has_value) in journal_keys(&broker) {
            _ = if has_value { keys.insert(key) } else { keys.remove(&key) };
        }
        ["session:", "subscriptions:", "matches:"]
            .map(|kind| keys.iter().filter(|key| key.starts_with(kind)).count())
    };
    connect(&broker, "s").disconnect();
    assert!(eventually(|| kinds() == [0; 3]));
}

#[test]
fn a_message_does_not_save_the_subscriptions_of_its_session_again() {
    let broker = start(&setup(&[]));
    let mut hub = resume(&broker, "hub");
    let mut sensor = connect(&broker, "sensor");
    let filters = Vec::from_iter((0..3000).map(|number| format!("zwave/room {number}/37/0/currentValue")));
    assert_eq!(hub.subscribe_with(&[], &Vec::from_iter(filters.iter().map(|it| (&**it, 2)))), [2; 3000]);
    let before = journal_bytes(&broker);
    hub.subscribe("one more", 2);
    for filter in &filters[2990..] {
        sensor.publish(&Message::new(filter, "on", 2));
        let id = hub.message().id;
        hub.ack(PUBREC, id);
        assert_eq!(hub.receive(), Got::Ack(PUBREL, id, 0));
        hub.ack(PUBCOMP, id);
    }
    assert!(journal_bytes(&broker) - before < 6000, "{}", journal_bytes(&broker) - before);
}

#[test]
fn sessions_that_are_behind_together_each_get_their_own_messages_from_every_partition() {
    let broker = start(&setup(&[]));
    add_partitions(&broker, 3);
    let ids = ["0", "1", "2", "3", "4"];
    ids.iter().for_each(|id| leave_subscribed(&broker, id, &[&format!("{id}/#")]));
    let message =
        |number: usize| Message::new(&format!("{}/{}", number % 5, number % 3), number.to_string(), 1);
    connect(&broker, "p").publish_all((0..6000).map(message));
    settle(&broker);
    for (first, mut client) in ids.map(|id| resume(&broker, id)).into_iter().enumerate() {
        let mut got = Vec::from_iter((0..1200).map(|_| client.take().text().parse::<usize>().unwrap()));
        got.sort_by_key(|number| number % 3);
        let mut expected = Vec::from_iter((first..6000).step_by(5));
        expected.sort_by_key(|number| number % 3);
        assert_eq!(got, expected);
    }
}
