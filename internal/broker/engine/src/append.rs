//! Appends batches for producers of any protocol: checks each batch, admits it to its transaction, and hands it to the
//! storage's [`Appender`](ottla_storage::Appender).
//!
//! No batch may overtake a refused one; [`Refusals`](ottla_storage::Refusals) has that rule. So an adapter whose clients number
//! their batches reports each refusal to [`BrokerHandle::note_refused`].

use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinator::transaction::Refusal;
use ottla_records::{
    BatchError, BatchHeader, Checked, Compression, ProduceLimits, ProducerInstance, RecordBatch, TimestampMs,
    TimestampType, check_produced, check_produced_with,
    compression::Level,
    convert::{recompress_produced, usual_recompression_memory},
    copied::check_copied,
};
use ottla_storage::{Log, Produced, Stamp, Ticket};
use thiserror::Error;

use crate::{
    Broker, BrokerHandle, MemoryFor, Topic,
    schemas::Validator,
    topics::Order,
    transactions::{TransactionLock, partition_of},
};

/// The reasons why a batch is refused.
#[derive(Debug, Error)]
pub enum ProduceError {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("internal topics cannot be written to")]
    Internal,
    /// The topic is the view of this ordered topic.
    #[error("the topic is a read-only view: write to its ordered topic '{0}' instead")]
    View(String),
    #[error("the view of this ordered topic is missing, so it takes no records")]
    ViewMissing,
    #[error("an ordered topic takes no batches with their own offsets")]
    CopyToOrdered,
    #[error(
        "the batch has {bytes} bytes, but memory.budget limits the batches of an ordered topic to {limit} bytes"
    )]
    TooLargeForTwin { bytes: usize, limit: usize },
    #[error("the topic has no partition {0}")]
    UnknownPartition(i32),
    #[error("{}", crate::queues::QueueError::LanesFull)]
    SchedulesFull,
    /// The batch may be valid, but a [`Validator`] must decide that on a worker. Nothing has changed.
    #[error("the schemas of the records must be validated first")]
    Unvalidated,
    /// The batch belongs to no open transaction.
    #[error(transparent)]
    Transaction(#[from] Refusal),
}

/// The partitions that an append can reach.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reach {
    /// Those that this broker leads.
    Led,
    /// All of them: the broker relays a batch to its leader.
    Anywhere,
}

/// Compresses a batch that the broker has built. The batch stays as it is if the codec needs
/// too much memory, or makes it too large.
pub fn compressed_if_possible(batch: Bytes, level: Level, limits: &ProduceLimits) -> Bytes {
    let memory = usual_recompression_memory(level, batch.len()).min(4 << 20);
    let compressed = recompress_produced(&batch, level, limits, memory).ok();
    compressed.filter(|it| it.len() <= limits.size_max).unwrap_or(batch)
}

impl Topic {
    /// Checks that clients can write to the topic.
    ///
    /// # Errors
    /// If it is internal or a view.
    pub fn check_writable(&self) -> Result<(), ProduceError> {
        match &self.order {
            _ if self.is_internal => Err(ProduceError::Internal),
            Order::View => Err(ProduceError::View(self.given.viewed_name().unwrap_or_default().into())),
            Order::Topic(view) if view.get().is_none() => Err(ProduceError::ViewMissing),
            _ => Ok(()),
        }
    }
}

impl Broker {
    /// The size of a topic's largest batch for which the broker and its storage have memory.
    pub fn batch_bytes_max(&self, topic: &Topic) -> usize {
        let in_storage = self.cluster().and_then(|it| u32::try_from(it.batch_bytes_max()).ok());
        let bytes = self.settings().batch_bytes_max.min(in_storage.unwrap_or(u32::MAX));
        topic.given.largest_batch_in(bytes) as usize
    }
}

impl BrokerHandle {
    /// Waits until this many more bytes can be appended.
    pub async fn ready(&self, bytes: usize) {
        self.broker.wait_for_memory(MemoryFor::Records, self.appender.ready(bytes)).await;
    }

