//! One transactional id: its producer, and that producer's latest transaction (KIP-98, KIP-360, KIP-890).
//!
//! A request returns a [`Change`]. The caller stores it, applies it, and writes all [markers](Transaction::markers)
//! before the next request. So a decision is durable before its first marker, and stays stored until after its last one.
//!
//! ```text
//!            add              commit                    markers
//!   Empty ───────▶ Ongoing ───────────▶ PrepareCommit ───────────▶ CompleteCommit ──┐
//!     ▲             ▲   │                                                           │
//!     │             │   │ abort, time-out, init         markers                     │
//!     │             │   └─────────────▶ PrepareAbort ────────────▶ CompleteAbort ───┤
//!     │             └──────────────────────────── add ──────────────────────────────┤
//!     └────────────────────────────────────────── init ─────────────────────────────┘
//! ```
//!
//! Tests compare both tables with the code. `+` raises the epoch; `commit+` and `abort+` are the requests of KIP-890.
//! `same` succeeds without a change.
//!
//! | current producer | init | add | commit | abort | commit+ | abort+ | time-out |
//! |---|---|---|---|---|---|---|---|
//! | Empty | Empty+ | Ongoing | invalid | invalid | invalid | CompleteAbort+ | same |
//! | Ongoing | PrepareAbort+ | same | PrepareCommit | PrepareAbort | PrepareCommit+ | PrepareAbort+ | PrepareAbort+ |
//! | PrepareCommit | wait | wait | same | invalid | invalid | wait | same |
//! | PrepareAbort | wait | wait | invalid | same | invalid | wait | same |
//! | CompleteCommit | Empty+ | Ongoing | same | invalid | invalid | CompleteAbort+ | same |
//! | CompleteAbort | Empty+ | Ongoing | invalid | same | invalid | CompleteAbort+ | same |
//!
//! The producer may not know that its epoch was raised. It may repeat its request, or recover from a time-out. It can
//! never write or commit anything new. All older epochs are fenced.
//!
//! | previous producer, after | init | add | commit | abort | commit+ | abort+ |
//! |---|---|---|---|---|---|---|
//! | init | same | fenced | fenced | fenced | fenced | fenced |
//! | commit+ | Empty+ | fenced | same | fenced | same | invalid |
//! | abort+ | Empty+ | fenced | fenced | fenced | fenced | same |
//! | time-out | Empty+ | fenced | fenced | fenced | fenced | same |
//! | another instance | fenced | fenced | fenced | fenced | fenced | fenced |

mod imported;
mod record;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, mem, time::Duration};

use ottla_records::{Marker, Outcome, ProducerInstance, TimestampMs};
use thiserror::Error;

pub use self::{
    imported::Imported,
    record::{Phase, Previous, Record, State},
};
use crate::assignor::TopicPartition;

/// After a restart of the broker, a producer has this long to end its transaction, unless its time-out is shorter.
const GRACE: Duration = Duration::from_secs(10);
/// A transaction that has been open for this long is stored, so that its age survives a restart.
const UNSTORED_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum Refusal {
    #[error("the producer id does not belong to this transactional id, which may have expired")]
    UnknownProducer,
    /// The epoch is not the current one.
    #[error(
        "the producer's epoch is over: its transaction has ended, or a newer instance has its transactional id"
    )]
    Fenced,
    /// The request contradicts the state of the transaction.
    #[error("the state of the transaction does not allow this")]
    InvalidState,
    /// The partition is not part of an open transaction.
    #[error("the partition was not added to the transaction, or the transaction has ended")]
    NotAdded,
    /// Markers of the last transaction are missing. The request can succeed later.
    #[error("the last transaction is still ending")]
    Ending,
}

#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// For times that are stored or shown.
    pub wall: TimestampMs,
    /// For time-outs.
    pub monotonic: Duration,
}

/// How a partition joins a transaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Adding {
    /// By a request of its own. The producer will not ask again, so it must be stored.
    InAdvance,
    /// With each of its batches. After a crash, the log shows that the transaction is open there.
    WithRecords,
}

/// The effect of a request.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Change {
    pub record: Record,
    /// The partitions to add.
    pub partitions: Vec<TopicPartition>,
    /// Whether the change must be durable before it is applied.
    pub must_store: bool,
}

