//! The time until which no other broker fences this one for its silence. No write depends on it.

use parking_lot::Mutex;
use tokio::time::Instant;

/// It has its own lock, because the thread for heartbeats must not wait for the storage's thread.
#[derive(Default)]
pub(crate) struct Lease(Mutex<Option<Instant>>);

impl Lease {
    pub(crate) fn extend_to(&self, time: Instant) {
        let mut end = self.0.lock();
        *end = (*end).max(Some(time));
    }

    pub(crate) fn is_valid(&self) -> bool {
        let end = *self.0.lock();
        end.is_some_and(|end| Instant::now() < end)
    }
}
