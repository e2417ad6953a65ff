//! A network thread's handle on the broker. With it, the thread appends records and waits for logs to advance.
//!
//! One task of the thread runs [`Advances::run`]. This task receives the results of each commit for its
//! thread, completes the tickets, and wakes the tasks that wait for the logs that advanced. All of this
//! happens on the one thread.

use std::{cell::RefCell, collections::HashMap, rc::Rc, sync::Arc};

use bytes::Bytes;
use ottla_coordinator::transaction::Refusal;
use ottla_records::{
    BatchError, BatchHeader, LogId, ProduceLimits, ProducerInstance, RecordBatch, TimestampMs, TimestampType,
    check_produced, copied::check_copied,
};
use ottla_storage::{Appender, DeliveryReceiver, Log, Produced, Stamp, Ticket};
use thiserror::Error;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::{
    broker::Broker,
    memory_waits::MemoryFor,
    topics::Topic,
    transactions::{TransactionLock, partition_of},
};

/// The reasons why a batch is refused.
#[derive(Debug, Error)]
pub enum ProduceError {
    /// The batch is invalid.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The topic is internal.
    #[error("internal topics cannot be written to")]
    Internal,
    /// The topic has no such partition.
    #[error("the topic has no partition {0}")]
    UnknownPartition(i32),
    /// The batch belongs to no open transaction.
    #[error(transparent)]
    Transaction(#[from] Refusal),
}

type Waiters = Rc<RefCell<HashMap<LogId, Vec<Rc<Waiter>>>>>;

/// A task that waits for logs to advance.
#[derive(Default)]
struct Waiter {
    notify: Notify,
    advanced: RefCell<Vec<LogId>>,
}

/// A network thread's handle on the broker. It stays on its thread.
pub struct BrokerHandle {
    broker: Arc<Broker>,
    appender: Box<dyn Appender>,
    waiters: Waiters,
}

impl BrokerHandle {
    /// Creates a handle for the current thread. The second value must run as a task of the same thread.
    pub fn open(broker: Arc<Broker>) -> (Self, Advances) {
        let (appender, deliveries) = broker.storage().appender();
        let waiters = Waiters::default();
        let (pinger, pings) = mpsc::channel(1);
        broker.threads.lock().push(pinger);
        let advances = Advances { deliveries, pings, waiters: waiters.clone() };
        (Self { broker, appender, waiters }, advances)
    }

    /// The broker.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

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
    /// those of the topic. A transactional batch needs the `lock` of its transactional id, except in a cluster.
    ///
    /// # Errors
    /// See [`ProduceError`].
    pub fn append(
        &self,
        topic: &Topic,
        partition: i32,
        bytes: &Bytes,
        limits: &ProduceLimits,
        mut lock: Option<&mut TransactionLock>,
    ) -> Result<Ticket, ProduceError> {
        let log = writable(topic, partition)?;
        let checked = check_produced(bytes, limits)?;
        // In a cluster, the storage verifies the transaction.
        if checked.header.is_transactional() && self.broker.cluster().is_none() {
            let (lock, partition) = (lock.as_mut().ok_or(Refusal::NotAdded)?, partition_of(topic, partition));
            lock.admit(ProducerInstance::of(&checked.header), partition)?;
            if let Err(error) = lock.keep_order(&checked.header, partition) {
                let (answer, ticket) = Ticket::new();
                let _ = answer.send(Err(error));
                return Ok(ticket);
            }
        }
        let stamp = match topic.settings.timestamp_type {
            TimestampType::AppendTime => Stamp::AppendTime(self.broker.clock().wall()),
            TimestampType::CreateTime if checked.max_timestamp_differs() => {
                Stamp::MaxTimestamp(checked.max_timestamp)
            }
            TimestampType::CreateTime => Stamp::Keep,
        };
        let batch = Produced { bytes: bytes.clone(), header: checked.header, stamp };
        self.broker.metrics().note_activity();
        let ticket = self.appender.append(log.clone(), batch);
        Ok(match lock {
            Some(lock) => lock.track(ticket),
            None => ticket,
        })
    }

