//! Admits batches to their transaction, by the rule in [`Admission::of`].
//!
//! A single broker does that under the lock of the transactional id, so no batch can follow the end of its transaction. In a
//! cluster, another broker may coordinate the id. There is no lock then, and the storage admits the batches.

use std::sync::Arc;

use ottla_coordinator::{
    assignor::TopicPartition,
    transaction::{Adding, Refusal},
};
use ottla_records::{BatchHeader, ProducerInstance};
use ottla_storage::{Admission, Log, Refusals, StateStoreError, Ticket};

use super::{TransactionError, TransactionLock, Transactions, partition_of};
use crate::Topic;

/// The reasons why none of the transactional batches of a request is appended.
#[derive(Debug)]
pub enum BatchesError {
    /// The client must get this error.
    Refused(TransactionError),
    /// The client must send them again. The caller must drop the client's later requests, whose batches would overtake them.
    Resend(TransactionError),
}

impl From<TransactionError> for BatchesError {
    fn from(error: TransactionError) -> Self {
        match error {
            TransactionError::Refused(Refusal::Ending)
            | TransactionError::Store(StateStoreError::DiskFull | StateStoreError::Failed(_))
            | TransactionError::NoMemory
            | TransactionError::Moved
            | TransactionError::Stopping => Self::Resend(error),
            _ => Self::Refused(error),
        }
    }
}

impl Transactions {
    /// Prepares the transactional batches of a request. Pass the result to [`append`](crate::records::BatchAppender::append).
    ///
    /// `batches` lists the topic, the partition and the header of each. With `joins`, their partitions join the transaction
    /// by themselves (KIP-890).
    pub async fn lock_for_batches<'a, I: Iterator<Item = (&'a Topic, i32, BatchHeader)>>(
        self: &Arc<Self>,
        id: &str,
        sender: ProducerInstance,
        joins: bool,
        batches: impl Fn() -> I,
    ) -> Result<Option<TransactionLock>, BatchesError> {
        let own = || {
            batches()
                .filter(|(topic, _, header)| {
                    topic.check_takes_records().is_ok() && ProducerInstance::of(header) == sender
                })
                .filter_map(|(topic, index, header)| {
                    Some((partition_of(topic, index), topic.partition(index)?, header))
                })
        };
        if self.env.storage.capabilities().admits_transactions {
            if joins {
                let is_open =
                    |log: &Arc<dyn Log>| log.open_transactions().iter().any(|it| it.producer == sender);
                let new = Vec::from_iter(own().filter(|(_, log, _)| !is_open(log)).map(|it| it.0));
                self.join_at_coordinator(id, sender, &new).await?;
            }
            return Ok(None);
        }
        let joining = if joins { own().map(|(partition, ..)| partition).collect() } else { Vec::new() };
        let lock = self.add_to_transaction(id, sender, joining, Adding::WithRecords).await?;
        if lock.slot.inherited.is_none() {
            return Ok(Some(lock));
        }
        let own = own().map(|(partition, log, header)| (partition, log.clone(), header)).collect();
        // The abort must not be interrupted.
        let checked = tokio::spawn(lock.check_inherited_batches(own, joins)).await;
        Ok(Some(checked.unwrap_or(Err(TransactionError::Stopping))?))
    }
}

impl TransactionLock {
    /// Checks that a producer may write to a partition now.
    pub fn admit(&self, sender: ProducerInstance, partition: TopicPartition) -> Result<(), Refusal> {
        let transaction = self.transaction()?;
        admitted(Admission::of(sender, transaction.record().producer, transaction.has(partition)))
    }

    pub(crate) fn refusals(&mut self) -> &mut Refusals {
        &mut self.slot.refusals
    }

    /// Makes the decision wait for an append, even if the producer does not.
    pub(crate) fn track(&self, append: Ticket) -> Ticket {
        let appending = self.slot.appending.subscribe();
        let (answer, ticket) = Ticket::new();
        tokio::spawn(async move {
            let _ = answer.send(append.await);
            drop(appending);
        });
        ticket
    }
}

pub(super) fn admitted(admission: Admission) -> Result<(), Refusal> {
    match admission {
        Admission::Admitted => Ok(()),
        Admission::NotAdded => Err(Refusal::NotAdded),
        Admission::Fenced(_) => Err(Refusal::Fenced),
        Admission::UnknownProducer => Err(Refusal::UnknownProducer),
    }
}
