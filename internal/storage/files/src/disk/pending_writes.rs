//! Notices a disk that hangs. Every thread of the storage can hang with it, so the readers of conditions look for that.

use std::{sync::Arc, time::Duration};

use ottla_storage::{
    Clock,
    conditions::{Case, Conditions, catalogue::DISK_HANGS},
};
use parking_lot::Mutex;

/// Producers usually time out after 30 s, and the condition must show before that.
const WRITE_HANGS_AFTER: Duration = Duration::from_secs(10);
/// The sync of a whole file system also writes the data of other programs, and producers rarely wait for it.
const SYNC_FS_HANGS_AFTER: Duration = Duration::from_secs(30);

/// The writes and syncs that have not returned. Each thread has at most one.
pub struct PendingWrites {
    clock: Arc<dyn Clock>,
    calls: Mutex<Vec<Call>>,
}

#[derive(Clone, Copy, PartialEq)]
struct Call {
    began: Duration,
    hangs_after: Duration,
}

/// Counts as pending until it is dropped.
pub struct PendingWrite<'a> {
    all: &'a PendingWrites,
    call: Call,
}

impl PendingWrites {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, calls: Mutex::default() }
    }

    /// The sync of a file or a directory counts as a write.
    pub fn begin_write(&self) -> PendingWrite<'_> {
        self.begin(WRITE_HANGS_AFTER)
    }

    pub fn begin_sync_fs(&self) -> PendingWrite<'_> {
        self.begin(SYNC_FS_HANGS_AFTER)
    }

    fn begin(&self, hangs_after: Duration) -> PendingWrite<'_> {
        let call = Call { began: self.clock.monotonic(), hangs_after };
        self.calls.lock().push(call);
        PendingWrite { all: self, call }
    }

    pub fn measure(&self, conditions: &Conditions) {
        let now = self.clock.monotonic();
        let hanging = |call: &Call| now.checked_sub(call.began).filter(|time| *time >= call.hangs_after);
        let longest = self.calls.lock().iter().filter_map(hanging).max();
        let case =
            |time: Duration| Case::of_broker(&format_args!("a write has waited for {} s", time.as_secs()));
        conditions.set(&DISK_HANGS, Vec::from_iter(longest.map(case)));
    }
}

impl Drop for PendingWrite<'_> {
    fn drop(&mut self) {
        let mut all = self.all.calls.lock();
        if let Some(at) = all.iter().position(|call| *call == self.call) {
            all.swap_remove(at);
        }
    }
}
