//! The sequencer: assigns offsets and leader epochs to batches, in one order for all logs, and tracks the
//! idempotent producers.
//!
//! It does no I/O. The changes of a failed commit can be undone.

use std::{collections::HashMap, sync::Arc};

use ottla_records::{BatchHeader, LeaderEpoch, LogId, Offset, ProducerId, TimestampMs};
use ottla_storage::{
    AppendError, Copies, PRODUCER_ENTRY_BYTES, ProducerEntry, Producers, Refusals, Sequenced, Stamp,
    UndoProducer,
};
use parking_lot::Mutex;

/// The most producers, or logs, returned at a time. That takes well below a millisecond.
pub(crate) const SLICE: usize = 1000;

/// The append state of a log, or a slice of it.
#[derive(Debug)]
pub(crate) struct ProducerStates {
    /// The offset of the next record.
    pub(crate) next: Offset,
    /// The idempotent producers, sorted by id.
    pub(crate) producers: Vec<ProducerEntry>,
    /// Whether this is the last slice of producers.
    pub(crate) complete: bool,
}

/// The append state of all logs.
#[derive(Debug)]
pub(crate) struct Sequencer {
    /// The offset of the next record of each log.
    next: HashMap<LogId, Offset>,
    producers: Producers,
    refusals: Arc<Mutex<Refusals>>,
    copies: Copies,
    epoch: LeaderEpoch,
    /// Undo information for the producer changes since the last commit.
    undo: Vec<UndoProducer>,
}

/// The place that was assigned to a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Placed {
    /// The offset of its first record.
    pub(crate) base: Offset,
    /// The leader epoch of the batch.
    pub(crate) epoch: LeaderEpoch,
    /// Whether the batch changed the state of a producer.
    idempotent: bool,
}

/// The decision on a batch.
#[derive(Debug)]
pub(crate) enum Decision {
    /// Write it at this place.
    Place(Placed),
    /// It is already in the log.
    Duplicate {
        /// The offset of its first record.
        base: Offset,
        /// The broker's timestamp, if the topic uses log append time.
        append_time: Option<TimestampMs>,
    },
}

impl Sequencer {
    /// Creates a sequencer that continues from the recovered state. New batches get leader epoch `epoch`.
    pub(crate) fn new(
        next: HashMap<LogId, Offset>,
        producers: Producers,
        refusals: Arc<Mutex<Refusals>>,
        epoch: LeaderEpoch,
    ) -> Self {
        Self { next, producers, refusals, copies: Copies::default(), epoch, undo: Vec::new() }
    }

    /// Assigns a place to a batch, or recognises it as a duplicate.
    pub(crate) fn append(
        &mut self,
        log: LogId,
        header: &BatchHeader,
        stamp: Stamp,
        now: TimestampMs,
    ) -> Result<Decision, AppendError> {
        if header.has_sequence()
            && let Sequenced::Duplicate { base_offset, append_time } =
                self.refusals.lock().check(&self.producers, log, header)?
        {
            return Ok(Decision::Duplicate { base: base_offset, append_time });
        }
        self.copies.check(log, header, stamp, || self.next.get(&log).copied().unwrap_or(Offset::ZERO))?;
        Ok(Decision::Place(self.place(log, header, stamp.append_time(), now)))
    }

    /// Assigns a place to a batch that has passed the checks.
    pub(crate) fn place(
        &mut self,
        log: LogId,
        header: &BatchHeader,
        append_time: Option<TimestampMs>,
        now: TimestampMs,
    ) -> Placed {
        let next = self.next.entry(log).or_insert(Offset::ZERO);
        let base = *next;
        if header.has_sequence() {
            self.undo.push(self.producers.apply(log, header, base, append_time, now));
        }
        *next = Offset(base.0 + i64::from(header.last_offset_delta) + 1);
        Placed { base, epoch: self.epoch, idempotent: header.has_sequence() }
    }

    /// The places that these batches would get, up to the first duplicate or refusal. Takes none of them.
    pub(crate) fn preview<'a>(
        &mut self,
        log: LogId,
        headers: impl Iterator<Item = (&'a BatchHeader, Stamp)>,
    ) -> Vec<Placed> {
        let places = Vec::from_iter(headers.map_while(|(header, stamp)| {
            match self.append(log, header, stamp, TimestampMs::NONE) {
                Ok(Decision::Place(placed)) => Some(placed),
                _ => None,
            }
        }));
        places.iter().rev().for_each(|placed| self.undo(log, *placed));
        places
    }

    /// Confirms the places of these batches, which are all since the last commit. Returns how many producers were
    /// forgotten to make space for new ones.
    pub(crate) fn committed<'a>(&mut self, batches: impl Iterator<Item = (LogId, &'a BatchHeader)>) -> usize {
        batches.for_each(|(log, header)| self.producers.follow_transaction(log, header));
        self.undo.clear();
        self.producers.forget_excess()
    }

    /// Takes back an assigned place. Places must be undone in reverse order.
    pub(crate) fn undo(&mut self, log: LogId, placed: Placed) {
        if placed.idempotent
            && let Some(undo) = self.undo.pop()
        {
            self.producers.undo(undo);
        }
        self.next.insert(log, placed.base);
    }

    /// Removes the state of a deleted log.
    pub(crate) fn forget(&mut self, log: LogId) {
        self.next.remove(&log);
        self.copies.forget(log);
        self.producers.forget_log(log);
    }

    /// Returns the state of as many of these logs as fit into a slice, in order. For the first log, the
    /// producers begin after `after`. Returns at least one state, and only the last one may be incomplete.
    pub(crate) fn states(&self, logs: &[LogId], after: Option<ProducerId>) -> Vec<ProducerStates> {
        let mut states: Vec<ProducerStates> = Vec::new();
        let mut left = SLICE;
        let mut after = after;
        for &log in logs {
            let producers = self.producers.entries(log, after.take(), left);
            let complete = producers.len() < left;
            left = left.saturating_sub(producers.len() + 1);
            let next = self.next.get(&log).copied().unwrap_or(Offset::ZERO);
            states.push(ProducerStates { next, producers, complete });
            if left == 0 {
                break;
            }
        }
        states
    }

    /// The memory for the producers of all logs, with their copy in a checkpoint.
    pub(crate) fn producer_bytes(&self) -> usize {
        self.producers.bytes() + self.producers.len() * PRODUCER_ENTRY_BYTES
    }

    /// Forgets producers that have last written before this time.
    pub(crate) fn expire_producers(&mut self, limit: TimestampMs) {
        self.producers.expire(limit);
    }
}
