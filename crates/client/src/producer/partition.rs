//! The pending records of a partition: one open batch that takes records, and the closed batches.
//!
//! A record is encoded once, when it is appended. A batch is closed when it is full, or when its linger time
//! is over and it can be sent. So a few slow records do not turn into many batches while a broker is
//! unavailable. Sizes are of uncompressed batches. These are kept until the broker responds, and count
//! against the memory budget.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ottla_records::{BatchBuilder, BatchHeader, BuildError, RecordBatch, Sequence, TimestampMs};

use super::{
    delivery::{Delivery, FailedBatch, Moved, News, OnFailure, Outcome},
    record::Record,
    sequencer::{AfterAttempt, Attempt, BatchNumber, Identity, Next, Sequencer},
};
use crate::error::{Error, ErrorKind, Written};

/// Memory, in bytes, used by a batch beside its encoded form, and by each of its records.
const BATCH_OVERHEAD: usize = 512;
const RECORD_OVERHEAD: usize = 16;

/// When to close a batch, and when to give it up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// The maximum size, in bytes, of a batch with more than one record.
    pub(crate) batch_bytes: usize,
    /// How long a batch waits for more records.
    pub(crate) linger: Duration,
    /// How long after its first record a batch is given up.
    pub(crate) delivery_timeout: Duration,
}

/// Time and number for a record that is appended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival<N> {
    /// Returns the time since the producer started. Only called when a new batch is opened.
    pub(crate) now: N,
    /// The timestamp for records that have none.
    pub(crate) wall: TimestampMs,
    /// The number for a batch, if one is opened. It is higher than all earlier ones, in all partitions.
    pub(crate) opening: u64,
}

/// Where a record goes, and by how many bytes the partition grows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Fit {
    /// Into the open batch.
    Joins { bytes: usize },
    /// Into a new batch.
    Opens { bytes: usize },
}

impl Fit {
    pub(crate) fn bytes(self) -> usize {
        match self {
            Self::Joins { bytes } | Self::Opens { bytes } => bytes,
        }
    }
}

/// A batch to send. The header contains the producer identity and sequence number to use.
#[derive(Clone, Debug)]
pub(crate) struct Sending {
    pub(crate) batch: BatchNumber,
    pub(crate) header: BatchHeader,
    pub(crate) records: Bytes,
}

/// The next step for a partition.
#[derive(Debug)]
pub(crate) enum ToDo {
    Send(Box<Sending>),
    /// See [`Next::AnotherIdentity`].
    AnotherIdentity,
    Nothing,
}

/// A batch with a known outcome.
pub(crate) struct Settled {
    pub(crate) outcome: Arc<Outcome>,
    /// The base offset, if the broker reported it, or the error.
    pub(crate) result: Result<Option<i64>, FailedBatch>,
    pub(crate) records: u32,
    /// The number of bytes to return to the memory budget.
    pub(crate) freed: usize,
    /// When its first record arrived.
    pub(crate) since: Duration,
}

/// The pending records of a partition.
pub(crate) struct Partition {
    topic: Arc<str>,
    index: i32,
    on_failure: OnFailure,
    is_transactional: bool,
    open: Option<Open>,
    /// Oldest first.
    closed: VecDeque<Closed>,
    last_number: u64,
    sequencer: Sequencer,
    /// The error of the last failed attempt.
    last_error: Option<Error>,
    /// The delivery timeout of older batches counts from this time.
    restarted_at: Duration,
}

/// A batch that still takes records.
struct Open {
    builder: BatchBuilder,
    outcome: Arc<Outcome>,
    since: Duration,
    opening: u64,
}

/// A complete batch.
struct Closed {
    number: BatchNumber,
    batch: RecordBatch,
    outcome: Arc<Outcome>,
    since: Duration,
    opening: u64,
}

impl Closed {
    fn weight(&self) -> usize {
        weight(self.batch.bytes().len(), self.batch.header().record_count)
    }
}

/// The bytes that a batch counts against the memory budget.
fn weight(bytes: usize, records: i32) -> usize {
    bytes + BATCH_OVERHEAD + RECORD_OVERHEAD * records.unsigned_abs() as usize
}

/// The bytes that a record counts while it is in no batch.
pub(crate) fn alone(record: &Record, wall: TimestampMs) -> usize {
    weight(record.with_new(wall, |record| BatchBuilder::new().would_be_size(record)), 1)
}

