//! Lets tests read unsorted records. Sealing takes a moment, so a test that reads at once would find its records in memory.

use std::sync::Weak;

use ottla_engine::Broker;
use ottla_protocol::ApiKey;
use ottla_storage::Log;
use ottla_storage_local::{Options, Sorting};

use crate::eventually;

/// Waits until the records of a log are sealed or in segments. Its store must have [`Sorting::Never`] or [`Sorting::Random`].
pub fn await_sealing(log: &dyn Log) {
    assert!(eventually(|| log.is_deleted() || log.memory().records == 0), "{} keeps its tail", log.name());
}

/// Whether `OTTLA_TEST_SORTING` lets stores seal even a few records.
pub(crate) fn is_forced() -> bool {
    Options::default().sorting != Sorting::ByLoad
}

/// Waits for all logs of a broker, if this API reads records.
pub(crate) fn await_before(api: ApiKey, broker: &Weak<Broker>) {
    if let (ApiKey::FETCH | ApiKey::SHARE_FETCH | ApiKey::LIST_OFFSETS, Some(broker)) =
        (api, broker.upgrade())
    {
        let logs = Vec::from_iter(broker.topics().all().flat_map(|topic| topic.partitions.iter().cloned()));
        logs.iter().for_each(|log| await_sealing(log.as_ref()));
    }
}
