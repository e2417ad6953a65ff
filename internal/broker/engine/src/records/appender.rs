//! Admits prepared batches to their transactions, and hands them to the storage.
//!
//! No batch may overtake a refused one; [`Refusals`](ottla_storage::Refusals) has that rule. So an adapter whose clients number
//! their batches reports each refusal to [`BatchAppender::note_refused`].

use std::{fmt, sync::Arc};

use bytes::Bytes;
use ottla_coordinator::transaction::Refusal;
use ottla_records::{BatchHeader, ProducerInstance};
use ottla_storage::{Appender, BoxFuture, Relaying, Stamp, Ticket};

use super::{
    error::WriteError,
    origin::Origin,
    writer::{PreparedBatch, RecordWriter},
};
use crate::{
    MemoryFor, Topic,
    transactions::{TransactionLock, partition_of},
};

/// The partitions that an append can reach.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reach {
    /// The partitions that this broker leads.
    Led,
    /// All partitions: the broker relays a batch to its leader.
    Anywhere,
    /// Also the partitions that are moving: the broker keeps a batch until the next leader takes it.
    AcrossMoves(Relaying),
}

/// Appends the batches of one thread.
pub struct BatchAppender {
    writer: Arc<RecordWriter>,
    storage: Box<dyn Appender>,
}

impl BatchAppender {
    pub(crate) fn new(writer: Arc<RecordWriter>, storage: Box<dyn Appender>) -> Self {
        Self { writer, storage }
    }

    /// See [`Appender::wake_task`].
    pub fn wake_task(&self) -> Option<BoxFuture<()>> {
        self.storage.wake_task()
    }

    /// Waits until this many more bytes can be appended.
    pub async fn ready(&self, bytes: usize) {
        self.writer.env.headroom.delay(bytes).await;
        if !self.storage.is_ready(bytes) {
            self.writer.env.wait_for_memory(MemoryFor::Records, self.storage.ready(bytes)).await;
        }
    }

    /// Prepares a batch, waits for the storage's memory, and appends it.
    pub async fn write(
        &self,
        topic: &Topic,
        partition: i32,
        input: &Bytes,
        origin: Origin,
        reach: Reach,
    ) -> Result<Ticket, WriteError> {
        let batch = self.writer.prepare(topic, partition, input, origin).await?;
        self.ready(batch.size()).await;
        self.append(batch, None, reach)
    }

    /// Appends a batch without waiting. Batches keep the order of the calls. A transactional batch needs the lock of its id.
    #[inline]
    pub fn append(
        &self,
        batch: PreparedBatch<'_>,
        mut lock: Option<&mut TransactionLock>,
        reach: Reach,
    ) -> Result<Ticket, WriteError> {
        let env = &self.writer.env;
        let PreparedBatch { topic, partition, log, mut produced, _memory } = batch;
        // The mirror's markers for gaps look transactional, but have no transaction.
        if produced.header.is_transactional()
            && !produced.header.is_control()
            && !env.storage.capabilities().admits_transactions
        {
            let lock = lock.as_mut().ok_or(Refusal::NotAdded)?;
            lock.admit(ProducerInstance::of(&produced.header), partition_of(topic, partition))?;
            if let Err(error) = lock.refusals().pass(log.id(), &produced.header) {
                return Ok(Ticket::done(Err(error)));
            }
        }
        // Another batch may have been appended since this one was prepared, and append times must not fall.
        if let Stamp::AppendTime(time) = &mut produced.stamp {
            *time = env.clock.wall();
        }
        if !topic.is_internal {
            env.metrics.note_activity();
            env.time.note_appended(match produced.stamp {
                Stamp::AppendTime(time) | Stamp::MaxTimestamp(time) => time,
                Stamp::Keep | Stamp::Copy { .. } => produced.header.max_timestamp,
            });
        }
        let ticket = match reach {
            Reach::Led => self.storage.append(log.clone(), produced),
            Reach::AcrossMoves(relaying) => self.storage.append_across_moves(log.clone(), produced, relaying),
            Reach::Anywhere => self.storage.append_anywhere(log.clone(), produced),
        };
        let ticket = match lock {
            Some(lock) => lock.track(ticket),
            None => ticket,
        };
        Ok(ticket.unless_closed(log.clone()))
    }

    /// Keeps the later batches of a producer behind a refused one. `bytes` need only have its header. A single broker does this
    /// only within a transaction.
    pub fn note_refused(
        &self,
        topic: &Topic,
        partition: i32,
        bytes: &[u8],
        lock: Option<&mut TransactionLock>,
    ) {
        let (Some(log), Ok(header)) = (topic.partition(partition), BatchHeader::parse(bytes)) else { return };
        self.writer.env.ownership.peers().note_refused(log.id(), &header);
        if let Some(lock) = lock
            && header.is_transactional()
            && lock.admit(ProducerInstance::of(&header), partition_of(topic, partition)).is_ok()
        {
            lock.refusals().note_lasting(log.id(), &header);
        }
    }
}

impl fmt::Debug for BatchAppender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BatchAppender").field(&self.storage.number()).finish()
    }
}