impl Partition {
    pub(crate) fn new(topic: Arc<str>, index: i32, on_failure: OnFailure, is_transactional: bool) -> Self {
        Self {
            topic,
            index,
            on_failure,
            is_transactional,
            open: None,
            closed: VecDeque::new(),
            last_number: 0,
            sequencer: Sequencer::default(),
            last_error: None,
            restarted_at: Duration::ZERO,
        }
    }

    /// Where a record would go now.
    pub(crate) fn fit(&self, record: &Record, wall: TimestampMs, limits: &Limits) -> Fit {
        let joins = record.with_new(wall, |record| {
            let builder = &self.open.as_ref()?.builder;
            let grown = builder.would_be_size(record);
            (grown <= limits.batch_bytes).then(|| grown - builder.size() + RECORD_OVERHEAD)
        });
        joins.map_or_else(|| Fit::Opens { bytes: alone(record, wall) }, |bytes| Fit::Joins { bytes })
    }

    /// Appends a record. `fit` is the result of `fit()`. If the record needs a new batch, the open one is
    /// closed.
    ///
    /// # Errors
    /// The record does not fit into any batch.
    pub(crate) fn append(
        &mut self,
        record: &Record,
        fit: Fit,
        arrival: Arrival<impl FnOnce() -> Duration>,
    ) -> Result<Delivery, BuildError> {
        if matches!(fit, Fit::Opens { .. }) {
            self.close();
        }
        let open = self.open.get_or_insert_with(|| Open {
            builder: new_batch(self.is_transactional),
            outcome: Outcome::new(self.topic.clone(), self.index, self.on_failure.clone()),
            since: (arrival.now)(),
            opening: arrival.opening,
        });
        let index = open.builder.record_count();
        let pushed = record.with_new(arrival.wall, |record| open.builder.push(record));
        let outcome = open.outcome.clone();
        if index == 0 && pushed.is_err() {
            self.open = None;
        }
        pushed.map(|()| Delivery::new(outcome, index.unsigned_abs()))
    }

    /// Whether there is an open batch.
    pub(crate) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Whether there is something to send now. Batches up to the number `flushed` do not wait for more
    /// records.
    pub(crate) fn is_ready(&self, now: Duration, flushed: u64, limits: &Limits) -> bool {
        self.sequencer.is_ready(self.open.as_ref().is_some_and(|open| open.is_due(now, flushed, limits)))
    }

    /// The next step. `current` is the producer's newest identity. A returned batch counts as sent.
    pub(crate) fn next(&mut self, now: Duration, flushed: u64, limits: &Limits, current: Identity) -> ToDo {
        let is_due = self.open.as_ref().is_some_and(|open| open.is_due(now, flushed, limits));
        if is_due && self.sequencer.is_short_of_batches() {
            self.close();
        }
        match self.sequencer.next(current) {
            Next::Nothing => ToDo::Nothing,
            Next::AnotherIdentity => ToDo::AnotherIdentity,
            Next::Send { batch, identity, base_sequence } => {
                let Some(Closed { batch: closed, .. }) = self.closed.iter().find(|it| it.number == batch)
                else {
                    return ToDo::Nothing;
                };
                let header =
                    closed.header().with_producer(identity.id, identity.epoch, Sequence(base_sequence));
                let records = closed.bytes().slice_ref(closed.payload());
                ToDo::Send(Box::new(Sending { batch, header, records }))
            }
        }
    }

    /// The broker has written the batch, with its first record at `base_offset`, if it reported that.
    pub(crate) fn written(&mut self, batch: BatchNumber, base_offset: Option<i64>) -> Option<Settled> {
        match self.sequencer.ended(batch, Attempt::Written) {
            AfterAttempt::Delivered => self.settle(batch, |_| Ok(base_offset)),
            _ => None,
        }
    }

    /// An attempt to send the batch has failed with `error`.
    pub(crate) fn failed(&mut self, batch: BatchNumber, attempt: Attempt, error: &Error) -> Option<Settled> {
        let settled = match self.sequencer.ended(batch, attempt) {
            AfterAttempt::Failed(written) => self.give_up(batch, written, error),
            _ => None,
        };
        self.last_error = Some(error.clone());
        settled
    }

