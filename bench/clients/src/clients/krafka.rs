//! krafka 0.28.

use std::time::Duration;

use bytes::Bytes;
use krafka::{
    Kafka, Record,
    consumer::{AutoOffsetReset, Consumer as KrafkaConsumer},
    producer::{Acks, DeliveryHandle, Producer as KrafkaProducer, RecordMetadata},
};
use ottla_bench_harness::failure::{Doing, Result};

use super::{Consumer, Producer, Target};
use crate::load::{BATCH_BYTES, PARTITIONS, Seen};

const POLL: Duration = Duration::from_secs(60);

/// The producer.
pub struct Producing {
    producer: KrafkaProducer,
    topic: String,
}

impl Producing {
    /// Creates a producer, and connects it.
    pub async fn new(target: &Target) -> Result<Producing> {
        let kafka = Kafka::builder(&target.bootstrap).connect().await.doing("connect")?;
        let producer = kafka
            .producer()
            .acks(Acks::All)
            .idempotent(true)
            .batch_size(BATCH_BYTES)
            .linger(target.linger)
            .build()
            .await
            .doing("make a producer")?;
        Ok(Producing { producer, topic: target.topic.clone() })
    }
}

fn place(metadata: &RecordMetadata) -> (i32, i64) {
    (metadata.partition, metadata.offset)
}

impl Producer for Producing {
    type Delivery = DeliveryHandle;

    async fn enqueue(&self, value: &Bytes) -> Result<DeliveryHandle> {
        self.producer.enqueue(Record::new(&self.topic, value.clone())).await.doing("enqueue")
    }

    async fn delivered(delivery: DeliveryHandle) -> Result<(i32, i64)> {
        delivery.await.map(|metadata| place(&metadata)).doing("a record failed")
    }

    async fn send(&self, value: &Bytes) -> Result<(i32, i64)> {
        let sent = self.producer.send(Record::new(&self.topic, value.clone())).await;
        sent.map(|metadata| place(&metadata)).doing("a record failed")
    }
}

/// The consumer, which uses `recv` or `poll`.
pub struct Consuming {
    consumer: KrafkaConsumer,
    batches: bool,
}

impl Consuming {
    /// Creates a consumer of all partitions, without a group.
    pub async fn new(bootstrap: &str, topic: &str, batches: bool) -> Result<Consuming> {
        let kafka = Kafka::builder(bootstrap).connect().await.doing("connect")?;
        let consumer = kafka
            .consumer_without_group()
            .auto_offset_reset(AutoOffsetReset::Earliest)
            .build()
            .await
            .doing("make a consumer")?;
        consumer.assign(topic, (0..PARTITIONS).collect()).await.doing("assign")?;
        Ok(Consuming { consumer, batches })
    }
}

impl Consumer for Consuming {
    async fn next(&mut self, seen: &mut Seen) -> Result<()> {
        if !self.batches {
            let record = self.consumer.recv().await.doing("recv")?.ok_or("recv: the consumer is closed")?;
            return seen.add(record.partition, record.offset, record.key.as_deref(), record.value.as_deref());
        }
        let records = self.consumer.poll(POLL).await.doing("poll")?;
        if records.is_empty() {
            return Err("poll returned no records".into());
        }
        for record in &records {
            seen.add(record.partition, record.offset, record.key.as_deref(), record.value.as_deref())?;
        }
        Ok(())
    }
}
