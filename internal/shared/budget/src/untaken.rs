//! Pauses a storage's reads while its callers have not taken the records that were read for them.
//!
//! Only the caller counts records against the budget, and a disk or a bucket can be faster than a busy network thread.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use parking_lot::{Condvar, Mutex};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// An older result no longer counts, so that a caller who does not poll its read cannot stop the others.
const AGE_MAX: Duration = Duration::from_secs(1);

/// The results of reads that no caller has taken yet.
#[derive(Default)]
pub struct Untaken {
    bytes_max: usize,
    results: Mutex<Results>,
    paused_thread: Condvar,
    paused_tasks: Notify,
}

#[derive(Default)]
struct Results {
    /// The expiry and the size of each, the oldest first.
    entries: VecDeque<(Instant, usize)>,
    bytes: usize,
}

/// The caller drops this when it takes its result.
pub struct Receipt(Arc<Untaken>, (Instant, usize));

impl Untaken {
    /// Reads pause while the results have more than `bytes_max`.
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, ..Self::default() })
    }

    pub fn add(self: &Arc<Self>, bytes: usize) -> Receipt {
        let mut results = self.results.lock();
        let entry = (Instant::now() + AGE_MAX, bytes);
        results.entries.push_back(entry);
        results.bytes += bytes;
        Receipt(self.clone(), entry)
    }

    /// Waits until a task may read again, but at most a second, because other tasks may keep adding results.
    pub async fn pause(&self) {
        let deadline = Instant::now() + AGE_MAX;
        while Instant::now() < deadline {
            let taken = self.paused_tasks.notified();
            let Some(expiry) = self.paused_until(&mut self.results.lock()) else { return };
            let _ = timeout_at(expiry.min(deadline), taken).await;
        }
    }

    /// The same for the threads that add all results themselves.
    pub fn pause_thread(&self) {
        let mut results = self.results.lock();
        while let Some(expiry) = self.paused_until(&mut results) {
            self.paused_thread.wait_for(&mut results, expiry - Instant::now());
        }
    }

    /// The next expiry, if the results exceed the limit.
    fn paused_until(&self, results: &mut Results) -> Option<Instant> {
        while results.bytes > self.bytes_max {
            let &(expiry, bytes) = results.entries.front()?;
            if expiry > Instant::now() {
                return Some(expiry);
            }
            results.entries.pop_front();
            results.bytes -= bytes;
        }
        None
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        let untaken = &self.0;
        let mut results = self.0.results.lock();
        let Some(at) = results.entries.iter().position(|entry| *entry == self.1) else { return };
        results.bytes -= results.entries.remove(at).map_or(0, |(_, bytes)| bytes);
        if results.bytes <= untaken.bytes_max {
            drop(results);
            untaken.paused_thread.notify_all();
            untaken.paused_tasks.notify_waiters();
        }
    }
}
