//! Gathers the messages of all clients into one batch for each partition. The batches are appended as soon as the tasks
//! that are ready have had their turn.
//!
//! A batch that needs its topic's codec waits in a queue for a worker. The later batches of its log wait behind it.
//!
//! With several logs, the outbox also remembers the order of the messages, so that the follower can keep it.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    sync::Arc,
    task::{Context, Waker},
};

use bytes::Bytes;
use ottla_engine::{
    Broker, BrokerHandle, Reach, Refused, RefusedFor, Topic, WriteError, partition_for,
    records::{self, PreparedBatch, schemas::ValidationError},
};
use ottla_mqtt_protocol::{Publish, Reason};
use ottla_records::{BatchBuilder, LogId, NewRecord};
use tokio::{
    sync::Notify,
    task::{coop::unconstrained, spawn_local},
};

use crate::{
    commit::Commit,
    record::{LogIds, Origin, with_record},
    term::Term,
};

/// When the open batches have this many bytes together, they are appended at once.
const OPEN_BYTES_MAX: usize = 256 << 10;
/// A batch takes further messages up to this size.
const BATCH_BYTES: usize = 64 << 10;
/// When the queued batches have this many bytes, messages for topics with a codec wait in their connections.
const QUEUED_BYTES_MAX: usize = 256 << 10;
/// The most runs that wait for the follower. Further messages keep their order only within each log.
const RUNS_MAX: usize = 1 << 15;

/// The batches that are not durable yet.
pub(crate) struct Outbox {
    handle: Rc<BrokerHandle>,
    ids: LogIds,
    term: Rc<Term>,
    open: RefCell<BTreeMap<LogId, OpenBatch>>,
    open_bytes: Cell<usize>,
    /// The batches that wait for a worker. The first one stays here while it is compressed.
    queued: RefCell<VecDeque<SealedBatch>>,
    queued_bytes: Cell<usize>,
    enqueued: Notify,
    dequeued: Notify,
    /// The commits of open, queued and appended batches, the oldest first.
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

#[derive(Clone)]
struct SealedBatch {
    topic: Arc<Topic>,
    partition: usize,
    bytes: Bytes,
    records: i64,
    commit: Commit,
}

impl SealedBatch {
    fn log(&self) -> LogId {
        self.topic.partitions[self.partition].id()
    }
}

/// Why a topic does not take a message.
pub(crate) enum Unfit {
    /// It is larger than the `max.message.bytes` of this topic.
    TooLarge(Arc<str>),
    /// It is too large for the target of the topic's schedule.
    Undeliverable(Box<WriteError>),
    Schema(ValidationError),
}

impl Unfit {
    pub(crate) fn reason(&self) -> Reason {
        match self {
            Self::Schema(ValidationError::Invalid(_)) => Reason::PAYLOAD_FORMAT_INVALID,
            Self::Schema(ValidationError::Unavailable(_)) => Reason::SERVER_BUSY,
            Self::TooLarge(_) | Self::Undeliverable(_) => Reason::QUOTA_EXCEEDED,
        }
    }

    pub(crate) fn refused_for(&self) -> RefusedFor {
        match self {
            Self::TooLarge(_) | Self::Undeliverable(_) => RefusedFor::Size,
            Self::Schema(error) => error.refused_for(),
        }
    }

    /// Reports the refusal of a will or an event, which `subject` names.
    pub(crate) fn report(&self, broker: &Broker, topic: &str, subject: &str) {
        broker.refused().report_refused(Refused::new(topic, self.refused_for(), 1), &self.why(subject));
    }

    /// The reason in words. `subject` names the message.
    pub(crate) fn why(&self, subject: &str) -> String {
        match self {
            Self::TooLarge(topic) => {
                format!("{subject} is larger than the max.message.bytes of the topic {topic}")
            }
            Self::Undeliverable(error) => format!("{subject} is not accepted, because {error}"),
            Self::Schema(error) => format!("{subject} is not accepted, because {error}"),
        }
    }
}

impl Outbox {
    pub(crate) fn new(handle: Rc<BrokerHandle>, ids: LogIds, term: Rc<Term>) -> Self {
        let (open, open_bytes, pending, filled, failures, order, finished) = Default::default();
        let (queued, queued_bytes, enqueued, dequeued) = Default::default();
        Self {
            handle,
            ids,
            term,
            open,
            open_bytes,
            queued,
            queued_bytes,
            enqueued,
            dequeued,
            pending,
            filled,
            failures,
            order,
            finished,
        }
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
        let commit = run.commit.clone();
        let Order { is_needed, runs } = &mut *self.order.borrow_mut();
        if *is_needed && runs.len() < RUNS_MAX {
            runs.pop_back_if(|last| last.commit.is(&commit));
            runs.push_back(run);
        }
        Ok(commit)
    }

    /// Adds a record to the partition of its key. This checks its schema ids, so that it cannot make its batch fail.
    pub(crate) fn push(&self, topic: &Arc<Topic>, record: &NewRecord<'_>) -> Result<Run, Unfit> {
        if let Some(mut validator) = self.handle.broker().writer().validator(topic) {
            validator.check_ids(record).map_err(Unfit::Schema)?;
        }
        let partition = partition_for(record.key.unwrap_or_default(), self.term.partitions(topic).len());
        let log = self.ids.of(topic.partitions[partition].id());
        let mut open = self.open.borrow_mut();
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
            if self.queued.borrow().is_empty() {
                self.flush();
                continue;
            }
            // Batches that would wait anyway take more messages, so the worker gets fewer and larger ones.
            for (log, batch) in self.open.take() {
                match batch.topic.settings.compression {
                    Some(_) => drop(self.open.borrow_mut().insert(log, batch)),
                    None => self.append(batch),
                }
            }
        }
    }

