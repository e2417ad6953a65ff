//! The flusher's work queue.

use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use super::read_failures::ReadFailures;
use crate::log::LocalLog;

/// The flusher's work queue, which the other threads fill.
#[derive(Debug, Default)]
pub(crate) struct FlushQueue {
    pub(crate) state: Mutex<FlushQueueState>,
    pub(crate) wake: Condvar,
    pub(crate) read_failures: ReadFailures,
}

#[derive(Debug, Default)]
pub struct FlushQueueState {
    pub(crate) logs: Vec<Arc<LocalLog>>,
    pub(crate) new_bytes: usize,
    /// The flusher wakes at this many new bytes.
    pub(crate) wake_bytes: usize,
    /// Whether a request waits for space in the arena. Then any new byte wakes the flusher.
    space_wanted: bool,
    /// Whether the flusher must check all logs at once.
    pub(crate) check_now: bool,
    /// Logs whose active segment has only deleted records.
    pub(crate) to_leave: Vec<Arc<LocalLog>>,
    /// Everything in WAL files before this sequence must move into segments.
    pub(crate) wanted_before: u64,
    /// Everything in WAL files before this sequence is in segments, or postponed.
    pub(crate) done_before: u64,
    /// The last value of `done_before` for which the flusher has postponed batches.
    pub(crate) seal_before: u64,
    pub(crate) stop: bool,
}

impl FlushQueueState {
    /// Whether the flusher has work to do.
    pub(crate) fn is_due(&self) -> bool {
        let enough = if self.space_wanted { 1 } else { self.wake_bytes };
        self.stop
            || self.check_now
            || !self.to_leave.is_empty()
            || self.new_bytes >= enough
            || self.wanted_before > self.done_before
    }
}

impl FlushQueue {
    /// Queues a log that has unflushed batches.
    pub(crate) fn push(&self, log: Arc<LocalLog>) {
        self.state.lock().logs.push(log);
    }

    /// Reports `bytes` more that wait to be flushed.
    pub(crate) fn add_bytes(&self, bytes: usize) {
        let mut state = self.state.lock();
        let was_due = state.is_due();
        state.new_bytes += bytes;
        if !was_due && state.is_due() {
            self.wake.notify_one();
        }
    }

    /// Reports whether a request waits for space in the arena.
    pub(crate) fn space_wanted(&self, wanted: bool) {
        let mut state = self.state.lock();
        state.space_wanted = wanted;
        if wanted {
            state.check_now = true;
            self.wake.notify_one();
        }
    }

    /// Requests that everything in WAL files before `sequence` moves into segments. Returns whether that is
    /// done.
    pub(crate) fn flush_before(&self, sequence: u64) -> bool {
        let mut state = self.state.lock();
        if state.wanted_before < sequence {
            state.wanted_before = sequence;
            self.wake.notify_one();
        }
        state.done_before >= sequence
    }

    /// The WAL files before this sequence are in segments, or soon will be.
    pub(crate) fn wanted_before(&self) -> u64 {
        self.state.lock().wanted_before
    }

    /// Requests that the next records of a log go into a new segment, because all others are deleted.
    /// Retention is told when that is done.
    pub(crate) fn leave_segment(&self, log: Arc<LocalLog>) {
        self.state.lock().to_leave.push(log);
        self.wake.notify_one();
    }

    /// Whether the WAL files from `sequence` on may have postponed batches.
    pub(crate) fn needs_sealing(&self, sequence: u64) -> bool {
        self.state.lock().seal_before > sequence
    }

    /// Notes that a log was postponed while the flusher may count on emptying its tail.
    pub(crate) fn want_sealing(&self) {
        let mut state = self.state.lock();
        state.seal_before = state.wanted_before;
    }

    /// Lets the flusher look at all logs again.
    pub(crate) fn check_now(&self) {
        self.state.lock().check_now = true;
        self.wake.notify_one();
    }

    /// Tells the flusher to stop.
    pub(crate) fn stop(&self) {
        self.state.lock().stop = true;
        self.wake.notify_one();
    }
}
