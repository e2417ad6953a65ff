//! A log as its owner has it in memory.
//!
//! ```text
//!   start            cut                    end            next
//!     │   segments    │   runs in objects    │   pending     │
//! ```
//!
//! Only the database lists the segments. Pending batches have their offsets, but are not acknowledged yet.

use std::{
    cmp::Reverse,
    collections::VecDeque,
    sync::atomic::{AtomicBool, AtomicU64},
    time::Duration,
};

use ottla_lean::LeanSort;
use ottla_records::{LeaderEpoch, LogId, Offset};
use ottla_storage::{
    Aborted, EpochEnd, LogBounds, LogSettings, LogTraffic, OpenTransactions, clock_numbers::is_from_clock,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    append::{Answer, Append},
    format::{Note, Run},
    objects::ObjectId,
};

/// The memory for a run in the index, with space for its list to grow.
pub(crate) const RUN_BYTES: usize = size_of::<Placed>() * 3 / 2;
/// A run becomes part of a segment after this long.
pub(crate) const CUT_AGE: Duration = Duration::from_secs(6 * 3600);
/// How many leader epochs a log remembers.
pub(crate) const EPOCHS_MAX: usize = 256;

/// A run with its object.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Placed {
    pub(crate) object: ObjectId,
    pub(crate) is_inline: bool,
    /// The level of the object.
    pub(crate) level: u8,
    pub(crate) run: Run,
}

/// Sorts the runs that the directories list for one log, and removes those that a merged run contains. Their objects remain
/// while they have other runs of the shard.
pub(crate) fn remove_replaced(runs: &mut Vec<Placed>) {
    runs.lean_sort_by_key(|placed| (placed.run.base, Reverse(placed.run.next), Reverse(placed.level)));
    runs.dedup_by(|later, kept| later.run.next <= kept.run.next);
}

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
    pub(crate) measured_by: u64,
    /// The version of topics when the broker last checked that this log exists.
    pub(crate) existed_at: u64,
    /// Compaction waits for segments up to this offset.
    pub(crate) wanted_cut: Offset,
    /// The runs between `cut` and `end`, in order. The first one may begin before `start`.
    pub(crate) runs: VecDeque<Placed>,
    pub(crate) run_bytes: u64,
    /// While [`Self::runs_start`] is this offset, the log takes no records: too many runs wait behind damage.
    pub(crate) blocked_at: Option<Offset>,
    /// Each epoch with its first offset, up to `end`.
    pub(crate) epochs: Vec<(LeaderEpoch, Offset)>,
    /// The transactions that are open at `end`.
    pub(crate) open: OpenTransactions,
    /// The aborted transactions with markers between `cut` and `end`.
    pub(crate) aborted: Vec<Aborted>,
    /// The end of the last batch that waits for an upload. Later batches must not overtake it.
    pub(crate) uploading_until: Offset,
    /// When small batches last stopped waiting for an upload.
    pub(crate) released_at: Option<Instant>,
    /// The answers that are due when `end` reaches their offset, in order.
    pub(crate) answers: VecDeque<(Offset, Answer)>,
    /// Appends that wait until the transaction of the first one is verified.
    pub(crate) parked: VecDeque<Append>,
}

impl Content {
    /// The offset from which on all batches have their greatest timestamp in the header. Versions up to 0.2.0 did not fill it in.
    pub(crate) fn timestamps_known_from(&self) -> Offset {
        match self.epochs.iter().position(|(epoch, _)| is_from_clock(*epoch)) {
            Some(0) => Offset::ZERO,
            Some(first) => self.epochs[first].1,
            None => self.end,
        }
    }

    pub(crate) fn empty() -> Self {
        Self {
            start: Offset::ZERO,
            next_start: Offset::ZERO,
            cut: Offset::ZERO,
            end: Offset::ZERO,
            next: Offset::ZERO,
            segment_bytes: 0,
            measured_by: 0,
            existed_at: 0,
            wanted_cut: Offset::ZERO,
            runs: VecDeque::new(),
            run_bytes: 0,
            blocked_at: None,
            epochs: Vec::new(),
            open: OpenTransactions::default(),
            aborted: Vec::new(),
            uploading_until: Offset::ZERO,
            released_at: None,
            answers: VecDeque::new(),
            parked: VecDeque::new(),
        }
    }

