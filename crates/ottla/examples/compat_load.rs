//! The driver for `ottla-client` in `compat/ordinary-use`. `load.py` there describes its variables and its
//! output.

use std::{env, error::Error, fmt::Write, fs, ops::Range, sync::Arc, time::Duration};

use ottla_client::{Kafka, Record, consumer::StartAt};
use tokio::task::JoinSet;

type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

/// The length of the number at the start of each value.
const DIGITS: usize = 10;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let load = Arc::new(Load {
        topic: env::var("TOPIC")?.into(),
        partitions: number("PARTITIONS")?,
        size: number("SIZE")?,
        pool: fs::read(env::var("POOL")?)?,
    });
    let mut tasks = JoinSet::new();
    if env::var("ACTION")? == "produce" {
        let count = number("COUNT")?;
        let producers = number("PRODUCERS")?;
        for index in 0..producers {
            let numbers = index * count / producers..(index + 1) * count / producers;
            tasks.spawn(produce(connect().await?, load.clone(), numbers));
        }
    } else {
        for (reader, list) in env::var("READERS")?.split(';').enumerate() {
            let partitions = list.split(',').map(str::parse).collect::<Result<_, _>>()?;
            tasks.spawn(consume(connect().await?, load.clone(), reader, partitions));
        }
        println!("ready");
    }
    while let Some(outcome) = tasks.join_next().await {
        outcome??;
    }
    Ok(())
}

struct Load {
    topic: Arc<str>,
    partitions: usize,
    size: usize,
    pool: Vec<u8>,
}

impl Load {
    fn value(&self, number: usize) -> Vec<u8> {
        let start = number * self.size % (self.pool.len() - self.size);
        [format!("{number:0DIGITS$}").as_bytes(), &self.pool[start..start + self.size - DIGITS]].concat()
    }
}

fn number(variable: &str) -> Outcome<usize> {
    Ok(env::var(variable)?.parse()?)
}

async fn connect() -> Outcome<Kafka> {
    let mut properties =
        vec![("bootstrap.servers", env::var("ADDRESS")?), ("compression.type", env::var("CODEC")?)];
    let authority = env::var("CA")?;
    if !authority.is_empty() {
        properties.extend([("security.protocol", "SSL".to_owned()), ("ssl.ca.location", authority)]);
    }
    Ok(Kafka::from_properties(properties)?.connect().await?)
}

async fn produce(kafka: Kafka, load: Arc<Load>, numbers: Range<usize>) -> Outcome {
    let producer = kafka.producer().build()?;
    let mut deliveries = Vec::new();
    for number in numbers {
        let partition = i32::try_from(number % load.partitions)?;
        let record = Record::new(load.topic.clone()).partition(partition).value(load.value(number));
        deliveries.push(producer.enqueue(record).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    producer.close(Duration::from_secs(30)).await;
    Ok(())
}

async fn consume(kafka: Kafka, load: Arc<Load>, reader: usize, partitions: Vec<i32>) -> Outcome {
    let mut consumer = kafka.consumer().build()?;
    consumer.assign(partitions.into_iter().map(|it| (load.topic.clone(), it, StartAt::Earliest)));
    loop {
        let records = consumer.recv_batch().await?;
        let mut lines = String::new();
        for record in &records {
            let value = record.value().unwrap_or_default();
            let number = std::str::from_utf8(value.get(..DIGITS).unwrap_or_default())?.parse()?;
            if value != load.value(number) {
                return Err(format!("record {number} is damaged").into());
            }
            writeln!(lines, "{reader} {} {number}", record.partition())?;
        }
        print!("{lines}");
    }
}
