//! The state that a producer's handles share with its background work.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use ottla_records::TimestampMs;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

use super::accumulator::Accumulator;
use crate::{
    error::{Error, ErrorKind},
    metrics::Counters,
};

/// The state that a producer's handles share with its background work.
pub(crate) struct SharedProducer {
    began: Instant,
    state: Mutex<ProducerState>,
    wake: Notify,
    pub(super) counters: Arc<Counters>,
}

/// The mutable part.
pub(super) struct ProducerState {
    pub(super) accumulator: Accumulator,
    /// The number of threads that are reporting outcomes at the moment.
    telling: usize,
    /// Callers of `flush`, each with the number of the last batch to wait for.
    pub(super) flushing: Vec<(u64, oneshot::Sender<()>)>,
    /// Callers of `close`.
    pub(super) closing: Vec<oneshot::Sender<()>>,
    /// When all remaining records fail.
    pub(super) ends_at: Option<Duration>,
    pub(super) has_ended: bool,
}

impl SharedProducer {
    pub(super) fn new(accumulator: Accumulator, counters: Arc<Counters>) -> Self {
        let flushing = Vec::new();
        let closing = Vec::new();
        let state =
            ProducerState { accumulator, telling: 0, flushing, closing, ends_at: None, has_ended: false };
        Self { began: Instant::now(), state: Mutex::new(state), wake: Notify::new(), counters }
    }

    /// The time since the producer started.
    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// Converts a point in time to the time since the producer started.
    pub(super) fn since_began(&self, at: Instant) -> Duration {
        at.saturating_duration_since(self.began)
    }

    /// The inverse of `since_began`, limited to a day from now.
    pub(super) fn instant(&self, since_began: Duration) -> Instant {
        const DAY: Duration = Duration::from_secs(86400);
        self.began
            .checked_add(since_began)
            .map_or_else(|| Instant::now() + DAY, |at| at.min(Instant::now() + DAY))
    }

    /// Changes the state. After releasing the lock, reports the resulting outcomes to their waiters.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut ProducerState) -> T) -> T {
        let mut state = self.state.lock();
        let changed = change(&mut state);
        self.unlock_and_tell(state);
        changed
    }

    fn unlock_and_tell(&self, mut state: MutexGuard<'_, ProducerState>) {
        let after_unlock = std::mem::take(&mut state.accumulator.after_unlock);
        let has_news = after_unlock.has_news();
        state.telling += usize::from(has_news);
        let flushed = state.take_flushed();
        drop(state);
        after_unlock.tell();
        tell_flushed(flushed);
        if has_news {
            let mut state = self.state.lock();
            state.telling -= 1;
            let flushed = state.take_flushed();
            drop(state);
            tell_flushed(flushed);
        }
    }

    /// Sends all accepted records at once. The result completes when their outcomes are reported.
    pub(super) fn flush(&self) -> oneshot::Receiver<()> {
        let (sender, flushed) = oneshot::channel();
        let now = self.now();
        self.change(|state| {
            let number = state.accumulator.flush(now);
            state.flushing.push((number, sender));
        });
        self.wake();
        flushed
    }

    /// Stops accepting records. The producer ends when all outcomes are known, or after `within`.
    pub(super) fn close(&self, within: Duration) {
        let now = self.now();
        self.change(|state| {
            let ends_at = now.saturating_add(within);
            state.ends_at = Some(state.ends_at.map_or(ends_at, |before| before.min(ends_at)));
            state.accumulator.stop(Error::new(ErrorKind::Closed, "the producer was closed"));
            state.accumulator.flush(now);
        });
        self.wake();
    }

    /// Wakes the background work.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    pub(super) async fn woken(&self) {
        self.wake.notified().await;
    }
}

impl ProducerState {
    /// Removes and returns the callers of `flush` whose records all have reported outcomes.
    fn take_flushed(&mut self) -> Vec<oneshot::Sender<()>> {
        if self.flushing.is_empty() || self.telling > 0 {
            return Vec::new();
        }
        let accumulator = &self.accumulator;
        let (flushed, flushing): (Vec<_>, Vec<_>) = std::mem::take(&mut self.flushing)
            .into_iter()
            .filter(|(_, sender)| !sender.is_closed())
            .partition(|(number, _)| accumulator.is_flushed(*number));
        self.flushing = flushing;
        flushed.into_iter().map(|(_, sender)| sender).collect()
    }
}

fn tell_flushed(flushed: Vec<oneshot::Sender<()>>) {
    for flushed in flushed {
        // The caller may have dropped its future.
        let _ = flushed.send(());
    }
}

/// The current wall-clock time.
#[expect(clippy::disallowed_methods, reason = "other code gets the time as an argument")]
pub(super) fn wall() -> TimestampMs {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}
