//! Transactions of 16 producers, each with three partitions of its own.
//!
//! A transaction writes one record to each partition and commits. The next one starts immediately.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
};

use crate::{
    calls::Calls,
    client::{Client, Topic, create_topic, init_producer},
    frames::{
        self, Batch,
        groups::{expect_none, read_error},
        transactions::{self, CONCURRENT_TRANSACTIONS, Identity, Protocol},
    },
    generator::{Outcome, latencies},
    rows::{Context, Figures, Reading},
};

const PRODUCERS: usize = 16;
const PARTITIONS_EACH: usize = 3;
/// The wait after CONCURRENT_TRANSACTIONS. Without one, the retries take the CPU that the broker needs to end
/// the previous transaction.
const BACKOFF: Duration = Duration::from_millis(1);
/// How long to wait for a broker that makes no progress.
const STALL: Duration = Duration::from_secs(60);

/// The row `transactions`.
pub fn new_protocol(context: &Context, kind: Kind) -> Result<Figures> {
    context.with_broker(kind, |broker| run(context, broker, Protocol::New))
}

/// The row `old-transactions`.
pub fn old_protocol(context: &Context, kind: Kind) -> Result<Figures> {
    context.with_broker(kind, |broker| run(context, broker, Protocol::Old))
}

fn run(context: &Context, broker: &mut Broker, protocol: Protocol) -> Result<Figures> {
    let topic = Topic {
        retention_bytes: None,
        ..Topic::on(broker, "transactions", (PRODUCERS * PARTITIONS_EACH) as i32)
    };
    create_topic(context, broker, &topic)?;
    let mut producers = (0..PRODUCERS)
        .map(|index| Producer::start(context, broker, protocol, &topic, index))
        .collect::<Result<Vec<_>>>()?;
    let mut calls = Calls::connect(broker.addr(), PRODUCERS, &context.interrupted)?;
    let mut figures = Figures::default();
    for time in context.rounds(broker, true) {
        context.settle()?;
        let before = Reading::take(context, broker)?;
        let (outcome, retries) = round(&mut calls, &mut producers, time)?;
        figures.set_round("", &outcome, &Reading::take(context, broker)?.since(before));
        figures.set("retries_per_transaction", retries as f64 / outcome.requests as f64);
    }
    figures.set_totals(broker)?;
    let mut client = Client::connect(broker.addr(), STALL).doing("connect")?;
    for producer in &producers {
        for partition in producer.partitions {
            context.check_interrupted()?;
            check_committed(&mut client, &topic.name, partition, producer.committed)
                .doing(format_args!("partition {partition}"))?;
        }
    }
    Ok(figures)
}

/// Starts transactions for this long, and finishes them. Returns the outcome, in which a transaction counts
/// as one request, and the number of retries.
fn round(calls: &mut Calls<'_>, producers: &mut [Producer], time: Duration) -> Result<(Outcome, u64)> {
    let started = Instant::now();
    let end = started + time;
    let mut latency = latencies();
    let mut retries = 0;
    let mut active = PRODUCERS;
    let mut begun = [started; PRODUCERS];
    let mut waiting: VecDeque<_> = (0..PRODUCERS).map(|index| (started, index)).collect();
    while active > 0 {
        let now = Instant::now();
        if now > end + STALL {
            return Err(format!("{active} transactions did not end within {} s", STALL.as_secs()).into());
        }
        while let Some(&(_, index)) = waiting.front().filter(|(due, _)| *due <= now) {
            waiting.pop_front();
            calls.send(index, index, &producers[index].request())?;
        }
        for answer in calls.wait(waiting.front().map_or(end + STALL, |(due, _)| *due))? {
            let index = answer.tag;
            match producers[index].advance(&answer.frame)? {
                Progress::Continues => {}
                Progress::Retry => {
                    retries += 1;
                    waiting.push_back((answer.at + BACKOFF, index));
                    continue;
                }
                Progress::Committed => {
                    latency.saturating_record((answer.at - begun[index]).as_nanos() as u64);
                    begun[index] = answer.at;
                    if answer.at >= end {
                        active -= 1;
                        continue;
                    }
                }
            }
            calls.send(index, index, &producers[index].request())?;
        }
    }
    let requests = latency.len();
    let bytes = requests * (PARTITIONS_EACH * producers[0].batch.bytes.len()) as u64;
    Ok((Outcome { elapsed: started.elapsed(), requests, bytes, latency, per_second: Vec::new() }, retries))
}