    /// The broker refused the batch because of the records in `invalid`, by index. The other records fail
    /// with `others`.
    pub(crate) fn refused_because_of(
        &mut self,
        batch: BatchNumber,
        invalid: BTreeMap<u32, Error>,
        others: &Error,
    ) -> Option<Settled> {
        let mut settled = self.failed(batch, Attempt::Failed, others)?;
        let records = settled.records;
        if let Err(failed) = &mut settled.result {
            let written = failed.error.written().unwrap_or(Written::Maybe);
            // The broker may name records that do not exist.
            let invalid = invalid.into_iter().filter(|(index, _)| *index < records);
            failed.invalid = invalid.map(|(index, error)| (index, self.of_record(written, &error))).collect();
            if failed.invalid.is_empty() {
                // If no record were marked as invalid, callers that retry would do so forever.
                failed.error = self.of_record(written, &others.clone().with_kind(ErrorKind::InvalidRecord));
            }
        }
        Some(settled)
    }

    /// Gives up a batch, even if retries are possible.
    pub(crate) fn abandon(&mut self, batch: BatchNumber, error: &Error) -> Option<Settled> {
        let written = self.sequencer.abandon(batch)?;
        self.give_up(batch, written, error)
    }

    /// Splits a batch that the broker refused as too large. Returns by how many bytes the partition grows,
    /// and the news for the senders. `None` if the batch has only one record, or must keep its sequence
    /// numbers because an earlier attempt may have been written.
    pub(crate) fn split(&mut self, batch: BatchNumber) -> Option<(usize, News)> {
        let at = self.closed.iter().position(|closed| closed.number == batch)?;
        let Closed { batch: whole, since, opening, .. } = &self.closed[at];
        let since = *since;
        let opening = *opening;
        let parts = halves(whole)?;
        let numbers = parts.each_ref().map(|part| {
            self.last_number += 1;
            (BatchNumber(self.last_number), part.header().record_count)
        });
        self.sequencer.ended(batch, Attempt::Refused);
        if !self.sequencer.split(batch, &numbers) {
            return None;
        }
        let whole = self.closed.remove(at)?;
        let mut moved = Vec::new();
        let mut from = 0;
        let mut weight = 0;
        for (place, (part, (number, records))) in (at..).zip(parts.into_iter().zip(numbers)) {
            let outcome = Outcome::new(self.topic.clone(), self.index, self.on_failure.clone());
            moved.push(Moved { from, to: outcome.clone(), index: 0 });
            from += records.unsigned_abs();
            let part = Closed { number, batch: part, outcome, since, opening };
            weight += part.weight();
            self.closed.insert(place, part);
        }
        Some((weight.saturating_sub(whole.weight()), News::Moved(whole.outcome, moved)))
    }

    /// Lets the delivery timeout count from this time, for the batches that are older.
    pub(crate) fn restart_timeout(&mut self, at: Duration) {
        self.restarted_at = self.restarted_at.max(at);
    }

