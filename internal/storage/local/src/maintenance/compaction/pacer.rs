//! When the cleaner works: its pauses, its limit of bytes per second, and its stop.

use std::{sync::Arc, time::Duration};

use ottla_storage::{CleanerPace, Clock};
use parking_lot::{Condvar, Mutex};

use super::CleanError;

/// The cleaners wait here. A new pace or the stop wakes them.
pub(crate) struct Pacer {
    state: Mutex<PacerState>,
    changed: Condvar,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct PacerState {
    pace: Option<CleanerPace>,
    is_stopped: bool,
    /// When the latest read or write is allowed. All cleaners share the limit.
    last: Duration,
}

impl Pacer {
    /// Begins with a pause that lasts until a pace is set.
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { state: Mutex::default(), changed: Condvar::new(), clock }
    }

    pub(crate) fn set(&self, pace: CleanerPace) {
        let mut state = self.state.lock();
        if state.pace.replace(pace) != Some(pace) {
            state.last = state.last.min(self.clock.monotonic());
            self.changed.notify_all();
        }
    }

    /// Ends the cleaner's work.
    pub(crate) fn stop(&self) {
        self.state.lock().is_stopped = true;
        self.changed.notify_all();
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.state.lock().is_stopped
    }

    /// Waits for the backoff, but at most this long. Returns the pace; `None` after the stop.
    pub(super) fn pause(&self, at_most: Duration) -> Option<CleanerPace> {
        let mut state = self.state.lock();
        self.changed.wait_while(&mut state, |state| state.pace.is_none() && !state.is_stopped);
        let pace = state.pace.filter(|_| !state.is_stopped)?;
        self.changed.wait_for(&mut state, pace.pause().min(at_most));
        Some(pace)
    }

    /// Waits for at most this long. Fails with `Stopping` after the stop.
    pub(crate) fn sleep(&self, time: Duration) -> Result<(), CleanError> {
        let mut state = self.state.lock();
        self.changed.wait_while_for(&mut state, |state| !state.is_stopped, time);
        if state.is_stopped { Err(CleanError::Stopping) } else { Ok(()) }
    }

    /// Waits until this many bytes may be read or written. Fails with `Stopping` after the stop.
    pub(super) fn allow(&self, bytes: usize) -> Result<(), CleanError> {
        let mut state = self.state.lock();
        let pace = state.pace.filter(|_| !state.is_stopped).ok_or(CleanError::Stopping)?;
        let now = self.clock.monotonic();
        state.last = now.max(state.last + pace.time_for(bytes));
        let wait = state.last - now;
        if !wait.is_zero() {
            self.changed.wait_for(&mut state, wait);
        }
        Ok(())
    }
}
