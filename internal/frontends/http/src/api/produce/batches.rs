//! Does the work of a Kafka producer: chooses partitions, and builds batches that the topic accepts.

use std::{collections::HashMap, convert::Infallible, mem, sync::Arc};

use bytes::Bytes;
use hyper::StatusCode;
use ottla_budget::Reservation;
use ottla_engine::{
    Broker, RefusedFor, Topic,
    records::{
        CountedIndex,
        schemas::{RegistryUser, ValidationError, Validator},
    },
};
use ottla_records::{BatchBuilder, NewHeader, NewRecord, Offset, ProduceLimits, TimestampMs};
use ottla_search::{KeyHash, KeyIndex, PendingCopies, Placement, StrayKey};
use serde_json::value::RawValue;
use tokio::{
    sync::OwnedMutexGuard,
    task::{JoinHandle, spawn_blocking},
};

use super::{
    encode::Encoder,
    input::{self, Input, Parser, in_record},
    memory::{RequestMemory, too_large},
    report::Reporter,
};
use crate::{body::counted, memory::short_of_memory, reply::Error};

/// About how much memory a record takes in the lists of records, indexes and outcomes.
const LISTS_BYTES: usize = 64;
/// About the size of its part of the response.
const ANSWER_BYTES: usize = 96;
/// About the memory of a tombstone's copy besides its bytes, which may be alone in their batch.
const COPY_BYTES: usize = 128;
/// The most that the reason for a refused record counts.
const REASON_BYTES_MAX: usize = 352;

/// The partition and the offset of a record, or why it was not appended. The records of a batch share their error.
pub(super) type Outcome = Result<(usize, Offset), Arc<Error>>;

/// Writes the JSON of each outcome, with commas, between `start` and `end`.
pub(super) fn list(start: &str, outcomes: &[Outcome], json: fn(&Outcome) -> String, end: &str) -> String {
    let mut text = start.to_owned();
    for (index, outcome) in outcomes.iter().enumerate() {
        text.extend([if index == 0 { "" } else { "," }, &json(outcome)]);
    }
    text + end
}

/// The rules for building the batches of a request.
pub(super) struct Rules {
    pub(super) topic: Arc<Topic>,
    /// The topic whose keys a tombstone deletes. For a schedule whose records keep their partitions, it is the target.
    pub(super) destination: Arc<Topic>,
    /// `None` until it is looked up, which only a record with a key needs.
    pub(super) hash: Option<KeyHash>,
    /// Without an index, a tombstone goes to all partitions.
    pub(super) index: Option<OwnedMutexGuard<CountedIndex>>,
    pub(super) may_read: bool,
    /// Whether the request may still ask for the index. Its user must be allowed to read the destination, because the ends of its
    /// partitions show where the copies of a tombstone have gone.
    pub(super) may_search: bool,
    /// Records without a key go to the partitions in turn. This one had the last turn.
    pub(super) keyless: usize,
    /// If this broker reaches only some of the partitions, records without a key go to these.
    pub(super) reachable: Vec<usize>,
    pub(super) limits: ProduceLimits,
    pub(super) ordinary_body_bytes: usize,
    pub(super) now: TimestampMs,
    pub(super) broker: Arc<Broker>,
    pub(super) validator: Option<Validator>,
    /// `None` if the format of the request has no schemas.
    pub(super) registry_user: Option<Arc<RegistryUser>>,
    pub(super) reporter: Reporter,
}

/// An uncompressed batch.
pub(super) struct Batch {
    pub(super) partition: usize,
    pub(super) bytes: Bytes,
    /// The indexes of its records in the request. The copies of a tombstone have its index.
    pub(super) indexes: Vec<usize>,
}

/// The rounds of batches, an outcome for each record, and the memory for the outcomes and the response. [`Batch::report`] completes
/// the outcomes that are no error. A new round begins where a record must wait for the [copies of a tombstone](PendingCopies).
pub(super) type Prepared = (Vec<Vec<Batch>>, Vec<Outcome>, Reservation);

pub(super) enum Attempt {
    Prepared(Prepared),
    /// The caller must look up the hash, and the index if there are tombstones. No record was touched.
    NeedsKeys {
        rules: Box<Rules>,
        has_tombstones: bool,
    },
}

/// The unfinished batches of each partition, with the indexes of their records.
#[derive(Default)]
struct Round(HashMap<usize, Vec<(BatchBuilder, Vec<usize>)>>);

impl Batch {
    /// Sets the outcomes of its records, from the offset of the first. A copy counts only if it fails.
    pub(super) fn report(&self, base: Result<Offset, Error>, outcomes: &mut [Outcome]) {
        let base = base.map_err(Arc::new);
        for (delta, index) in (0..).zip(&self.indexes) {
            if outcomes[*index].as_ref().is_ok_and(|it| it.0 == self.partition || base.is_err()) {
                outcomes[*index] = base.clone().map(|base| (self.partition, base.plus(delta)));
            }
        }
    }
}

