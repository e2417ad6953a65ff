//! The test's handle to a fault.

use std::sync::{Arc, atomic::Ordering};

use crate::{
    faults::{Action, Filter, Progress},
    state::SharedCluster,
};

/// A handle to a fault. Dropping it does not remove the fault.
#[derive(Debug)]
pub struct Hook {
    shared: Arc<SharedCluster>,
    id: u64,
    pub(crate) progress: Arc<Progress>,
}

impl Hook {
    pub(crate) fn new(shared: &Arc<SharedCluster>, filter: Filter, action: Action) -> Self {
        let (id, progress) = shared.state.lock().hooks.add(filter, action);
        Self { shared: shared.clone(), id, progress }
    }

    /// The number of requests that the fault has applied to.
    pub fn hits(&self) -> u64 {
        self.progress.hits.load(Ordering::Relaxed)
    }

    /// Waits until the fault has applied to `hits` requests. They count on arrival. When this returns, they
    /// have also been processed, unless the action prevents that.
    ///
    /// # Panics
    /// After 30 s.
    #[track_caller]
    pub fn wait_for_hits(&self, hits: u64) {
        let met = self.shared.wait_until(|_| self.hits() >= hits);
        assert!(met, "only {} of {hits} requests arrived", self.hits());
    }

    /// Releases all responses that are currently held. Later ones are held again.
    pub fn release(&self) {
        self.progress.released.send_modify(|times| *times += 1);
    }

    /// Removes the fault, and releases the responses that it holds.
    pub fn remove(self) {
        self.shared.state.lock().hooks.remove(self.id);
        self.release();
    }
}
