//! A log as its owner has it in memory. Only [`Logs`](super::Logs) can change it.
//!
//! ```text
//!   start            cut                    end            next
//!     │   segments    │   runs in objects    │   pending     │
//! ```
//!
//! Only the database lists the segments. Pending batches have their offsets, but are not acknowledged yet.

use std::{collections::VecDeque, ops::Range};

use ottla_records::{LeaderEpoch, Offset};
use ottla_storage::{Aborted, LogBounds, OpenTransactions, clock_numbers::is_from_clock};
use tokio::time::Instant;

use super::StoredObjects;
use crate::{format::Note, runs::Placed};

/// How many leader epochs a log remembers.
pub(crate) const EPOCHS_MAX: usize = 256;

/// A log whose shard this broker has loaded.
#[derive(Debug)]
pub(crate) struct Content {
    pub(crate) start: Offset,
    /// The start that is being stored. The database may have dropped the segments before it already.
    pub(crate) next_start: Offset,
    pub(crate) cut: Offset,
    /// The high watermark.
    pub(crate) end: Offset,
    pub(crate) next: Offset,
    pub(crate) segment_bytes: u64,
    /// The number of the change that has reported `segment_bytes`. Answers may be handled out of order.
    pub(super) measured_by: u64,
    /// The version of topics when the broker last checked that this log exists.
    pub(super) existed_at: u64,
    /// The `state_end` of its row, and the end of the last batch that has changed its epochs, producers or transactions.
    pub(super) saved_end: Offset,
    pub(super) changed_end: Offset,
    /// Compaction waits for segments up to this offset.
    pub(crate) wanted_cut: Offset,
    /// The runs between `cut` and `end`, in order. The first one may begin before `start`.
    pub(crate) runs: VecDeque<Placed>,
    pub(crate) run_bytes: u64,
    /// While [`Self::runs_start`] is this offset, the log takes no records: too many runs wait behind lost rows.
    pub(super) blocked_at: Option<Offset>,
    /// Each epoch with its first offset, up to `end`.
    pub(crate) epochs: Vec<(LeaderEpoch, Offset)>,
    /// The transactions that are open at `end`.
    pub(crate) open: OpenTransactions,
    /// The aborted transactions with markers between `cut` and `end`.
    pub(crate) aborted: Vec<Aborted>,
    /// The end of the last batch that waits for an upload. Later batches must not overtake it.
    pub(super) uploading_until: Offset,
    /// When small batches last stopped waiting for an upload.
    pub(crate) released_at: Option<Instant>,
}

impl Default for Content {
    fn default() -> Self {
        Self {
            start: Offset::ZERO,
            next_start: Offset::ZERO,
            cut: Offset::ZERO,
            end: Offset::ZERO,
            next: Offset::ZERO,
            segment_bytes: 0,
            measured_by: 0,
            existed_at: 0,
            saved_end: Offset::ZERO,
            changed_end: Offset::ZERO,
            wanted_cut: Offset::ZERO,
            runs: VecDeque::new(),
            run_bytes: 0,
            blocked_at: None,
            epochs: Vec::new(),
            open: OpenTransactions::default(),
            aborted: Vec::new(),
            uploading_until: Offset::ZERO,
            released_at: None,
        }
    }
}

impl Content {
    /// The offset from which on all batches have their greatest timestamp in the header. Old batches may lack it.
    pub(crate) fn timestamps_known_from(&self) -> Offset {
        match self.epochs.iter().position(|(epoch, _)| is_from_clock(*epoch)) {
            Some(0) => Offset::ZERO,
            Some(first) => self.epochs[first].1,
            None => self.end,
        }
    }

    pub(crate) fn bounds(&self) -> LogBounds {
        LogBounds {
            log_start: self.start,
            high_watermark: self.end,
            last_stable: self.open.last_stable(self.start..self.end),
            leader_epoch: self.epochs.last().map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch),
        }
    }

    pub(crate) fn size(&self) -> u64 {
        self.segment_bytes + self.run_bytes
    }

    /// The first readable offset that is in no segment.
    pub(crate) fn runs_start(&self) -> Offset {
        self.cut.max(self.start)
    }

    /// Whether compaction waits for a segment.
    pub(crate) fn awaits_cut(&self) -> bool {
        self.runs_start() < self.wanted_cut
    }

    /// Whether the next owner may need the notes or the epochs of fresh runs before this offset, because the row lacks them.
    pub(crate) fn has_unsaved_state_before(&self, end: Offset) -> bool {
        self.saved_end < end.min(self.changed_end)
    }

    pub(crate) fn awaits_upload(&self) -> bool {
        self.uploading_until > self.end
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked_at == Some(self.runs_start())
    }

    /// The runs that end after this offset.
    pub(crate) fn runs_after(&self, offset: Offset) -> impl Iterator<Item = &Placed> {
        self.runs.range(self.runs.partition_point(|placed| placed.run.next <= offset)..)
    }

    /// Adds a run behind the others, and advances the end over it.
    pub(super) fn push(&mut self, placed: Placed, objects: &mut StoredObjects) {
        let run = placed.run;
        if run.next > self.end && self.epochs.last().is_none_or(|(epoch, _)| *epoch < run.epoch) {
            if self.epochs.len() == EPOCHS_MAX {
                self.epochs.remove(0);
            }
            self.epochs.push((run.epoch, run.base));
            self.changed_end = self.changed_end.max(run.next);
        }
        self.end = self.end.max(run.next);
        self.next = self.next.max(run.next);
        self.insert(self.runs.len(), placed, objects);
    }

    /// Follows the transactions over an acknowledged batch.
    pub(super) fn follow(&mut self, note: &Note) {
        self.changed_end = self.changed_end.max(note.header.next_offset());
        self.aborted.extend(self.open.apply(&note.header, note.outcome));
    }

    /// Replaces the runs that a merged run contains, unless the log has dropped them meanwhile.
    pub(super) fn replace(&mut self, merged: Placed, objects: &mut StoredObjects) {
        let first = self.runs.partition_point(|placed| placed.run.base < merged.run.base);
        let last = self.runs.partition_point(|placed| placed.run.next <= merged.run.next);
        if first < last {
            self.remove(first..last, objects);
            self.insert(first, merged, objects);
        }
    }

    /// Moves the start and the end of the segments forward, and drops the runs before them.
    pub(super) fn trim(&mut self, start: Offset, cut: Offset, objects: &mut StoredObjects) {
        self.start = self.start.max(start);
        self.cut = self.cut.max(cut);
        let first = self.runs_start();
        self.aborted.retain(|aborted| aborted.last >= first);
        self.remove(0..self.runs.partition_point(|placed| placed.run.next <= first), objects);
    }

    // Only these two functions change the runs, so the counts of the objects follow them.
    fn insert(&mut self, at: usize, placed: Placed, objects: &mut StoredObjects) {
        objects.count_run(&placed);
        self.run_bytes += u64::from(placed.run.len);
        self.runs.insert(at, placed);
    }

    pub(super) fn remove(&mut self, range: Range<usize>, objects: &mut StoredObjects) {
        for placed in self.runs.drain(range) {
            objects.uncount_run(&placed);
            self.run_bytes = self.run_bytes.strict_sub(placed.run.len.into());
        }
        self.runs.shrink_to(self.runs.len() * 3 / 2 + 1);
    }
}
