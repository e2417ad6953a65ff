//! Reports the outcome of each record to its sender.

use std::{
    collections::BTreeMap,
    error, fmt, mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use ottla_records::{BatchError, RecordBatch, walk};
use parking_lot::Mutex;

use super::record::{Record, RecordMetadata};
use crate::error::{Error, ErrorKind};

/// The callback for records that fail while no code awaits them.
pub(crate) type OnFailure = Arc<dyn Fn(Record, Error) + Send + Sync>;

/// The outcome of a batch. The batch and the deliveries of its records share it.
pub(crate) struct Outcome {
    topic: Arc<str>,
    partition: i32,
    on_failure: OnFailure,
    state: Mutex<OutcomeState>,
}

enum OutcomeState {
    Pending {
        /// The waker of each record, if its delivery is being awaited.
        waiting: Vec<Option<Waker>>,
        /// Records whose delivery was dropped.
        left: Vec<u32>,
    },
    /// The offset of the first record, if the broker reported it.
    Written(Option<i64>),
    Failed(FailedBatch),
    /// A single record that never became part of a batch.
    Returned(Error, Box<Record>),
    /// The records are in other batches now.
    Moved(Vec<Moved>),
}

/// A batch that failed, and the reason.
#[derive(Clone)]
pub(crate) struct FailedBatch {
    /// The error of all records that are not in `invalid`.
    pub(crate) error: Error,
    /// The errors of individual records that the broker named, by index in the batch.
    pub(crate) invalid: BTreeMap<u32, Error>,
    /// The uncompressed batch. Its records are returned to their senders from here.
    pub(crate) batch: Bytes,
}

impl FailedBatch {
    fn error_of(&self, index: u32) -> Error {
        self.invalid.get(&index).unwrap_or(&self.error).clone()
    }
}

/// The new place of the records from index `from` on, up to the next entry.
pub(crate) struct Moved {
    pub(crate) from: u32,
    pub(crate) to: Arc<Outcome>,
    /// The index of the first of them in the new batch.
    pub(crate) index: u32,
}

impl Outcome {
    pub(crate) fn new(topic: Arc<str>, partition: i32, on_failure: OnFailure) -> Arc<Self> {
        let state = Mutex::new(OutcomeState::Pending { waiting: Vec::new(), left: Vec::new() });
        Arc::new(Self { topic, partition, on_failure, state })
    }

    /// The batch was written, with its first record at this offset.
    pub(crate) fn written(&self, base_offset: Option<i64>) {
        self.settle(OutcomeState::Written(base_offset));
    }

    pub(crate) fn failed(&self, failed: FailedBatch) {
        let mut left = self.settle(OutcomeState::Failed(failed.clone()));
        if left.is_empty() {
            return;
        }
        left.sort();
        let mut left = left.into_iter().peekable();
        let batch = &failed.batch;
        self.each_record(batch, |index, record| {
            if left.next_if_eq(&index).is_some() {
                (self.on_failure)(
                    Record::of_batch(&self.topic, self.partition, batch, record),
                    failed.error_of(index),
                );
            }
        });
    }

    /// A record that never became part of a batch has failed.
    pub(crate) fn returned(&self, error: Error, record: Record) {
        let left = self.settle(OutcomeState::Returned(error.clone(), Box::new(record.clone())));
        if !left.is_empty() {
            (self.on_failure)(record, error);
        }
    }

    /// The records continue in other batches. Do not call this while holding the lock of one of those.
    pub(crate) fn moved(&self, to: Vec<Moved>) {
        let others: Vec<_> = to.iter().map(|moved| (moved.from, moved.to.clone(), moved.index)).collect();
        for index in self.settle(OutcomeState::Moved(to)) {
            if let Some((from, to, first)) = others.iter().rev().find(|(from, ..)| *from <= index) {
                drop(Delivery::new(to.clone(), first + (index - from)));
            }
        }
    }

    /// Sets the outcome, unless there is one already. Returns the records whose delivery was dropped.
    fn settle(&self, settled: OutcomeState) -> Vec<u32> {
        let mut state = self.state.lock();
        let OutcomeState::Pending { waiting, left } = &mut *state else { return Vec::new() };
        let waiting = mem::take(waiting);
        let left = mem::take(left);
        *state = settled;
        drop(state);
        waiting.into_iter().flatten().for_each(Waker::wake);
        left
    }

    fn record(&self, batch: &Bytes, index: u32) -> Record {
        let mut found = None;
        self.each_record(batch, |number, record| {
            if number == index {
                found = Some(Record::of_batch(&self.topic, self.partition, batch, record));
            }
        });
        // Each delivery belongs to a record of the batch.
        found.unwrap_or_else(|| unreachable!("record {index} is not in its batch"))
    }

    /// Visits each record of a batch that this producer has built.
    fn each_record(&self, batch: &Bytes, mut look: impl FnMut(u32, &walk::Record<'_>)) {
        let mut all = || -> Result<(), BatchError> {
            for (index, record) in (0..).zip(RecordBatch::parse(batch.clone())?.records()?) {
                look(index, &record?);
            }
            Ok(())
        };
        if let Err(error) = all() {
            unreachable!("a batch of {} that was built here cannot be read: {error}", self.topic);
        }
    }
}

/// Outcomes that were determined under a lock. They are reported after it is released.
#[must_use]
pub(crate) enum News {
    Written(Arc<Outcome>, Option<i64>),
    Failed(Arc<Outcome>, FailedBatch),
    Returned(Arc<Outcome>, Error, Record),
    Moved(Arc<Outcome>, Vec<Moved>),
}

impl News {
    /// Reports the outcome to the deliveries.
    pub(crate) fn tell(self) {
        match self {
            Self::Written(outcome, base_offset) => outcome.written(base_offset),
            Self::Failed(outcome, failed) => outcome.failed(failed),
            Self::Returned(outcome, error, record) => outcome.returned(error, record),
            Self::Moved(outcome, to) => outcome.moved(to),
        }
    }
}

/// The future outcome of one record: its position in the log, or the error.
///
/// It uses no memory besides a pointer to its batch. Dropping it cancels nothing. If the record fails after
/// that, the failure goes to [`on_failure`](super::ProducerBuilder::on_failure).
#[must_use = "if it is dropped, a failure goes to `on_failure`"]
pub struct Delivery {
    outcome: Arc<Outcome>,
    index: u32,
    /// Whether the outcome was already returned.
    is_told: bool,
}

/// The outcome of a record, or `None` while it is pending.
type Told = Option<Result<RecordMetadata, SendError>>;

impl Delivery {
    pub(crate) fn new(outcome: Arc<Outcome>, index: u32) -> Self {
        Self { outcome, index, is_told: false }
    }

    /// Redirects an earlier delivery of the same record to this one.
    pub(crate) fn into_moved(mut self) -> Moved {
        self.is_told = true;
        Moved { from: 0, to: self.outcome.clone(), index: self.index }
    }

    /// The outcome of the record, or `None` while it is pending.
    pub fn try_get(&mut self) -> Option<Result<RecordMetadata, SendError>> {
        self.look(|_, _| ())
    }

    /// Blocks the thread until the outcome is known: see [`blocking`](crate::blocking).
    ///
    /// # Errors
    /// The record has failed: see [`Error::written`].
    pub fn wait(self) -> Result<RecordMetadata, SendError> {
        crate::block_on(self)
    }

    /// Returns the outcome. Calls `wait` if it is still pending.
    fn look(&mut self, wait: impl FnOnce(&mut Vec<Option<Waker>>, usize)) -> Told {
        loop {
            let mut state = self.outcome.state.lock();
            let told = match &mut *state {
                OutcomeState::Moved(moved) => {
                    let (to, index) = moved_to(moved, self.index);
                    drop(state);
                    self.outcome = to;
                    self.index = index;
                    continue;
                }
                OutcomeState::Pending { waiting, .. } => {
                    wait(waiting, self.index as usize);
                    return None;
                }
                OutcomeState::Written(base_offset) => Ok(RecordMetadata {
                    topic: self.outcome.topic.clone(),
                    partition: self.outcome.partition,
                    offset: base_offset.map(|base| base.saturating_add(self.index.into())),
                }),
                OutcomeState::Failed(failed) => {
                    let record = self.outcome.record(&failed.batch, self.index);
                    Err(SendError::new(record, failed.error_of(self.index)))
                }
                OutcomeState::Returned(error, record) => {
                    Err(SendError::new((**record).clone(), error.clone()))
                }
            };
            drop(state);
            self.is_told = true;
            return Some(told);
        }
    }
}

/// The new outcome and index of a record.
fn moved_to(moved: &[Moved], index: u32) -> (Arc<Outcome>, u32) {
    match moved.iter().rev().find(|moved| moved.from <= index) {
        Some(Moved { from, to, index: first }) => (to.clone(), first + (index - from)),
        // The first entry starts with record 0.
        None => unreachable!("record {index} has gone nowhere"),
    }
}

impl Future for Delivery {
    type Output = Result<RecordMetadata, SendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let told = self.look(|waiting, index| {
            if waiting.len() <= index {
                waiting.resize_with(index + 1, || None);
            }
            match &mut waiting[index] {
                Some(waker) => waker.clone_from(context.waker()),
                none => *none = Some(context.waker().clone()),
            }
        });
        told.map_or(Poll::Pending, Poll::Ready)
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if self.is_told {
            return;
        }
        let mut state = self.outcome.state.lock();
        match &mut *state {
            OutcomeState::Written(_) => {}
            OutcomeState::Pending { waiting, left } => {
                let waker = waiting.get_mut(self.index as usize).and_then(Option::take);
                left.push(self.index);
                drop(state);
                drop(waker);
            }
            OutcomeState::Moved(moved) => {
                let (to, index) = moved_to(moved, self.index);
                drop(state);
                drop(Self::new(to, index));
            }
            OutcomeState::Failed(..) | OutcomeState::Returned(..) => {
                drop(state);
                if let Some(Err(SendError { record, error })) = self.try_get() {
                    (self.outcome.on_failure)(*record, error);
                }
            }
        }
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery")
            .field("topic", &self.outcome.topic)
            .field("partition", &self.outcome.partition)
            .field("index", &self.index)
            .finish_non_exhaustive()
    }
}

/// A record that was not delivered, or not confirmed, and the reason.
#[derive(Debug)]
pub struct SendError {
    record: Box<Record>,
    error: Error,
}

impl SendError {
    pub(crate) fn new(record: Record, error: Error) -> Self {
        Self { record: Box::new(record), error }
    }

    /// Returns the record, for example to send it again.
    pub fn into_record(self) -> Record {
        *self.record
    }

    /// The record.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// The error. [`Error::written`] says whether the record may still be in the log.
    pub fn error(&self) -> &Error {
        &self.error
    }

    /// The kind of failure.
    pub fn kind(&self) -> ErrorKind {
        self.error.kind()
    }
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a record for topic {} was not delivered: {}", self.record.topic, self.error)
    }
}

