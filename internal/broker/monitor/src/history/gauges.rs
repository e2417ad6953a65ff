//! The broker's counters, and its use of the memory budget.

use std::sync::Arc;

use ottla_engine::{
    Broker,
    diagnostics::metrics::{AdapterMemory, Connection, Metrics},
};
use ottla_storage::{StorageMemory, StorageMetrics};

/// The facts that need no visit to each partition.
pub(crate) struct Gauges<'a> {
    pub(crate) counters: &'a Metrics,
    pub(crate) connections: Vec<Arc<Connection>>,
    pub(crate) storage: StorageMetrics,
    pub(crate) adapter: AdapterMemory,
    /// The memory of responses, conversions and groups.
    pub(crate) shared_bytes: usize,
}

impl<'a> Gauges<'a> {
    pub(crate) fn of(broker: &'a Broker) -> Self {
        let counters = broker.metrics();
        Self {
            counters,
            connections: counters.connections.all(),
            storage: broker.env().storage_metrics(),
            adapter: counters.adapter_memory.get().map(|measure| measure()).unwrap_or_default(),
            shared_bytes: broker.memory().used(),
        }
    }
}

/// The sum of the uses that the budget covers.
pub(crate) fn of_budget(gauges: &Gauges<'_>) -> usize {
    let StorageMemory { records, spare, producers, compaction } = gauges.storage.memory;
    records
        + spare
        + producers
        + compaction
        + gauges.adapter.requests
        + gauges.adapter.small_responses
        + gauges.shared_bytes
        + gauges.counters.mqtt.memory_bytes.get()
}
