//! The saved state under unusual conditions: very large changes, failed writes, and other routes or topics at the next start.

use std::{sync::Arc, time::Duration};

use ottla_mqtt::{MqttConfig, Route, Routes};
use ottla_storage::AppendError;
use ottla_storage_local::Options;
use ottla_storage_memory::{Commits, MemoryOptions, MemoryStorage};
use ottla_testing_internal::{MachineImage, NOTHING, Setup, SimMachine, TestBroker, eventually};

use crate::{
    client::{Client, Got, Hello, Message, property, string},
    support::{block_on, config, connect, publish, records, settle, setup, start, subscriber},
};

fn with_will(id: &str) -> Hello {
    Hello { will: Some(Message::new("gone", id, 1)), ..Hello::persistent(id) }
}

fn delete(broker: &TestBroker, topic: &str) {
    let id = broker.broker().topics().named(topic).unwrap().id;
    block_on(broker.broker().controller().delete(id)).unwrap();
}

#[test]
fn sessions_that_exceed_the_largest_batch_together_are_saved() {
    let storage = MemoryStorage::new(MemoryOptions { max_batch: 600 << 10, ..MemoryOptions::default() });
    let broker = TestBroker::over(storage, &setup(&[]));
    let ids = Vec::from_iter((0..40).map(|number| format!("c{number}")));
    let will = Message { properties: property(0x18, 600), ..Message::new("gone", [7; 50_000], 1) };
    let hello = |id: &str| Hello { will: Some(will.clone()), ..Hello::persistent(id) };
    let _clients = Vec::from_iter(ids.iter().map(|id| Client::connect(broker.mqtt_address(), &hello(id))));
    // The stop saves all sessions at once.
    let engine = broker.broker().clone();
    let before = journal_end(&broker);
    drop(broker);
    let next = TestBroker::over(MemoryStorage::of(engine.storage()).restart(), &setup(&[]));
    assert!(journal_end(&next) >= before.plus(40));
    assert!(ids.iter().all(|id| Client::resume(next.mqtt_address(), &hello(id)).1));
}

#[test]
fn a_will_that_finds_the_disk_full_is_published_later() {
    let storage = MemoryStorage::new(MemoryOptions { commits: Commits::Manual, ..MemoryOptions::default() });
    let broker = TestBroker::over(storage, &setup(&[]));
    let storage = broker.memory_storage();
    let mut client = Client::dial(broker.mqtt_address(), &with_will("c"));
    // The first checkpoint, and the session.
    for _ in 0..2 {
        assert!(eventually(|| storage.waiting() > 0));
        storage.commit();
    }
    assert_eq!(client.code(), 0);
    drop(client);
    assert!(eventually(|| storage.waiting() > 0));
    storage.fail(&AppendError::DiskFull);
    assert!(eventually(|| {
        storage.commit();
        !records(&broker, "mqtt").is_empty()
    }));
    assert_eq!(records(&broker, "mqtt")[0].value.as_deref(), Some("c"));
}

#[test]
fn on_a_full_disk_a_client_resumes_its_session_and_reads() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let set_full = |is_full| {
        broker.storage().simulate_full_disk(is_full);
        assert!(eventually(|| broker.storage().metrics().is_disk_full == is_full));
    };
    for id in ["reader", "other"] {
        let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent(id));
        client.subscribe("a", 1);
        client.disconnect();
    }
    publish(&broker, "a", "waiting");
    settle(&broker);
    set_full(true);
    let (mut reader, has_session) = Client::resume(broker.mqtt_address(), &with_will("reader"));
    assert!(has_session);
    reader.expect(&["waiting"]);
    reader.subscribe("a", 1);
    Client::connect(broker.mqtt_address(), &Hello { will: with_will("w").will, ..Hello::new("w") })
        .disconnect();

    // A restart would forget a new subscription, so the broker does not confirm it, not even the second time.
    for backlog in [&["waiting"][..], &[]] {
        let mut other = Client::connect(broker.mqtt_address(), &Hello::persistent("other"));
        other.expect(backlog);
        other.send(0x82, &[vec![0, 1, 0], string("new"), vec![1]].concat());
        assert_eq!(other.receive(), Got::Closed);
    }
    set_full(false);
    reader.publish(&Message::new("b", "exactly once", 2));
    let mut heir = subscriber(&broker, "", "gone", 1);
    drop(reader);
    heir.expect(&["reader"]);
}

#[test]
fn a_will_creates_its_deleted_topic_again() {
    let broker = start(&setup(&[]));
    let mut heir = subscriber(&broker, "heir", "gone", 1);
    let client = Client::connect(broker.mqtt_address(), &with_will("c"));
    delete(&broker, "mqtt");
    drop(client);
    heir.expect(&["c"]);
}

#[test]
fn a_queued_message_survives_a_new_route() {
    let dir = tempfile::tempdir().unwrap();
    let broker = TestBroker::in_directory_with(dir.path(), &setup(&[]));
    let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    client.subscribe("d/#", 1);
    client.disconnect();
    publish(&broker, "d/1", "old");
    settle(&broker);
    drop(broker);
    let routes = Arc::new(Routes::new(vec![Route::new("d/#", "d", None).unwrap()], "mqtt").unwrap());
    let broker = TestBroker::in_directory_with(
        dir.path(),
        &Setup { mqtt: Some(MqttConfig { routes, ..config() }), seed: 2, ..setup(&[]) },
    );
    publish(&broker, "d/1", "new");
    // A session that is behind gets no order between partitions.
    let mut client = Client::connect(broker.mqtt_address(), &Hello::persistent("s"));
    let mut payloads = [client.take().payload, client.take().payload];
    payloads.sort();
    assert_eq!(payloads, [b"new", b"old"]);
}

#[test]
fn a_topic_that_was_deleted_at_the_last_checkpoint_is_repeated_after_a_power_cut() {
    const TOPIC: &str = "plants/ulm/machines/7";
    let options = Options {
        arena_bytes: 16 << 20,
        wal_file_bytes: 64 << 10,
        wal_max: Some(2 << 20),
        ..Options::default()
    };
    let often = MqttConfig { checkpoint_interval: Duration::from_millis(1), ..config() };
    let machine =
        SimMachine::start(MachineImage::default(), &options, &Setup { mqtt: Some(often), ..setup(&[]) });
    settle(machine.broker());
    delete(machine.broker(), "machines");
    publish(machine.broker(), "other", "causes a checkpoint");
    let journal = || journal_end(machine.broker());
    let before = journal();
    assert!(eventually(|| {
        publish(machine.broker(), "other", "causes another");
        journal() > before
    }));
    machine.disk().mark(1);
    connect(machine.broker(), "p").publish(&Message::retained(TOPIC, "on", 1));
    let recording = machine.stop();
    let mut checked = 0;
    for step in recording.steps().into_iter().filter(|step| recording.mark_before(*step).is_some()) {
        let machine =
            SimMachine::start(recording.cut(step, 0, NOTHING), &options, &Setup { seed: 2, ..setup(&[]) });
        if !records(machine.broker(), "machines").is_empty() {
            subscriber(machine.broker(), "s", TOPIC, 1).expect(&["on"]);
            checked += 1;
        }
    }
    assert!(checked > 0);
}

fn journal_end(broker: &TestBroker) -> ottla_records::Offset {
    broker.broker().topics().named("__mqtt_state").unwrap().partitions[0].bounds().high_watermark
}