    /// Gives up all batches whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Duration, limits: &Limits, settled: &mut Vec<Settled>) {
        let restarted_at = self.restarted_at;
        let is_late =
            |since: Duration| since.max(restarted_at).saturating_add(limits.delivery_timeout) <= now;
        if self.open.as_ref().is_some_and(|open| is_late(open.since)) {
            self.close();
        }
        if !self.closed.front().is_some_and(|oldest| is_late(oldest.since)) {
            return;
        }
        let what = format!("not acknowledged within delivery_timeout ({:?})", limits.delivery_timeout);
        let late = self.with_last_error(Error::new(ErrorKind::Timeout, what));
        let numbers = self.closed.iter().filter(|closed| is_late(closed.since)).map(|closed| closed.number);
        let numbers: Vec<BatchNumber> = numbers.collect();
        settled.extend(numbers.into_iter().filter_map(|number| self.abandon(number, &late)));
    }

    /// When to act next if no record and no response arrives.
    pub(crate) fn next_deadline(&self, now: Duration, limits: &Limits) -> Option<Duration> {
        let closing = self.open.as_ref().map(|open| open.since.saturating_add(limits.linger));
        let since = self.closed.front().map(|closed| closed.since);
        let oldest = since.or(self.open.as_ref().map(|open| open.since));
        let expiry = oldest.map(|since| since.max(self.restarted_at).saturating_add(limits.delivery_timeout));
        // A linger time that has passed needs no timer.
        closing.filter(|closing| *closing > now).into_iter().chain(expiry).min()
    }

    /// The number of the oldest pending batch.
    pub(crate) fn oldest(&self) -> Option<u64> {
        let open = self.open.as_ref().map(|open| open.opening);
        self.closed.iter().map(|closed| closed.opening).chain(open).min()
    }

    /// Ends the partition: all pending records fail with `error`.
    pub(crate) fn end(&mut self, error: &Error, settled: &mut Vec<Settled>) {
        self.close();
        let numbers: Vec<BatchNumber> = self.closed.iter().map(|closed| closed.number).collect();
        let error = if error.kind() == ErrorKind::Closed {
            self.with_last_error(error.clone())
        } else {
            error.clone()
        };
        settled.extend(numbers.into_iter().filter_map(|number| self.abandon(number, &error)));
    }

    /// Forgets all sequence numbers. Batches that may have been written fail with `error`, because brokers could
    /// not recognise them under other numbers.
    pub(crate) fn start_over(&mut self, error: &Error) -> Vec<Settled> {
        let in_doubt = self.sequencer.in_doubt().into_iter();
        let settled = in_doubt.filter_map(|number| self.abandon(number, error)).collect();
        self.sequencer = Sequencer::default();
        self.last_error = None;
        for Closed { number, batch, .. } in &self.closed {
            self.sequencer.push(*number, batch.header().record_count);
        }
        settled
    }

    /// See [`Sequencer::await_responses`].
    pub(crate) fn await_responses(&mut self) {
        self.sequencer.await_responses();
    }

    /// See [`Sequencer::retire_identity`].
    pub(crate) fn retire_identity(&mut self) {
        self.sequencer.retire_identity();
    }

    /// Adds why the last attempt has failed to an error that only ends the wait.
    fn with_last_error(&self, error: Error) -> Error {
        match self.last_error.clone() {
            Some(last) => Error::because(error.kind(), format!("{error}; last error: {last}"), last),
            None => error,
        }
    }

    /// Closes the open batch, even before its linger time is over.
    pub(crate) fn close(&mut self) {
        let Some(Open { builder, outcome, since, opening }) = self.open.take() else { return };
        let records = builder.record_count();
        // This cannot fail: the batch has at least one record, and we built it ourselves.
        let Ok(Ok(batch)) = builder.build().map(RecordBatch::parse) else { return };
        self.last_number += 1;
        let number = BatchNumber(self.last_number);
        self.sequencer.push(number, records);
        self.closed.push_back(Closed { number, batch, outcome, since, opening });
    }

    fn give_up(&mut self, batch: BatchNumber, written: Written, error: &Error) -> Option<Settled> {
        let error = self.of_record(written, error);
        self.settle(batch, |closed| {
            Err(FailedBatch { error, invalid: BTreeMap::new(), batch: closed.bytes().clone() })
        })
    }

    fn of_record(&self, written: Written, error: &Error) -> Error {
        let topic = &self.topic;
        let index = self.index;
        let what = match written {
            Written::No => format!("records for {topic}-{index} were not written: {error}"),
            Written::Maybe => format!("records for {topic}-{index} were sent, and may be written: {error}"),
        };
        error.clone().of_record(written, what).about(topic, Some(index))
    }

    fn settle(
        &mut self,
        batch: BatchNumber,
        result: impl FnOnce(&RecordBatch) -> Result<Option<i64>, FailedBatch>,
    ) -> Option<Settled> {
        let at = self.closed.iter().position(|closed| closed.number == batch)?;
        let closed = self.closed.remove(at)?;
        let freed = closed.weight();
        let records = closed.batch.header().record_count.unsigned_abs();
        let result = result(&closed.batch);
        if result.is_ok() {
            self.last_error = None;
        }
        Some(Settled { outcome: closed.outcome, result, records, freed, since: closed.since })
    }
}

impl Open {
    fn is_due(&self, now: Duration, flushed: u64, limits: &Limits) -> bool {
        self.opening <= flushed || self.since.saturating_add(limits.linger) <= now
    }
}

fn new_batch(is_transactional: bool) -> BatchBuilder {
    if is_transactional { BatchBuilder::new().transactional() } else { BatchBuilder::new() }
}

