//! The time until a broker acknowledges its first record, after a start on an empty directory
//! and after SIGKILL, and the memory of an idle broker.

use std::{
    io,
    net::SocketAddr,
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::Result,
};

use crate::{
    client::{Client, Topic, create_topic, latest_offsets},
    frames::{self, Batch},
    rows::{Context, Figures, fetch, mib, produce},
};

const WIDE: i32 = 1000;
/// How long a start may take.
const PATIENCE: Duration = Duration::from_secs(300);
/// The shortest pause between two attempts to connect or to send a record. Later pauses take a thousandth of the
/// time since the start, up to the longest pause.
const RETRY_MIN: Duration = Duration::from_micros(100);
const RETRY_MAX: Duration = Duration::from_millis(1);
/// How often Ottla starts on an empty directory.
const EMPTY_STARTS: u32 = 9;

/// The row `start`.
pub fn run(context: &Context, kind: Kind) -> Result<Figures> {
    let mut figures = Figures::default();
    empty(context, kind, &mut figures)?;
    if context.options.brief {
        return Ok(figures);
    }
    let restarted = super::measure(context.start(kind)?, |broker, figures| killed(context, broker, figures))?;
    figures.0.extend(restarted.0);
    Ok(figures)
}

/// The row `idle`.
pub fn idle(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        first_answer(context, broker)?;
        let before = broker.cpu()?;
        let time = Duration::from_secs(5);
        context.pause(time)?;
        broker.check_alive()?;
        let (memory, _) = broker.memory()?;
        figures.set("idle_resident_mib", mib(memory.resident));
        figures.set("idle_anonymous_mib", mib(memory.anonymous));
        figures.set("idle_cores", (broker.cpu()? - before).as_secs_f64() / time.as_secs_f64());
        Ok(())
    })
}

/// The median of several starts on an empty directory.
fn empty(context: &Context, kind: Kind, figures: &mut Figures) -> Result<()> {
    let topic = Topic::new("first", 1);
    let mut starts = Vec::new();
    let slow_starts = if context.options.brief { 1 } else { context.options.rounds };
    for _ in 0..if kind.is_ottla() { EMPTY_STARTS } else { slow_starts } {
        let prepared = context.prepare(kind)?;
        // Otherwise, the broker's first sync would wait for the deletion of the previous directory.
        context.settle()?;
        let mark = context.sleeper.mark()?;
        let mut broker = prepared.start()?;
        let answered = first_answer(context, &mut broker)?;
        let acknowledged = first_acknowledgement(context, &mut broker, &topic, true)?;
        starts.push((acknowledged, answered, broker.cpu()?, context.sleeper.since(mark)?));
    }
    starts.sort_unstable_by_key(|(acknowledged, ..)| *acknowledged);
    let (acknowledged, answered, cpu, stops) = starts[starts.len() / 2];
    figures.set_stops("empty.", stops);
    figures.set("empty.first_ack_ms", acknowledged.as_secs_f64() * 1e3);
    figures.set("empty.first_answer_ms", answered.as_secs_f64() * 1e3);
    figures.set("empty.cpu_ms", cpu.as_secs_f64() * 1e3);
    Ok(())
}

/// Fills 1,000 partitions, kills the broker, and starts it again.
fn killed(context: &Context, broker: &mut Broker, figures: &mut Figures) -> Result<()> {
    let topic = Topic { retention_bytes: None, ..Topic::new("wide", WIDE) };
    create_topic(context, broker, &topic)?;
    let batch = Batch::filled(256 << 10, 1 << 10, context.now_ms());
    let requests = (context.options.kill_bytes / batch.bytes.len() as u64 / WIDE as u64).max(1);
    let bytes =
        produce::send_to_each(context, broker, &topic, frames::produce(&topic.name, &batch), 4, requests)?;
    figures.set("killed.data_gb", bytes as f64 / 1e9);
    broker.kill()?;
    restart_cold(context, broker, &topic, requests as i64 * i64::from(batch.records), "killed.", figures)
}

