//! Ends a transaction whose producer is ahead of the broker's data, so that it can never commit without some of its records.
//!
//! The data may be a snapshot that the start has not recognised. Only the first transaction of an id after a start can have begun
//! on the original. Later ones are not checked, because a refused batch leaves a harmless gap there.

use std::sync::Arc;

use ottla_coordinator::{
    assignor::TopicPartition,
    transaction::{Refusal, State},
};
use ottla_records::{BatchHeader, ProducerId, ProducerInstance, Sequence, TimestampMs, TopicId};
use ottla_storage::{
    Log, ProducerEntry,
    clock_numbers::lowest_producer_id,
    conditions::{Case, Named},
    follows, limit_of_age,
};

use super::{TransactionError, TransactionLock};

impl TransactionLock {
    /// Aborts the transaction if its producer has an epoch that this broker has not given out.
    pub(super) async fn check_inherited_epoch(
        &mut self,
        sender: ProducerInstance,
    ) -> Result<(), TransactionError> {
        let known = self.transaction()?.record().producer;
        if self.is_inherited_and_open() && sender.id == known.id && sender.epoch > known.epoch {
            return self.abort_inherited(Vec::new(), "its producer has a later epoch").await;
        }
        Ok(())
    }

    /// Aborts the transaction if its producer writes to a partition that the transaction lacks.
    pub(super) async fn check_inherited_partition(
        &mut self,
        partition: TopicPartition,
    ) -> Result<(), TransactionError> {
        if self.is_inherited_and_open() && !self.transaction()?.has(partition) {
            return self
                .abort_inherited(Vec::new(), "it lacks a partition that its producer writes to")
                .await;
        }
        Ok(())
    }

    /// Aborts the transaction if a batch does not continue its log. With `joins`, each transaction numbers its batches from 0.
    pub(super) async fn check_inherited_batches(
        mut self,
        batches: Vec<(TopicPartition, Arc<dyn Log>, BatchHeader)>,
        joins: bool,
    ) -> Result<Self, TransactionError> {
        let storage = self.coordinator.env.storage.clone();
        for (partition, log, header) in batches {
            self.check_inherited_partition(partition).await?;
            let is_open = self.is_inherited_and_open();
            let Some(checked) = self.slot.inherited.as_mut().filter(|_| is_open) else { break };
            if !checked.insert(partition) || header.base_sequence == Sequence(0) {
                continue;
            }
            let has_gap =
                match storage.producers(&log).await.iter().find(|it| it.producer_id == header.producer_id) {
                    Some(known) => !continues(known, &header),
                    None => self.must_be_known(header.producer_id, partition.topic, joins),
                };
            if has_gap {
                let why = format!("{} lacks its earlier records", log.name());
                self.abort_inherited(Case::of_log(&log.name(), &"").names, &why).await?;
            }
        }
        Ok(self)
    }

    /// Whether a log of this topic must know a producer that has written to it before.
    fn must_be_known(&self, producer: ProducerId, topic: TopicId, joins: bool) -> bool {
        let env = &self.coordinator.env;
        // The id of a producer tells its age.
        let is_older_than = |time: TimestampMs| producer < lowest_producer_id(time);
        // A log forgets an idle producer, unless that has an open transaction there.
        let may_have_expired =
            !joins && is_older_than(limit_of_age(&env.time, env.settings().producer_id_expiration));
        // A producer continues its sequence in a topic that was created again.
        let topics = self.coordinator.catalog.topics();
        let deleted_at =
            topics.with_id(topic).and_then(|it| env.consumer_history.contents().last_deletion(&it.name));
        let may_be_replaced = deleted_at.is_some_and(|at| is_older_than(TimestampMs(at.0.saturating_add(1))));
        !may_have_expired && !may_be_replaced
    }

    fn is_inherited_and_open(&self) -> bool {
        self.slot.inherited.is_some() && self.transaction().is_ok_and(|it| it.state() == State::Ongoing)
    }

    /// Always returns an error, which the producer gets.
    async fn abort_inherited(&mut self, names: Vec<Named>, why: &str) -> Result<(), TransactionError> {
        self.abort().await?;
        self.report_abort(names, &format!("{why}; was the data directory restored?"));
        Err(Refusal::Fenced.into())
    }
}

/// Whether a batch leaves no gap after the last one of its producer.
fn continues(known: &ProducerEntry, header: &BatchHeader) -> bool {
    // A repair has noted that it lacks batches of this producer.
    if known.batches.first().is_some_and(|it| it.first_sequence == Sequence::NONE) {
        return true;
    }
    let last = known.batches.last().filter(|_| known.producer_epoch == header.producer_epoch);
    !follows(header.base_sequence, last.map_or(Sequence(0), |last| last.last_sequence.plus(1)))
}
