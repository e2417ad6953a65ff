//! The work of a client's process. It is the same for all clients, and includes a check of the results.
//!
//! The process prints one line of JSON and exits immediately, so closing the client is not measured. After it
//! has ended, the runner reads its CPU time, which includes the start of the process.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hdrhistogram::Histogram;
use ottla_bench_harness::failure::{Doing, Result};
use serde_json::{Value, json};

#[cfg(feature = "krafka")]
use crate::clients::krafka;
use crate::{
    clients::{Client, Consumer, Producer, Target, ottla, rdkafka},
    groups,
    load::{self, Offsets, Readable, Seen, WINDOW},
};

/// How long a batch waits for more records, in the cases with many records.
pub const LINGER: Duration = Duration::from_millis(5);
/// The number of records before the latency is measured.
pub const WARM_UP: u64 = 500;
/// The number of threads in the runtime for the program itself.
const WORKERS: usize = 2;

/// The work for a process.
#[derive(Debug, Clone)]
pub struct Job {
    /// The client.
    pub client: Client,
    /// The program.
    pub program: Program,
    /// The address of a broker, as `host:port`.
    pub bootstrap: String,
    /// The topic.
    pub topic: String,
    /// The minimum number of records.
    pub records: u64,
    /// The size of each value in bytes.
    pub value_bytes: usize,
}

/// A kind of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    /// Send records as fast as possible, and read the result of each.
    Produce,
    /// Send one record at a time.
    One,
    /// Read records.
    Consume,
    /// Read records as the only member of a group.
    Group,
    /// Join a group, and read the first record.
    Join,
    /// Add members to a group while records arrive.
    Rebalance,
}

impl Program {
    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Program::Produce => "produce",
            Program::One => "one",
            Program::Consume => "consume",
            Program::Group => "group",
            Program::Join => "join",
            Program::Rebalance => "rebalance",
        }
    }

    /// Whether the topic must contain records at the start.
    pub fn needs_records(self) -> bool {
        matches!(self, Program::Consume | Program::Group | Program::Join)
    }

    /// Whether the broker must have consumer groups.
    pub fn needs_groups(self) -> bool {
        matches!(self, Program::Group | Program::Join | Program::Rebalance)
    }

    /// The program with this name.
    pub fn parse(name: &str) -> Option<Program> {
        [Program::Produce, Program::One, Program::Consume, Program::Group, Program::Join, Program::Rebalance]
            .into_iter()
            .find(|program| program.name() == name)
    }
}

/// Does the work, and returns the measured figures.
pub fn run(job: &Job) -> Result<Value> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKERS)
        .enable_all()
        .build()
        .doing("start a runtime")?;
    let job = job.clone();
    // Run the program as a task, as a service would, and not on the main thread.
    let figures = runtime.block_on(async { tokio::spawn(async move { dispatch(&job).await }).await });
    let figures = figures.doing("the program")?;
    // Do not close anything: dropping a consumer may take a while, and is not part of the measurement.
    std::mem::forget(runtime);
    figures
}

