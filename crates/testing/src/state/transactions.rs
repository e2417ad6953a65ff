//! The transaction coordinator, which runs on the controller. It uses the protocol of `transaction.version` 1.
//!
//! A transaction ends in one step, with all its markers and offsets. There are no timers.

use std::mem;

use ottla_protocol::ErrorCode;
use ottla_records::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, RecordBatch, TimestampMs,
    control::{abort_batch, commit_batch},
};

use super::{ClusterState, Partition};
use crate::{
    groups::require,
    transactions::{Producer, Transaction},
};

/// The maximum number of transactional ids in a cluster.
const IDS_MAX: usize = 10_000;

impl ClusterState {
    /// Aborts the open transaction of an id, and returns a new epoch. `current` is the caller's, if it has one.
    pub(crate) fn init_transactions(
        &mut self,
        id: &str,
        current: Option<Producer>,
    ) -> Result<Producer, ErrorCode> {
        let known = self.transactions.get(id);
        require(!id.is_empty(), ErrorCode::INVALID_REQUEST)?;
        require(known.is_some() || self.transactions.len() < IDS_MAX, ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        if let Some(known) = known.filter(|known| current.is_some_and(|it| it != known.producer)) {
            return require(current == known.previous, ErrorCode::INVALID_PRODUCER_EPOCH)
                .map(|()| known.producer);
        }
        let next = known.and_then(|it| Some((it.producer.0, it.producer.1.checked_add(1)?)));
        let producer = next.unwrap_or_else(|| (self.next_producer_id(), 0));
        self.end_transaction(id, false);
        self.transactions
            .insert(id.into(), Transaction { producer, previous: current, ..Transaction::default() });
        Ok(producer)
    }

    /// Finds the transaction of a producer that is not fenced.
    pub(crate) fn transaction(
        &mut self,
        id: &str,
        producer: Producer,
    ) -> Result<&mut Transaction, ErrorCode> {
        let found = self.transactions.get_mut(id).filter(|it| it.producer.0 == producer.0);
        let found = found.ok_or(ErrorCode::INVALID_PRODUCER_ID_MAPPING)?;
        require(found.producer == producer, ErrorCode::INVALID_PRODUCER_EPOCH).map(|()| found)
    }

    /// Writes the markers of an open transaction, and applies or drops its offsets.
    pub(crate) fn end_transaction(&mut self, id: &str, commit: bool) {
        let Some(transaction) = self.transactions.get_mut(id) else { return };
        transaction.outcome = Some(commit);
        for (group, offsets) in mem::take(&mut transaction.offsets) {
            if let Some(group) = self.groups.get_mut(&group).filter(|_| commit) {
                group.offsets.extend(offsets);
            }
        }
        let producer = (ProducerId(transaction.producer.0), ProducerEpoch(transaction.producer.1));
        let marker = if commit { commit_batch } else { abort_batch };
        for (topic, index) in mem::take(&mut transaction.partitions) {
            let partition = self.name_of(topic).cloned().and_then(|topic| self.partition_mut(&topic, index));
            let Some(Partition { log, leader_epoch, .. }) = partition else { continue };
            let marker = marker(Offset(log.end()), LeaderEpoch(*leader_epoch), TimestampMs(0), producer, 0);
            log.transactions.end(producer.0, log.end(), commit);
            log.push(RecordBatch::parse(marker).expect("the marker is valid"));
        }
    }

    /// Whether an open transaction has an offset of this group and partition.
    pub(crate) fn is_offset_pending(&self, group: &str, topic: &str, index: i32) -> bool {
        let mut pending = self.transactions.values().filter_map(|it| it.offsets.get(group));
        self.partition_id(topic, index).is_some_and(|id| pending.any(|offsets| offsets.contains_key(&id)))
    }
}
