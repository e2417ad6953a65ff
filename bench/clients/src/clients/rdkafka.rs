//! rdkafka 0.39, which uses librdkafka.

use std::{
    cell::RefCell,
    time::{Duration, Instant},
};

use bytes::Bytes;
use ottla_bench_harness::failure::{Doing, Result};
use rdkafka::{
    ClientConfig, ClientContext, Message, Offset, TopicPartitionList,
    config::{FromClientConfig, FromClientConfigAndContext},
    consumer::{BaseConsumer, Consumer as _, StreamConsumer},
    error::{KafkaError, RDKafkaErrorCode},
    producer::{
        BaseProducer, BaseRecord, DeliveryFuture, DeliveryResult, FutureProducer, FutureRecord,
        Producer as _, ProducerContext,
    },
};

use super::{Consumer, Member, Producer, Target};
use crate::{
    groups::{COMMIT_INTERVAL, HEARTBEAT_INTERVAL},
    load::{BATCH_BYTES, Offsets, PARTITIONS, Seen, WINDOW},
};

/// How long the BaseProducer's loop polls when the queue is full. The wrapper's `poll` spins in its last
/// millisecond, so a shorter time would cost more CPU.
const POLL: Duration = Duration::from_millis(10);
/// The BaseProducer's loop polls for results after this many records.
const POLL_RECORDS: u64 = 1_000;
/// A program fails if it gets no result for this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);

fn producer_config(target: &Target) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", &target.bootstrap)
        .set("enable.idempotence", "true")
        .set("acks", "all")
        .set("compression.type", "none")
        .set("batch.size", BATCH_BYTES.to_string())
        .set("linger.ms", target.linger.as_millis().to_string());
    config
}

/// The FutureProducer.
pub struct Future {
    producer: FutureProducer,
    topic: String,
}

impl Future {
    /// Creates a producer, without connecting.
    pub fn new(target: &Target) -> Result<Future> {
        let producer =
            FutureProducer::from_config(&producer_config(target)).doing("make a FutureProducer")?;
        Ok(Future { producer, topic: target.topic.clone() })
    }
}

impl Producer for Future {
    type Delivery = DeliveryFuture;

    async fn enqueue(&self, value: &Bytes) -> Result<DeliveryFuture> {
        let record = FutureRecord::<(), [u8]>::to(&self.topic).payload(&value[..]);
        // The queue always has space: it holds 100,000 records by default, which is more than the window.
        self.producer.send_result(record).map_err(|(error, _)| format!("send_result: {error}").into())
    }

    async fn delivered(delivery: DeliveryFuture) -> Result<(i32, i64)> {
        match delivery.await.doing("await a result")? {
            Ok(delivered) => Ok((delivered.partition, delivered.offset)),
            Err((error, _)) => Err(format!("a record failed: {error}").into()),
        }
    }

    async fn send(&self, value: &Bytes) -> Result<(i32, i64)> {
        let record = FutureRecord::<(), [u8]>::to(&self.topic).payload(&value[..]);
        match self.producer.send(record, Duration::ZERO).await {
            Ok(delivered) => Ok((delivered.partition, delivered.offset)),
            Err((error, _)) => Err(format!("a record failed: {error}").into()),
        }
    }
}

/// The results that the callback has received on the polling thread.
#[derive(Default)]
struct Results(RefCell<Counted>);

#[derive(Default)]
struct Counted {
    offsets: Offsets,
    count: u64,
    failed: Option<String>,
}

// SAFETY: librdkafka calls the callback from `poll`, and only the thread that has created this producer polls
// it. No other thread accesses the cell.
unsafe impl Sync for Results {}

impl ClientContext for Results {}

impl ProducerContext for Results {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let counted = &mut *self.0.borrow_mut();
        counted.count += 1;
        let added = match result {
            Ok(message) => counted.offsets.add(message.partition(), message.offset()),
            Err((error, _)) => Err(format!("a record failed: {error}").into()),
        };
        if let Err(failure) = added {
            counted.failed.get_or_insert(failure.to_string());
        }
    }
}