async fn dispatch(job: &Job) -> Result<Value> {
    let linger = if job.program == Program::One { Duration::ZERO } else { LINGER };
    let target = Target { bootstrap: job.bootstrap.clone(), topic: job.topic.clone(), linger };
    match (job.client, job.program) {
        (Client::Ottla, program) if program.needs_groups() => {
            groups::run::<ottla_client::GroupConsumer>(job).await
        }
        (Client::RdkafkaStream, program) if program.needs_groups() => {
            groups::run::<rdkafka::Stream>(job).await
        }
        (Client::RdkafkaBase, Program::Produce) => {
            let value = load::value(job.value_bytes);
            timed(job.records, async {
                rdkafka::produce_base(&target, &value, job.records)?.check(job.records)
            })
            .await
        }
        (Client::RdkafkaFuture, _) => send(job, rdkafka::Future::new(&target)?).await,
        (Client::RdkafkaStream, _) => consume(job, rdkafka::Stream::new(&job.bootstrap, &job.topic)?).await,
        (Client::RdkafkaPoll, _) => consume(job, rdkafka::Poll::new(&job.bootstrap, &job.topic)?).await,
        #[cfg(feature = "krafka")]
        (Client::Krafka, Program::Consume) | (Client::KrafkaBatch, _) => {
            let batches = job.client == Client::KrafkaBatch;
            consume(job, krafka::Consuming::new(&job.bootstrap, &job.topic, batches).await?).await
        }
        #[cfg(feature = "krafka")]
        (Client::Krafka, _) => send(job, krafka::Producing::new(&target).await?).await,
        (Client::Ottla | Client::OttlaBatch, Program::Consume) => {
            let batches = job.client == Client::OttlaBatch;
            consume(job, ottla::Consuming::new(&job.bootstrap, &job.topic, batches)?).await
        }
        (Client::Ottla, Program::Produce | Program::One) => send(job, ottla::Producing::new(&target)?).await,
        (client, program) => Err(format!("{} has no program {}", client.name(), program.name()).into()),
    }
}

/// Sends records, many or one at a time, and reads the result of each.
pub async fn send(job: &Job, producer: impl Producer + Sync) -> Result<Value> {
    let value = load::value(job.value_bytes);
    if job.program == Program::One {
        return one(&producer, &value, job.records).await;
    }
    timed(job.records, async { produce(&producer, &value, job.records).await?.check(job.records) }).await
}

/// Sends records, with at most [`WINDOW`] unread results. Results are read in order.
async fn produce<P: Producer>(producer: &P, value: &Bytes, records: u64) -> Result<Offsets> {
    let mut offsets = Offsets::default();
    let mut waiting = VecDeque::with_capacity(WINDOW);
    for _ in 0..records {
        if waiting.len() == WINDOW {
            let (partition, offset) = P::delivered(waiting.pop_front().expect("it is full")).await?;
            offsets.add(partition, offset)?;
        }
        waiting.push_back(producer.enqueue(value).await?);
    }
    for delivery in waiting {
        let (partition, offset) = P::delivered(delivery).await?;
        offsets.add(partition, offset)?;
    }
    Ok(offsets)
}

async fn one(producer: &impl Producer, value: &Bytes, records: u64) -> Result<Value> {
    let mut offsets = Offsets::default();
    let mut latencies = Histogram::<u64>::new(3).doing("make a histogram")?;
    for index in 0..WARM_UP + records {
        let started = Instant::now();
        let (partition, offset) = producer.send(value).await?;
        let nanos = started.elapsed().as_nanos() as u64;
        offsets.add(partition, offset)?;
        if index >= WARM_UP {
            latencies.record(nanos).doing("count a latency")?;
        }
    }
    offsets.check(WARM_UP + records)?;
    let microseconds = |quantile| latencies.value_at_quantile(quantile) as f64 / 1e3;
    Ok(json!({
        "records": WARM_UP + records,
        "p50_us": microseconds(0.5),
        "p99_us": microseconds(0.99),
        "p999_us": microseconds(0.999),
    }))
}

/// Reads all records of the topic, with keys and values.
pub async fn consume(job: &Job, mut consumer: impl Consumer) -> Result<Value> {
    let readable = Readable::new(job.records, job.value_bytes)?;
    let all = readable.records();
    timed(all, async {
        let mut seen = Seen::default();
        while seen.records < all {
            consumer.next(&mut seen).await?;
        }
        std::mem::forget(consumer);
        seen.check(&readable, job.value_bytes)
    })
    .await
}

async fn timed(records: u64, program: impl Future<Output = Result<()>>) -> Result<Value> {
    let started = Instant::now();
    program.await?;
    let seconds = started.elapsed().as_secs_f64();
    Ok(json!({ "records": records, "seconds": seconds, "records_per_s": records as f64 / seconds }))
}
