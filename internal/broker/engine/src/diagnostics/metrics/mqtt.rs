//! The metrics of the MQTT server.

use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_storage::Counter;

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
