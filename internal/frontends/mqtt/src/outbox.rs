//! Gathers the messages of all clients into one batch for each partition. The batches are appended as soon as the tasks
//! that are ready have had their turn.
//!
//! With several logs, the outbox also remembers the order of the messages, so that the follower can keep it.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    error::Error,
    rc::Rc,
    sync::Arc,
    task::{Context, Waker},
};

use ottla_engine::{
    Broker, BrokerHandle, Refused, RefusedFor, Topic, compressed_if_possible, partition_for,
    schemas::ValidationError,
};
use ottla_lean::{SortedMap, task::spawn_local};
use ottla_mqtt_protocol::{Publish, Reason};
use ottla_records::{BatchBuilder, Compression, LogId, NewRecord};
use ottla_storage::Ticket;
use tokio::{sync::Notify, task::coop::unconstrained};

use crate::{
    commit::Commit,
    journal::LogIds,
    record::{Origin, with_record},
    term::{Appending, Term},
};

/// When the open batches have this many bytes together, they are appended at once.
const OPEN_BYTES_MAX: usize = 256 << 10;
/// A batch takes further messages up to this size.
const BATCH_BYTES: usize = 64 << 10;
/// The most runs that wait for the follower. Further messages keep their order only within each log.
const RUNS_MAX: usize = 1 << 15;

/// The batches that are not durable yet.
pub(crate) struct Outbox {
    handle: Rc<BrokerHandle>,
    ids: LogIds,
    term: Rc<Term>,
    open: RefCell<SortedMap<LogId, OpenBatch>>,
    open_bytes: Cell<usize>,
    /// The commits of open and appended batches, the oldest first.
    pending: RefCell<VecDeque<Commit>>,
    filled: Notify,
    /// How many batches have failed.
    pub(crate) failures: Rc<Cell<u32>>,
    pub(crate) order: RefCell<Order>,
    /// Signals that the batch of a run has its outcome.
    pub(crate) finished: Rc<Notify>,
}

/// The order of the messages that the follower has not read yet.
#[derive(Default)]
pub(crate) struct Order {
    /// Whether there is more than one routed log.
    pub(crate) is_needed: bool,
    pub(crate) runs: VecDeque<Run>,
}

/// Messages that were published one after the other, and went into the same batch.
pub(crate) struct Run {
    pub(crate) log: LogId,
    pub(crate) commit: Commit,
    /// The number of records in the batch after the last of them.
    pub(crate) end: i64,
}

struct OpenBatch {
    topic: Arc<Topic>,
    partition: usize,
    builder: BatchBuilder,
    commit: Commit,
}

/// Why a topic does not take a message.
pub(crate) enum Unfit {
    /// It is larger than the `max.message.bytes` of this topic.
    TooLarge(Arc<str>),
    Schema(ValidationError),
}

impl Unfit {
    pub(crate) fn reason(&self) -> Reason {
        match self {
            Self::Schema(ValidationError::Invalid(_)) => Reason::PAYLOAD_FORMAT_INVALID,
            Self::Schema(ValidationError::Unavailable(_)) => Reason::SERVER_BUSY,
            Self::TooLarge(_) => Reason::QUOTA_EXCEEDED,
        }
    }

    pub(crate) fn refused_for(&self) -> RefusedFor {
        match self {
            Self::TooLarge(_) => RefusedFor::Size,
            Self::Schema(error) => RefusedFor::of_validation(error),
        }
    }

    /// Reports the refusal of a will or an event, which `subject` names.
    pub(crate) fn report(&self, broker: &Broker, topic: &str, subject: &str) {
        broker.report_refused(Refused::new(topic, self.refused_for(), 1), &self.why(subject));
    }

    /// The reason in words. `subject` names the message.
    pub(crate) fn why(&self, subject: &str) -> String {
        match self {
            Self::TooLarge(topic) => {
                format!("{subject} is larger than the max.message.bytes of the topic {topic}")
            }
            Self::Schema(error) => format!("{subject} is not accepted, because {error}"),
        }
    }
}

impl Outbox {
    pub(crate) fn new(handle: Rc<BrokerHandle>, ids: LogIds, term: Rc<Term>) -> Self {
        let (open, open_bytes, pending, filled, failures, order, finished) = Default::default();
        Self { handle, ids, term, open, open_bytes, pending, filled, failures, order, finished }
    }

    /// Adds a message. Messages with the same key keep their order.
    pub(crate) fn publish(
        &self,
        topic: &Arc<Topic>,
        key: &str,
        message: &Publish<'_>,
        origin: Origin,
    ) -> Result<Commit, Unfit> {
        let now = self.handle.broker().clock().wall();
        let run = with_record(message, key, origin, now, |record| self.push(topic, record))?;
        let (commit, Order { is_needed, runs }) = (run.commit.clone(), &mut *self.order.borrow_mut());
        if *is_needed && runs.len() < RUNS_MAX {
            runs.pop_back_if(|last| last.commit.is(&commit));
            runs.push_back(run);
        }
        Ok(commit)
    }

