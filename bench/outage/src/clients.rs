//! rdkafka 0.39 and krafka 0.28 as clients of the outage program.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use krafka::{Kafka, KrafkaError, Record, producer::Acks};
use outage::{Delivery, OtherClient, Outcome, Pending, Producer, Result, TOPIC};
use rdkafka::{
    ClientConfig,
    producer::{FutureProducer, FutureRecord},
};

pub const ALL: [OtherClient; 2] = [
    OtherClient {
        name: "rdkafka",
        connect: |bootstrap, timeout| Box::pin(Rdkafka::connect(bootstrap, timeout)),
    },
    OtherClient {
        name: "krafka",
        connect: |bootstrap, timeout| Box::pin(Krafka::connect(bootstrap, timeout)),
    },
];

const BATCH_BYTES: usize = 64 << 10;
const LINGER: Duration = Duration::from_millis(5);

struct Rdkafka(FutureProducer);

impl Rdkafka {
    async fn connect(bootstrap: String, delivery_timeout: Duration) -> Result<Arc<dyn Producer>> {
        let producer = ClientConfig::new()
            .set("bootstrap.servers", bootstrap)
            .set("enable.idempotence", "true")
            .set("acks", "all")
            .set("batch.size", BATCH_BYTES.to_string())
            .set("linger.ms", LINGER.as_millis().to_string())
            .set("message.timeout.ms", delivery_timeout.as_millis().to_string())
            .create()?;
        Ok(Arc::new(Self(producer)))
    }
}

impl Producer for Rdkafka {
    fn offer(&self, partition: i32, value: Bytes) -> Pending<'_, Option<Delivery>> {
        Box::pin(async move {
            let record = FutureRecord::<(), [u8]>::to(TOPIC).partition(partition).payload(&value[..]);
            let delivery = self.0.send_result(record).ok()?;
            Some(Box::pin(async move {
                match delivery.await {
                    Ok(Ok(written)) => Outcome::Delivered((written.offset >= 0).then_some(written.offset)),
                    // The wrapper does not report whether the record may have been written, although librdkafka
                    // knows it.
                    Ok(Err(_)) | Err(_) => Outcome::Maybe,
                }
            }) as Delivery)
        })
    }
}

struct Krafka(krafka::producer::Producer);

impl Krafka {
    async fn connect(bootstrap: String, delivery_timeout: Duration) -> Result<Arc<dyn Producer>> {
        let kafka = Kafka::builder(bootstrap.as_str()).connect().await?;
        let producer = kafka
            .producer()
            .acks(Acks::All)
            .idempotent(true)
            .batch_size(BATCH_BYTES)
            .linger(LINGER)
            .delivery_timeout(delivery_timeout)
            // This client has no call that never waits. So limit how long it waits for space.
            .max_block(Duration::from_secs(1))
            .build()
            .await?;
        Ok(Arc::new(Self(producer)))
    }
}

impl Producer for Krafka {
    fn offer(&self, partition: i32, value: Bytes) -> Pending<'_, Option<Delivery>> {
        Box::pin(async move {
            let delivery = self.0.enqueue(Record::new(TOPIC, value).partition(partition)).await.ok()?;
            Some(Box::pin(async move {
                match delivery.await {
                    Ok(metadata) => Outcome::Delivered(metadata.is_success().then_some(metadata.offset)),
                    Err(KrafkaError::DeliveryTimeout { possibly_written: false, .. }) => Outcome::No,
                    Err(_) => Outcome::Maybe,
                }
            }) as Delivery)
        })
    }
}
