//! The limits that queues have reached, for the findings and for `ottla doctor`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_storage::StateStoreError;
use serde_json::{Value, json};

use super::pressure;
use crate::{Broker, operator::PAGE_ITEMS_MAX};

/// A waiting record that is too large for this broker.
#[derive(Debug)]
pub(super) struct Oversized {
    bytes: usize,
    /// The monotonic time at which the broker stops reporting it.
    expires_at: Duration,
}

impl Broker {
    /// The topics to which this broker cannot append a waiting record because it is too large, with the size of one such record.
    pub fn oversized_records(&self) -> Vec<(Arc<str>, usize)> {
        let (now, records) = (self.clock().monotonic(), self.queues.oversized.lock());
        let current = records.iter().filter(|(_, it)| it.expires_at > now);
        current.map(|(topic, it)| (topic.clone(), it.bytes)).collect()
    }

    /// Reports a record for this long. Each further attempt to append it renews the report.
    pub(super) fn note_oversized(&self, topic: &Arc<str>, bytes: usize, lifetime: Duration) {
        let (now, mut records) = (self.clock().monotonic(), self.queues.oversized.lock());
        records.retain(|_, it| it.expires_at > now);
        records.insert(topic.clone(), Oversized { bytes, expires_at: now + lifetime });
    }

    /// The share groups whose records in back-off keep new ones from the members, with the number of such partitions on this broker.
    pub fn stalled_groups(&self) -> BTreeMap<Arc<str>, usize> {
        let mut groups = BTreeMap::new();
        for queue in self.queues.all().iter().filter(|it| it.is_stalled()) {
            *groups.entry(queue.key.group.clone()).or_default() += 1;
        }
        groups
    }

    /// Whether queues use so much of their memory that they will soon slow down.
    pub fn is_queue_memory_almost_full(&self) -> bool {
        pressure::is_almost_full(self.queues.memory.used(), self.queues.memory.total())
    }

    /// The answer to [`OperatorCall::Queues`](crate::operator::OperatorCall::Queues).
    pub(crate) async fn queue_health(&self) -> Result<Value, StateStoreError> {
        let waiting_bytes: u64 = self.lanes().await?.iter().map(|it| it.summary.disk_bytes()).sum();
        let (stalled, memory, limits) = (self.stalled_groups(), &self.queues.memory, &self.settings().queues);
        Ok(json!({
            "memory": {
                "bytes": memory.used(),
                "limit": memory.total(),
                "is_almost_full": self.is_queue_memory_almost_full(),
            },
            "waiting": {
                "bytes": waiting_bytes,
                "limit": limits.waiting_bytes_max,
                "is_almost_full": limits.is_space_almost_full(waiting_bytes),
            },
            "stalled": Vec::from_iter(stalled.iter().map(|(group, count)| (&**group, count)).take(PAGE_ITEMS_MAX)),
            "oversized": Vec::from_iter(self.oversized_records().iter().map(|(topic, bytes)| (&**topic, bytes)).take(PAGE_ITEMS_MAX)),
        }))
    }
}
