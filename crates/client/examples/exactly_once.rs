//! Copies records to another topic with their values in upper case, each exactly once, until Ctrl-C.
//!
//!     cargo run -p ottla-client --example exactly_once -- localhost:9092 shouter-1 shouting orders loud-orders

use std::{env, pin::pin};

use ottla_client::{
    Error, ErrorKind, Kafka, TransactionalProducer,
    config::IsolationLevel,
    consumer::{GroupMetadata, Records},
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [brokers, id, group, from, to] =
        env::args().skip(1).collect::<Vec<_>>().try_into().map_err(|_| "give BROKERS ID GROUP FROM TO")?;
    let kafka = Kafka::builder(brokers.split(',')).build()?;
    Ok(transform(&kafka, &id, &group, &from, &to, tokio::signal::ctrl_c()).await?)
}

/// Runs until `stop` completes. After an error or a crash, a new start continues at the right record.
pub async fn transform(
    kafka: &Kafka,
    id: &str,
    group: &str,
    from: &str,
    to: &str,
    stop: impl Future,
) -> Result<(), Error> {
    // The producer comes first: it ends the open transaction of an earlier run, for which the member would wait.
    let mut producer = kafka.producer().transactional_id(id).build_transactional().await?;
    let consumer = kafka.consumer().isolation_level(IsolationLevel::ReadCommitted).auto_commit(false);
    let mut member = consumer.group_id(group).subscribe([from])?;
    let mut stop = pin!(stop);
    let work = async {
        loop {
            let records = tokio::select! {
                records = member.recv_batch() => records?,
                _ = &mut stop => return Ok(()),
            };
            match copy(&mut producer, &member.group_metadata()?, &records, to).await {
                Err(error) if error.kind() == ErrorKind::Abortable => member.rewind(),
                other => other?,
            }
        }
    };
    let outcome = work.await;
    outcome.and(producer.close().await).and(member.close().await)
}

/// Commits the results together with the offset. An early return drops the transaction, which aborts it.
async fn copy(
    producer: &mut TransactionalProducer,
    group: &GroupMetadata,
    records: &Records,
    to: &str,
) -> Result<(), Error> {
    let transaction = producer.begin().await?;
    for record in records {
        let mut result = record.forward_to(to);
        result.value = record.value().map(|value| value.to_ascii_uppercase().into());
        let _delivery = transaction.enqueue(result).await?;
    }
    let next = (records.topic().clone(), records.partition(), records.next_offset());
    transaction.send_offsets(group, [next]).await?;
    Ok(transaction.commit().await?)
}
