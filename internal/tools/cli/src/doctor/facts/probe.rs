//! `--probe`: writes one record and reads it back.

use std::time::{Duration, Instant};

use ottla_client::{
    Error, Record,
    consumer::{Event, StartAt},
};
use tokio::time::timeout;

use super::milliseconds;
use crate::{
    context::Context,
    failure::{Failure, Result},
};

/// The key of the record. Consumers can skip it, and compacted topics need one. It is also the client id, for which
/// Ottla raises no condition after a refusal.
const KEY: &str = "ottla-doctor";

/// A record that came back. Both times include connecting.
pub struct Probe {
    pub partition: i32,
    pub offset: i64,
    /// The time until all in-sync replicas had it.
    pub write: Duration,
    /// The time from then until it was read.
    pub read: Duration,
}

/// Writes and reads the record. Each step may take `limit`. `seeds` is the property with the brokers.
pub async fn send(context: &Context, seeds: (&str, &str), topic: &str, limit: Duration) -> Result<Probe> {
    let limit_ms = milliseconds(limit);
    let overrides = [
        seeds,
        ("acks", "all"),
        ("linger.ms", "0"),
        ("request.timeout.ms", &limit_ms),
        ("delivery.timeout.ms", &limit_ms),
        ("fetch.min.bytes", "1"),
        ("fetch.max.wait.ms", "100"),
        ("transactional.id", ""),
        // An open transaction of another producer would hide the record.
        ("isolation.level", "read_uncommitted"),
    ];
    let kafka = context.client(&[("client.id", KEY)], &overrides)?;
    let producer = kafka.producer().build()?;
    let mut consumer = kafka.consumer().build()?;
    let value = format!(r#"{{"probe":"{}"}}"#, jiff::Timestamp::now());

    let start = Instant::now();
    let written = producer
        .send(Record::new(topic.to_owned()).key(KEY).value(value.clone()))
        .await
        .map_err(Error::from)?;
    let write = start.elapsed();
    let partition = written.partition;
    let unread = |reason: &str| {
        Failure::other(format!("the record was written to partition {partition}, but {reason}"))
    };
    let offset = written.offset.ok_or_else(|| unread("the broker did not name its offset"))?;

    consumer.assign([(topic, partition, StartAt::Offset(offset))]);
    match timeout(limit, consumer.next_event()).await {
        Ok(Ok(Event::Record(record))) if record.value().is_some_and(|it| it == value.as_bytes()) => {
            Ok(Probe { partition, offset, write, read: start.elapsed() - write })
        }
        Ok(Ok(Event::Retrying(error)) | Err(error)) => Err(unread(&error.to_string())),
        Ok(Ok(_)) => Err(unread(&format!("offset {offset} holds another record"))),
        Err(_) => Err(unread("it did not come back in time")),
    }
}
