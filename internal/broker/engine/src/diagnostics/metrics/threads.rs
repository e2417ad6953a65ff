//! How busy the network threads are. Their runtimes measure that anyway, so requests do nothing for it.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::{
    runtime::{Handle, RuntimeMetrics},
    time::Instant,
};

/// The runtime of each network thread, and its start.
#[derive(Default)]
pub struct NetworkThreads(Mutex<Vec<(RuntimeMetrics, Instant)>>);

/// The sums over all network threads, since their start.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThreadTimes {
    pub busy: Duration,
    pub total: Duration,
}

impl NetworkThreads {
    /// Adds the calling thread, which must have a runtime of its own.
    pub fn add_current(&self) {
        self.0.lock().push((Handle::current().metrics(), Instant::now()));
    }

    pub fn times(&self) -> ThreadTimes {
        let threads = self.0.lock();
        ThreadTimes {
            busy: threads.iter().map(|(runtime, _)| runtime.worker_total_busy_duration(0)).sum(),
            total: threads.iter().map(|(_, start)| start.elapsed()).sum(),
        }
    }
}

impl ThreadTimes {
    /// The part of the time since `earlier` in which the threads had no work, from 0 to 1.
    pub fn idle_share_since(self, earlier: Self) -> f64 {
        let busy = self.busy.saturating_sub(earlier.busy);
        let total = self.total.saturating_sub(earlier.total);
        if total.is_zero() { 1.0 } else { total.saturating_sub(busy).div_duration_f64(total) }
    }
}