/// The two halves of a batch, or `None` if it has only one record.
fn halves(whole: &RecordBatch) -> Option<[RecordBatch; 2]> {
    let half = whole.header().record_count / 2;
    if half == 0 {
        return None;
    }
    let mut builders = [whole.header().is_transactional(); 2].map(new_batch);
    for (index, record) in (0..).zip(whole.records().ok()?) {
        let record = record.ok()?;
        let of_batch = Record::of_batch(&"".into(), 0, whole.bytes(), &record);
        let builder = &mut builders[usize::from(index >= half)];
        of_batch.with_new(record.timestamp, |record| builder.push(record)).ok()?;
    }
    let [first, second] = builders.map(|builder| RecordBatch::parse(builder.build().ok()?).ok());
    Some([first?, second?])
}

#[cfg(test)]
mod tests {
    use ottla_records::{ProducerEpoch, ProducerId, Records};
    use parking_lot::Mutex;

    use super::*;

    const ME: Identity = Identity { id: ProducerId(7), epoch: ProducerEpoch(0) };
    const WALL: TimestampMs = TimestampMs(1_000);
    const LIMITS: Limits = Limits {
        batch_bytes: 200,
        linger: Duration::from_millis(5),
        delivery_timeout: Duration::from_secs(60),
    };

    struct TestPartition {
        partition: Partition,
        failures: Arc<Mutex<Vec<(Record, Error)>>>,
        /// The size of the partition as counted against the budget.
        bytes: usize,
    }

    impl TestPartition {
        fn new() -> Self {
            let failures = Arc::new(Mutex::new(Vec::new()));
            let noted = failures.clone();
            let on_failure: OnFailure = Arc::new(move |record, error| noted.lock().push((record, error)));
            Self { partition: Partition::new("orders".into(), 3, on_failure, false), failures, bytes: 0 }
        }

        fn append(&mut self, value: &str, now: Duration) -> Delivery {
            let record = Record::new("orders").value(value.to_owned());
            let fit = self.partition.fit(&record, WALL, &LIMITS);
            self.bytes += fit.bytes();
            let arrival = Arrival { now: || now, wall: WALL, opening: 1 };
            self.partition.append(&record, fit, arrival).unwrap()
        }

        fn send(&mut self, now: Duration) -> Option<Box<Sending>> {
            let is_ready = self.partition.is_ready(now, 0, &LIMITS);
            match self.partition.next(now, 0, &LIMITS, ME) {
                ToDo::Send(sending) => {
                    assert!(is_ready);
                    Some(sending)
                }
                _ => None,
            }
        }

        /// Reports the outcomes, and returns the number of freed bytes.
        fn tell(&mut self, settled: impl IntoIterator<Item = Settled>) -> usize {
            let tell = |settled: Settled| {
                match settled.result {
                    Ok(base_offset) => settled.outcome.written(base_offset),
                    Err(failed) => settled.outcome.failed(failed),
                }
                settled.freed
            };
            settled.into_iter().map(tell).sum()
        }

        fn written(&mut self, batch: BatchNumber, base_offset: Option<i64>) -> usize {
            let settled = self.partition.written(batch, base_offset);
            self.tell(settled)
        }

        fn failed(&mut self, batch: BatchNumber, attempt: Attempt, error: &Error) -> usize {
            let settled = self.partition.failed(batch, attempt, error);
            self.tell(settled)
        }

        fn expire(&mut self, now: Duration) -> usize {
            let mut settled = Vec::new();
            self.partition.expire(now, &LIMITS, &mut settled);
            self.tell(settled)
        }
    }

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Otherwise callers that retry all retriable records would do so forever.
    #[test]
    fn a_batch_fails_as_a_whole_if_the_broker_names_no_record() {
        let mut tested = TestPartition::new();
        let mut delivery = tested.append("x", Duration::ZERO);
        let batch = tested.send(LIMITS.linger).unwrap().batch;
        let invalid = BTreeMap::from([(1, Error::new(ErrorKind::InvalidRecord, "no key"))]);
        let others = Error::new(ErrorKind::Retriable, "another record is invalid");
        let settled = tested.partition.refused_because_of(batch, invalid, &others);
        tested.tell(settled);
        let error = delivery.try_get().unwrap().unwrap_err();
        assert_eq!((error.kind(), error.error().written()), (ErrorKind::InvalidRecord, Some(Written::No)));
    }

    fn values(sending: &Sending) -> Vec<Vec<u8>> {
        let records = Records::new(&sending.header, &sending.records).unwrap();
        records.map(|record| record.unwrap().value.unwrap().to_vec()).collect()
    }

