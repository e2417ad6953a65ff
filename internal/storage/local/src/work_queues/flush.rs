//! The flusher's work queue, and the dirty marks for the next checkpoint.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    sync::Arc,
};

use ottla_records::{LogId, Offset};
use ottla_storage::Log;
use ottla_storage_files::checkpoint::Checkpoints;
use parking_lot::{Condvar, Mutex};

use super::{read_failures::ReadFailures, retention::RetentionQueue, uncopied::Uncopied};
use crate::log::LocalLog;

/// The flusher's work queue, which the other threads fill.
#[derive(Debug, Default)]
pub(crate) struct FlushQueue {
    pub(crate) state: Mutex<FlushQueueState>,
    pub(crate) wake: Condvar,
    pub(crate) read_failures: ReadFailures,
    /// Learns how fast the logs grow, and limits the size of their segments.
    pub(crate) retention: Arc<RetentionQueue>,
    /// Keeps deleted batches until the bucket has them.
    pub(crate) uncopied: Uncopied,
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
    pub(crate) dirty: Dirty,
    /// Whether compaction or the flusher waits for a checkpoint.
    pub(crate) checkpoint_wanted: bool,
    /// Whether eviction waits for a base in the bucket.
    base_wanted: bool,
    checkpoint_request: Option<CheckpointRequest>,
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

/// The changes that the next checkpoint must make durable.
#[derive(Debug, Default)]
pub(crate) struct Dirty {
    /// Logs whose checkpointed state has changed.
    pub(crate) logs: HashMap<LogId, Arc<LocalLog>>,
    /// Segments that were written to.
    pub(crate) segments: HashSet<(LogId, Offset)>,
    /// Logs whose directories have new entries.
    pub(crate) dirs: HashSet<LogId>,
    /// Whether there may be new log directories.
    pub(crate) root: bool,
    /// How many bytes have bypassed the WAL.
    pub(crate) bypassed_bytes: u64,
}

impl FlushQueue {
    /// Queues a log that has unflushed batches.
    pub(crate) fn push(&self, log: Arc<LocalLog>) {
        self.state.lock().logs.push(log);
    }

    /// Reports `bytes` more that wait to be flushed.
    pub(crate) fn add_bytes(&self, bytes: usize) {
        self.retention.add_growth(bytes as u64);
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

    /// Requests a checkpoint that includes this log.
    pub(crate) fn want_checkpoint(&self, log: &Arc<LocalLog>) {
        self.mark_changed(log);
        self.state.lock().checkpoint_wanted = true;
    }

    /// Whether a checkpoint was requested since the last call.
    pub(crate) fn take_checkpoint_wanted(&self) -> bool {
        std::mem::take(&mut self.state.lock().checkpoint_wanted)
    }

    /// Replaces an earlier request.
    pub(crate) fn request_checkpoint(&self, request: CheckpointRequest) {
        self.state.lock().checkpoint_request = Some(request);
    }

    pub(crate) fn take_checkpoint_request(&self) -> Option<CheckpointRequest> {
        self.state.lock().checkpoint_request.take()
    }

    /// Requests a base in the bucket.
    pub(crate) fn want_base(&self) {
        self.state.lock().base_wanted = true;
    }

    pub(crate) fn is_base_wanted(&self) -> bool {
        self.state.lock().base_wanted
    }

    /// Ends the request for a base.
    pub(crate) fn base_confirmed(&self) {
        self.state.lock().base_wanted = false;
        self.retention.check_disk();
    }

    /// Takes the marks for a checkpoint to make durable.
    pub(crate) fn take_dirty(&self) -> Dirty {
        std::mem::take(&mut self.state.lock().dirty)
    }

    /// Marks a log whose checkpointed state has visibly changed. The next checkpoint records it.
    pub(crate) fn mark_changed(&self, log: &Arc<LocalLog>) {
        self.state.lock().dirty.logs.insert(log.id(), log.clone());
    }

    /// Counts bytes that have bypassed the WAL.
    pub(crate) fn add_bypassed(&self, bytes: u64) {
        self.retention.add_growth(bytes);
        self.state.lock().dirty.bypassed_bytes += bytes;
    }

    /// How many bytes have bypassed the WAL since the last checkpoint.
    pub(crate) fn bypassed_bytes(&self) -> u64 {
        self.state.lock().dirty.bypassed_bytes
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

impl FlushQueue {
    /// Marks a segment whose files were written to.
    pub(crate) fn mark_written(&self, log: LogId, base: Offset) {
        self.state.lock().dirty.segments.insert((log, base));
    }

    /// Marks a new segment. The first segment of a log also marks the log's directory as new. This holds even
    /// if the directory existed: a failed attempt or a killed broker may have left it unsynced.
    pub(crate) fn mark_created(&self, log: LogId, base: Offset, is_first: bool) {
        let mut state = self.state.lock();
        state.dirty.segments.insert((log, base));
        state.dirty.dirs.insert(log);
        state.dirty.root |= is_first;
    }
}

/// Asks the keeper for a checkpoint. It drops the request if the write fails.
pub(crate) struct CheckpointRequest {
    /// The WAL files before this sequence are in segments, or postponed.
    pub(crate) sequence: u64,
    /// Runs on the keeper's thread when the checkpoint is durable.
    pub(crate) then: Box<dyn FnOnce(&Checkpoints) + Send>,
}

impl fmt::Debug for CheckpointRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CheckpointRequest").finish_non_exhaustive()
    }
}
