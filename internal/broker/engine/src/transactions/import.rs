//! Takes over transactional ids of another cluster, by the rule in [`Imported::to_record`].

use std::sync::Arc;

use ottla_coordinator::transaction::{Change, Imported, Refusal, Transaction};
use ottla_records::{ProducerId, TimestampMs};
use ottla_storage::TransactionRow;

use super::{TransactionError, Transactions, rows};

impl Transactions {
    /// Stores an id of another cluster. It replaces an earlier import.
    ///
    /// # Errors
    /// [`Refusal::InvalidState`] if a producer of this cluster has used the id.
    pub async fn import_transaction(
        self: &Arc<Self>,
        id: &str,
        imported: Imported,
    ) -> Result<(), TransactionError> {
        self.with_lock(id, move |mut lock| async move {
            let unused = lock.coordinator.next_producer_id().await?;
            let known = lock.transaction().ok().map(Transaction::record);
            let mut record =
                imported.to_record(known, unused, lock.now().wall).ok_or(Refusal::InvalidState)?;
            record.timeout = record.timeout.min(lock.coordinator.env.settings().transaction_max_timeout);
            lock.make(Some(Change::to(record))).await
        })
        .await
    }
}

/// The row that replaces `known` while no broker runs, or `None` if a producer of this broker has used the id.
pub fn imported_row(
    id: &str,
    imported: Imported,
    known: Option<&TransactionRow>,
    unused: ProducerId,
    now: TimestampMs,
) -> Option<TransactionRow> {
    let record = imported.to_record(known.map(rows::to_record).as_ref(), unused, now)?;
    Some(rows::to_stored(&id.into(), &Change::to(record)).row)
}
