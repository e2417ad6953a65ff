//! The row `queue`: a share group works off a backlog, and a waiting member gets single records.
//!
//! Each round runs all three loads, so a JVM has warmed up with all of them before any of them counts.

mod group;
mod ledger;

use std::time::{Duration, Instant};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
};

use self::group::Group;
use crate::{
    client::{Topic, await_groups, create_topic},
    frames::{self, Batch, groups, share},
    generator::latencies,
    rows::{Context, Figures, Reading, produce},
};

const MEMBERS: usize = 16;
const BACKLOG_BYTES: u64 = 128 << 20;
/// The prefix of a case's figures, and its `fetch.max.bytes`.
const DEFAULT_FETCHES: (&str, i32) = ("", share::FETCH_MAX_BYTES);
/// These get the same records, but keep a broker from looking far into the backlog.
const SMALL_FETCHES: (&str, i32) = ("small.", 128 << 10);
/// The time for the broker to store a member's accept, before the next record is sent.
const SETTLE: Duration = Duration::from_millis(5);
/// The same during the warm-up, because a JVM compiles code after a number of calls.
const WARM_UP_SETTLE: Duration = Duration::from_micros(300);

/// The row `queue`.
pub fn run(context: &Context, kind: Kind) -> Result<Figures> {
    context.with_broker(kind, |broker| {
        await_groups(context, broker)?;
        let backlogs = [Backlog::fill(context, broker, 16)?, Backlog::fill(context, broker, 1)?];
        let rounds = context.rounds(broker, true);
        let mut figures = Figures::default();
        for (round, &time) in (1..).zip(&rounds) {
            let is_measured = round == rounds.len();
            for backlog in &backlogs {
                let rate = backlog.work_off(context, broker, SMALL_FETCHES, time, &mut figures)?;
                figures.set(format!("{}.round_{round}.records_per_s", backlog.topic.partitions), rate);
                if is_measured {
                    backlog.work_off(context, broker, DEFAULT_FETCHES, time, &mut figures)?;
                }
            }
            let topic = Topic::on(broker, &format!("waiting-{round}"), 1);
            create_topic(context, broker, &topic)?;
            let settle = if is_measured { SETTLE } else { WARM_UP_SETTLE };
            deliver(context, Group::join(context, broker, &topic, 1)?, &topic, time, settle, &mut figures)?;
        }
        figures.set_totals(broker)?;
        Ok(figures)
    })
}

/// A filled topic.
struct Backlog {
    topic: Topic,
    /// A group stops when one partition reaches this offset, so no fetch waits at the end of a partition.
    stop_offset: i64,
}

impl Backlog {
    fn fill(context: &Context, broker: &mut Broker, partitions: i32) -> Result<Backlog> {
        let topic =
            Topic { retention_bytes: None, ..Topic::on(broker, &format!("jobs-{partitions}"), partitions) };
        let batch = Batch::filled(16 << 10, 100, context.now_ms());
        let batches = BACKLOG_BYTES / batch.bytes.len() as u64 / partitions as u64;
        produce::fill(context, broker, &topic, frames::produce(&topic.name, &batch), batches)?;
        Ok(Backlog { topic, stop_offset: batches as i64 * i64::from(batch.records) * 95 / 100 })
    }

    /// Lets one new group after the other read the topic, until they have worked for `time`. Returns their rate.
    fn work_off(
        &self,
        context: &Context,
        broker: &Broker,
        (case, fetch_max_bytes): (&str, i32),
        time: Duration,
        figures: &mut Figures,
    ) -> Result<f64> {
        context.settle()?;
        let prefix = format!("{}.{case}", self.topic.partitions);
        let [mut worked, mut broker_cpu, mut own_cpu] = [Duration::ZERO; 3];
        let mut records = 0.0;
        let mut fetches = 0.0;
        while worked < time {
            let mut group = Group::join(context, broker, &self.topic, MEMBERS)?;
            group.fetch_max_bytes = fetch_max_bytes;
            (0..MEMBERS).try_for_each(|member| group.fetch(member))?;
            // The broker loads a partition's state on its first fetch. That time does not count.
            while group.ledger.positions.contains(&0) {
                step(&mut group)?;
            }
            let before = Reading::take(context, broker)?;
            let started = Instant::now();
            let accepted_before = group.ledger.records;
            loop {
                fetches += step(&mut group)? as f64;
                let is_near_end = group.ledger.positions.iter().any(|&offset| offset >= self.stop_offset);
                if is_near_end || worked + started.elapsed() >= time {
                    break;
                }
            }
            let elapsed = started.elapsed();
            let used = Reading::take(context, broker)?.since(before);
            if worked.is_zero() {
                figures.set_threads(&prefix, &used, elapsed.as_secs_f64(), fetches, 0.0);
            }
            worked += elapsed;
            broker_cpu += used.broker_cpu;
            own_cpu += used.own_cpu;
            records += (group.ledger.records - accepted_before) as f64;
            group.finish()?;
        }
        let rate = records / worked.as_secs_f64();
        let mut set = |name: &str, value: f64| figures.set(format!("{prefix}{name}"), value);
        set("records_per_s", rate);
        set("records_per_fetch", records / fetches);
        set("broker_cpu_ns_per_record", broker_cpu.as_secs_f64() * 1e9 / records);
        set("broker_cores", broker_cpu.div_duration_f64(worked));
        set("generator_cores", own_cpu.div_duration_f64(worked));
        Ok(rate)
    }
}

/// Sends the next fetch for each response that has arrived. Returns their number.
fn step(group: &mut Group<'_>) -> Result<usize> {
    let answers = group.wait()?;
    for answer in &answers {
        group.receive(answer)?;
        group.fetch(answer.tag)?;
    }
    Ok(answers.len())
}

/// Sends one record at a time, while the fetch of the group's only member waits.
fn deliver(
    context: &Context,
    mut group: Group<'_>,
    topic: &Topic,
    time: Duration,
    settle: Duration,
    figures: &mut Figures,
) -> Result<()> {
    const MEMBER: usize = 0;
    const PRODUCER: usize = 1;
    context.settle()?;
    let request = frames::produce(&topic.name, &Batch::single(100, context.now_ms())).frame();
    let mark = context.sleeper.mark()?;
    let mut latency = latencies();
    let started = Instant::now();
    while started.elapsed() < time {
        group.fetch(MEMBER)?;
        context.pause(settle)?;
        let sent = Instant::now();
        let mut pending = 2;
        group.calls.send(PRODUCER, PRODUCER, &request)?;
        while pending > 0 {
            for answer in group.wait()? {
                if answer.tag == PRODUCER {
                    groups::expect_none("produce", frames::read_produced(&answer.frame).doing("produce")?.1)?;
                    pending -= 1;
                } else if group.receive(&answer)? {
                    latency.saturating_record((answer.at - sent).as_nanos() as u64);
                    pending -= 1;
                } else {
                    group.fetch(MEMBER)?;
                }
            }
        }
    }
    figures.set_latencies("waiting.", &latency);
    figures.set_stops("waiting.", context.sleeper.since(mark)?);
    figures.set("waiting.records", latency.len() as f64);
    group.finish()
}
