//! Limits the records that a member holds from all brokers together.
//!
//! A fetch takes a *slot* for each record that it asks for, and a record keeps its slot until it is finished. Sessions get slots
//! in the order of their requests, so a broker with a backlog does not starve the others.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub(super) struct Slots {
    free: Arc<Semaphore>,
    total: usize,
}

/// The slots of one fetch. Dropping the last clone frees those that no record has taken.
#[derive(Clone)]
pub(super) struct FetchSlots(Arc<Mutex<OwnedSemaphorePermit>>);

impl Slots {
    pub(super) fn new(total: usize) -> Self {
        let total = total.min(Semaphore::MAX_PERMITS);
        Self { free: Arc::new(Semaphore::new(total)), total }
    }

    /// Waits for one slot.
    pub(super) async fn first(&self) -> Option<OwnedSemaphorePermit> {
        self.free.clone().acquire_owned().await.ok()
    }

    /// Adds free slots to the first one. Each of the `leaders` gets an equal part at most, because its fetch may hang.
    pub(super) fn fill(&self, mut first: OwnedSemaphorePermit, leaders: usize, most: usize) -> FetchSlots {
        let wanted = self.total.div_ceil(leaders.max(1)).min(most);
        let more = self.free.available_permits().min(wanted - 1);
        if let Ok(more) = self.free.clone().try_acquire_many_owned(more as u32) {
            first.merge(more);
        }
        FetchSlots(Arc::new(Mutex::new(first)))
    }
}

impl FetchSlots {
    pub(super) fn count(&self) -> usize {
        self.0.lock().num_permits()
    }

    /// The slot for a record. `None` if the broker has sent more records than the fetch asked for.
    pub(super) fn take(&self) -> Option<OwnedSemaphorePermit> {
        self.0.lock().split(1)
    }
}
