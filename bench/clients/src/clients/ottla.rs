//! ottla-client.

use std::sync::Arc;

use bytes::Bytes;
use ottla_bench_harness::failure::{Doing, Result};
use ottla_client::{
    GroupConsumer, Kafka,
    config::Assignor,
    consumer::{Consumer as OttlaConsumer, StartAt},
    producer::{Delivery, Producer as OttlaProducer, Record},
};

use super::{Consumer, Member, Producer, Target};
use crate::{
    groups::{COMMIT_INTERVAL, HEARTBEAT_INTERVAL},
    load::{BATCH_BYTES, PARTITIONS, Seen},
};

/// The producer.
pub struct Producing {
    producer: OttlaProducer,
    topic: Arc<str>,
}

impl Producing {
    /// Creates a producer, without connecting.
    pub fn new(target: &Target) -> Result<Producing> {
        let kafka = Kafka::builder([&target.bootstrap]).build().doing("build a client")?;
        let producer = kafka
            .producer()
            .linger(target.linger)
            .batch_size(BATCH_BYTES)
            .build()
            .doing("make a producer")?;
        Ok(Producing { producer, topic: target.topic.as_str().into() })
    }

    fn record(&self, value: &Bytes) -> Record {
        Record::new(self.topic.clone()).value(value.clone())
    }
}

impl Producer for Producing {
    type Delivery = Delivery;

    async fn enqueue(&self, value: &Bytes) -> Result<Delivery> {
        let enqueued = self.producer.enqueue(self.record(value)).await;
        enqueued.map_err(|rejected| format!("enqueue: {}", rejected.error()).into())
    }

    async fn delivered(delivery: Delivery) -> Result<(i32, i64)> {
        let metadata = delivery.await.doing("a record failed")?;
        Ok((metadata.partition, metadata.offset.unwrap_or(-1)))
    }

    async fn send(&self, value: &Bytes) -> Result<(i32, i64)> {
        let metadata = self.producer.send(self.record(value)).await.doing("a record failed")?;
        Ok((metadata.partition, metadata.offset.unwrap_or(-1)))
    }
}

/// The consumer, which uses `recv` or `recv_batch`.
pub struct Consuming {
    consumer: OttlaConsumer,
    batches: bool,
}

impl Consuming {
    /// Creates a consumer of all partitions, without a group.
    pub fn new(bootstrap: &str, topic: &str, batches: bool) -> Result<Consuming> {
        let kafka = Kafka::builder([bootstrap]).build().doing("build a client")?;
        let mut consumer = kafka.consumer().build().doing("make a consumer")?;
        consumer.assign((0..PARTITIONS).map(|partition| (topic, partition, StartAt::Earliest)));
        Ok(Consuming { consumer, batches })
    }
}

impl Consumer for Consuming {
    async fn next(&mut self, seen: &mut Seen) -> Result<()> {
        if !self.batches {
            let record = self.consumer.recv().await.doing("recv")?;
            return seen.add(record.partition(), record.offset(), record.key(), record.value());
        }
        for record in &self.consumer.recv_batch().await.doing("recv_batch")? {
            seen.add(record.partition(), record.offset(), record.key(), record.value())?;
        }
        Ok(())
    }
}

impl Member for GroupConsumer {
    fn join(bootstrap: &str, topic: &str, group: &str) -> Result<Self> {
        let kafka = Kafka::builder([bootstrap]).build().doing("build a client")?;
        kafka
            .consumer()
            .group_id(group)
            .assignors([Assignor::CooperativeSticky])
            .heartbeat_interval(HEARTBEAT_INTERVAL)
            .commit_interval(COMMIT_INTERVAL)
            .subscribe([topic])
            .doing("subscribe")
    }

    async fn next_position(&mut self) -> Result<(i32, i64)> {
        let record = self.recv().await.doing("recv")?;
        self.ack(&record);
        Ok((record.partition(), record.offset()))
    }
}

impl Consumer for GroupConsumer {
    async fn next(&mut self, seen: &mut Seen) -> Result<()> {
        let record = self.recv().await.doing("recv")?;
        seen.add(record.partition(), record.offset(), record.key(), record.value())?;
        self.ack(&record);
        Ok(())
    }
}
