//! Counts the tasks that wait for memory, and notices waits that take long.

use std::{
    pin::pin,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use tokio::time::timeout;

/// A longer wait for memory is logged and counted.
pub const LONG_WAIT: Duration = Duration::from_secs(5);

/// Runs a wait for memory, and calls `report` once if it takes longer than [`LONG_WAIT`].
pub async fn report_long_wait<T>(wait: impl Future<Output = T>, report: impl FnOnce()) -> T {
    let mut wait = pin!(wait);
    if let Ok(memory) = timeout(LONG_WAIT, &mut wait).await {
        return memory;
    }
    report();
    wait.await
}

/// Counts as waiting until it is dropped.
#[derive(Debug)]
pub struct Waiter<'a>(&'a AtomicUsize);

impl<'a> Waiter<'a> {
    /// Adds one to `count`.
    pub fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