impl error::Error for SendError {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        Some(&self.error)
    }
}

impl From<SendError> for Error {
    fn from(failed: SendError) -> Self {
        failed.error
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        task::Wake,
    };

    use ottla_records::{BatchBuilder, TimestampMs};

    use super::*;
    use crate::error::Written;

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    type Failures = Arc<Mutex<Vec<(Record, Error)>>>;

    /// Three records, their batch, and the failures passed to `on_failure`.
    fn three() -> ([Record; 3], Arc<Outcome>, Bytes, Failures) {
        let records = [
            Record { timestamp: Some(7), ..Record::new("orders").key("k").value("v").partition(3) },
            Record {
                timestamp: Some(5),
                ..Record::new("orders").header("h", "1").header("h", "2").partition(3)
            },
            Record { timestamp: Some(9), ..Record::new("orders").key("").partition(3) },
        ];
        let mut builder = BatchBuilder::new();
        for record in &records {
            record.with_new(TimestampMs(1), |record| builder.push(record)).unwrap();
        }
        let failures = Failures::default();
        let noted = failures.clone();
        let on_failure = Arc::new(move |record, error| noted.lock().push((record, error)));
        (records, Outcome::new("orders".into(), 3, on_failure), builder.build().unwrap(), failures)
    }

    fn poll(delivery: &mut Delivery, woken: &Arc<Woken>) -> Poll<Result<RecordMetadata, SendError>> {
        Pin::new(delivery).poll(&mut Context::from_waker(&Waker::from(woken.clone())))
    }

