//! A broker as the tests use it, and their batches.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_conformance::{bytes, read, topic};
use ottla_records::{
    BatchBuilder, BatchHeader, Batches, LeaderEpoch, LogId, NewRecord, Offset, Outcome, PartitionIndex,
    ProducerInstance, RecordBatch, Sequence, TimestampMs,
};
use ottla_storage::{
    AppendError, Appended, Appender, Cluster, Log, LogSettings, Node, OffsetKey, Produced, ReadError,
    ReadRequest, Shard, Stamp, Storage, Ticket, TopicRow, TopicStore, TransactionChange, TransactionRow,
    TransactionStore,
};
use ottla_storage_cluster::{ClusterStorage, Environment, JoinError, Options};
use ottla_storage_sim::{SimCluster, SimHost};
use ottla_testing_internal::within;

/// The time at which a simulated cluster begins, and of all records.
pub const CREATED: TimestampMs = TimestampMs(1_700_000_000_000);
/// A batch of this length is too large for a row.
pub const LARGE: usize = 70_000;

/// A storage that has opened the logs of a topic.
pub struct Broker {
    pub host: SimHost,
    pub storage: ClusterStorage,
    pub appender: Box<dyn Appender>,
    pub logs: BTreeMap<LogId, Arc<dyn Log>>,
}

impl Broker {
    pub async fn start(cluster: &SimCluster, topic: &TopicRow, options: Options) -> Self {
        Self::on(cluster.host(), topic, options).await.unwrap()
    }

    pub async fn on(host: SimHost, topic: &TopicRow, options: Options) -> Result<Self, JoinError> {
        let environment = host.environment();
        Self::with(host, environment, topic, options).await
    }

    pub async fn with(
        host: SimHost,
        environment: Environment,
        topic: &TopicRow,
        options: Options,
    ) -> Result<Self, JoinError> {
        let storage = ClusterStorage::open(environment, Box::new(host.stores()), options).await?;
        let (appender, mut deliveries) = storage.appender();
        host.spawn(Box::pin(async move {
            while let Some(delivery) = deliveries.recv().await {
                delivery.answers.into_iter().for_each(|(ticket, answer)| drop(ticket.send(answer)));
            }
        }));
        let logs = topic.logs.iter().map(|id| (*id, storage.open_log(*id, LogSettings::default()))).collect();
        Ok(Self { host, storage, appender, logs })
    }

    pub fn cluster(&self) -> &dyn Cluster {
        self.storage.cluster().unwrap()
    }

    pub fn epoch(&self, log: LogId) -> Option<LeaderEpoch> {
        self.cluster().epoch(Shard::of_log(log))
    }

    /// The codes of its present conditions, in order, with spaces between them. The note of each start is left out.
    pub fn conditions(&self) -> String {
        let mut all = self.storage.conditions().unwrap().all();
        all.retain(|it| it.cause.code != "bucket-not-scrubbed");
        Vec::from_iter(all.iter().filter(|it| !it.cases.is_empty()).map(|it| it.cause.code)).join(" ")
    }

    /// Waits until it has exactly these conditions.
    pub async fn await_conditions(&self, codes: &str) {
        assert!(
            within(seconds(45), async || self.conditions() == codes).await,
            "{:?} is not {codes:?}",
            self.conditions()
        );
    }

    pub fn shards(&self) -> usize {
        Shard::all().filter(|shard| self.cluster().epoch(*shard).is_some()).count()
    }

    /// One of the logs that it leads.
    pub fn own_log(&self) -> LogId {
        *self.logs.keys().find(|log| self.epoch(**log).is_some()).unwrap()
    }

    pub fn append(&self, log: LogId, batch: Produced) -> Ticket {
        self.appender.append(self.logs[&log].clone(), batch)
    }

    pub fn append_anywhere(&self, log: LogId, batch: Produced) -> Ticket {
        self.appender.append_anywhere(self.logs[&log].clone(), batch)
    }

    /// Waits for space, and for the answer.
    pub async fn write(&self, log: LogId, batch: Produced) -> Result<Appended, AppendError> {
        self.appender.ready(batch.bytes.len()).await;
        self.append(log, batch).await
    }

    pub async fn read(&self, log: LogId, request: ReadRequest) -> Result<Vec<RecordBatch>, ReadError> {
        let batches = Batches::new(bytes(&read(self.logs[&log].clone(), request).await?)).map(Result::unwrap);
        Ok(batches.inspect(|batch| batch.check_crc().unwrap()).collect())
    }

