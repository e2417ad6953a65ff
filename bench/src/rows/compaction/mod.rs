//! The speed of compaction.
//!
//! Each round fills a new topic, and only then turns compaction on. So both brokers clean the same segments.

mod logged;

use std::{
    fs,
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
};

use crate::{
    client::{Topic, alter_topic, create_topic},
    frames::{self, Template, compaction::Keyed, groups::expect_none},
    generator::{Until, Work},
    rows::{Context, Figures, Reading, load, sorting},
};

/// The length of the closed segments that a round cleans.
const BYTES: u64 = 256 << 20;
/// How often a key occurs in them on average.
const VERSIONS: u64 = 4;
/// The prefix of the figures, and the length of a value.
pub const CASES: [(&str, usize); 2] = [("100b.", 100), ("1k.", 1 << 10)];
const TIMEOUT: Duration = Duration::from_secs(120);

/// The row `compaction`.
pub fn speed(context: &Context, kind: Kind) -> Result<Figures> {
    with_cleaner(context, kind, |broker, figures| {
        for number in 0..context.options.rounds {
            for (prefix, value_len) in CASES {
                let topic = prepare(context, broker, number, value_len)?;
                let before = Reading::take(context, broker)?;
                let round = clean_all(context, broker, &topic)?;
                let used = Reading::take(context, broker)?.since(before);
                let cpu = used.broker_cpu;
                let megabytes = round.bytes_before / 1e6;
                figures.set_threads(prefix, &used, round.seconds, 0.0, round.bytes_before);
                let mut set = |name: &str, value| figures.set(format!("{prefix}{name}"), value);
                set(&format!("round_{number}.mb_per_s"), megabytes / round.seconds);
                set("mb_per_s", megabytes / round.seconds);
                set("surviving_share", round.bytes_after / round.bytes_before);
                set("broker_cpu_ms_per_gb", cpu.as_secs_f64() * 1e6 / megabytes);
            }
        }
        Ok(())
    })
}

/// Runs `work` with a new broker whose cleaner looks for work often.
pub fn with_cleaner(
    context: &Context,
    kind: Kind,
    work: impl FnOnce(&mut Broker, &mut Figures) -> Result<()>,
) -> Result<Figures> {
    let option = if kind.is_kafka() { "--override" } else { "--set" };
    super::measure(context.prepare(kind)?.with_args(&[option, "log.cleaner.backoff.ms=100"]).start()?, work)
}

/// Creates a topic with [`BYTES`] in closed segments, which are on the disk and in the page cache.
pub fn prepare(context: &Context, broker: &mut Broker, number: u32, value_len: usize) -> Result<Topic> {
    let topic = Topic::new(&format!("table-{number:04}-{value_len:04}"), 1);
    fill(context, broker, &topic, value_len, BYTES)?;
    sorting::finish(context, broker)?;
    // Ottla cleans only up to its last checkpoint. It has to write a new one for this small topic.
    let small = Topic { segment_bytes: 1 << 20, ..Topic::new(&topic.name.replace("table", "small"), 1) };
    fill(context, broker, &small, value_len, 1 << 20)?;
    clean(context, broker, &small)?;
    context.settle()?;
    Ok(topic)
}

/// Writes `bytes`, and a little more to close the last segment.
fn fill(context: &Context, broker: &mut Broker, topic: &Topic, value_len: usize, bytes: u64) -> Result<()> {
    create_topic(context, broker, topic)?;
    let mut batches = Keyed::new(value_len, bytes / VERSIONS, context.now_ms());
    let mut template = frames::produce(&topic.name, &batches.batch());
    // Each request has another batch, so they can share nothing.
    let batch_at = template.head.len();
    template.head.extend_from_slice(&std::mem::take(&mut template.tail));
    let requests = (bytes + bytes / 16) / template.batch_bytes as u64;
    load(context, broker, 1, 8, KeyedWrites { template, batch_at, batches, requests }, Until::Done)?;
    Ok(())
}

/// Cleans a topic of [`prepare`], which must take one round.
pub fn clean_all(context: &Context, broker: &Broker, topic: &Topic) -> Result<logged::Round> {
    let round = clean(context, broker, topic)?;
    let surviving = round.bytes_after * VERSIONS as f64;
    if [round.bytes_before, surviving].iter().any(|bytes| (bytes / BYTES as f64 - 1.0).abs() > 0.05) {
        return Err(
            format!("{}: expected {BYTES} bytes, of which 1/{VERSIONS} stay: {round:?}", topic.name).into()
        );
    }
    Ok(round)
}

/// Turns compaction on, and waits for the end of the first round.
fn clean(context: &Context, broker: &Broker, topic: &Topic) -> Result<logged::Round> {
    alter_topic(broker.addr(), &topic.name, "cleanup.policy", "compact")?;
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        let log = fs::read_to_string(broker.dir().join("log")).doing("read the broker's log")?;
        if let Some(round) = logged::round(broker.kind(), &log, &topic.name) {
            return Ok(round);
        }
        // This fails if the broker has ended.
        broker.memory()?;
        context.pause(Duration::from_millis(10))?;
    }
    Err(format!("the broker has logged no cleaning of {}", topic.name).into())
}

/// Produce requests of one connection to partition 0.
struct KeyedWrites {
    template: Template,
    batch_at: usize,
    batches: Keyed,
    requests: u64,
}

impl Work for KeyedWrites {
    fn template(&self, _connection: usize) -> &Template {
        &self.template
    }

    fn prepare(&mut self, _connection: usize, sequence: u64, head: &mut [u8]) -> bool {
        self.template.patch(head, sequence as i32, 0);
        head[self.batch_at..][..self.template.batch_bytes].copy_from_slice(&self.batches.batch().bytes);
        sequence < self.requests
    }

    fn check(&mut self, _connection: usize, _sequence: u64, seen: &[u8]) -> std::result::Result<u64, String> {
        expect_none("produce", frames::read_produced(seen).map_err(|error| error.to_string())?.1)?;
        Ok(self.template.batch_bytes as u64)
    }
}