impl Round {
    fn push(
        &mut self,
        partition: usize,
        index: usize,
        record: &NewRecord<'_>,
        batch_bytes: usize,
    ) -> Result<(), Error> {
        let batches = self.0.entry(partition).or_default();
        let last = batches.pop_if(|(builder, _)| builder.would_be_size(record) <= batch_bytes);
        let (builder, indexes) = batches.push_mut(last.unwrap_or_default());
        builder.push(record).map_err(Error::invalid)?;
        indexes.push(index);
        Ok(())
    }

    fn finish(self) -> Result<Vec<Batch>, Error> {
        let mut batches = Vec::new();
        for (partition, builders) in self.0 {
            for (builder, indexes) in builders {
                batches.push(Batch { partition, bytes: builder.build().map_err(Error::invalid)?, indexes });
            }
        }
        Ok(batches)
    }
}

impl Rules {
    /// Turns a body into batches, on another thread.
    pub(super) fn prepare(
        mut self: Box<Self>,
        body: Bytes,
        parser: Parser,
    ) -> JoinHandle<Result<Attempt, Error>> {
        spawn_blocking(move || {
            let records = input::records(&body)?;
            let has_tombstones = self.may_search
                && self.copies_tombstones()
                && records.iter().any(|it| input::is_unplaced_tombstone(it));
            if has_tombstones || (self.hash.is_none() && records.iter().any(|it| input::has_unplaced_key(it)))
            {
                return Ok(Attempt::NeedsKeys { rules: self, has_tombstones });
            }
            self.parse(&body, &records, parser).map(Attempt::Prepared)
        })
    }

    fn parse(&mut self, body: &[u8], records: &[&RawValue], parser: Parser) -> Result<Prepared, Error> {
        let broker = self.broker.clone();
        let largest = records.iter().map(|it| it.get().len()).max().unwrap_or(0);
        // An ordinary body has reserved a decoded copy of all records, but they are decoded one at a time.
        let (for_body, unused) = if body.len() > self.ordinary_body_bytes {
            (0, 0)
        } else {
            (counted(body.len()), body.len() - largest)
        };
        let mut memory = RequestMemory::new(&broker, for_body)?;
        memory.add((records.len() * LISTS_BYTES).saturating_sub(unused) + records.len() * ANSWER_BYTES)?;
        let mut encoder = Encoder::new(&broker, memory);
        if let Some(user) = &self.registry_user {
            encoder.fetch(records, user, &self.topic.name, self.limits.size_max)?;
        }
        let for_decoding = if largest > self.ordinary_body_bytes { 2 * largest } else { 0 };
        let for_validation = self.validator.as_ref().map_or(0, |it| it.memory_for(largest));
        let bytes = for_decoding + for_validation.max(encoder.work_bytes);
        let mut build = || Ok::<_, Infallible>(self.build(records, parser, &mut encoder));
        let Ok(built) = if bytes == 0 { build() } else { broker.workers().run_blocking(bytes, |_| build()) };
        built.map(|(batches, outcomes)| (batches, outcomes, encoder.memory.held))
    }

    fn build(
        &mut self,
        records: &[&RawValue],
        parser: Parser,
        encoder: &mut Encoder<'_>,
    ) -> Result<(Vec<Vec<Batch>>, Vec<Outcome>), Error> {
        let mut outcomes = Vec::new();
        let mut rounds = Vec::new();
        let mut round = Round::default();
        let mut pending = PendingCopies::default();
        for (index, json) in records.iter().enumerate() {
            let mut input = parser(json).map_err(|it| in_record(index, it))?;
            // Confluent's spelling of a JSON key can be longer than the client's.
            encoder
                .memory
                .try_add(input.key.as_ref().map_or(0, Vec::len).saturating_sub(json.get().len()))?;
            encoder.encode(&mut input).map_err(|it| in_record(index, it))?;
            let headers = Vec::from_iter(
                input.headers.iter().map(|(key, value)| NewHeader { key, value: value.as_deref() }),
            );
            let (key, value) = (input.key.as_deref(), input.value.as_deref());
            let record = NewRecord { timestamp: self.now, key, value, headers: &headers };
            let checked = match self.check(&record) {
                Ok(()) => self.validate(index, &record)?,
                refused => refused,
            };
            let partition = checked.and_then(|()| self.partition(&input));
            if let (Ok(partition), Some(key)) = (&partition, key) {
                if pending.must_wait(key, value.is_some()) {
                    rounds.push(mem::take(&mut round).finish()?);
                }
                if value.is_some() {
                    self.note_value(*partition, key)?;
                } else if input.partition.is_none() && self.copies_tombstones() {
                    for copy in self.copies(key) {
                        let bytes = BatchBuilder::new().would_be_size(&record) + COPY_BYTES;
                        encoder.memory.try_add(bytes).map_err(|it| self.explain_copies(it))?;
                        round.push(copy, index, &record, self.batch_bytes())?;
                        pending.insert(key);
                    }
                }
            }
            let outcome = partition.and_then(|partition| {
                round.push(partition, index, &record, self.batch_bytes())?;
                Ok((partition, Offset(-1)))
            });
            if let Err(error) = &outcome {
                // The response repeats the reason.
                encoder.memory.try_add((2 * error.message.len()).min(REASON_BYTES_MAX))?;
            }
            outcomes.push(outcome.map_err(Arc::new));
        }
        rounds.push(round.finish()?);
        Ok((rounds, outcomes))
    }