    /// Adds a record to the partition of its key. This checks its schema ids, so that it cannot make its batch fail.
    pub(crate) fn push(&self, topic: &Arc<Topic>, record: &NewRecord<'_>) -> Result<Run, Unfit> {
        if let Some(mut validator) = self.handle.broker().validator(topic) {
            validator.check_ids(record).map_err(Unfit::Schema)?;
        }
        let partition = partition_for(record.key.unwrap_or_default(), self.term.partitions(topic).len());
        let (log, mut open) = (self.ids.of(topic.partitions[partition].id()), self.open.borrow_mut());
        // Compression can make a batch a little larger.
        let bytes_max = BATCH_BYTES.min(topic.settings.max_message_bytes as usize / 2);
        if open.get(&log).is_some_and(|batch| batch.builder.would_be_size(record) > bytes_max)
            && let Some(full) = open.remove(&log)
        {
            let commit = full.commit.clone();
            self.append(full);
            // That batch may have an earlier message of the same client.
            if commit.outcome() == Some(false) {
                return Ok(Run { log, commit, end: 0 });
            }
        }
        if !open.contains_key(&log) {
            self.check_record(topic, record)?;
        }
        let batch = open.entry(log).or_insert_with(|| self.begin(topic, partition));
        let before = batch.builder.size();
        batch.builder.push(record).map_err(|_| Unfit::TooLarge(topic.name.clone()))?;
        self.open_bytes.update(|bytes| bytes + batch.builder.size() - before);
        let run = Run { log, commit: batch.commit.clone(), end: batch.builder.record_count() as i64 };
        // If the storage refuses a large message, the next one of another client must not fail with it.
        if batch.builder.size() > bytes_max {
            open.remove(&log).into_iter().for_each(|batch| self.append(batch));
        }
        drop(open);
        if self.open_bytes.get() >= OPEN_BYTES_MAX {
            self.flush();
        }
        Ok(run)
    }

    /// The commits of all messages that are not durable yet.
    pub(crate) fn pending(&self) -> Vec<Commit> {
        self.pending.borrow().iter().filter(|commit| commit.outcome().is_none()).cloned().collect()
    }

    pub(crate) async fn run(&self) {
        loop {
            self.filled.notified().await;
            self.flush();
        }
    }

    /// Checks that a topic takes a message of this size.
    pub(crate) fn check_size(&self, topic: &Topic, key: &str, message: &Publish<'_>) -> Result<(), Unfit> {
        let now = self.handle.broker().clock().wall();
        with_record(message, key, Origin::default(), now, |record| self.check_record(topic, record))
    }

    fn check_record(&self, topic: &Topic, record: &NewRecord<'_>) -> Result<(), Unfit> {
        let size = BatchBuilder::new().would_be_size(record);
        let fits = size <= topic.settings.max_message_bytes as usize || size <= self.batch_bytes_max(topic);
        if fits { Ok(()) } else { Err(Unfit::TooLarge(topic.name.clone())) }
    }

    /// `mqtt.max.packet.bytes` has limited the message already. A further limit counts only if the operator has asked for it.
    fn batch_bytes_max(&self, topic: &Topic) -> usize {
        let settings = self.handle.broker().settings();
        let is_limited = topic.given.given("max.message.bytes").is_some()
            || (settings.given("message.max.bytes").is_some()
                && settings.given("mqtt.max.packet.bytes").is_none());
        if is_limited {
            topic.settings.max_message_bytes as usize
        } else {
            self.handle.broker().batch_bytes_max(topic)
        }
    }

    fn begin(&self, topic: &Arc<Topic>, partition: usize) -> OpenBatch {
        let (commit, mut pending) = (Commit::default(), self.pending.borrow_mut());
        while pending.pop_front_if(|commit| commit.outcome().is_some()).is_some() {}
        pending.push_back(commit.clone());
        self.filled.notify_one();
        OpenBatch { topic: topic.clone(), partition, builder: BatchBuilder::new(), commit }
    }

    pub(crate) fn flush(&self) {
        self.open_bytes.set(0);
        self.open.take().into_values().for_each(|batch| self.append(batch));
    }

    fn append(&self, OpenBatch { topic, partition, builder, commit }: OpenBatch) {
        let (records, finished) =
            (builder.record_count() as i64, self.order.borrow().is_needed.then(|| self.finished.clone()));
        let (ticket, broker) = (self.submit(&topic, partition, builder), self.handle.broker().clone());
        let failures = self.failures.clone();
        let mut finishing = Box::pin(unconstrained(async move {
            let appending = async {
                let (_permit, ticket) = ticket?;
                Ok::<_, Box<dyn Error>>(ticket.await?.base_offset)
            };
            match appending.await {
                Ok(first) => commit.finish_at(first..first.plus(records)),
                Err(error) => {
                    let reason = match error.downcast_ref() {
                        Some(error) => RefusedFor::of_append(error),
                        None => {
                            Some(error.downcast_ref().map_or(RefusedFor::Invalid, RefusedFor::of_produce))
                        }
                    };
                    if let Some(reason) = reason {
                        let refused = Refused::new(&topic.name, reason, records.unsigned_abs());
                        broker
                            .report_refused(refused, &format_args!("storing MQTT messages failed: {error}"));
                    }
                    failures.update(|count| count.wrapping_add(1));
                    commit.finish(false);
                }
            }
            finished.inspect(|finished| finished.notify_one());
        }));
        // A refusal must be known before the next message is added.
        if finishing.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            spawn_local(finishing);
        }
    }

    fn submit(
        &self,
        topic: &Topic,
        partition: usize,
        builder: BatchBuilder,
    ) -> Result<(Appending, Ticket), Box<dyn Error>> {
        let (mut batch, mut limits) = (builder.build()?, self.handle.limits(topic));
        limits.size_max = limits.size_max.max(batch.len());
        if let Some(level) = topic.settings.compression.filter(|it| it.compression() != Compression::None) {
            batch = compressed_if_possible(batch, level, &limits);
        }
        let permit = self.term.permit(topic.partitions[partition].id())?;
        Ok((permit, self.handle.append_validated(topic, i32::try_from(partition)?, &batch, &limits, None)?))
    }
}