/// Sends records with the BaseProducer, and reads all results. This is [`crate::programs::produce`] for an
/// interface without futures.
pub fn produce_base(target: &Target, value: &Bytes, records: u64) -> Result<Offsets> {
    let mut config = producer_config(target);
    config.set("queue.buffering.max.messages", WINDOW.to_string());
    let producer: BaseProducer<Results> =
        BaseProducer::from_config_and_context(&config, Results::default()).doing("make a BaseProducer")?;
    for index in 0..records {
        let mut record = BaseRecord::<(), [u8]>::to(&target.topic).payload(&value[..]);
        let started = Instant::now();
        while let Err((error, back)) = producer.send(record) {
            if error != KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull) {
                return Err(format!("send: {error}").into());
            }
            if started.elapsed() >= SILENCE_MAX {
                return Err(format!("no space for record {index} after {SILENCE_MAX:?}").into());
            }
            producer.poll(POLL);
            record = back;
        }
        if index % POLL_RECORDS == 0 {
            producer.poll(Duration::ZERO);
        }
    }
    producer.flush(SILENCE_MAX).doing("wait for the last results")?;
    let counted = producer.context().0.take();
    match counted.failed {
        Some(message) => Err(message.into()),
        None if counted.count == records => Ok(counted.offsets),
        None => Err(format!("{records} records were sent, but {} results arrived", counted.count).into()),
    }
}

fn consumer_config(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("group.id", "ottla-client-bench")
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false");
    config
}

fn all_partitions(topic: &str) -> Result<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        list.add_partition_offset(topic, partition, Offset::Beginning).doing("list the partitions")?;
    }
    Ok(list)
}

/// The StreamConsumer.
pub struct Stream(StreamConsumer);

impl Stream {
    /// Creates a consumer of all partitions, without a group.
    pub fn new(bootstrap: &str, topic: &str) -> Result<Stream> {
        let consumer: StreamConsumer = consumer_config(bootstrap).create().doing("make a StreamConsumer")?;
        consumer.assign(&all_partitions(topic)?).doing("assign")?;
        Ok(Stream(consumer))
    }
}

impl Consumer for Stream {
    async fn next(&mut self, seen: &mut Seen) -> Result<()> {
        let message = self.0.recv().await.doing("recv")?;
        seen.add(message.partition(), message.offset(), message.key(), message.payload())
    }
}

impl Member for Stream {
    fn join(bootstrap: &str, topic: &str, group: &str) -> Result<Stream> {
        let consumer: StreamConsumer = ClientConfig::new()
            .set("bootstrap.servers", bootstrap)
            .set("group.id", group)
            .set("partition.assignment.strategy", "cooperative-sticky")
            .set("heartbeat.interval.ms", HEARTBEAT_INTERVAL.as_millis().to_string())
            .set("auto.commit.interval.ms", COMMIT_INTERVAL.as_millis().to_string())
            .set("auto.offset.reset", "earliest")
            .create()
            .doing("make a StreamConsumer")?;
        consumer.subscribe(&[topic]).doing("subscribe")?;
        Ok(Stream(consumer))
    }

    async fn next_position(&mut self) -> Result<(i32, i64)> {
        let message = self.0.recv().await.doing("recv")?;
        Ok((message.partition(), message.offset()))
    }
}

/// The BaseConsumer.
pub struct Poll(BaseConsumer);

impl Poll {
    /// Creates a consumer of all partitions, without a group.
    pub fn new(bootstrap: &str, topic: &str) -> Result<Poll> {
        let consumer: BaseConsumer = consumer_config(bootstrap).create().doing("make a BaseConsumer")?;
        consumer.assign(&all_partitions(topic)?).doing("assign")?;
        Ok(Poll(consumer))
    }
}

impl Consumer for Poll {
    async fn next(&mut self, seen: &mut Seen) -> Result<()> {
        let message = self.0.poll(SILENCE_MAX).ok_or("poll returned no record")?.doing("poll")?;
        seen.add(message.partition(), message.offset(), message.key(), message.payload())
    }
}