/// Reads a partition with `read_committed`. It must contain exactly this many committed transactions.
fn check_committed(client: &mut Client, topic: &str, partition: i32, committed: u64) -> Result<()> {
    // The fetch may have to wait, because Apache Kafka writes markers after it has answered EndTxn.
    let template = frames::fetch_committed(topic, 1 << 20, 10_000);
    let mut frame = template.head.clone();
    template.patch(&mut frame, 0, partition);
    let mut offset = 0;
    let end = 2 * committed as i64;
    while offset < end {
        template.patch_offset(&mut frame, offset);
        let response = client.call(&frame).doing("fetch")?;
        let fetched = frames::read_fetched(&response).doing("fetch")?;
        expect_none("fetch", fetched.error_code)?;
        let records = response[fetched.records_at..].get(..fetched.records_len).ok_or("a short response")?;
        let next = transactions::verify(records, offset)?;
        if next == offset || fetched.high_watermark > end {
            let found = fetched.high_watermark;
            return Err(format!("read up to offset {next} of {found}, but the end must be {end}").into());
        }
        offset = next;
    }
    Ok(())
}

/// A transactional producer with one request in flight.
struct Producer {
    protocol: Protocol,
    name: String,
    topic: String,
    identity: Identity,
    partitions: [i32; PARTITIONS_EACH],
    batch: Batch,
    sequence: i32,
    committed: u64,
    step: Step,
}

/// The next request of a producer.
#[derive(Debug, Clone, Copy)]
enum Step {
    AddPartitions,
    Produce,
    Commit,
}

/// The effect of a response on its transaction.
enum Progress {
    Continues,
    Retry,
    Committed,
}

impl Step {
    fn first(protocol: Protocol) -> Step {
        match protocol {
            Protocol::Old => Step::AddPartitions,
            Protocol::New => Step::Produce,
        }
    }
}

impl Producer {
    fn start(
        context: &Context,
        broker: &mut Broker,
        protocol: Protocol,
        topic: &Topic,
        index: usize,
    ) -> Result<Producer> {
        let name = broker.scoped(&format!("producer-{index}"));
        Ok(Producer {
            protocol,
            identity: init_producer(context, broker, &name)?,
            name,
            topic: topic.name.clone(),
            partitions: std::array::from_fn(|n| (index * PARTITIONS_EACH + n) as i32),
            batch: Batch::single(100, context.now_ms()),
            sequence: 0,
            committed: 0,
            step: Step::first(protocol),
        })
    }

    fn request(&mut self) -> Vec<u8> {
        match self.step {
            Step::AddPartitions => {
                transactions::add_partitions(&self.name, self.identity, &self.topic, &self.partitions)
            }
            Step::Produce => {
                transactions::stamp(&mut self.batch, self.identity, self.sequence, self.committed);
                transactions::produce(self.protocol, &self.name, &self.topic, &self.partitions, &self.batch)
            }
            Step::Commit => transactions::commit(self.protocol, &self.name, self.identity),
        }
    }

    fn advance(&mut self, response: &[u8]) -> Result<Progress> {
        let code = match self.step {
            Step::AddPartitions => transactions::read_added(response, PARTITIONS_EACH),
            Step::Produce => transactions::read_produced(response, PARTITIONS_EACH),
            Step::Commit => read_error(response),
        };
        match code.doing(format_args!("{:?}", self.step))? {
            CONCURRENT_TRANSACTIONS => return Ok(Progress::Retry),
            code => expect_none(&self.name, code).doing(format_args!("{:?}", self.step))?,
        }
        match self.step {
            Step::AddPartitions => self.step = Step::Produce,
            Step::Produce => self.step = Step::Commit,
            Step::Commit => {
                match self.protocol {
                    Protocol::Old => self.sequence += 1,
                    // Each epoch starts with sequence number 0.
                    Protocol::New => self.identity = transactions::read_identity(response).doing("Commit")?.1,
                }
                self.committed += 1;
                self.step = Step::first(self.protocol);
                return Ok(Progress::Committed);
            }
        }
        Ok(Progress::Continues)
    }
}
