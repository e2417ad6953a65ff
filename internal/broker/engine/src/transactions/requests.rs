//! The requests of transactional producers.

use std::{sync::Arc, time::Duration};

use ottla_coordinator::{
    assignor::TopicPartition,
    transaction::{Adding, Change, Phase, Record},
};
use ottla_records::{Outcome, ProducerInstance};
use ottla_storage::{GroupStore, OffsetRow, TransactionChange};

use super::{OFFSETS_PARTITION, TransactionError, TransactionLock, Transactions, rows};
use crate::groups::{CommitClaim, Groups};

/// Offsets that count if their transaction commits.
#[derive(Debug)]
pub struct TransactionalOffsets {
    pub group: Arc<str>,
    /// The consumer that has read up to these offsets.
    pub claim: CommitClaim,
    pub rows: Vec<OffsetRow>,
    /// Whether they join the transaction by themselves (KIP-890). Otherwise it must have the [`OFFSETS_PARTITION`].
    pub joins: bool,
}

impl Transactions {
    /// Gives a transactional id to a producer. Aborts its open transaction, and fences earlier producers. `sender` is
    /// `None` for a new instance.
    pub async fn init_transactions(
        self: &Arc<Self>,
        id: &str,
        sender: Option<ProducerInstance>,
        timeout: Duration,
    ) -> Result<ProducerInstance, TransactionError> {
        let most = self.env.settings().transaction_max_timeout;
        if !id.is_empty() && (timeout.is_zero() || timeout > most) {
            let error = TransactionError::Timeout(most);
            self.env.failures.refused_request("starting a transactional producer", &error);
            return Err(error);
        }
        self.with_lock(id, move |mut lock| async move {
            loop {
                let next = lock.next_producer().await?;
                let now = lock.now();
                let change = match lock.transaction() {
                    Ok(known) => {
                        // Flink takes epoch 0 for an id that was never used, and ends its search for open transactions there.
                        let next = ProducerInstance::new(next.id.0, next.epoch.0.max(1));
                        known.init(sender, timeout, next, now)?
                    }
                    Err(_) => Some(Change::to(Record::new(next, timeout, now.wall))),
                };
                lock.make(change).await?;
                if let &Record { producer, phase: Phase::Empty, .. } = lock.transaction()?.record() {
                    return Ok(producer);
                }
            }
        })
        .await
    }

    /// Adds partitions to the sender's transaction. Returns the lock of its id.
    pub async fn add_to_transaction(
        self: &Arc<Self>,
        id: &str,
        sender: ProducerInstance,
        partitions: Vec<TopicPartition>,
        adding: Adding,
    ) -> Result<TransactionLock, TransactionError> {
        self.with_lock(id, move |mut lock| async move {
            lock.check_inherited_epoch(sender).await?;
            let change = lock.transaction()?.add(sender, partitions, adding, lock.now())?;
            lock.make(change).await?;
            Ok(lock)
        })
        .await
    }

    /// Stores offsets in the sender's transaction.
    pub async fn commit_in_transaction(
        self: &Arc<Self>,
        groups: Groups,
        id: &str,
        sender: ProducerInstance,
        offsets: TransactionalOffsets,
    ) -> Result<(), TransactionError> {
        if self.env.storage.capabilities().admits_transactions {
            return self.commit_in_any_transaction(groups, id, sender, offsets).await;
        }
        let TransactionalOffsets { group, claim, rows, joins } = offsets;
        self.with_lock(id, move |mut lock| async move {
            lock.check_inherited_epoch(sender).await?;
            let change =
                lock.transaction()?.add(sender, vec![OFFSETS_PARTITION], Adding::InAdvance, lock.now())?;
            if !joins {
                lock.check_inherited_partition(OFFSETS_PARTITION).await?;
                lock.admit(sender, OFFSETS_PARTITION)?;
            }
            let change = change.unwrap_or(Change::to(*lock.transaction()?.record()));
            let stored = rows::to_stored(&lock.id, &change);
            let store = |store: &dyn GroupStore, group: &str, rows| {
                store.change_transaction(TransactionChange { offsets: Some((group.into(), rows)), ..stored })
            };
            lock.make_with(change, async {
                Ok(groups.begin_commit(&group, claim, rows, store).await?.await?)
            })
            .await
        })
        .await
    }

    /// Ends the sender's transaction, and returns the producer of the next one. Consumers see the outcome when this
    /// returns, unless a full disk delays the markers.
    pub async fn end_transaction(
        self: &Arc<Self>,
        id: &str,
        sender: ProducerInstance,
        outcome: Outcome,
        raises_epoch: bool,
    ) -> Result<ProducerInstance, TransactionError> {
        // A successor would abort the transaction.
        let is_refused = || outcome == Outcome::Commit && self.env.storage.lacks_lease();
        if is_refused() {
            return Err(TransactionError::Moved);
        }
        let ending = self.with_lock(id, move |mut lock| async move {
            lock.check_inherited_epoch(sender).await?;
            let transaction = lock.transaction()?;
            let next = if raises_epoch { Some(lock.next_producer().await?) } else { None };
            let change = transaction.end(sender, outcome, next, lock.now())?;
            lock.make(change).await?;
            Ok(lock.transaction()?.record().producer)
        });
        let producer = ending.await?;
        if is_refused() { Err(TransactionError::Moved) } else { Ok(producer) }
    }
}
