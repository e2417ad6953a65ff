//! The part of a log's plan that concerns its transactions.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_records::{
    LeaderEpoch, Offset, Outcome, ProducerInstance, TimestampMs,
    control::{abort_batch, commit_batch},
};
use ottla_storage_files::checkpoint::LogTransactions;

/// How to repair the transactions of a log.
#[derive(Debug, Default)]
pub(super) struct TransactionPlan {
    /// The transactions in the checkpoint.
    pub(super) saved: LogTransactions,
    /// Whether any segment has a transactional batch.
    pub(super) is_in_segments: bool,
    /// The segments whose `.txnindex` is missing or damaged.
    pub(super) damaged: Vec<Offset>,
    /// The markers that take the place of lost offsets.
    pub(super) markers: BTreeMap<Offset, RestoredMarker>,
    pub(super) unknown_outcomes: Vec<UnknownOutcome>,
}

/// A marker that takes the place of a lost one.
#[derive(Clone, Copy, Debug)]
pub(super) struct RestoredMarker {
    pub(super) producer: ProducerInstance,
    pub(super) outcome: Outcome,
    pub(super) timestamp: TimestampMs,
}

impl RestoredMarker {
    pub(super) fn to_batch(self, offset: Offset, epoch: LeaderEpoch) -> Bytes {
        let batch = if self.outcome == Outcome::Commit { commit_batch } else { abort_batch };
        batch(offset, epoch, self.timestamp, (self.producer.id, self.producer.epoch), epoch.0)
    }
}

/// A transaction whose commit or abort marker was lost.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnknownOutcome {
    pub(super) producer: ProducerInstance,
    /// The offset of its last record before the loss.
    pub(super) last: Offset,
    pub(super) guess: Guess,
}

/// The outcome that a repair assumes for such a transaction.
#[derive(Clone, Copy, Debug)]
pub(super) enum Guess {
    /// It has certainly ended, and gets an abort marker.
    Aborted,
    /// It may have continued, so the next marker of its producer counts.
    Continued,
}
