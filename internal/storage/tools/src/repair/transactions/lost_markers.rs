//! Decides which lost offsets were markers, and with which outcome.
//!
//! A marker can be lost only between a batch and the next batch or marker of the same producer, or the end of the log.

use std::collections::{BTreeMap, HashMap, HashSet};

use ottla_records::{BatchHeader, Offset, Outcome, ProducerInstance};
use ottla_storage_local::formats::SegmentFiles;

use super::{
    TransactionEpochs, batches,
    recorded::{Recorded, RecordedTransactions},
};
use crate::repair::{
    error::RepairError,
    log::LogPlan,
    transaction_plan::{Guess, RestoredMarker, UnknownOutcome},
};

/// Sets the markers and the unknown outcomes of a log.
pub(super) fn restore(
    files: &SegmentFiles,
    log: &mut LogPlan,
    committed: &TransactionEpochs,
) -> Result<(), RepairError> {
    let recorded = RecordedTransactions::read(files, log)?;
    let taken = recorded.markers().collect();
    let mut search =
        Search { log, recorded, committed, taken, markers: BTreeMap::new(), unknown_outcomes: Vec::new() };
    let mut open = BTreeMap::new();
    batches::for_each(files, log, &BTreeMap::new(), |header, outcome| {
        if let Some(last) = open.remove(&header.producer_id) {
            search.between(&last, Some(header), outcome);
        }
        if !header.is_control() {
            open.insert(header.producer_id, *header);
        }
    })?;
    open.values().for_each(|last| search.between(last, None, None));
    let Search { markers, unknown_outcomes, .. } = search;
    (log.transactions.markers, log.transactions.unknown_outcomes) = (markers, unknown_outcomes);
    Ok(())
}

/// Adds the `wanted` transactions that have a commit marker in this log to `committed`.
pub(super) fn find_commits(
    files: &SegmentFiles,
    log: &LogPlan,
    wanted: &TransactionEpochs,
    committed: &mut TransactionEpochs,
) -> Result<(), RepairError> {
    let mut open = HashMap::new();
    batches::for_each(files, log, &BTreeMap::new(), |header, outcome| {
        if let Some(last) = open.remove(&header.producer_id)
            && outcome == Some(Outcome::Commit)
            && epochs_between(&last, header) == 1
            && log.lost_in(last.base_offset..header.base_offset).next().is_none()
        {
            committed.insert((last.producer_id, last.producer_epoch));
        }
        if !header.is_control() && wanted.contains(&(header.producer_id, header.producer_epoch)) {
            open.insert(header.producer_id, *header);
        }
    })
}

struct Search<'a> {
    log: &'a LogPlan,
    recorded: RecordedTransactions,
    committed: &'a TransactionEpochs,
    /// The offsets that belong to a marker.
    taken: HashSet<Offset>,
    markers: BTreeMap<Offset, RestoredMarker>,
    unknown_outcomes: Vec<UnknownOutcome>,
}

impl Search<'_> {
    /// Looks for a lost marker between two batches of a producer. `outcome` is set if `next` is a marker.
    fn between(&mut self, last: &BatchHeader, next: Option<&BatchHeader>, outcome: Option<Outcome>) {
        let log = self.log;
        let producer = ProducerInstance::of(last);
        let until = next.map_or(log.end, |next| next.base_offset);
        let recorded = self.recorded.of(producer.id, last.last_offset());
        let from = match recorded {
            Recorded::AbortedAt(at) if log.lost_in(at..until).next() == Some(at) => {
                return self.add(at, last, Outcome::Abort);
            }
            Recorded::AbortedAt(at) if at >= until && next.is_some() => return,
            Recorded::OpenUntil(end) => end,
            Recorded::AbortedAt(_) | Recorded::Committed => last.next_offset(),
        };
        let unknown = |guess| UnknownOutcome { producer, last: last.last_offset(), guess };
        let Some(free) = log.lost_in(from..until).find(|at| !self.taken.contains(at)) else {
            self.unknown_outcomes
                .extend((next.is_none() && log.may_lack_end).then(|| unknown(Guess::Continued)));
            return;
        };
        // The marker of a transaction may have the next epoch.
        let is_later = |next: &BatchHeader| epochs_between(last, next) > i32::from(next.is_control());
        let is_epoch_committed = self.committed.contains(&(producer.id, producer.epoch));
        if is_epoch_committed || recorded == Recorded::Committed {
            let is_committed = |next: &BatchHeader| match outcome {
                Some(outcome) => outcome == Outcome::Commit,
                None => {
                    is_epoch_committed
                        || self.recorded.of(producer.id, next.base_offset) == Recorded::Committed
                }
            };
            if next.is_none_or(|next| is_later(next) || !is_committed(next)) {
                self.add(free, last, Outcome::Commit);
            }
        } else if next.is_some_and(|next| is_later(next) || self.is_aborted(next)) {
            self.add(free, last, Outcome::Abort);
            self.unknown_outcomes.push(unknown(Guess::Aborted));
        } else {
            self.unknown_outcomes.push(unknown(Guess::Continued));
        }
    }

    /// Whether a batch is recorded as aborted. An earlier batch that is not belongs to another transaction.
    fn is_aborted(&self, batch: &BatchHeader) -> bool {
        matches!(self.recorded.of(batch.producer_id, batch.base_offset), Recorded::AbortedAt(_))
    }

    fn add(&mut self, at: Offset, last: &BatchHeader, outcome: Outcome) {
        let producer = ProducerInstance::of(last);
        let timestamp = last.max_timestamp;
        self.taken.insert(at);
        self.markers.insert(at, RestoredMarker { producer, outcome, timestamp });
    }
}

fn epochs_between(earlier: &BatchHeader, later: &BatchHeader) -> i32 {
    i32::from(later.producer_epoch.0) - i32::from(earlier.producer_epoch.0)
}
