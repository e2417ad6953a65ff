//! The limits that queues have reached, for the findings and for `ottla doctor`.

use std::{collections::BTreeMap, sync::Arc};

use ottla_storage::StateStoreError;
use serde_json::{Value, json};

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

    /// The answer to [`OperatorCall::Queues`](crate::operator::OperatorCall::Queues).
    pub(crate) async fn queue_health(&self) -> Result<Value, StateStoreError> {
        let waiting_bytes: u64 = self.lanes().await?.iter().map(|it| it.summary.disk_bytes()).sum();
        let stalled = self.stalled_groups();
        Ok(json!({
            "memory": { "bytes": self.queues.memory.used(), "limit": self.queues.memory.total() },
            "waiting": { "bytes": waiting_bytes, "limit": self.settings().queues.waiting_bytes_max },
            "stalled": Vec::from_iter(stalled.iter().map(|(group, count)| (&**group, count)).take(PAGE_ITEMS_MAX)),
        }))
    }
}
