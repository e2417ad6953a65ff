//! Transactional ids that come from another cluster. Flink repeats the commits of its savepoint, also after a move.
//!
//! The other cluster's producer id may belong to a client of this one. So the id gets a producer of this cluster, and the
//! foreign producer becomes its previous one, with the sign bit of its id set. No log has such an id. The foreign producer
//! can only repeat the end of its last transaction.

use std::time::Duration;

use ottla_records::{Outcome, ProducerId, ProducerInstance, TimestampMs};

use super::{Phase, Previous, Record, Refusal, State, record::EPOCH_MAX};

/// The state of a transactional id in another cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Imported {
    pub producer: ProducerInstance,
    pub timeout_ms: i32,
    /// `None` unless its latest transaction is decided.
    pub outcome: Option<Outcome>,
}

impl Imported {
    /// The record that replaces `known`, or `None` if a producer of this cluster has used the id. `unused` is a producer id
    /// that nobody has.
    pub fn to_record(self, known: Option<&Record>, unused: ProducerId, now: TimestampMs) -> Option<Record> {
        let producer = match known {
            Some(known) => known.is_unused_import().then_some(known.producer)?,
            None => ProducerInstance::new(unused.0, 0),
        };
        let foreign =
            ProducerInstance::new(self.producer.id.0 | i64::MIN, self.producer.epoch.0.clamp(0, EPOCH_MAX));
        Some(Record {
            producer,
            previous: Some(Previous { producer: foreign, is_fenced: false }),
            timeout: Duration::from_millis(self.timeout_ms.max(1).unsigned_abs().into()),
            phase: self.outcome.map_or(Phase::Empty, |outcome| Phase::Ended { started_at: now, outcome }),
            updated_at: now,
        })
    }
}

impl Record {
    /// The producer that may repeat the end of the latest transaction. Another cluster must import this one.
    pub fn producer_to_export(&self) -> ProducerInstance {
        match (self.foreign_producer(), self.phase) {
            (Some(foreign), Phase::Ended { .. }) => foreign,
            (None, Phase::Ended { .. }) => self.last_writer(),
            _ => self.producer,
        }
    }

    /// The previous producer as the other cluster knew it, if it is imported.
    pub(super) fn foreign_producer(&self) -> Option<ProducerInstance> {
        let ProducerInstance { id, epoch } = self.previous?.producer;
        (id.0 < 0).then(|| ProducerInstance::new(id.0 & i64::MAX, epoch.0))
    }

    pub(super) fn is_unused_import(&self) -> bool {
        self.foreign_producer().is_some()
            && self.previous.is_some_and(|it| !it.is_fenced)
            && self.state() != State::Ongoing
    }

    /// The answer to the end of a transaction, if the sender has the foreign producer id.
    pub(super) fn end_of_foreign(
        &self,
        sender: ProducerInstance,
        outcome: Outcome,
    ) -> Option<Result<(), Refusal>> {
        let foreign = self.foreign_producer().filter(|it| it.id == sender.id)?;
        // Kafka does not tell whether the decision has raised the epoch (KIP-890).
        let is_repeated = self.is_unused_import()
            && (foreign.epoch.0.saturating_sub(1)..=foreign.epoch.0).contains(&sender.epoch.0)
            && self.marker().is_some_and(|it| it.outcome == outcome);
        if is_repeated {
            Some(Ok(()))
        } else {
            (sender.id != self.producer.id).then_some(Err(Refusal::Fenced))
        }
    }
}
