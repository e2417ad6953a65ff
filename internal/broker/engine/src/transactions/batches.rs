//! Admits batches to their transaction, by the rule in [`Admission::of`].
//!
//! A single broker does that under the lock of the transactional id, so no batch can follow the end of its transaction. In a
//! cluster, another broker may coordinate the id. There is no lock then, and the storage admits the batches.

use std::sync::Arc;

use ottla_coordinator::{
    assignor::TopicPartition,
    transaction::{Adding, Refusal},
};
use ottla_lean::task::spawn;
use ottla_records::{BatchHeader, ProducerInstance, Sequence};
use ottla_storage::{
    Admission, Log, ProducerEntry, Refusals, StateStoreError, Ticket, conditions::Case, follows,
};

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
        if self.env.storage.capabilities().admits_transactions {
            return Ok(None);
        }
        let own = || {
            batches()
                .filter(|(topic, _, header)| {
                    topic.check_takes_records().is_ok() && ProducerInstance::of(header) == sender
                })
                .filter_map(|(topic, index, header)| {
                    Some((partition_of(topic, index), topic.partition(index)?, header))
                })
        };
        let joining = if joins { own().map(|(partition, ..)| partition).collect() } else { Vec::new() };
        let lock = self.add_to_transaction(id, sender, joining, Adding::WithRecords).await?;
        if lock.slot.inherited.is_none() {
            return Ok(Some(lock));
        }
        let own = own().map(|(partition, log, header)| (partition, log.clone(), header)).collect();
        // The abort must not be interrupted.
        let checked = spawn(lock.check_inherited(own)).await;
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
        let (appending, (answer, ticket)) = (self.slot.appending.subscribe(), Ticket::new());
        spawn(async move {
            let _ = answer.send(append.await);
            drop(appending);
        });
        ticket
    }

    /// Aborts a transaction that was open when the broker started, if a batch does not continue its log. The broker has then
    /// started from a snapshot, which lacks records of this transaction or its end.
    async fn check_inherited(
        mut self,
        batches: Vec<(TopicPartition, Arc<dyn Log>, BatchHeader)>,
    ) -> Result<Self, TransactionError> {
        for (partition, log, header) in batches {
            if self.slot.inherited.as_mut().is_some_and(|checked| checked.insert(partition))
                && !continues(&self.coordinator.env.storage.producers(&log).await, &header)
            {
                self.abort().await?;
                let why =
                    format!("{} lacks its earlier records; was the data directory restored?", log.name());
                self.report_abort(Case::of_log(&log.name(), &"").names, &why);
                return Err(Refusal::Fenced.into());
            }
        }
        Ok(self)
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

/// Whether a batch leaves no gap after the last one of its producer.
fn continues(producers: &[ProducerEntry], header: &BatchHeader) -> bool {
    let known = producers
        .iter()
        .find(|it| (it.producer_id, it.producer_epoch) == (header.producer_id, header.producer_epoch));
    let expected =
        known.and_then(|it| it.batches.last()).map_or(Sequence(0), |last| last.last_sequence.plus(1));
    !follows(header.base_sequence, expected)
}