    #[test]
    fn a_batch_is_sent_after_its_linger_or_when_it_is_full() {
        let mut tested = TestPartition::new();
        let mut first = tested.append("1", at(0));
        let mut second = tested.append("2", at(3));
        assert_eq!(tested.partition.next_deadline(at(3), &LIMITS), Some(at(5)));
        assert!(tested.send(at(4)).is_none());
        let sending = tested.send(at(5)).unwrap();
        assert_eq!((sending.header.record_count, sending.header.base_sequence), (2, Sequence(0)));
        assert_eq!((sending.header.producer_id, sending.header.producer_epoch), (ME.id, ME.epoch));
        assert_eq!(values(&sending), [b"1", b"2"]);
        let whole = [&sending.header.to_bytes()[..], &sending.records].concat();
        RecordBatch::parse(whole.into()).unwrap().check_crc().unwrap();
        assert_eq!(tested.written(sending.batch, Some(40)), tested.bytes);
        assert_eq!(first.try_get().unwrap().unwrap().offset, Some(40));
        assert_eq!(second.try_get().unwrap().unwrap().offset, Some(41));
        assert_eq!(tested.partition.oldest(), None);

        let before = tested.bytes;
        let _deliveries: Vec<_> = (0..3).map(|_| tested.append(&"x".repeat(100), at(9))).collect();
        let full = tested.send(at(9)).unwrap();
        assert_eq!((full.header.record_count, full.header.base_sequence), (1, Sequence(2)));
        let others = [tested.send(at(9)).unwrap(), tested.send(at(14)).unwrap()];
        assert!(tested.send(at(14)).is_none());
        let sent = [&full, &others[0], &others[1]];
        let sizes = sent.map(|sending| tested.written(sending.batch, None));
        assert_eq!(sizes.iter().sum::<usize>(), tested.bytes - before);
    }

    #[test]
    fn a_batch_keeps_growing_while_nothing_can_be_sent() {
        let mut tested = TestPartition::new();
        let _out = tested.append("0", at(0));
        let out = tested.send(at(5)).unwrap();
        let deliveries: Vec<_> = (0..10_u64).map(|second| tested.append("x", at(second * 1000))).collect();
        assert!(tested.send(at(20_000)).is_none(), "the first batch is sent alone");
        tested.written(out.batch, None);
        assert_eq!(tested.send(at(20_000)).unwrap().header.record_count, 10);
        drop(deliveries);
    }

    #[test]
    fn the_deadline_of_a_batch_is_that_of_its_first_record() {
        let mut tested = TestPartition::new();
        let mut sent = tested.append(&"x".repeat(150), at(0));
        let mut waits = tested.append("later", at(1000));
        assert!(tested.send(at(1000)).is_some() && tested.send(at(1000)).is_none());
        assert_eq!(tested.partition.next_deadline(at(2000), &LIMITS), Some(at(60_000)));
        assert_eq!(tested.expire(at(59_999)), 0);
        let freed = tested.expire(at(60_000));
        let error = sent.try_get().unwrap().unwrap_err();
        assert_eq!((error.kind(), error.error().written()), (ErrorKind::Timeout, Some(Written::Maybe)));
        assert!(
            error.to_string().contains("orders-3 were sent, and may be written: not acknowledged within"),
            "{error}"
        );
        assert!(waits.try_get().is_none());
        assert_eq!(freed + tested.expire(at(61_000)), tested.bytes);
        assert_eq!(waits.try_get().unwrap().unwrap_err().error().written(), Some(Written::No));
        assert_eq!(tested.partition.oldest(), None);
    }

    #[test]
    fn a_refused_batch_is_retried_until_a_permanent_error() {
        let mut tested = TestPartition::new();
        let mut delivery = tested.append("1", at(0));
        let refused = Error::new(ErrorKind::Retriable, "another broker leads it");
        let number = tested.send(at(5)).unwrap().batch;
        assert_eq!(tested.failed(number, Attempt::Refused, &refused), 0);
        assert_eq!(tested.send(at(5)).unwrap().batch, number);
        let invalid = Error::new(ErrorKind::InvalidRecord, "INVALID_RECORD");
        assert_eq!(tested.failed(number, Attempt::Failed, &invalid), tested.bytes);
        let error = delivery.try_get().unwrap().unwrap_err();
        assert_eq!((error.kind(), error.error().written()), (ErrorKind::InvalidRecord, Some(Written::No)));
        assert_eq!(error.into_record().value.unwrap(), "1");
    }