    /// Appends a batch that the broker has built to [its own topic](Broker::own_topic).
    ///
    /// # Errors
    /// If the bytes are not a batch.
    pub fn append_own(&self, topic: &Topic, bytes: Bytes) -> Result<Ticket, BatchError> {
        let header = BatchHeader::parse(&bytes)?;
        Ok(self.appender.append(topic.partitions[0].clone(), Produced { bytes, header, stamp: Stamp::Keep }))
    }

    /// Appends batches of another log with their offsets. The topic's limits and codec do not apply, because the other
    /// log may have accepted them under earlier settings.
    ///
    /// # Errors
    /// See [`ProduceError`]. Nothing is appended then.
    pub fn append_copies(
        &self,
        topic: &Topic,
        partition: i32,
        batches: Vec<RecordBatch>,
    ) -> Result<Vec<Ticket>, ProduceError> {
        let log = writable(topic, partition)?;
        batches.iter().try_for_each(check_copied)?;
        self.broker.metrics().note_activity();
        let append = |(index, batch): (usize, RecordBatch)| {
            let stamp = Stamp::Copy { is_first: index == 0 };
            self.appender
                .append(log.clone(), Produced { header: *batch.header(), bytes: batch.into_bytes(), stamp })
        };
        Ok(batches.into_iter().enumerate().map(append).collect())
    }

    /// Watches logs: [`Watch::advanced`] returns once any of them has advanced since this call. So that no
    /// advance is missed, callers read the logs after this call and before they wait.
    pub fn watch<'a>(&self, logs: impl IntoIterator<Item = &'a Arc<dyn Log>>) -> Watch
where {
        let waiter = Rc::new(Waiter::default());
        let mut waiters = self.waiters.borrow_mut();
        let mut watched = Vec::new();
        for log in logs {
            waiters.entry(log.id()).or_default().push(waiter.clone());
            log.watch(self.appender.number());
            watched.push(log.clone());
        }
        drop(waiters);
        Watch { waiter, logs: watched, waiters: self.waiters.clone(), appender: self.appender.number() }
    }
}

fn writable(topic: &Topic, partition: i32) -> Result<&Arc<dyn Log>, ProduceError> {
    if topic.is_internal {
        return Err(ProduceError::Internal);
    }
    topic.partition(partition).ok_or(ProduceError::UnknownPartition(partition))
}

impl std::fmt::Debug for BrokerHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BrokerHandle").field("appender", &self.appender.number()).finish_non_exhaustive()
    }
}

/// A set of watched logs. Dropping it ends the watch.
pub struct Watch {
    waiter: Rc<Waiter>,
    logs: Vec<Arc<dyn Log>>,
    waiters: Waiters,
    appender: usize,
}

impl Watch {
    /// Waits until some of the logs have advanced, and returns their ids.
    pub async fn advanced(&self) -> Vec<LogId> {
        loop {
            let advanced = self.waiter.advanced.take();
            if !advanced.is_empty() {
                return advanced;
            }
            self.waiter.notify.notified().await;
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut waiters = self.waiters.borrow_mut();
        for log in &self.logs {
            let Some(of_log) = waiters.get_mut(&log.id()) else { continue };
            of_log.retain(|waiter| !Rc::ptr_eq(waiter, &self.waiter));
            if of_log.is_empty() {
                waiters.remove(&log.id());
                log.unwatch(self.appender);
            }
        }
    }
}

/// Receives the results of commits for one thread.
pub struct Advances {
    deliveries: DeliveryReceiver,
    pings: mpsc::Receiver<oneshot::Sender<()>>,
    waiters: Waiters,
}

impl Advances {
    /// Completes tickets and wakes waiting tasks until the storage is closed.
    pub async fn run(mut self) {
        tokio::spawn(async move {
            while let Some(ping) = self.pings.recv().await {
                let _ = ping.send(());
            }
        });
        while let Some(delivery) = self.deliveries.recv().await {
            for (ticket, answer) in delivery.answers {
                // The receiver is gone if the connection was closed.
                let _ = ticket.send(answer);
            }
            let waiters = self.waiters.borrow();
            for log in delivery.advanced {
                for waiter in waiters.get(&log).into_iter().flatten() {
                    waiter.advanced.borrow_mut().push(log);
                    waiter.notify.notify_one();
                }
            }
        }
    }
}

impl std::fmt::Debug for Advances {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Advances").finish_non_exhaustive()
    }
}
