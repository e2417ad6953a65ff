//! The changes that the next checkpoint must make durable, and the requests for one.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use ottla_records::{LogId, Offset};
use ottla_storage::Log;
use ottla_storage_files::checkpoint::Checkpoints;
use parking_lot::Mutex;

use crate::log::LocalLog;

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

/// Asks the checkpointer for a checkpoint. It drops the request if the write fails.
pub(crate) struct CheckpointRequest {
    /// The WAL files before this sequence are in segments, or postponed.
    pub(crate) sequence: u64,
    /// Runs on the checkpointer's thread when the checkpoint is durable.
    pub(crate) then: Box<dyn FnOnce(&Checkpoints) + Send>,
}

#[derive(Default)]
pub(crate) struct CheckpointQueue {
    pub(crate) dirty: Mutex<Dirty>,
    /// Whether compaction, retention or the flusher waits for a checkpoint.
    is_wanted: AtomicBool,
    /// A new request replaces an earlier one.
    pub(crate) request: Mutex<Option<CheckpointRequest>>,
}

impl CheckpointQueue {
    pub(crate) fn want(&self) {
        self.is_wanted.store(true, Ordering::Release);
    }

    /// Requests a checkpoint that includes this log.
    pub(crate) fn want_with(&self, log: &Arc<LocalLog>) {
        self.mark_changed(log);
        self.want();
    }

    /// Whether a checkpoint was requested since the last call.
    pub(crate) fn take_wanted(&self) -> bool {
        self.is_wanted.swap(false, Ordering::AcqRel)
    }

    /// Takes the marks for a checkpoint to make durable.
    pub(crate) fn take_dirty(&self) -> Dirty {
        std::mem::take(&mut self.dirty.lock())
    }

    /// Marks a log whose checkpointed state has visibly changed. The next checkpoint records it.
    pub(crate) fn mark_changed(&self, log: &Arc<LocalLog>) {
        self.dirty.lock().logs.insert(log.id(), log.clone());
    }

    /// Counts bytes that have bypassed the WAL.
    pub(crate) fn add_bypassed(&self, bytes: u64) {
        self.dirty.lock().bypassed_bytes += bytes;
    }

    /// How many bytes have bypassed the WAL since the last checkpoint.
    pub(crate) fn bypassed_bytes(&self) -> u64 {
        self.dirty.lock().bypassed_bytes
    }

    /// Marks a segment whose files were written to.
    pub(crate) fn mark_written(&self, log: LogId, base: Offset) {
        self.dirty.lock().segments.insert((log, base));
    }

    /// Marks a new segment. The first segment of a log also marks the log's directory as new. This holds even
    /// if the directory existed: a failed attempt or a killed broker may have left it unsynced.
    pub(crate) fn mark_created(&self, log: LogId, base: Offset, is_first: bool) {
        let mut dirty = self.dirty.lock();
        dirty.segments.insert((log, base));
        dirty.dirs.insert(log);
        dirty.root |= is_first;
    }
}
