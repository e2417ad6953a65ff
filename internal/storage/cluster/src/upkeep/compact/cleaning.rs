//! The cleaner's pace, memory and metrics. They outlast an incarnation of the broker.

use std::{collections::BTreeSet, time::Duration};

use ottla_records::LogId;
use ottla_storage::{CleanerPace, StorageMetrics};
use parking_lot::Mutex;
use tokio::{sync::watch, time::timeout};

use crate::state::Gauge;

#[derive(Default)]
pub(crate) struct Cleaning {
    /// The cleaner waits until this is set.
    pace: watch::Sender<Option<CleanerPace>>,
    /// The logs whose segments the cleaner may have listed. Another task that replaces segments holds the lock, and leaves these alone.
    pub(crate) logs: tokio::sync::Mutex<BTreeSet<LogId>>,
    /// The memory for merging that the current round and a join of small segments have, or wait for.
    pub(crate) reserved: Gauge,
    pub(crate) metrics: Mutex<StorageMetrics>,
}

impl Cleaning {
    pub(crate) fn set_pace(&self, pace: CleanerPace) {
        self.pace.send_if_modified(|old| old.replace(pace) != Some(pace));
    }

    /// Metrics in which only the fields of compaction are set.
    pub(crate) fn metrics(&self) -> StorageMetrics {
        let mut metrics = self.metrics.lock().clone();
        metrics.memory.compaction = self.reserved.bytes();
        metrics
    }

    /// Waits for a time that depends on the pace, or until the pace changes. Returns the pace.
    pub(crate) async fn pause(&self, time: impl FnOnce(CleanerPace) -> Duration) -> CleanerPace {
        let mut changes = self.pace.subscribe();
        let pace = loop {
            if let Some(pace) = *changes.borrow_and_update() {
                break pace;
            }
            let _ = changes.changed().await;
        };
        let time = time(pace);
        if !time.is_zero() {
            let _ = timeout(time, changes.changed()).await;
        }
        self.pace.borrow().unwrap_or(pace)
    }
}
