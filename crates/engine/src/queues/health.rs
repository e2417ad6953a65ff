//! The limits that queues have reached, for the findings and for `ottla doctor`.

use std::{collections::BTreeMap, sync::Arc};

use ottla_storage::StateStoreError;
use serde_json::{Value, json};

use super::pressure;
use crate::{Broker, operator::PAGE_ITEMS_MAX};

impl Broker {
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
        }))
    }
}
