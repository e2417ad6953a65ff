//! The row `followed`: producing while each partition has a consumer that reads the new records.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread,
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::Result,
};

use crate::{
    client::{Topic, create_topic, latest_offsets},
    frames::{Batch, Template},
    generator::{Generator, Until, Work},
    rows::{
        Context, Figures,
        fetch::{Followers, Reads},
        paced::{self, SMALL},
        produce::{self, Case},
        sorting,
    },
};

/// A consumer on each partition, which takes each record at once.
pub const FOLLOWERS: Followers = Followers { per_partition: 1, min_bytes: 1, wait_ms: 100 };

/// The row `followed`.
pub fn run(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        // Kafka with flush cannot keep up with the fixed load.
        if kind != Kind::KafkaFlush {
            let topic = Topic::on(broker, "steady", SMALL.partitions);
            let share = follow(context, broker, &topic, &SMALL.batch(context), FOLLOWERS, |broker, _| {
                paced::measure(context, broker, &topic, SMALL, "steady.", figures)
            })?;
            figures.set("steady.consumed_share", share);
        }

        let case = Case::usual(context, "").lasting(context.burst());
        let topic = Topic::on(broker, "full", case.partitions);
        let share = follow(context, broker, &topic, &case.batch, FOLLOWERS, |broker, _| {
            produce::rounds(context, broker, &topic, &case, figures)
        })?;
        figures.set("consumed_share", share);
        sorting::report(context, broker, figures)
    })
}

/// Creates a topic, and consumes it while `produce` sends copies of `batch`. That function can read how many bytes
/// the consumers have. Returns the share of the records that the consumers had when the producers ended.
pub fn follow(
    context: &Context,
    broker: &mut Broker,
    topic: &Topic,
    batch: &Batch,
    followers: Followers,
    produce: impl FnOnce(&mut Broker, &AtomicU64) -> Result<()>,
) -> Result<f64> {
    create_topic(context, broker, topic)?;
    let done = Arc::new(AtomicBool::new(false));
    let reads = Reads::following(topic, batch, followers, context.options.verify, Arc::clone(&done));
    let bytes = AtomicU64::new(0);
    let reads = Counted { reads, bytes: &bytes };
    let connections = topic.partitions as usize * followers.per_partition;
    let mut generator = Generator::connect(broker.addr(), connections, 1, reads, &context.interrupted)?;
    let consumed = thread::scope(|scope| {
        let consumers = scope.spawn(|| generator.run(Until::Done));
        let produced = produce(broker, &bytes);
        done.store(true, Ordering::Relaxed);
        produced.and(consumers.join().expect("the consumers do not panic"))
    })?;
    let batches = latest_offsets(broker.addr(), topic)?.iter().sum::<i64>() / i64::from(batch.records);
    Ok(consumed.bytes as f64 / batch.bytes.len() as f64 / batches as f64 / followers.per_partition as f64)
}

/// Fetches whose bytes another thread can count.
struct Counted<'a> {
    reads: Reads,
    bytes: &'a AtomicU64,
}

impl Work for Counted<'_> {
    fn template(&self, connection: usize) -> &Template {
        self.reads.template(connection)
    }

    fn prepare(&mut self, connection: usize, sequence: u64, head: &mut [u8]) -> bool {
        self.reads.prepare(connection, sequence, head)
    }

    fn check(&mut self, connection: usize, sequence: u64, seen: &[u8]) -> std::result::Result<u64, String> {
        let bytes = self.reads.check(connection, sequence, seen)?;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(bytes)
    }

    fn seen_len(&self) -> usize {
        self.reads.seen_len()
    }
}