    /// The numbers of all batches of a log.
    pub async fn numbers(&self, log: LogId) -> Vec<usize> {
        let bounds = self.logs[&log].bounds();
        let mut numbers = Vec::new();
        assert!(bounds.log_start >= Offset::ZERO, "the broker does not lead log {log}");
        let mut next = bounds.log_start;
        while next < bounds.high_watermark {
            let batches = self.read(log, ReadRequest::new(next, 1 << 20)).await.unwrap();
            next = batches.last().unwrap().header().next_offset();
            numbers.extend(batches.iter().filter(|it| !is_gap(it.header())).map(number_of));
        }
        numbers
    }
}

/// A test fails if a broker of it has met a bug, even if its assertions hold.
impl Drop for Broker {
    fn drop(&mut self) {
        let bug =
            self.host.stop_reason().filter(|it| it.contains("panicked") || it.contains("is invalid after"));
        assert!(bug.is_none() || std::thread::panicking(), "{bug:?}");
    }
}

/// The default options, except that dead objects go soon, and that the state is recounted after each change.
pub fn options(id: i32) -> Options {
    Options { deletion_delay: seconds(8), recounts: true, ..Options::new(Node { id, ..Node::default() }) }
}

/// Sizes with which a few batches make uploads, merges and segments.
pub fn tiny(id: i32) -> Options {
    Options {
        upload_interval: millis(20),
        inline_bytes_per_second: 1000,
        segment_bytes: 2000,
        merge_objects: 2,
        retention_interval: seconds(1),
        ..options(id)
    }
}

/// A cluster with one topic.
pub async fn cluster(partitions: u32) -> (SimCluster, TopicRow) {
    let cluster = SimCluster::default();
    let topic = cluster.stores().create(topic(1, partitions)).await.unwrap();
    (cluster, topic)
}

/// A batch with one record, whose value has this length and begins with this number.
pub fn batch(number: usize, len: usize) -> Produced {
    build(BatchBuilder::new(), number, len, 1)
}

pub fn builder(producer: ProducerInstance, sequence: i32) -> BatchBuilder {
    BatchBuilder::new().producer(producer.id, producer.epoch, Sequence(sequence))
}

pub fn build(mut builder: BatchBuilder, number: usize, len: usize, records: i32) -> Produced {
    let mut value = vec![0_u8; len.max(size_of::<usize>())];
    value[..size_of::<usize>()].copy_from_slice(&number.to_be_bytes());
    for record in 0..records {
        let value = (record == 0).then_some(&value[..]);
        builder.push(&NewRecord { timestamp: CREATED, value, ..NewRecord::default() }).unwrap();
    }
    let bytes = builder.build().unwrap();
    Produced { header: BatchHeader::parse(&bytes).unwrap(), bytes, stamp: Stamp::Keep, order_view: None }
}

/// Whether a batch stands for offsets that a repair or a restore has skipped.
pub fn is_gap(header: &BatchHeader) -> bool {
    header.record_count == 0 || (header.is_control() && header.producer_id.0 < 0)
}

pub fn number_of(batch: &RecordBatch) -> usize {
    let first = batch.records().unwrap().next().unwrap().unwrap();
    usize::from_be_bytes(*first.value.unwrap().first_chunk().unwrap())
}

/// A step of a transaction, as its coordinator stores it.
pub enum Step {
    Add(LogId),
    End(Outcome),
    /// An abort that has raised the epoch.
    Fence,
}

/// Stores a step of a producer's transaction. Its transactional id is the producer's id.
pub async fn coordinate(cluster: &SimCluster, topic: &TopicRow, producer: ProducerInstance, step: Step) {
    let key = |log| {
        let partition = topic.logs.iter().position(|it| *it == log).unwrap();
        OffsetKey { topic: topic.id, partition: PartitionIndex(partition as i32) }
    };
    let (partitions, outcome, previous) = match step {
        Step::Add(log) => (vec![key(log)], None, None),
        Step::End(outcome) => (Vec::new(), Some(outcome), None),
        Step::Fence => (
            Vec::new(),
            Some(Outcome::Abort),
            Some(ProducerInstance::new(producer.id.0, producer.epoch.0 - 1)),
        ),
    };
    let row = TransactionRow {
        id: producer.id.0.to_string().into(),
        producer,
        previous,
        is_previous_fenced: false,
        timeout_ms: 60_000,
        started_at: Some(CREATED),
        outcome,
        updated_at: CREATED,
    };
    cluster.stores().change_transaction(TransactionChange { row, partitions, offsets: None }).await.unwrap();
}

pub const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}
