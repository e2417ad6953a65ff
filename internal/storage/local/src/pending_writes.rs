//! Notices a disk that hangs. Every thread of the storage can hang with it, so the readers of conditions look for that.

use std::{sync::Arc, time::Duration};

use ottla_storage::{
    Clock,
    conditions::{Case, Conditions},
};
use parking_lot::Mutex;

use crate::causes::DISK_HANGS;

/// A slow disk can need many seconds for the sync of a checkpoint.
const HANGS_AFTER: Duration = Duration::from_secs(60);

/// The writes and syncs that have not returned. Each thread has at most one.
pub(crate) struct PendingWrites {
    clock: Arc<dyn Clock>,
    began: Mutex<Vec<Duration>>,
}

/// Counts as pending until it is dropped.
pub(crate) struct PendingWrite<'a> {
    all: &'a PendingWrites,
    began: Duration,
}

impl PendingWrites {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, began: Mutex::default() }
    }

    pub(crate) fn begin(&self) -> PendingWrite<'_> {
        let began = self.clock.monotonic();
        self.began.lock().push(began);
        PendingWrite { all: self, began }
    }

    pub(crate) fn measure(&self, conditions: &Conditions) {
        let now = self.clock.monotonic();
        let longest = self.began.lock().iter().map(|began| now.saturating_sub(*began)).max();
        let case =
            |time: Duration| Case::of_broker(&format_args!("a write has waited for {} s", time.as_secs()));
        conditions.set(&DISK_HANGS, Vec::from_iter(longest.filter(|time| *time >= HANGS_AFTER).map(case)));
    }
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        let mut all = self.all.began.lock();
        if let Some(at) = all.iter().position(|began| *began == self.began) {
            all.swap_remove(at);
        }
    }
}
