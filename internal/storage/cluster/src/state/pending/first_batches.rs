//! Decides whether a log may begin to know a producer in the middle of its sequences.
//!
//! Either the log has forgotten the producer, or the earlier batches are still with another relay. Only the producer knows which.
//! It repeats batches in order, so the owner refuses the batch once, and accepts its repetition.

use std::collections::BTreeSet;

use ottla_records::{BatchHeader, LogId, ProducerEpoch, ProducerId, Sequence};

/// How many batches are remembered. A forgotten one is refused once more.
const COUNT_MAX: usize = 20_000;

/// The batches that were refused once.
#[derive(Debug, Default)]
pub(crate) struct FirstBatches(BTreeSet<(LogId, ProducerId, ProducerEpoch, Sequence)>);

impl FirstBatches {
    /// Whether a log may take this batch of a producer that it does not know.
    pub(crate) fn admit(&mut self, log: LogId, header: &BatchHeader) -> bool {
        let batch = (log, header.producer_id, header.producer_epoch, header.base_sequence);
        if header.base_sequence == Sequence(0) || self.0.contains(&batch) {
            return true;
        }
        if self.0.len() >= COUNT_MAX {
            self.0.clear();
        }
        self.0.insert(batch);
        false
    }
}
