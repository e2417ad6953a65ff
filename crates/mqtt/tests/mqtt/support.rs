//! Brokers with MQTT, and their records.

use ottla_mqtt::{MqttConfig, Route, Routes};
use ottla_records::{Batches, Offset};
use ottla_storage::{Log, ReadRequest, Storage};
use ottla_testing_internal::{Setup, TestBroker};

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

/// All records of a topic, partition by partition. They must not be compressed.
pub fn records<S: Storage>(broker: &TestBroker<S>, topic: &str) -> Vec<Stored> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let text = |bytes: &[u8]| String::from_utf8(bytes.into()).unwrap();
    let mut stored = Vec::new();
    for log in &broker.broker().topics().named(topic).unwrap().partitions {
        let mut next = Offset::ZERO;
        while next < log.bounds().high_watermark {
            let read = runtime.block_on(log.read(ReadRequest::new(next, 1 << 20))).unwrap();
            for batch in Batches::new(read.load(usize::MAX).unwrap()).flatten() {
                next = batch.header().next_offset();
                stored.extend(batch.records().unwrap().map(Result::unwrap).map(|record| Stored {
                    key: text(record.key.unwrap()),
                    value: record.value.map(text),
                    headers: record.headers.map(|it| (text(it.key), text(it.value.unwrap()))).collect(),
                }));
            }
        }
    }
    stored
}
