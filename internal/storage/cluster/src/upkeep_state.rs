//! The state that `upkeep` shares with the rest of the storage.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use ottla_lean::SortedSet;
use ottla_records::{LogId, Offset};
use ottla_storage::{CleanerPace, StorageMetrics};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

const SUSPECTS_MAX: usize = 4096;

/// The cleaner's pace, memory and metrics. They outlast an incarnation of the broker.
#[derive(Default)]
pub(crate) struct Cleaning {
    /// The cleaner waits until this is set.
    pace: watch::Sender<Option<CleanerPace>>,
    pub(crate) reserved: Arc<AtomicUsize>,
    pub(crate) metrics: Mutex<StorageMetrics>,
}

impl Cleaning {
    pub(crate) fn set_pace(&self, pace: CleanerPace) {
        self.pace.send_if_modified(|old| old.replace(pace) != Some(pace));
    }

    /// The memory for merging that the current round has, or waits for.
    pub(crate) fn reserved(&self) -> usize {
        self.reserved.load(Ordering::Relaxed)
    }

    /// Metrics in which only the fields of compaction are set.
    pub(crate) fn metrics(&self) -> StorageMetrics {
        let mut metrics = self.metrics.lock().clone();
        metrics.memory.compaction = self.reserved();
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

/// The locations where damage is suspected.
#[derive(Default)]
pub(crate) struct Suspects {
    pub(crate) locations: Mutex<SortedSet<(LogId, Offset)>>,
    pub(crate) added: Notify,
}

impl Suspects {
    pub(crate) fn add(&self, log: LogId, offset: Offset) {
        let mut locations = self.locations.lock();
        if locations.len() < SUSPECTS_MAX {
            locations.insert((log, offset));
            self.added.notify_one();
        }
    }
}