impl Change {
    /// A change that stores this record.
    pub fn to(record: Record) -> Self {
        Self { record, partitions: Vec::new(), must_store: true }
    }
}

/// The state of a transactional id.
#[derive(Clone, Debug)]
pub struct Transaction {
    record: Record,
    /// The partitions of the open transaction, and whether each is stored.
    partitions: BTreeMap<TopicPartition, bool>,
    markers: Vec<(TopicPartition, Marker)>,
    /// When the open transaction times out.
    deadline: Option<Duration>,
    /// Set if the store does not know the open transaction yet.
    store_at: Option<Duration>,
}

impl Transaction {
    /// Continues from a stored record and its partitions.
    pub fn restore(record: Record, partitions: Vec<TopicPartition>, now: Now) -> Self {
        let mut restored =
            Self { record, partitions: BTreeMap::new(), markers: Vec::new(), deadline: None, store_at: None };
        restored.apply(Change { record, partitions, must_store: true }, now);
        restored
    }

    /// After a restart: takes over the transactions that logs have open, each with the producer of its first batch.
    pub fn adopt(&mut self, open: impl IntoIterator<Item = (TopicPartition, ProducerInstance)>, now: Now) {
        let stored = self.record;
        for (partition, producer) in open {
            match stored.marker() {
                Some(marker) if producer == stored.last_writer() => self.markers.push((partition, marker)),
                _ if producer == stored.producer => {
                    let record = self.record.opened(now.wall);
                    self.apply(Change { record, partitions: vec![partition], must_store: false }, now);
                }
                // Damage has removed the marker or the decision. The next commit must not include these records.
                _ => self.markers.push((partition, Marker { producer, outcome: Outcome::Abort })),
            }
        }
    }

    pub fn record(&self) -> &Record {
        &self.record
    }

    /// Its state, as clients see it.
    pub fn state(&self) -> State {
        match self.record.state() {
            State::CompleteCommit if !self.markers.is_empty() => State::PrepareCommit,
            State::CompleteAbort if !self.markers.is_empty() => State::PrepareAbort,
            state => state,
        }
    }