/// Evicts the files of a stopped broker from the page cache, and starts it again. Each partition must still have
/// its `acknowledged` records.
pub fn restart_cold(
    context: &Context,
    broker: &mut Broker,
    topic: &Topic,
    acknowledged: i64,
    prefix: &str,
    figures: &mut Figures,
) -> Result<()> {
    fetch::evict(context, broker)?;
    broker.restart()?;
    let mut set = |name, time: Duration| figures.set(format!("{prefix}{name}_ms"), time.as_secs_f64() * 1e3);
    set("first_answer", first_answer(context, broker)?);
    set("first_ack", first_acknowledgement(context, broker, topic, false)?);
    set("cpu", broker.cpu()?);
    set("all_partitions", check_nothing_lost(context, broker, topic, acknowledged)?);
    Ok(())
}

/// Waits until every partition responds, and checks their end offsets. Returns when the last one responded.
fn check_nothing_lost(context: &Context, broker: &mut Broker, topic: &Topic, due: i64) -> Result<Duration> {
    let mut offsets = Vec::new();
    let ready = retry(context, broker, |addr| {
        offsets = latest_offsets(addr, topic).map_err(io::Error::other)?;
        Ok(true)
    })?;
    // Partition 0 also contains the records of the first acknowledgement, one for each attempt.
    let wrong = |&(partition, end): &(usize, i64)| if partition == 0 { end <= due } else { end != due };
    match offsets.into_iter().enumerate().find(wrong) {
        None => Ok(ready),
        Some((partition, end)) => Err(format!(
            "after a restart, partition {partition} ends at offset {end}; {due} were acknowledged"
        )
        .into()),
    }
}

/// The time from the start of the process to its first response of any kind.
pub fn first_answer(context: &Context, broker: &mut Broker) -> Result<Duration> {
    retry(context, broker, |addr| {
        let mut client = Client::connect(addr, PATIENCE)?;
        client.call(&frames::metadata("no-such-topic")).map(|_| true)
    })
}

/// The time from the start of the process to the first acknowledged record. If the topic does not exist, this
/// includes its creation.
fn first_acknowledgement(
    context: &Context,
    broker: &mut Broker,
    topic: &Topic,
    create: bool,
) -> Result<Duration> {
    let template = frames::produce(&topic.name, &Batch::single(100, context.now_ms()));
    if create {
        retry(context, broker, |addr| {
            let answer = Client::connect(addr, PATIENCE)?.call(&topic.create_frame())?;
            let (code, _) = frames::read_created(&answer).map_err(io::Error::other)?;
            Ok(code == frames::NONE || code == 36)
        })?;
    }
    retry(context, broker, |addr| {
        let answer = Client::connect(addr, PATIENCE)?.call(&template.head)?;
        let (_, code, _) = frames::read_produced(&answer).map_err(io::Error::other)?;
        Ok(code == frames::NONE)
    })
}

/// Repeats an attempt until it succeeds. Returns the time since the start of the broker.
pub fn retry(
    context: &Context,
    broker: &mut Broker,
    mut attempt: impl FnMut(SocketAddr) -> io::Result<bool>,
) -> Result<Duration> {
    let deadline = broker.started() + PATIENCE;
    loop {
        let outcome = attempt(broker.addr());
        if matches!(outcome, Ok(true)) {
            return Ok(broker.started().elapsed());
        }
        context.check_interrupted()?;
        broker.check_alive()?;
        if Instant::now() >= deadline {
            let problem =
                outcome.err().map_or_else(|| "it answers with errors".to_owned(), |error| error.to_string());
            let name = broker.kind().name();
            let log = broker.log_end();
            return Err(format!(
                "{name} is not up after {} s: {problem}; its log ends:\n{log}",
                PATIENCE.as_secs()
            )
            .into());
        }
        std::thread::sleep((broker.started().elapsed() / 1000).clamp(RETRY_MIN, RETRY_MAX));
    }
}