    pub(crate) fn bounds(&self) -> LogBounds {
        LogBounds {
            log_start: self.start,
            high_watermark: self.end,
            last_stable: self.open.first().unwrap_or(self.end).max(self.start),
            leader_epoch: self.epochs.last().map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch),
        }
    }

    /// The first readable offset that is in no segment.
    pub(crate) fn runs_start(&self) -> Offset {
        self.cut.max(self.start)
    }

    /// Whether compaction waits for a segment.
    pub(crate) fn awaits_cut(&self) -> bool {
        self.runs_start() < self.wanted_cut
    }

    /// The runs that end after this offset.
    pub(crate) fn runs_after(&self, offset: Offset) -> impl Iterator<Item = &Placed> {
        self.runs.range(self.runs.partition_point(|placed| placed.run.next <= offset)..)
    }

    /// Advances the end over a fresh run.
    pub(crate) fn advance(&mut self, run: &Run) {
        if self.epochs.last().is_none_or(|(epoch, _)| *epoch < run.epoch) {
            if self.epochs.len() == EPOCHS_MAX {
                self.epochs.remove(0);
            }
            self.epochs.push((run.epoch, run.base));
        }
        self.end = run.next;
        self.next = self.next.max(run.next);
    }

    /// Follows the transactions over an acknowledged batch.
    pub(crate) fn follow(&mut self, note: &Note) {
        self.aborted.extend(self.open.apply(&note.header, note.outcome));
    }

    /// See [`Log::end_of_epoch`](ottla_storage::Log::end_of_epoch).
    pub(crate) fn end_of_epoch(&self, wanted: LeaderEpoch) -> Option<EpochEnd> {
        let after = self.epochs.partition_point(|(epoch, _)| *epoch <= wanted);
        let found = after.checked_sub(1).map(|last| self.epochs[last].0);
        match self.epochs.get(after) {
            Some((_, first)) => Some(EpochEnd { epoch: found.unwrap_or(wanted), end_offset: *first }),
            None => (found == Some(wanted)).then_some(EpochEnd { epoch: wanted, end_offset: self.end }),
        }
    }

    /// Replaces the runs that a merged run contains. Returns them; none if the log has dropped them meanwhile.
    pub(crate) fn replace(&mut self, merged: Placed) -> Vec<Placed> {
        let first = self.runs.partition_point(|placed| placed.run.base < merged.run.base);
        let last = self.runs.partition_point(|placed| placed.run.next <= merged.run.next);
        if first >= last {
            return Vec::new();
        }
        let replaced = self.remove(first..last);
        self.runs.insert(first, merged);
        self.run_bytes += u64::from(merged.run.len);
        replaced
    }

    /// Moves the start and the end of the segments forward. Returns the runs that are no longer needed.
    pub(crate) fn trim(&mut self, start: Offset, cut: Offset) -> Vec<Placed> {
        (self.start, self.cut) = (self.start.max(start), self.cut.max(cut));
        let first = self.runs_start();
        self.aborted.retain(|aborted| aborted.last >= first);
        self.remove(0..self.runs.partition_point(|placed| placed.run.next <= first))
    }

    fn remove(&mut self, range: std::ops::Range<usize>) -> Vec<Placed> {
        let removed: Vec<_> = self.runs.drain(range).collect();
        self.run_bytes -= removed.iter().map(|placed| u64::from(placed.run.len)).sum::<u64>();
        self.runs.shrink_to(self.runs.len() * 3 / 2 + 1);
        removed
    }
}

/// The state that every broker has for a log, whether it leads it or not.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) id: LogId,
    pub(crate) settings: Mutex<LogSettings>,
    pub(crate) traffic: LogTraffic,
    /// One bit for each appender that watches the log.
    pub(crate) watchers: AtomicU64,
    pub(crate) is_deleted: AtomicBool,
}

/// A run, with the facts about its object that a download needs.
#[derive(Clone, Copy)]
pub(crate) struct Spot {
    pub(crate) placed: Placed,
    pub(crate) object_size: u32,
    /// Whether the following bytes belong to the same log.
    pub(crate) is_in_segment: bool,
}