    /// Compresses and appends the queued batches in their order. Never returns.
    pub(crate) async fn compress(&self) {
        loop {
            let Some(batch) = self.queued.borrow().front().cloned() else {
                self.filled.notify_one();
                self.enqueued.notified().await;
                continue;
            };
            let prepared = self
                .handle
                .broker()
                .writer()
                .prepare(&batch.topic, batch.partition as i32, &batch.bytes, records::Origin::Messages)
                .await;
            self.submit(&batch, prepared);
            self.queued.borrow_mut().pop_front();
            self.queued_bytes.update(|bytes| bytes.saturating_sub(batch.bytes.len()));
            // The clients will send the refused messages again, and their later ones must not overtake them.
            if batch.commit.outcome() == Some(false) {
                self.fail_waiting(&|log| log == self.ids.of(batch.log()));
            }
            if !self.is_congested() {
                self.dequeued.notify_waiters();
            }
        }
    }

    /// Whether messages for topics with a codec must wait.
    pub(crate) fn is_congested(&self) -> bool {
        self.queued_bytes.get() >= QUEUED_BYTES_MAX
    }

    pub(crate) async fn uncongested(&self) {
        while self.is_congested() {
            self.dequeued.notified().await;
        }
    }

    /// Fails all batches that have not reached the storage, because the term has ended.
    pub(crate) fn close(&self) {
        self.fail_waiting(&|_| true);
        self.dequeued.notify_waiters();
    }

    /// Fails the open and queued batches of some logs.
    fn fail_waiting(&self, is_affected: &dyn Fn(LogId) -> bool) {
        let stays = |log, commit: &Commit| is_affected(log).then(|| commit.finish(false)).is_none();
        self.open.borrow_mut().retain(|log, batch| stays(*log, &batch.commit));
        self.queued.borrow_mut().retain(|batch| stays(self.ids.of(batch.log()), &batch.commit));
        self.queued_bytes.set(self.queued.borrow().iter().map(|batch| batch.bytes.len()).sum());
    }

    /// Checks that a topic takes a message of this size.
    pub(crate) fn check_size(&self, topic: &Topic, key: &str, message: &Publish<'_>) -> Result<(), Unfit> {
        let now = self.handle.broker().clock().wall();
        with_record(message, key, Origin::default(), now, |record| self.check_record(topic, record))
    }

    fn check_record(&self, topic: &Topic, record: &NewRecord<'_>) -> Result<(), Unfit> {
        let size = BatchBuilder::new().would_be_size(record);
        self.handle
            .broker()
            .writer()
            .check_deliverable(topic, size)
            .map_err(|error| Unfit::Undeliverable(error.into()))?;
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
            self.handle.broker().writer().batch_bytes_max(topic)
        }
    }

    fn begin(&self, topic: &Arc<Topic>, partition: usize) -> OpenBatch {
        let commit = Commit::default();
        let mut pending = self.pending.borrow_mut();
        while pending.pop_front_if(|commit| commit.outcome().is_some()).is_some() {}
        pending.push_back(commit.clone());
        self.filled.notify_one();
        OpenBatch { topic: topic.clone(), partition, builder: BatchBuilder::new(), commit }
    }

    fn flush(&self) {
        self.open_bytes.set(0);
        self.open.take().into_values().for_each(|batch| self.append(batch));
    }

    fn append(&self, OpenBatch { topic, partition, builder, commit }: OpenBatch) {
        // Only a batch without records cannot be built. The writer refuses its empty bytes.
        let records = builder.record_count() as i64;
        let bytes = builder.build().unwrap_or_default();
        let batch = SealedBatch { topic, partition, bytes, records, commit };
        // The topic may have lost its codec since an earlier batch was queued.
        if !self.queued.borrow().iter().any(|earlier| earlier.topic.id == batch.topic.id) {
            match self.handle.broker().writer().try_prepare(
                &batch.topic,
                partition as i32,
                &batch.bytes,
                records::Origin::Messages,
            ) {
                Err(WriteError::NeedsWorker) => {}
                prepared => return self.submit(&batch, prepared),
            }
        }
        self.queued_bytes.update(|bytes| bytes + batch.bytes.len());
        self.queued.borrow_mut().push_back(batch);
        self.enqueued.notify_one();
    }

    /// Hands a batch to the storage, and finishes its commit when the outcome is known.
    fn submit(&self, batch: &SealedBatch, prepared: Result<PreparedBatch<'_>, WriteError>) {
        let started = self.term.permit(batch.log()).map(|permit| {
            (permit, prepared.and_then(|it| self.handle.appender().append(it, None, Reach::Led)))
        });
        let topic = batch.topic.name.clone();
        let records = batch.records;
        let commit = batch.commit.clone();
        let broker = self.handle.broker().clone();
        let failures = self.failures.clone();
        let finished = self.order.borrow().is_needed.then(|| self.finished.clone());
        let mut finishing = Box::pin(unconstrained(async move {
            let appending = async {
                let of_storage = |error| (RefusedFor::of_append(&error), error.to_string());
                let (_permit, ticket) = started.map_err(of_storage)?;
                let ticket = ticket.map_err(|error| (Some(error.refused_for()), error.to_string()))?;
                broker.env().outlast_outage(ticket).await.map_err(of_storage)
            };
            match appending.await {
                Ok(appended) => commit.finish_at(appended.base_offset..appended.base_offset.plus(records)),
                Err((reason, why)) => {
                    if let Some(reason) = reason {
                        let refused = Refused::new(&topic, reason, records.unsigned_abs());
                        broker
                            .refused()
                            .report_refused(refused, &format_args!("storing MQTT messages failed: {why}"));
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
}
