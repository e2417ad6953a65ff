//! Sends a record, and reads it as a member of a group.

use ottla_client::{Kafka, Record};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let kafka = Kafka::builder(["localhost:9092"]).build()?;
    let producer = kafka.producer().build()?.into_blocking();
    producer.send(Record::new("hello").value("Hello from Rust"))?;

    let mut consumer = kafka.consumer().group_id("first").subscribe(["hello"])?.into_blocking();
    let record = consumer.recv()?;
    println!("{}", String::from_utf8_lossy(record.value().unwrap_or_default()));
    consumer.ack(&record);
    consumer.close()?;
    Ok(())
}