    fn late(batch: Bytes) -> FailedBatch {
        let error = Error::new(ErrorKind::Timeout, "no answer").of_record(Written::Maybe, "gave up");
        FailedBatch { error, invalid: BTreeMap::new(), batch }
    }

    #[test]
    fn a_waiting_delivery_is_woken_once_and_gets_its_offset() {
        let (_, outcome, _, failures) = three();
        let woken = Arc::new(Woken::default());
        let mut deliveries: Vec<_> = (0..3).map(|index| Delivery::new(outcome.clone(), index)).collect();
        for delivery in &mut deliveries[..2] {
            assert!(poll(delivery, &woken).is_pending() && poll(delivery, &woken).is_pending());
        }
        outcome.written(Some(100));
        outcome.written(Some(200));
        assert_eq!(woken.0.load(Ordering::Relaxed), 2);
        for (delivery, offset) in deliveries.iter_mut().zip(100..) {
            let Poll::Ready(Ok(told)) = poll(delivery, &woken) else { panic!("{offset}") };
            assert_eq!((&*told.topic, told.partition, told.offset), ("orders", 3, Some(offset)));
        }
        drop(deliveries);
        assert!(failures.lock().is_empty());
    }

    #[test]
    fn failed_records_are_returned_unchanged() {
        let (records, outcome, batch, failures) = three();
        let deliveries: Vec<_> = (0..3).map(|index| Delivery::new(outcome.clone(), index)).collect();
        outcome.failed(late(batch));
        for (mut delivery, record) in deliveries.into_iter().zip(records) {
            let error = delivery.try_get().unwrap().unwrap_err();
            assert_eq!((error.kind(), error.error().written()), (ErrorKind::Timeout, Some(Written::Maybe)));
            assert_eq!(*error.record(), record);
            assert_eq!(error.into_record(), record);
        }
        assert!(failures.lock().is_empty());
    }