    fn placement(&self) -> Placement {
        Placement { hash: self.hash.unwrap_or_default(), partitions: self.topic.partitions.len() }
    }

    /// In a topic without compaction, a record without a value deletes nothing.
    fn copies_tombstones(&self) -> bool {
        self.destination.settings.compaction.is_some() && self.topic.partitions.len() > 1
    }

    fn copies(&self, key: &[u8]) -> Vec<usize> {
        match &self.index {
            Some(index) => index.keys.copies(key, self.placement()),
            None => KeyIndex::new(self.placement(), 0).copies(key, self.placement()),
        }
    }

    /// Names the missing permission if it is the reason why the copies of tombstones do not fit.
    fn explain_copies(&self, error: Error) -> Error {
        if self.may_read || error.status != StatusCode::PAYLOAD_TOO_LARGE {
            return error;
        }
        too_large(
            "the request needs too much memory, because without the permission Read on the topic, each tombstone \
             goes to every partition; send fewer records, or ask for that permission",
        )
    }

    /// Lets the later tombstones of the request find a value.
    fn note_value(&mut self, partition: usize, key: &[u8]) -> Result<(), Error> {
        let Some(index) = &mut self.index else { return Ok(()) };
        StrayKey::new(index.keys.placement(), partition, key)
            .map_or(Ok(()), |it| index.add(it).ok_or_else(short_of_memory))
    }

    /// The size up to which records share a batch. Compression can make a batch a little larger.
    fn batch_bytes(&self) -> usize {
        (self.limits.size_max / 2).min(256 << 10)
    }

    /// Refuses a record that would make its whole batch fail.
    fn check(&self, record: &NewRecord<'_>) -> Result<(), Error> {
        let size = BatchBuilder::new().would_be_size(record);
        let most = self.limits.size_max;
        if size > most {
            let why = format!("the record takes {size} bytes, but max.message.bytes allows {most}");
            return Err(self.reporter.record(RefusedFor::Size, Error::invalid(why)));
        }
        if self.limits.key_required && record.key.is_none() {
            let why = "the record has no key, which a compacted topic requires";
            return Err(self.reporter.record(RefusedFor::Invalid, Error::invalid(why)));
        }
        let deliverable = self.broker.writer().check_deliverable(&self.topic, size);
        deliverable.map_err(|error| self.reporter.record(RefusedFor::Size, Error::invalid(error)))
    }

    /// The outer error refuses the whole request, so that the client can send it again.
    fn validate(&mut self, index: usize, record: &NewRecord<'_>) -> Result<Result<(), Error>, Error> {
        let Some(Err(error)) = self.validator.as_mut().map(|it| it.check(record)) else { return Ok(Ok(())) };
        let why = format!("records[{index}]: {error}");
        // The condition leaves out the part of the reason that quotes the record.
        self.broker.notices().failed("accepting a record over HTTP", &why);
        match error {
            ValidationError::Invalid(_) => {
                Ok(Err(self.reporter.record(RefusedFor::Schema, Error::invalid(why))))
            }
            ValidationError::Unavailable(_) => Err(Error::unavailable(why)),
        }
    }

    fn partition(&mut self, input: &Input<'_>) -> Result<usize, Error> {
        match (input.partition, &input.key) {
            (Some(index), _) if index < self.topic.partitions.len() => Ok(index),
            (Some(index), _) => {
                let error = Error::not_found(format!("the topic has no partition {index}"));
                Err(self.reporter.record(RefusedFor::Topic, error))
            }
            (None, Some(key)) => Ok(self.placement().partition(key)),
            (None, None) if !self.reachable.is_empty() => {
                self.keyless = (self.keyless + 1) % self.reachable.len();
                Ok(self.reachable[self.keyless])
            }
            (None, None) => {
                self.keyless = (self.keyless + 1) % self.topic.partitions.len();
                Ok(self.keyless)
            }
        }
    }
}
