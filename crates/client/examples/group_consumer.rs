//! Prints the new records of a topic as a member of a group, until Ctrl-C. It also reports rebalances and errors.
//!
//!     cargo run -p ottla-client --example group_consumer -- localhost:9092 billing orders

use std::{env, pin::pin, time::Duration};

use ottla_client::{
    Error, Kafka,
    config::OffsetReset,
    consumer::{Event, Rebalance},
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let [brokers, group, topic] =
        env::args().skip(1).collect::<Vec<_>>().try_into().map_err(|_| "give BROKERS GROUP TOPIC")?;
    Ok(consume(&brokers, &group, &topic, tokio::signal::ctrl_c(), |line| println!("{line}")).await?)
}

/// Reads until `stop` completes, or until an error that the client does not retry.
pub async fn consume(
    brokers: &str,
    group: &str,
    topic: &str,
    stop: impl Future,
    mut print: impl FnMut(String),
) -> Result<(), Error> {
    let kafka = Kafka::builder(brokers.split(',')).build()?;
    let mut member = kafka
        .consumer()
        .group_id(group)
        // A new group starts at the newest offset. After a restart, it continues at the committed one.
        .offset_reset(OffsetReset::Latest)
        .commit_interval(Duration::from_secs(1))
        .subscribe([topic])?;
    let mut stop = pin!(stop);
    let outcome = loop {
        let event = tokio::select! {
            event = member.next_event() => event,
            _ = &mut stop => break Ok(()),
        };
        match event {
            Ok(Event::Record(record)) => {
                let value = String::from_utf8_lossy(record.value().unwrap_or_default());
                print(format!("{}-{} at {}: {value}", record.topic(), record.partition(), record.offset()));
                // Marks the record as processed, like sarama's `MarkMessage`.
                member.ack(&record);
            }
            Ok(Event::Rebalance(Rebalance::Assigned(partitions))) => {
                print(format!("assigned {partitions:?}"))
            }
            Ok(Event::Rebalance(Rebalance::Revoking(partitions))) => {
                print(format!("revoking {partitions:?}"))
            }
            Ok(Event::Rebalance(Rebalance::Lost(partitions))) => print(format!("lost {partitions:?}")),
            Ok(Event::Retrying(error)) => print(format!("retrying: {error}")),
            Ok(_) => {}
            Err(error) => break Err(error),
        }
    };
    // Commits the last marks, also after an error.
    outcome.and(member.close().await)
}
