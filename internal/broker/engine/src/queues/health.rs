//! The limits that queues have reached, for the conditions and for the doctor of 0.3.

use std::{sync::Arc, time::Duration};

use ottla_lean::SortedMap;
use ottla_storage::StateStoreError;
use serde_json::{Value, json};
use thiserror::Error;

use super::pressure;
use crate::{Broker, operator::PAGE_ITEMS_MAX};

/// A waiting record, or a compressed batch of a schedule, that is too large for this broker's memory budget.
#[derive(Clone, Copy, Debug, Error)]
pub(super) enum Oversized {
    #[error(
        "a record of {bytes} bytes waits for this topic, whose batches may have {limit}. The other records pass it. The broker tries \
         it once a minute, also after a restart"
    )]
    Record { bytes: usize, limit: usize },
    #[error(
        "partition {partition} waits at a compressed batch that needs a larger memory.budget. To give that batch up, delete the \
         records before offset {end}"
    )]
    Batch { partition: i32, end: i64 },
}

impl Oversized {
    /// The size of a waiting record. A batch counts as 0, because its decompressed size is unknown.
    fn bytes(self) -> usize {
        if let Self::Record { bytes, .. } = self { bytes } else { 0 }
    }
}

impl Broker {
    /// The topics whose scheduled records or dead letters this broker cannot pass on because of their size, each with a description.
    pub(crate) fn oversized_records(&self) -> Vec<(Arc<str>, String)> {
        let (now, topics) = (self.clock().monotonic(), self.topics());
        let reports = self.queues.oversized.lock();
        let current =
            reports.iter().filter(|(topic, (_, until))| *until > now && topics.named(topic).is_some());
        current.map(|(topic, (what, _))| (topic.clone(), what.to_string())).collect()
    }

    /// Reports a record or a batch for `lifetime`, unless the topic's report names a larger record. Each attempt renews the report.
    pub(super) fn note_oversized(&self, topic: &Arc<str>, what: Oversized, lifetime: Duration) {
        let (now, mut reports) = (self.clock().monotonic(), self.queues.oversized.lock());
        reports.retain(|_, (_, until)| *until > now);
        if reports.get(topic).is_none_or(|(known, _)| known.bytes() <= what.bytes()) {
            reports.insert(topic.clone(), (what, now + lifetime));
        }
    }

    /// The share groups whose records in back-off keep new ones from the members, with the number of such partitions on this broker.
    pub(crate) fn stalled_groups(&self) -> SortedMap<Arc<str>, usize> {
        let mut groups = SortedMap::new();
        for queue in self.queues.all().iter().filter(|it| it.is_stalled()) {
            *groups.entry(queue.key.group.clone()).or_default() += 1;
        }
        groups
    }

    /// Whether queues use so much of their memory that they will soon slow down.
    pub(crate) fn is_queue_memory_almost_full(&self) -> bool {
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
            "oversized": Vec::from_iter(self.oversized_records().iter().map(|(topic, what)| (&**topic, what)).take(PAGE_ITEMS_MAX)),
        }))
    }
}
