//! The idempotent producers that number outgoing batches.
//!
//! Invariant: a producer writes to one log, and gets its next batch only when the last one has left the database. So the log
//! recognises each repeated batch, and sees no gap. After a failure or a restart, a new producer takes over.

use std::{collections::BTreeMap, sync::Arc};

use ottla_records::{BatchBuilder, BatchHeader, LogId, ProducerEpoch, ProducerId, Sequence};
use ottla_storage::StateStoreError;
use parking_lot::Mutex;

use crate::{Topics, transactions::Transactions};

pub(super) struct Producers {
    transactions: Arc<Transactions>,
    /// The producers without a batch, each with its next sequence.
    idle: Mutex<BTreeMap<LogId, Vec<(ProducerId, Sequence)>>>,
}

impl Producers {
    pub(super) fn new(transactions: Arc<Transactions>) -> Self {
        Self { transactions, idle: Mutex::default() }
    }

    /// An empty batch with a producer of the log.
    pub(super) async fn begin_batch(&self, log: LogId) -> Result<BatchBuilder, StateStoreError> {
        let idle = self.idle.lock().get_mut(&log).and_then(Vec::pop);
        let (id, sequence) = match idle {
            Some(idle) => idle,
            None => (self.transactions.next_producer_id().await?, Sequence(0)),
        };
        Ok(BatchBuilder::new().producer(id, ProducerEpoch(0), sequence))
    }

    /// Frees the producer of a batch that this broker has begun, appended and deleted from the database.
    pub(super) fn finish_batch(&self, log: LogId, batch: &BatchHeader, topics: &Topics) {
        let mut idle = self.idle.lock();
        // Most entries then belong to deleted logs.
        if idle.len() > 2 * topics.partitions() {
            idle.clear();
        }
        idle.entry(log).or_default().push((batch.producer_id, batch.last_sequence().plus(1)));
    }
}
