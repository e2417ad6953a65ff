//! The stored state of a transactional id.

use std::time::Duration;

use ottla_records::{Marker, Outcome, ProducerInstance, TimestampMs};

use super::Refusal;

/// The last epoch of a producer id. The one above it is for the markers that end it.
pub(super) const EPOCH_MAX: i16 = i16::MAX - 1;

/// The state of a transaction, with Kafka's names.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum State {
    /// The producer has not begun one.
    Empty,
    /// It is open.
    Ongoing,
    /// It is committed, but markers are missing.
    PrepareCommit,
    /// It is aborted, but markers are missing.
    PrepareAbort,
    /// It is committed in all partitions.
    CompleteCommit,
    /// It is aborted in all partitions.
    CompleteAbort,
}

impl State {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }
}

/// The progress of the latest transaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Phase {
    /// The producer has not begun one.
    Empty,
    Open {
        /// When it got its first partition.
        started_at: TimestampMs,
    },
    /// It is decided. The logs show whether markers are missing, so that is not stored.
    Ended {
        /// When it got its first partition.
        started_at: TimestampMs,
        outcome: Outcome,
    },
}

/// The producer before the epoch was raised.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Previous {
    /// Its id and epoch.
    pub producer: ProducerInstance,
    /// Whether another instance has replaced it.
    pub is_fenced: bool,
}

/// The stored state of a transactional id, without its partitions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Record {
    pub producer: ProducerInstance,
    /// `None` for a new id, and after a transaction that ended without raising the epoch.
    pub previous: Option<Previous>,
    /// How long a transaction may be open.
    pub timeout: Duration,
    /// The latest transaction.
    pub phase: Phase,
    /// When the record last changed.
    pub updated_at: TimestampMs,
}

impl Record {
    /// A producer that has not begun a transaction.
    pub fn new(producer: ProducerInstance, timeout: Duration, now: TimestampMs) -> Self {
        Self { producer, previous: None, timeout, phase: Phase::Empty, updated_at: now }
    }

    /// The producer in its next epoch. `None` if it needs a new id.
    pub fn next_producer(&self) -> Option<ProducerInstance> {
        (self.producer.epoch.0 < EPOCH_MAX).then(|| raised(self.producer))
    }

    /// When the latest transaction began.
    pub fn started_at(&self) -> Option<TimestampMs> {
        match self.phase {
            Phase::Empty => None,
            Phase::Open { started_at } | Phase::Ended { started_at, .. } => Some(started_at),
        }
    }

    /// The state if no markers are missing.
    pub fn state(&self) -> State {
        match self.phase {
            Phase::Empty => State::Empty,
            Phase::Open { .. } => State::Ongoing,
            Phase::Ended { outcome: Outcome::Commit, .. } => State::CompleteCommit,
            Phase::Ended { outcome: Outcome::Abort, .. } => State::CompleteAbort,
        }
    }

    /// The marker of the latest transaction, if it is decided.
    pub fn marker(&self) -> Option<Marker> {
        let Phase::Ended { outcome, .. } = self.phase else { return None };
        Some(Marker {
            producer: self.previous.map_or(self.producer, |previous| raised(previous.producer)),
            outcome,
        })
    }

    /// The producer that wrote the decided transaction.
    pub(super) fn last_writer(&self) -> ProducerInstance {
        self.previous.map_or(self.producer, |previous| previous.producer)
    }

    /// Checks that the sender is the current producer.
    pub(super) fn check(&self, sender: ProducerInstance) -> Result<(), Refusal> {
        if sender == self.producer {
            return Ok(());
        }
        let is_known = sender.id == self.producer.id || sender.id == self.last_writer().id;
        Err(if is_known { Refusal::Fenced } else { Refusal::UnknownProducer })
    }

    /// Whether the sender still owns the id, but may not know its new epoch.
    pub(super) fn may_resume(&self, sender: ProducerInstance) -> bool {
        self.previous == Some(Previous { producer: sender, is_fenced: false })
            && self.foreign_producer().is_none()
            && self.state() != State::Ongoing
    }

    pub(super) fn opened(self, now: TimestampMs) -> Self {
        Self { phase: Phase::Open { started_at: self.open_since(now) }, updated_at: now, ..self }
    }

    pub(super) fn ended(self, outcome: Outcome, next: Option<ProducerInstance>, now: TimestampMs) -> Self {
        Self {
            producer: next.unwrap_or(self.producer),
            previous: next.map(|_| Previous { producer: self.producer, is_fenced: false }),
            phase: Phase::Ended { started_at: self.open_since(now), outcome },
            updated_at: now,
            ..self
        }
    }

    fn open_since(&self, now: TimestampMs) -> TimestampMs {
        if let Phase::Open { started_at } = self.phase { started_at } else { now }
    }
}

fn raised(producer: ProducerInstance) -> ProducerInstance {
    ProducerInstance::new(producer.id.0, producer.epoch.0.saturating_add(1))
}
