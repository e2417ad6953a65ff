//! The content of a checkpoint.

use std::collections::BTreeMap;

use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::ProducerEntry;

use super::transactions::LogTransactions;
use crate::{
    sealed::{SealedFile, Unsorted},
    segment::{ActiveSegment, SegmentEnd},
};

/// The format version that this code writes, and the newest that it reads.
pub(crate) const VERSION: u32 = 3;

/// The state of a log at a checkpoint.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LogCheckpoint {
    pub log_start: Offset,
    /// The offset after the last record in durable segments.
    pub flushed_end: Offset,
    /// The state of the active segment; `None` if there was none.
    pub active: Option<ActiveSegment>,
    pub unsorted: Option<Unsorted>,
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The offset after the last record that `producers` accounts for.
    pub state_end: Offset,
    /// The producers that the file lists. Empty in memory between checkpoints: only the WAL thread keeps
    /// producers.
    pub producers: Vec<ProducerEntry>,
    pub transactions: LogTransactions,
}

impl LogCheckpoint {
    /// A log that no checkpoint lists: it has no segments yet.
    pub fn empty() -> Self {
        let zero = Offset::ZERO;
        Self {
            log_start: zero,
            flushed_end: zero,
            active: None,
            unsorted: None,
            epochs: Vec::new(),
            state_end: zero,
            producers: Vec::new(),
            transactions: LogTransactions::default(),
        }
    }

    /// Adds the batches before `next`, the last of which has bypassed the WAL. Returns whether any was new. The result
    /// says which bytes are valid, but must not be saved: it lacks their timestamps and index entries.
    pub fn extend(&mut self, end: SegmentEnd, next: Offset) -> bool {
        let is_new = next > self.flushed_end;
        if is_new {
            self.active = Some(end.extend(self.active));
            self.flushed_end = next;
            self.unsorted = None;
        }
        is_new
    }
}

/// The state of all logs at a checkpoint.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Checkpoint {
    /// The sequence of the first WAL file to replay. Earlier files are sealed, or not needed.
    pub replay_from: u64,
    /// The leader epoch of this run of the broker.
    pub epoch: LeaderEpochOrZero,
    /// Whether the broker was shut down cleanly.
    pub clean: bool,
    pub logs: BTreeMap<LogId, LogCheckpoint>,
    /// Sorted by sequence. All lie before `replay_from`.
    pub sealed: Vec<SealedFile>,
}

/// A leader epoch that starts at 0, so that an empty checkpoint has a valid one.
pub type LeaderEpochOrZero = i32;

/// The changes since the previous checkpoint.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Increment {
    pub replay_from: u64,
    pub epoch: LeaderEpochOrZero,
    pub clean: bool,
    pub changed: Vec<(LogId, LogCheckpoint)>,
    pub removed: Vec<LogId>,
    /// All sealed files, not only the new ones.
    pub sealed: Vec<SealedFile>,
}

impl Checkpoint {
    /// Applies an increment.
    pub fn apply(&mut self, increment: Increment) {
        self.replay_from = increment.replay_from;
        self.epoch = increment.epoch;
        self.clean = increment.clean;
        self.sealed = increment.sealed;
        for log in increment.removed {
            self.logs.remove(&log);
        }
        self.logs.extend(increment.changed);
    }

    /// The whole state, as the base of a file.
    pub fn to_increment(&self) -> Increment {
        Increment {
            replay_from: self.replay_from,
            epoch: self.epoch,
            clean: self.clean,
            changed: self.logs.iter().map(|(id, log)| (*id, log.clone())).collect(),
            removed: Vec::new(),
            sealed: self.sealed.clone(),
        }
    }
}
