//! The requests of transactional producers.

use std::{sync::Arc, time::Duration};

use ottla_coordinator::{
    assignor::TopicPartition,
    transaction::{Adding, Change, Phase, Record},
};
use ottla_records::{Outcome, ProducerInstance};
use ottla_storage::{GroupStore, OffsetRow, TransactionChange};

use super::{OFFSETS_PARTITION, TransactionError, Turn, rows};
use crate::{
    Broker,
    groups::{CommitClaim, Groups},
};

/// Offsets that count if their transaction commits.
#[derive(Debug)]
pub struct TransactionalOffsets {
    /// The group.
    pub group: Arc<str>,
    /// The consumer that has read up to these offsets.
    pub claim: CommitClaim,
    /// The offsets.
    pub rows: Vec<OffsetRow>,
    /// Whether they join the transaction by themselves (KIP-890). Otherwise it must have the [`OFFSETS_PARTITION`].
    pub joins: bool,
}

impl Broker {
    /// Gives a transactional id to a producer. Aborts its open transaction, and fences earlier producers. `sender` is
    /// `None` for a new instance.
    ///
    /// # Errors
    /// See [`TransactionError`].
    pub async fn init_transactions(
        self: &Arc<Self>,
        id: &str,
        sender: Option<ProducerInstance>,
        timeout: Duration,
    ) -> Result<ProducerInstance, TransactionError> {
        let most = self.settings().transaction_max_timeout;
        if !id.is_empty() && (timeout.is_zero() || timeout > most) {
            let error = TransactionError::Timeout(most);
            self.notices().failed("starting a transactional producer", &error);
            return Err(error);
        }
        self.in_turn(id, move |mut turn| async move {
            loop {
                let (next, now) = (turn.next_producer().await?, turn.now());
                let change = match turn.transaction() {
                    Ok(known) => known.init(sender, timeout, next, now)?,
                    Err(_) => Some(Change::to(Record::new(next, timeout, now.wall))),
                };
                turn.make(change).await?;
                if let &Record { producer, phase: Phase::Empty, .. } = turn.transaction()?.record() {
                    return Ok(producer);
                }
            }
        })
        .await
    }

    /// Adds partitions to the sender's transaction. Returns the turn, during which the caller can append batches.
    ///
    /// # Errors
    /// See [`TransactionError`].
    pub async fn add_to_transaction(
        self: &Arc<Self>,
        id: &str,
        sender: ProducerInstance,
        partitions: Vec<TopicPartition>,
        adding: Adding,
    ) -> Result<Turn, TransactionError> {
        self.in_turn(id, move |mut turn| async move {
            let change = turn.transaction()?.add(sender, partitions, adding, turn.now())?;
            turn.make(change).await?;
            Ok(turn)
        })
        .await
    }

    /// Stores offsets in the sender's transaction.
    ///
    /// # Errors
    /// See [`TransactionError`].
    pub async fn commit_in_transaction(
        self: &Arc<Self>,
        groups: Groups,
        id: &str,
        sender: ProducerInstance,
        offsets: TransactionalOffsets,
    ) -> Result<(), TransactionError> {
        if self.cluster().is_some() {
            return self.commit_in_any_transaction(groups, id, sender, offsets).await;
        }
        let TransactionalOffsets { group, claim, rows, joins } = offsets;
        self.in_turn(id, move |mut turn| async move {
            let transaction = turn.transaction()?;
            if !joins {
                transaction.admit(sender, OFFSETS_PARTITION)?;
            }
            let change = transaction.add(sender, vec![OFFSETS_PARTITION], Adding::InAdvance, turn.now())?;
            let change = change.unwrap_or(Change::to(*transaction.record()));
            let stored = rows::to_stored(&turn.id, &change);
            let store = |store: &dyn GroupStore, group: &str, rows| {
                store.change_transaction(TransactionChange { offsets: Some((group.into(), rows)), ..stored })
            };
            turn.make_with(change, async {
                Ok(groups.begin_commit(&group, claim, rows, store).await?.await?)
            })
            .await
        })
        .await
    }

    /// Ends the sender's transaction, and returns the producer of the next one. Consumers see the outcome when this
    /// returns, unless a full disk delays the markers.
    ///
    /// # Errors
    /// See [`TransactionError`].
    pub async fn end_transaction(
        self: &Arc<Self>,
        id: &str,
        sender: ProducerInstance,
        outcome: Outcome,
        raises_epoch: bool,
    ) -> Result<ProducerInstance, TransactionError> {
        self.in_turn(id, move |mut turn| async move {
            let transaction = turn.transaction()?;
            let next = if raises_epoch { Some(turn.next_producer().await?) } else { None };
            let change = transaction.end(sender, outcome, next, turn.now())?;
            turn.make(change).await?;
            Ok(turn.transaction()?.record().producer)
        })
        .await
    }
}