    /// The partitions in which the transaction has not ended yet.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.partitions.keys().chain(self.markers.iter().map(|(partition, _)| partition)).copied()
    }

    /// The markers that must be written.
    pub fn markers(&self) -> &[(TopicPartition, Marker)] {
        &self.markers
    }

    /// Records that all markers but these are durable.
    pub fn markers_left(&mut self, left: Vec<(TopicPartition, Marker)>) {
        self.markers = left;
    }

    /// Whether the stored record holds the whole state, and no work is pending.
    pub fn is_idle(&self) -> bool {
        self.deadline.is_none() && self.markers.is_empty()
    }

    /// Whether the transaction has been open for too long.
    pub fn is_timed_out(&self, now: Now) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now.monotonic)
    }

    /// The change that stores a transaction which has been open for a while.
    pub fn overdue_store(&self, now: Now) -> Option<Change> {
        (self.store_at? <= now.monotonic && self.markers.is_empty()).then(|| Change::to(self.record))
    }

    /// Makes `next` the producer. `sender` is `None` for a new instance. If a transaction is open, the change only
    /// aborts it, and the caller repeats the request.
    pub fn init(
        &self,
        sender: Option<ProducerInstance>,
        timeout: Duration,
        next: ProducerInstance,
        now: Now,
    ) -> Result<Option<Change>, Refusal> {
        let Record { producer, phase, .. } = self.record;
        if self.record.is_unused_import() {
            let previous = self.record.previous.map(|it| Previous { is_fenced: true, ..it });
            return self.store(Record { previous, ..Record::new(next, timeout, now.wall) });
        }
        match sender.filter(|sender| *sender != producer) {
            Some(other) if !self.record.may_resume(other) => return Err(Refusal::Fenced),
            Some(_) if phase == Phase::Empty => return Ok(None),
            _ => {}
        }
        let previous = Some(Previous { producer: sender.unwrap_or(producer), is_fenced: sender.is_none() });
        self.store(match phase {
            Phase::Open { .. } => {
                Record { previous, ..self.record.ended(Outcome::Abort, Some(next), now.wall) }
            }
            _ => {
                // The id has just changed. An instance with the old one must still learn that it is fenced.
                let old_id = self
                    .record
                    .previous
                    .filter(|it| sender.is_none() && it.producer.id != producer.id && next.id == producer.id);
                let previous = old_id.map(|it| Previous { is_fenced: true, ..it }).or(previous);
                Record { previous, ..Record::new(next, timeout, now.wall) }
            }
        })
    }

    /// Adds partitions. The first one opens a transaction.
    pub fn add(
        &self,
        sender: ProducerInstance,
        mut partitions: Vec<TopicPartition>,
        adding: Adding,
        now: Now,
    ) -> Result<Option<Change>, Refusal> {
        self.record.check(sender)?;
        self.check_ended()?;
        // If the last transaction had the same epoch, recovery would apply its decision to the new records.
        let must_store = adding == Adding::InAdvance
            || self.record.marker().is_some_and(|_| self.record.last_writer() == sender);
        partitions.retain(|it| self.partitions.get(it).is_none_or(|is_stored| must_store && !is_stored));
        partitions.sort();
        partitions.dedup();
        Ok((!partitions.is_empty()).then(|| Change {
            record: self.record.opened(now.wall),
            partitions,
            must_store,
        }))
    }

    /// Whether the open transaction has this partition.
    pub fn has(&self, partition: TopicPartition) -> bool {
        self.partitions.contains_key(&partition)
    }

    /// Decides the transaction. With `next`, the producer continues as that one (KIP-890).
    pub fn end(
        &self,
        sender: ProducerInstance,
        outcome: Outcome,
        next: Option<ProducerInstance>,
        now: Now,
    ) -> Result<Option<Change>, Refusal> {
        if let Some(answer) = self.record.end_of_foreign(sender, outcome) {
            return answer.map(|()| None);
        }
        let decided = self.record.marker().map(|marker| marker.outcome);
        // After a restart, Flink repeats its commit in the older protocol.
        if (next.is_some() || outcome == Outcome::Commit) && self.record.may_resume(sender) {
            return match decided {
                Some(decided) if decided == outcome => Ok(None),
                Some(Outcome::Commit) => Err(Refusal::InvalidState),
                _ => Err(Refusal::Fenced),
            };
        }
        self.record.check(sender)?;
        match (self.record.phase, next, outcome) {
            // A producer cannot know whether its batches have arrived. The new epoch fences those that are late.
            (Phase::Open { .. }, _, _) | (_, Some(_), Outcome::Abort) => {
                self.store(self.record.ended(outcome, next, now.wall))
            }
            (_, None, _) if decided == Some(outcome) => Ok(None),
            _ => Err(Refusal::InvalidState),
        }
    }

    /// Aborts an open transaction without its producer: after the time-out, or for an operator.
    ///
    /// # Errors
    /// [`Refusal::Ending`].
    pub fn abort(&self, next: ProducerInstance, now: Now) -> Result<Option<Change>, Refusal> {
        match self.record.phase {
            Phase::Open { .. } => self.store(self.record.ended(Outcome::Abort, Some(next), now.wall)),
            _ => Ok(None),
        }
    }

    /// Makes a change take effect.
    pub fn apply(&mut self, Change { record, partitions, must_store }: Change, now: Now) {
        self.record = record;
        if must_store {
            self.store_at = None;
        } else if self.deadline.is_none() {
            self.store_at = Some(now.monotonic + UNSTORED_MAX);
        }
        for partition in partitions {
            *self.partitions.entry(partition).or_default() |= must_store;
        }
        if let Phase::Open { started_at } = record.phase {
            let age =
                Duration::from_millis(u64::try_from(now.wall.0.saturating_sub(started_at.0)).unwrap_or(0));
            self.deadline.get_or_insert(
                now.monotonic + record.timeout.saturating_sub(age).max(GRACE.min(record.timeout)),
            );
        }
        if let Some(marker) = record.marker() {
            self.markers
                .extend(mem::take(&mut self.partitions).into_keys().map(|partition| (partition, marker)));
            self.deadline = None;
        }
    }

    fn store(&self, record: Record) -> Result<Option<Change>, Refusal> {
        self.check_ended()?;
        Ok(Some(Change::to(record)))
    }

    fn check_ended(&self) -> Result<(), Refusal> {
        if self.markers.is_empty() { Ok(()) } else { Err(Refusal::Ending) }
    }
}
