//! Keeps the later batches of an idempotent producer behind one that was refused.
//!
//! A log accepts any sequence from a producer that it does not know, so a batch in flight could overtake the refused one. And
//! if a log that knows the producer reports the gap, librdkafka raises its epoch and sends batches again that were written.

use std::{collections::HashMap, time::Duration};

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
        let is_idempotent = header.has_producer_id() && !header.is_control();
        is_idempotent.then(|| Self(ProducerInstance::of(header), header.base_sequence))
    }
}

/// The first refused batch of each producer in each log.
#[derive(Debug, Default)]
pub struct Refusals(HashMap<(LogId, ProducerId), Refusal>);

#[derive(Debug)]
struct Refusal {
    sender: Sender,
    /// `None` if the client may not repeat the batch.
    error: Option<AppendError>,
    at: Instant,
}

impl Refusals {
    /// Remembers a failed batch if its producer will send it again.
    pub fn note(&mut self, log: LogId, sender: Option<Sender>, error: &AppendError) {
        if matches!(error, AppendError::Moved | AppendError::Unavailable | AppendError::DiskFull) {
            self.insert(log, sender, Some(error.clone()));
        }
    }

    /// Remembers a batch that the broker has refused before it reached its log.
    pub fn note_early(&mut self, log: LogId, header: &BatchHeader) {
        self.insert(log, Sender::of(header), None);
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
        if !overtakes {
            return checked;
        }
        let (producer, expected, got) = (header.producer_id.0, earlier.sender.1, header.base_sequence);
        Err(earlier.error.clone().unwrap_or(AppendError::OutOfOrderSequence { producer, expected, got }))
    }

    fn insert(&mut self, log: LogId, sender: Option<Sender>, error: Option<AppendError>) {
        let Some(sender) = sender.filter(|sender| self.before(log, *sender).is_none()) else { return };
        if self.0.len() >= COUNT_MAX {
            self.0.clear();
        }
        self.0.insert((log, sender.0.id), Refusal { sender, error, at: Instant::now() });
    }

    /// An earlier batch of this producer that was refused a moment ago.
    fn before(&self, log: LogId, Sender(producer, later): Sender) -> Option<&Refusal> {
        self.0.get(&(log, producer.id)).filter(|Refusal { sender: Sender(refused, sequence), at, .. }| {
            *refused == producer && *sequence < later && at.elapsed() < AGE_MAX
        })
    }
}
