//! The metrics of the MQTT server.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use ottla_storage::Counter;
use parking_lot::Mutex;

/// The counters of the MQTT server.
#[derive(Debug, Default)]
pub struct MqttMetrics {
    /// 1 while this broker serves MQTT clients.
    pub active: Gauge,
    /// The messages that clients have published.
    pub received: Counter,
    /// The messages that were sent to subscribers.
    pub sent: Counter,
    /// The bytes that clients have sent.
    pub bytes_in: Counter,
    /// The bytes that were sent to clients.
    pub bytes_out: Counter,
    /// The messages that a subscriber did not get.
    pub dropped: Counter,
    /// The records of routed topics that are not valid MQTT messages.
    pub skipped_records: Counter,
    /// The sessions, with those of shared subscriptions.
    pub sessions: Gauge,
    /// The subscriptions of clients.
    pub subscriptions: Gauge,
    /// The retained messages.
    pub retained: Gauge,
    /// Its memory, without packets that are arriving.
    pub memory_bytes: Gauge,
    /// The last refused message that went to [`MQTT_REFUSED_TOPIC`](crate::MQTT_REFUSED_TOPIC).
    pub last_set_aside: Mutex<Option<RefusedMessage>>,
    /// The last one that could not go there. Its client may send it for ever.
    pub last_stuck_device: Mutex<Option<RefusedMessage>>,
}

/// A refused message of MQTT 3, for programs that embed the server. The broker itself reads the conditions.
#[derive(Clone, Debug)]
pub struct RefusedMessage {
    /// On the monotonic clock.
    pub refused_at: Duration,
    pub client_id: Box<str>,
    /// The Kafka topic of the message.
    pub topic: Arc<str>,
    pub why: String,
}

/// A number that one thread sets and others read.
#[derive(Debug, Default)]
pub struct Gauge(AtomicUsize);

impl Gauge {
    pub fn set(&self, value: usize) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}