    /// The limits for a batch that is produced to a topic now.
    pub fn limits(&self, topic: &Topic) -> ProduceLimits {
        let now = self.broker.clock().wall();
        let settings = &topic.settings;
        let mut limits = ProduceLimits {
            size_max: settings.max_message_bytes as usize,
            key_required: settings.compaction.is_some(),
            ..ProduceLimits::default()
        };
        if settings.timestamp_type == TimestampType::CreateTime {
            limits.earliest = TimestampMs(now.0.saturating_sub(settings.timestamp_before_max_ms));
            limits.latest = TimestampMs(now.0.saturating_add(settings.timestamp_after_max_ms));
        }
        limits
    }

    /// Appends a batch to a partition without waiting. Batches keep the order of the calls. `limits` must be
    /// those of the topic. A transactional batch needs the result of [`lock_for_batches`](crate::Broker::lock_for_batches).
    pub fn append(
        &self,
        topic: &Topic,
        partition: i32,
        bytes: &Bytes,
        limits: &ProduceLimits,
        lock: Option<&mut TransactionLock>,
        reach: Reach,
    ) -> Result<Ticket, ProduceError> {
        self.append_with((topic, partition), bytes, limits, lock, self.broker.validator(topic), reach)
    }

    /// Like [`append`](Self::append), with [`Reach::Led`], for records that a [`Validator`] has accepted.
    pub fn append_validated(
        &self,
        topic: &Topic,
        partition: i32,
        bytes: &Bytes,
        limits: &ProduceLimits,
        lock: Option<&mut TransactionLock>,
    ) -> Result<Ticket, ProduceError> {
        self.append_with((topic, partition), bytes, limits, lock, None, Reach::Led)
    }

    /// Like [`append_validated`](Self::append_validated), with [`Reach::Anywhere`].
    pub fn append_anywhere(
        &self,
        topic: &Topic,
        partition: i32,
        bytes: &Bytes,
        limits: &ProduceLimits,
        lock: Option<&mut TransactionLock>,
    ) -> Result<Ticket, ProduceError> {
        self.append_with((topic, partition), bytes, limits, lock, None, Reach::Anywhere)
    }

    fn store(&self, reach: Reach, log: Arc<dyn Log>, batch: Produced) -> Ticket {
        self.broker.time().note_appended(match batch.stamp {
            Stamp::AppendTime(time) | Stamp::MaxTimestamp(time) => time,
            Stamp::Keep | Stamp::Copy { .. } => batch.header.max_timestamp,
        });
        match reach {
            Reach::Led => self.appender.append(log, batch),
            Reach::Anywhere => self.appender.append_anywhere(log, batch),
        }
    }

    fn append_with(
        &self,
        (topic, partition): (&Topic, i32),
        bytes: &Bytes,
        limits: &ProduceLimits,
        mut lock: Option<&mut TransactionLock>,
        validator: Option<Validator>,
        reach: Reach,
    ) -> Result<Ticket, ProduceError> {
        let log = writable(topic, partition)?;
        if topic.settings.schedule_target.is_some() && self.broker.waiting.is_full() {
            return Err(ProduceError::SchedulesFull);
        }
        let checked = match validator {
            None => check_produced(bytes, limits),
            Some(validator) => check_with_ids(bytes, limits, validator).ok_or(ProduceError::Unvalidated)?,
        };
        let checked = checked.map_err(|error| self.explained(topic, bytes.len(), error))?;
        if checked.header.is_transactional() && !self.broker.capabilities().admits_transactions {
            let lock = lock.as_mut().ok_or(Refusal::NotAdded)?;
            lock.admit(ProducerInstance::of(&checked.header), partition_of(topic, partition))?;
            if let Err(error) = lock.refusals().pass(log.id(), &checked.header) {
                return Ok(Ticket::done(Err(error)));
            }
        }
        let stamp = match topic.settings.timestamp_type {
            TimestampType::AppendTime => Stamp::AppendTime(self.broker.clock().wall()),
            TimestampType::CreateTime if checked.max_timestamp_differs() => {
                Stamp::MaxTimestamp(checked.max_timestamp)
            }
            TimestampType::CreateTime => Stamp::Keep,
        };
        let batch =
            Produced { bytes: bytes.clone(), header: checked.header, stamp, order_view: topic.order_view() };
        self.broker.metrics().note_activity();
        let ticket = self.store(reach, log.clone(), batch);
        Ok(match lock {
            Some(lock) => lock.track(ticket),
            None => ticket,
        })
    }

