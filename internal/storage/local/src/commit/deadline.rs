//! The time after which appenders refuse batches, for `bucket.max.lag.ms`, for `durability = "bucket"`, and for the lease of `bucket.failover`.
//!
//! The copier keeps moving it forward. So the refusal also begins if the copier hangs, or if the whole broker was frozen.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use ottla_storage::Clock;

#[derive(Default)]
pub(crate) struct WriteDeadline {
    /// Empty while there is no deadline.
    clock: OnceLock<Arc<dyn Clock>>,
    monotonic_ms: AtomicU64,
    /// Tells whether the lease has ended. Empty if the broker needs none.
    pub(crate) lease: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
}

impl WriteDeadline {
    pub(crate) fn set(&self, clock: Arc<dyn Clock>, monotonic: Duration) {
        self.monotonic_ms.store(monotonic.as_millis().try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
        self.clock.get_or_init(|| clock);
    }

    pub(crate) fn lacks_lease(&self) -> bool {
        self.lease.get().is_some_and(|has_ended| has_ended())
    }

    pub(super) fn has_passed(&self) -> bool {
        let deadline = || Duration::from_millis(self.monotonic_ms.load(Ordering::Relaxed));
        self.clock.get().is_some_and(|clock| clock.monotonic() >= deadline()) || self.lacks_lease()
    }
}
