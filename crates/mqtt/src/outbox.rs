//! Gathers the messages of all clients into one batch for each partition. The batches are appended as soon as the tasks
//! that are ready have had their turn.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    error::Error,
    rc::Rc,
    sync::Arc,
};

use ottla_engine::{BrokerHandle, Topic, partition_for};
use ottla_mqtt_protocol::Publish;
use ottla_records::{
    BatchBuilder, Compression, LogId, convert::usual_recompression_memory, recompress_produced,
};
use ottla_storage::Ticket;
use tokio::{sync::Notify, task::spawn_local};

use crate::{
    commit::Commit,
    record::{Origin, with_record},
};

/// When the open batches have this many bytes together, they are appended at once.
const OPEN_BYTES_MAX: usize = 256 << 10;
/// A batch takes further messages up to this size.
const BATCH_BYTES: usize = 64 << 10;

/// The batches that are not durable yet.
pub(crate) struct Outbox {
    handle: Rc<BrokerHandle>,
    open: RefCell<BTreeMap<LogId, OpenBatch>>,
    open_bytes: Cell<usize>,
    /// The commits of open and appended batches, the oldest first.
    pending: RefCell<VecDeque<Commit>>,
    filled: Notify,
}

struct OpenBatch {
    topic: Arc<Topic>,
    partition: usize,
    builder: BatchBuilder,
    commit: Commit,
}

/// A message is larger than the `max.message.bytes` of its topic.
pub(crate) struct TooLarge;

impl Outbox {
    pub(crate) fn new(handle: Rc<BrokerHandle>) -> Self {
        let (open, open_bytes, pending, filled) = Default::default();
        Self { handle, open, open_bytes, pending, filled }
    }

    /// Adds a message. Messages with the same key keep their order.
    pub(crate) fn publish(
        &self,
        topic: &Arc<Topic>,
        key: &str,
        message: &Publish<'_>,
        origin: Origin,
    ) -> Result<Commit, TooLarge> {
        let (partition, limit) = (
            partition_for(key.as_bytes(), topic.partitions.len()),
            topic.settings.max_message_bytes as usize,
        );
        let log = topic.partitions[partition].id();
        let commit = with_record(message, key, origin, self.handle.broker().clock().wall(), |record| {
            let mut open = self.open.borrow_mut();
            // Compression can make a batch a little larger.
            let is_full =
                |batch: &OpenBatch| batch.builder.would_be_size(record) > BATCH_BYTES.min(limit / 2);
            if open.get(&log).is_some_and(is_full) {
                open.remove(&log).into_iter().for_each(|batch| self.append(batch));
            }
            if !open.contains_key(&log) && BatchBuilder::new().would_be_size(record) > limit {
                return Err(TooLarge);
            }
            let batch = open.entry(log).or_insert_with(|| self.begin(topic, partition));
            let before = batch.builder.size();
            batch.builder.push(record).map_err(|_| TooLarge)?;
            self.open_bytes.update(|bytes| bytes + batch.builder.size() - before);
            Ok(batch.commit.clone())
        })?;
        if self.open_bytes.get() >= OPEN_BYTES_MAX {
            self.flush();
        }
        Ok(commit)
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

    fn begin(&self, topic: &Arc<Topic>, partition: usize) -> OpenBatch {
        let (commit, mut pending) = (Commit::default(), self.pending.borrow_mut());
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
        let (ticket, broker) = (self.submit(&topic, partition, builder), self.handle.broker().clone());
        spawn_local(async move {
            let appended = async { Ok::<_, Box<dyn Error>>(ticket?.await?) }.await;
            commit.finish(
                appended.inspect_err(|error| broker.notices().failed("storing MQTT messages", error)).is_ok(),
            );
        });
    }

    fn submit(
        &self,
        topic: &Topic,
        partition: usize,
        builder: BatchBuilder,
    ) -> Result<Ticket, Box<dyn Error>> {
        let (mut batch, limits) = (builder.build()?, self.handle.limits(topic));
        if let Some(level) = topic.settings.compression.filter(|it| it.compression() != Compression::None) {
            // A batch that the codec makes too large is stored as it is.
            let memory = usual_recompression_memory(level, batch.len()).min(4 << 20);
            let compressed = recompress_produced(&batch, level, &limits, memory).ok();
            batch = compressed.filter(|it| it.len() <= limits.size_max).unwrap_or(batch);
        }
        Ok(self.handle.append(topic, i32::try_from(partition)?, &batch, &limits, None)?)
    }
}
