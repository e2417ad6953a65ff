//! Copies records to another topic with their values in upper case, until Ctrl-C.
//!
//! It acknowledges records only after their results are delivered. So a crash can repeat results, but loses none.
//!
//!     cargo run -p ottla-client --example transform -- localhost:9092 shouting orders loud-orders

use std::{env, pin::pin};

use ottla_client::{Error, Kafka, Producer, consumer::Records};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [brokers, group, from, to] =
        env::args().skip(1).collect::<Vec<_>>().try_into().map_err(|_| "give BROKERS GROUP FROM TO")?;
    Ok(transform(&brokers, &group, &from, &to, tokio::signal::ctrl_c()).await?)
}

/// Runs until `stop` completes or a record fails.
pub async fn transform(
    brokers: &str,
    group: &str,
    from: &str,
    to: &str,
    stop: impl Future,
) -> Result<(), Error> {
    let kafka = Kafka::builder(brokers.split(',')).build()?;
    let producer = kafka.producer().build()?;
    let mut member = kafka.consumer().group_id(group).subscribe([from])?;
    let mut stop = pin!(stop);
    let work = async {
        loop {
            let records = tokio::select! {
                records = member.recv_batch() => records?,
                _ = &mut stop => return Ok(()),
            };
            deliver(&producer, &records, to).await?;
            records.ack();
        }
    };
    let outcome = work.await;
    outcome.and(member.close().await)
}

/// Enqueues all results before it waits for the first, so that they share batches.
async fn deliver(producer: &Producer, records: &Records, to: &str) -> Result<(), Error> {
    let mut deliveries = Vec::with_capacity(records.len());
    for record in records {
        let mut result = record.forward_to(to);
        result.value = record.value().map(|value| value.to_ascii_uppercase().into());
        deliveries.push(producer.enqueue(result).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(())
}