    #[test]
    fn a_timeout_names_the_last_failure_as_its_cause() {
        let mut tested = TestPartition::new();
        let mut delivery = tested.append("1", at(0));
        let number = tested.send(at(5)).unwrap().batch;
        tested.failed(number, Attempt::Refused, &Error::new(ErrorKind::Retriable, "broker 7 is on fire"));
        tested.expire(at(60_000));
        let error = delivery.try_get().unwrap().unwrap_err();
        assert_eq!((error.kind(), error.error().written()), (ErrorKind::Timeout, Some(Written::No)));
        assert!(error.to_string().contains("last error: broker 7 is on fire"), "{error}");
    }

    #[test]
    fn a_close_names_the_last_failure_as_its_cause() {
        let mut tested = TestPartition::new();
        let mut delivery = tested.append("1", at(0));
        let number = tested.send(at(5)).unwrap().batch;
        tested.failed(number, Attempt::Refused, &Error::new(ErrorKind::Retriable, "the disk is full"));
        let mut settled = Vec::new();
        tested.partition.end(&Error::new(ErrorKind::Closed, "closed"), &mut settled);
        tested.tell(settled);
        let error = delivery.try_get().unwrap().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Closed);
        assert!(error.to_string().ends_with("closed; last error: the disk is full"), "{error}");
    }

    #[test]
    fn a_batch_that_is_too_large_is_split_and_keeps_its_sequence_numbers() {
        let mut tested = TestPartition::new();
        let mut deliveries: Vec<_> = (0..5).map(|value| tested.append(&value.to_string(), at(0))).collect();
        let whole = tested.send(at(5)).unwrap();
        drop(deliveries.remove(4));
        let (grown, news) = tested.partition.split(whole.batch).unwrap();
        news.tell();
        tested.bytes += grown;
        let first = tested.send(at(5)).unwrap();
        assert!(tested.send(at(5)).is_none(), "one at a time, until all outcomes are known");
        assert_eq!(
            (values(&first), first.header.base_sequence),
            (vec![b"0".to_vec(), b"1".to_vec()], Sequence(0))
        );
        let mut freed = tested.written(first.batch, Some(10));
        let second = tested.send(at(5)).unwrap();
        assert_eq!((second.header.record_count, second.header.base_sequence), (3, Sequence(2)));
        let refused = Error::new(ErrorKind::InvalidRecord, "INVALID_RECORD");
        freed += tested.failed(second.batch, Attempt::Failed, &refused);
        assert_eq!(freed, tested.bytes);
        let told: Vec<_> = deliveries.iter_mut().map(|delivery| delivery.try_get().unwrap()).collect();
        assert_eq!(told[0].as_ref().unwrap().offset, Some(10));
        assert_eq!(told[1].as_ref().unwrap().offset, Some(11));
        for (told, value) in told[2..].iter().zip(["2", "3"]) {
            assert_eq!(told.as_ref().unwrap_err().record().value.as_ref().unwrap(), value);
        }
        assert_eq!(tested.failures.lock()[0].0.value.as_ref().unwrap(), "4", "no code awaits it");
    }

    #[test]
    fn a_batch_with_one_record_cannot_be_split() {
        let mut tested = TestPartition::new();
        let _delivery = tested.append("1", at(0));
        let number = tested.send(at(5)).unwrap().batch;
        assert!(tested.partition.split(number).is_none());
    }

    #[test]
    fn pending_deliveries_fail_when_the_producer_ends() {
        let mut tested = TestPartition::new();
        let mut sent = tested.append("1", at(0));
        tested.send(at(5)).unwrap();
        let mut waits = tested.append("2", at(6));
        drop(tested.append("3", at(6)));
        let closed = Error::new(ErrorKind::Closed, "the producer was closed");
        let mut settled = Vec::new();
        tested.partition.end(&closed, &mut settled);
        assert_eq!(tested.tell(settled), tested.bytes);
        for (delivery, written) in [(&mut sent, Written::Maybe), (&mut waits, Written::No)] {
            let error = delivery.try_get().unwrap().unwrap_err();
            assert_eq!((error.kind(), error.error().written()), (ErrorKind::Closed, Some(written)));
        }
        let failures = tested.failures.lock();
        assert_eq!(failures.len(), 1);
        assert_eq!(failures[0].0.value.as_deref(), Some(&b"3"[..]));
    }
}
