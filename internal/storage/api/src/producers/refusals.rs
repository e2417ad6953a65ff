//! The rule that no batch of an idempotent producer overtakes a refused one.
//!
//! A log accepts any sequence from a producer that it does not know, so a batch in flight could overtake the refused one. And
//! if a log that knows the producer reports the gap, librdkafka raises its epoch and sends batches again that were written.
//!
//! Each storage has a table, whose entries expire. On a single broker each open transaction has one too, which lasts until the
//! transaction ends.

use std::{collections::BTreeMap, time::Duration};

use ottla_records::{BatchHeader, LogId, ProducerId, ProducerInstance, Sequence};
use tokio::time::Instant;

use super::{Producers, Sequenced};
use crate::AppendError;

/// For how many producers a refusal is remembered.
const COUNT_MAX: usize = 20_000;
/// How long a refusal counts. A client that repeats its batch renews it.
const AGE_MAX: Duration = Duration::from_secs(5);

/// The idempotent producer of a batch, and the batch's first sequence.
#[derive(Clone, Copy, Debug)]
pub struct Sender(ProducerInstance, Sequence);

impl Sender {
    /// `None` for a batch without a sequence.
    pub fn of(header: &BatchHeader) -> Option<Self> {
        header.has_sequence().then(|| Self(ProducerInstance::of(header), header.base_sequence))
    }
}

/// The first refused batch of each producer in each log.
#[derive(Debug, Default)]
pub struct Refusals(BTreeMap<(LogId, ProducerId), Refusal>);

#[derive(Debug)]
struct Refusal {
    sender: Sender,
    /// `None` if the client may not repeat the batch.
    error: Option<AppendError>,
    expires_at: Option<Instant>,
}

impl Refusal {
    /// The error for a batch behind this one.
    fn error_for(&self, header: &BatchHeader) -> AppendError {
        let producer = header.producer_id.0;
        let expected = self.sender.1;
        let got = header.base_sequence;
        self.error.clone().unwrap_or(AppendError::OutOfOrderSequence { producer, expected, got })
    }
}

impl Refusals {
    /// Remembers a failed batch if its producer will send it again.
    pub fn note(&mut self, log: LogId, sender: Option<Sender>, error: &AppendError) {
        if matches!(
            error,
            AppendError::NotLeader
                | AppendError::Moved
                | AppendError::Unavailable
                | AppendError::DiskFull
                | AppendError::Backlog
                | AppendError::Closed
                | AppendError::ReadOnly
        ) {
            self.insert(log, sender, Some(error.clone()), Some(AGE_MAX));
        }
    }

    /// Remembers a batch that the broker has refused before it reached its log.
    pub fn note_early(&mut self, log: LogId, header: &BatchHeader) {
        self.insert(log, Sender::of(header), None, Some(AGE_MAX));
    }

    /// Like [`note_early`](Self::note_early), but the refusal does not expire. The caller must limit the number of logs.
    pub fn note_lasting(&mut self, log: LogId, header: &BatchHeader) {
        self.insert(log, Sender::of(header), None, None);
    }

    /// Checks a batch before it goes to its log. If it passes, the refusal ends, because the log checks the batches behind it.
    ///
    /// # Errors
    /// If it is behind a refused batch.
    pub fn pass(&mut self, log: LogId, header: &BatchHeader) -> Result<(), AppendError> {
        if let Some(earlier) = Sender::of(header).and_then(|sender| self.before(log, sender)) {
            return Err(earlier.error_for(header));
        }
        self.0.remove(&(log, header.producer_id));
        Ok(())
    }

    /// Like [`Producers::check`], but a batch behind a refused one gets the same error.
    ///
    /// # Errors
    /// That error, or those of [`Producers::check`].
    pub fn check(
        &self,
        producers: &Producers,
        log: LogId,
        header: &BatchHeader,
    ) -> Result<Sequenced, AppendError> {
        let checked = producers.check(log, header);
        let Some(earlier) = Sender::of(header).and_then(|sender| self.before(log, sender)) else {
            return checked;
        };
        let overtakes = match checked {
            Ok(Sequenced::New) => producers.epoch(log, header.producer_id).is_none(),
            Err(AppendError::OutOfOrderSequence { .. }) => earlier.error.is_some(),
            _ => false,
        };
        if overtakes { Err(earlier.error_for(header)) } else { checked }
    }

    fn insert(
        &mut self,
        log: LogId,
        sender: Option<Sender>,
        error: Option<AppendError>,
        age_max: Option<Duration>,
    ) {
        let Some(sender) = sender.filter(|sender| self.before(log, *sender).is_none()) else { return };
        if age_max.is_some() && self.0.len() >= COUNT_MAX {
            self.0.clear();
        }
        let expires_at = age_max.map(|age| Instant::now() + age);
        self.0.insert((log, sender.0.id), Refusal { sender, error, expires_at });
    }

    /// The refusal of an earlier batch of this producer, unless it has expired.
    fn before(&self, log: LogId, Sender(producer, later): Sender) -> Option<&Refusal> {
        self.0.get(&(log, producer.id)).filter(
            |Refusal { sender: Sender(refused, sequence), expires_at, .. }| {
                *refused == producer
                    && follows(later, *sequence)
                    && expires_at.is_none_or(|at| Instant::now() < at)
            },
        )
    }
}

/// Whether `later` comes after `earlier`. Sequences start again at 0 after `i32::MAX`.
pub fn follows(later: Sequence, earlier: Sequence) -> bool {
    (1..1 << 30).contains(&(later.0.wrapping_sub(earlier.0) & i32::MAX))
}
