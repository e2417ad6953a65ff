//! Tells a slow connection from a silent one.
//!
//! A connection makes progress while bytes of a response arrive, or while the broker's host acknowledges bytes of the oldest
//! request. Later requests do not count, because the host of a frozen broker acknowledges them too.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

use super::window::Window;
use crate::metrics::Counters;

/// The longest time between two checks of the send queue.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A response is slow if it is incomplete this long after its first bytes.
const SLOW_AFTER: Duration = Duration::from_millis(250);

/// The measurements that a connection shares with its handles.
#[derive(Debug)]
pub(crate) struct Traffic {
    response_bytes: AtomicUsize,
    slow_steps: AtomicU64,
    counters: OnceLock<Arc<Counters>>,
}

impl Default for Traffic {
    fn default() -> Self {
        let response_bytes = Window::default().bytes().into();
        Self { response_bytes, slow_steps: 0.into(), counters: OnceLock::new() }
    }
}

impl Traffic {
    /// The size of response that suits the link.
    pub(crate) fn response_bytes(&self) -> usize {
        self.response_bytes.load(Relaxed)
    }

    /// A number that rises while a slow request or response is moving.
    pub(crate) fn slow_steps(&self) -> u64 {
        self.slow_steps.load(Relaxed)
    }

    /// Adds further slow steps to the client's metrics. This is for connections that carry records.
    pub(crate) fn count_in(&self, counters: &Arc<Counters>) {
        self.counters.get_or_init(|| counters.clone());
    }

    fn add_slow_step(&self) {
        self.slow_steps.fetch_add(1, Relaxed);
        if let Some(counters) = self.counters.get() {
            counters.slow_step();
        }
    }
}

/// The progress of one connection. Positions count the bytes of all its requests.
pub(super) struct Progress {
    traffic: Arc<Traffic>,
    silent_since: Instant,
    checked_at: Instant,
    /// The position up to which the broker's host has the bytes, as of the last check.
    delivered: u64,
    /// When the first bytes of the incomplete response arrived. The time before that is the broker's, not the link's.
    arriving_since: Option<Instant>,
    responses: Window,
}

impl Progress {
    pub(super) fn new(traffic: Arc<Traffic>, now: Instant) -> Self {
        let responses = Window::default();
        Self { traffic, silent_since: now, checked_at: now, delivered: 0, arriving_since: None, responses }
    }

    /// Starts to measure the silence anew.
    pub(super) fn restart(&mut self, now: Instant) {
        self.silent_since = now;
    }

    /// Bytes of a response have arrived.
    pub(super) fn received(&mut self, now: Instant) {
        self.restart(now);
        if now >= *self.arriving_since.get_or_insert(now) + SLOW_AFTER {
            self.traffic.add_slow_step();
        }
    }

    /// The last bytes that arrived have completed a response of this size.
    pub(super) fn completed(&mut self, bytes: usize) {
        let took = self.arriving_since.take().map_or(Duration::ZERO, |since| self.silent_since - since);
        self.responses.observe(bytes, took);
        self.traffic.response_bytes.store(self.responses.bytes(), Relaxed);
    }

    /// When to call `is_silent` next. The oldest request ends at the position `awaited`.
    pub(super) fn next_check(&self, awaited: u64, timeout: Duration) -> Instant {
        let end = self.silent_since + timeout;
        if self.delivered >= awaited {
            return end;
        }
        end.min(self.checked_at.max(self.silent_since) + CHECK_INTERVAL.min(timeout / 4))
    }

    /// Whether there was no progress for `timeout`. The broker's host has the bytes up to the position `delivered`.
    pub(super) fn is_silent(
        &mut self,
        delivered: u64,
        awaited: u64,
        timeout: Duration,
        now: Instant,
    ) -> bool {
        if self.delivered < delivered.min(awaited) {
            // The bytes moved at some time since the last check. Assuming the earliest keeps the timeout exact for a small request.
            self.silent_since = self.silent_since.max(self.checked_at);
            if delivered < awaited {
                self.traffic.add_slow_step();
            }
        }
        self.delivered = self.delivered.max(delivered);
        self.checked_at = now;
        self.silent_since + timeout <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// After how many seconds a connection without responses ends. `delivered` is the position at each second.
    fn ends_after(awaited: u64, delivered: impl Fn(u64) -> u64) -> u64 {
        let start = Instant::now();
        let mut progress = Progress::new(Arc::default(), start);
        loop {
            let now = progress.next_check(awaited, TIMEOUT);
            let second = (now - start).as_secs();
            if progress.is_silent(delivered(second), awaited, TIMEOUT, now) {
                return second;
            }
        }
    }

    #[test]
    fn the_timeout_counts_from_the_last_progress_of_the_oldest_request() {
        assert_eq!(ends_after(100, |_| 0), 30, "the link is dead");
        assert_eq!(ends_after(100, |second| second * 100), 30, "only later requests move");
        assert_eq!(ends_after(100, |second| second), 129, "the request takes 100 s");
        assert_eq!(ends_after(100, |second| second.min(50)), 79, "the link dies after 50 s");
    }

    #[test]
    fn the_wait_for_the_first_byte_does_not_shrink_responses() {
        let traffic = Arc::<Traffic>::default();
        let start = Instant::now();
        let mut progress = Progress::new(traffic.clone(), start);
        let first = traffic.response_bytes();
        progress.received(start + TIMEOUT / 2);
        progress.completed(first);
        assert_eq!((traffic.response_bytes(), traffic.slow_steps()), (8 * first, 0));

        progress.received(start + TIMEOUT);
        progress.received(start + TIMEOUT + Duration::from_secs(16));
        progress.completed(8 * first);
        assert_eq!((traffic.response_bytes(), traffic.slow_steps()), (first, 1));
    }
}