    /// The error for a refused batch. If a batch and its twin are too large for the memory budget, the error says so.
    fn explained(&self, topic: &Topic, bytes: usize, error: BatchError) -> ProduceError {
        let limit = self.broker.batch_bytes_max(topic);
        if topic.order_view().is_none() || bytes <= limit {
            return error.into();
        }
        ProduceError::TooLargeForTwin { bytes, limit }
    }

    /// Keeps the later batches of a producer behind one that the caller or [`append`](Self::append) has refused. `bytes` need
    /// only have its header. A single broker does this only within a transaction.
    pub fn note_refused(
        &self,
        topic: &Topic,
        partition: i32,
        bytes: &[u8],
        lock: Option<&mut TransactionLock>,
    ) {
        let (Some(log), Ok(header)) = (topic.partition(partition), BatchHeader::parse(bytes)) else { return };
        if let Some(cluster) = self.broker.cluster() {
            cluster.note_refused(log.id(), &header);
        } else if let Some(lock) = lock
            && header.is_transactional()
            && lock.admit(ProducerInstance::of(&header), partition_of(topic, partition)).is_ok()
        {
            lock.refusals().note_lasting(log.id(), &header);
        }
    }

    /// Appends a batch that the broker has built to [its own topic](crate::Broker::own_topic).
    ///
    /// # Errors
    /// If the bytes are not a batch.
    pub fn append_own(&self, topic: &Topic, bytes: Bytes) -> Result<Ticket, BatchError> {
        let header = BatchHeader::parse(&bytes)?;
        Ok(self.appender.append(
            topic.partitions[0].clone(),
            Produced { bytes, header, stamp: Stamp::Keep, order_view: None },
        ))
    }

    /// Appends batches of another log with their offsets. The topic's limits, codec and schemas do not apply, because the other
    /// log may have accepted them under earlier settings.
    ///
    /// # Errors
    /// See [`ProduceError`]. Nothing is appended then.
    pub fn append_copies(
        &self,
        topic: &Topic,
        partition: i32,
        batches: Vec<RecordBatch>,
        reach: Reach,
    ) -> Result<Vec<Ticket>, ProduceError> {
        let log = writable(topic, partition)?;
        if topic.order_view().is_some() {
            return Err(ProduceError::CopyToOrdered);
        }
        batches.iter().try_for_each(check_copied)?;
        self.broker.metrics().note_activity();
        let append = |(index, batch): (usize, RecordBatch)| {
            let stamp = Stamp::Copy { is_first: index == 0 };
            self.store(
                reach,
                log.clone(),
                Produced { header: *batch.header(), bytes: batch.into_bytes(), stamp, order_view: None },
            )
        };
        Ok(batches.into_iter().enumerate().map(append).collect())
    }
}

/// Whether a caller that cannot append these records now must drop the client's later requests, whose batches would overtake them.
pub fn holds_back_later_batches(records: &[u8]) -> bool {
    BatchHeader::parse(records).is_ok_and(|header| header.has_producer_id())
}

/// Checks a batch and its schema ids in one pass. `None` if a worker must decide.
#[inline(never)]
fn check_with_ids(
    bytes: &[u8],
    limits: &ProduceLimits,
    mut validator: Validator,
) -> Option<Result<Checked, BatchError>> {
    let is_compressed = BatchHeader::parse(bytes).is_ok_and(|it| it.compression() != Ok(Compression::None));
    if (is_compressed || validator.reads_payloads()) && bytes.len() <= limits.size_max {
        return None;
    }
    let mut are_known = true;
    let checked =
        check_produced_with(bytes, limits, |record| are_known = are_known && validator.knows_ids(record));
    (are_known || checked.is_err()).then_some(checked)
}

fn writable(topic: &Topic, partition: i32) -> Result<&Arc<dyn Log>, ProduceError> {
    topic.check_writable()?;
    topic.partition(partition).ok_or(ProduceError::UnknownPartition(partition))
}
