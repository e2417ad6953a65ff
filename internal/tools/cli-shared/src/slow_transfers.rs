//! Tells a slow link from an outage while a command gets no records or confirmations.

use std::mem;

use ottla_client::Kafka;

/// Watches the requests and responses of a client that carry records.
pub struct SlowTransfers {
    kafka: Kafka,
    steps: u64,
}

impl SlowTransfers {
    pub fn of(kafka: &Kafka) -> Self {
        Self { kafka: kafka.clone(), steps: kafka.metrics().slow_transfer_steps }
    }

    /// Whether a slow transfer has made progress since the last call.
    pub fn have_moved(&mut self) -> bool {
        let steps = self.kafka.metrics().slow_transfer_steps;
        mem::replace(&mut self.steps, steps) != steps
    }
}
