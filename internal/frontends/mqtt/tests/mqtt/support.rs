//! Brokers with MQTT, and their records.

use std::sync::Arc;

use ottla_mqtt::{MqttConfig, Route, Routes};
use ottla_protocol::{
    ErrorCode,
    messages::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
};
use ottla_records::{Batches, Offset, Record};
use ottla_storage::{ManualClock, ReadRequest};
use ottla_storage_memory::{MemoryOptions, MemoryStorage};
use ottla_testing_internal::{Setup, TestBroker};

use crate::client::{Client, Hello, Message};

/// A record with its key, value and headers as text.
#[derive(Debug, Eq, PartialEq)]
pub struct Stored {
    pub key: String,
    pub value: Option<String>,
    pub headers: Vec<(String, String)>,
}

/// MQTT with one route.
pub fn config() -> MqttConfig {
    let machines = Route::new("plants/{plant}/machines/{machine}/#", "machines", Some("{machine}")).unwrap();
    MqttConfig::new(Routes::new(vec![machines], "mqtt").unwrap())
}

pub fn setup<'a>(settings: &'a [&'a str]) -> Setup<'a> {
    Setup { settings, mqtt: Some(config()), ..Setup::default() }
}

/// A broker that keeps its data in memory.
pub fn start(setup: &Setup<'_>) -> TestBroker {
    TestBroker::over(MemoryStorage::new(MemoryOptions::default()), setup)
}

/// A broker whose time stands still. Only keep alive follows the real time.
pub fn start_with_clock(settings: &[&str]) -> (TestBroker, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::at(1_800_000_000_000));
    (start(&Setup { clock: clock.clone(), ..setup(settings) }), clock)
}

/// A client of MQTT 5 without a lasting session.
pub fn connect(broker: &TestBroker, id: &str) -> Client {
    Client::connect(broker.mqtt_address(), &Hello::new(id))
}

/// Such a client with one subscription.
pub fn subscriber(broker: &TestBroker, id: &str, filter: &str, options: u8) -> Client {
    let mut client = connect(broker, id);
    client.subscribe(filter, options);
    client
}

/// Publishes a message of QoS 1 from a new connection.
pub fn publish(broker: &TestBroker, topic: &str, payload: &str) {
    connect(broker, "").publish(&Message::new(topic, payload, 1));
}

/// Gives the topic `mqtt` this many partitions.
pub fn add_partitions(broker: &TestBroker, count: i32) {
    let topics =
        vec![CreatePartitionsTopic { name: "mqtt".into(), count, assignments: None, ..Default::default() }];
    let response = broker.client().call(3, &CreatePartitionsRequest { topics, ..Default::default() });
    assert_eq!(response.results[0].error_code, ErrorCode::NONE);
}

/// Waits until the sessions have got all earlier messages of MQTT clients.
pub fn settle(broker: &TestBroker) {
    let mut observer = subscriber(broker, "", "$settled", 0);
    publish(broker, "$settled", "");
    observer.take();
}

pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(future)
}

/// All records of a topic, partition by partition. They must not be compressed.
pub fn records(broker: &TestBroker, topic: &str) -> Vec<Stored> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.into()).unwrap();
    read(broker, topic, |record| Stored {
        key: text(record.key.unwrap()),
        value: record.value.map(text),
        headers: record.headers.map(|it| (text(it.key), text(it.value.unwrap()))).collect(),
    })
}

/// The keys in the journal, each with whether it has a value.
pub fn journal_keys(broker: &TestBroker) -> Vec<(String, bool)> {
    read(broker, "__mqtt_state", |record| {
        (String::from_utf8(record.key.unwrap().into()).unwrap(), record.value.is_some())
    })
}

pub fn journal_bytes(broker: &TestBroker) -> u64 {
    broker.broker().topics().named("__mqtt_state").unwrap().partitions[0].size()
}

fn read<T>(broker: &TestBroker, topic: &str, convert: impl Fn(Record<'_>) -> T) -> Vec<T> {
    let mut items = Vec::new();
    for log in &broker.broker().topics().named(topic).unwrap().partitions {
        let mut next = Offset::ZERO;
        while next < log.bounds().high_watermark {
            let read = block_on(log.clone().read(ReadRequest::new(next, 1 << 20))).unwrap();
            for batch in Batches::new(read.load(usize::MAX).unwrap()).flatten() {
                next = batch.header().next_offset();
                items.extend(batch.records().unwrap().map(Result::unwrap).map(&convert));
            }
        }
    }
    items
}