    #[test]
    fn a_failure_without_a_waiting_delivery_is_reported_once() {
        let (records, outcome, batch, failures) = three();
        let mut deliveries: Vec<_> = (0..3).map(|index| Delivery::new(outcome.clone(), index)).collect();
        let woken = Arc::new(Woken::default());
        assert!(poll(&mut deliveries[2], &woken).is_pending());
        // One is dropped before the failure, one after it, and one after its outcome was returned.
        drop(deliveries.remove(0));
        outcome.failed(late(batch));
        assert_eq!(failures.lock().len(), 1);
        drop(deliveries.remove(0));
        assert!(poll(&mut deliveries[0], &woken).is_ready());
        drop(deliveries);
        let told: Vec<_> = failures.lock().iter().map(|(record, _)| record.clone()).collect();
        assert_eq!(told, records[..2]);
    }

    #[test]
    fn a_dropped_delivery_is_not_woken() {
        let (_, outcome, _, failures) = three();
        let woken = Arc::new(Woken::default());
        let mut delivery = Delivery::new(outcome.clone(), 0);
        assert!(poll(&mut delivery, &woken).is_pending());
        drop(delivery);
        outcome.written(None);
        assert_eq!(woken.0.load(Ordering::Relaxed), 0);
        assert!(failures.lock().is_empty());
        assert_eq!(Delivery::new(outcome, 0).try_get().unwrap().unwrap().offset, None);
    }

    #[test]
    fn a_delivery_is_small() {
        assert!(size_of::<Delivery>() <= 16);
    }
}
