//! The row `scale`: the cost of 10,000 and of 100,000 partitions, idle and under load.

use std::{
    ops::Range,
    panic::resume_unwind,
    thread,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;
use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
};

use crate::{
    calls::Calls,
    client::{Topic, create_topic, latest_offsets},
    frames::{self, Batch, groups::expect_none},
    generator::latencies,
    rows::{
        Context, Figures,
        produce::{self, Case},
        start,
    },
};

/// The most partitions that one request may create.
const WIDE: i32 = 10_000;
/// The time between two batches to slow partitions. So each of them gets one about every five seconds.
const SLOW_INTERVAL: Duration = Duration::from_micros(500);
const SLOW_CONNECTIONS: usize = 16;
/// How long the last responses may take.
const PATIENCE: Duration = Duration::from_secs(60);

/// The row `scale`.
pub fn run(context: &Context, kind: Kind) -> Result<Figures> {
    let mut figures = Figures::default();
    for (prefix, topics) in [("10k.", 1), ("100k.", 10)] {
        context.with_broker(kind, |broker| idle(context, broker, prefix, topics, &mut figures))?;
    }
    context.with_broker(kind, |broker| loaded(context, broker, &mut figures))?;
    Ok(figures)
}

/// Creates `topics` topics of [`WIDE`] partitions, leaves them empty, and restarts the broker.
fn idle(
    context: &Context,
    broker: &mut Broker,
    prefix: &str,
    topics: i32,
    figures: &mut Figures,
) -> Result<()> {
    let partitions = f64::from(topics * WIDE);
    let topics: Vec<Topic> = (0..topics).map(|number| Topic::new(&format!("idle-{number}"), WIDE)).collect();
    let before = context.resident_at_rest(broker)?;
    let started = Instant::now();
    for topic in &topics {
        create_topic(context, broker, topic)?;
    }
    figures.set(format!("{prefix}create_s"), started.elapsed().as_secs_f64());
    let grown = context.resident_at_rest(broker)?.saturating_sub(before);
    figures.set(format!("{prefix}resident_kib_per_partition"), grown as f64 / 1024.0 / partitions);

    broker.terminate()?;
    broker.restart()?;
    let ready = start::retry(context, broker, |addr| {
        Ok(topics.iter().all(|topic| latest_offsets(addr, topic).is_ok()))
    })?;
    figures.set(format!("{prefix}restart_s"), ready.as_secs_f64());
    Ok(())
}

fn loaded(context: &Context, broker: &mut Broker, figures: &mut Figures) -> Result<()> {
    let wide = Topic::new("wide", WIDE);
    for (prefix, topic) in [("1k.", &Topic::new("narrow", 1000)), ("10k.", &wide)] {
        let case = Case::wide(context, prefix, topic.partitions);
        create_topic(context, broker, topic)?;
        produce::touch(context, broker, topic, &case)?;
        produce::rounds(context, broker, topic, &case, figures)?;
    }
    figures.set_ratio("rate_10k_to_1k", "10k.requests_per_s", "1k.requests_per_s");

    let busy = Topic::new("busy", 1);
    create_topic(context, broker, &busy)?;
    let case = Case::of_one_partition(context, Batch::filled(1_000_000, 1 << 10, context.now_ms()));
    context.settle()?;
    let (round, slow) = thread::scope(|scope| {
        let slow = scope.spawn(|| write_slowly(context, broker, &wide, 1..WIDE));
        let round = produce::send(context, broker, &busy, &case);
        (round, slow.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    let (outcome, used) = round?;
    let slow = slow?;
    figures.set_round("busy.", &outcome, &used);
    figures.set("slow.p99_ms", slow.value_at_quantile(0.99) as f64 / 1e6);
    figures.set("slow.max_ms", slow.max() as f64 / 1e6);
    figures.set_totals(broker)
}

/// Sends batches of 1 KiB to the partitions in turn for one round, and returns their latencies. It does not
/// wait for responses before it sends, so a stall counts for every batch that is due meanwhile.
fn write_slowly(
    context: &Context,
    broker: &Broker,
    topic: &Topic,
    partitions: Range<i32>,
) -> Result<Histogram<u64>> {
    let template = frames::produce(&topic.name, &Batch::filled(1 << 10, 100, context.now_ms()));
    let mut frame = template.head.clone();
    let mut calls = Calls::connect(broker.addr(), SLOW_CONNECTIONS, &context.interrupted)?;
    let total = context.round().div_duration_f64(SLOW_INTERVAL) as usize;
    let mut unsent = partitions.cycle().take(total).enumerate().peekable();
    let started = Instant::now();
    let due = |&(number, _): &(usize, i32)| started + SLOW_INTERVAL * number as u32;
    let deadline = started + context.round() + PATIENCE;
    let mut latency = latencies();
    while latency.len() < total as u64 {
        if Instant::now() >= deadline {
            return Err("batches to the slow partitions were not acknowledged".into());
        }
        while let Some((number, partition)) = unsent.next_if(|next| due(next) <= Instant::now()) {
            template.patch(&mut frame, 0, partition);
            calls.send(number % SLOW_CONNECTIONS, number, &frame)?;
        }
        for answer in calls.wait(unsent.peek().map_or(deadline, due))? {
            expect_none("produce", frames::read_produced(&answer.frame).doing("produce")?.1)?;
            latency.saturating_record(answer.at.duration_since(answer.sent).as_nanos() as u64);
        }
    }
    Ok(latency)
}
