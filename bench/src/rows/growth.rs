//! The row `growth`: how time and memory grow with ten times as many topics, groups, connections, or bytes in a record.
//!
//! Each size gets a new broker, so that it cannot reuse the memory of an earlier one.

use std::time::{Duration, Instant};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{
    client::{Client, Topic, create_topic},
    frames::{self, Batch, groups::expect_none},
    rows::{
        Context, Figures, groups, mib,
        produce::{self, Case},
    },
};

const TOPICS_PER_REQUEST: usize = 1000;
/// How long a response may take.
const PATIENCE: Duration = Duration::from_secs(120);

/// Figures by name.
type Costs = Vec<(&'static str, f64)>;
/// Measures the costs of one size.
type Measure = fn(&Context, &mut Broker, usize) -> Result<Costs>;

/// The row `growth`.
pub fn run(context: &Context, kind: Kind) -> Result<Figures> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).doing("allow more open files")?;
    let cases: [(&str, usize, Measure); 4] = [
        ("topics", 1000, topics),
        ("groups", 1000, small_groups),
        ("connections", 500, connections),
        ("record", 1_000_000, records),
    ];
    let mut figures = Figures::default();
    for (case, size, measure) in cases {
        let usual = context.with_broker(kind, |broker| measure(context, broker, size))?;
        let tenfold = context.with_broker(kind, |broker| {
            let costs = measure(context, broker, 10 * size)?;
            figures.set_life(&format!("tenfold.{case}."), broker)?;
            Ok(costs)
        })?;
        for ((name, usual), (_, tenfold)) in usual.into_iter().zip(tenfold) {
            figures.set(format!("usual.{case}.{name}"), usual);
            figures.set(format!("tenfold.{case}.{name}"), tenfold);
            figures.set(format!("growth.{case}.{name}"), tenfold / usual);
        }
    }
    Ok(figures)
}

fn topics(context: &Context, broker: &mut Broker, count: usize) -> Result<Costs> {
    let names: Vec<String> = (0..count).map(|number| format!("topic-{number:05}")).collect();
    let mut client = Client::connect(broker.addr(), PATIENCE).doing("connect")?;
    let mut call = |frame: Vec<u8>| {
        context.check_interrupted()?;
        client.call(&frame).doing("change topics")
    };
    let mut costs = cost(context, broker, || {
        names.chunks(TOPICS_PER_REQUEST).try_for_each(|names| {
            let answer = call(frames::create_topics(names, 1, &[]))?;
            let code = frames::read_all_created(&answer, names.len()).doing("create topics")?;
            Ok(expect_none("create topics", code)?)
        })
    })?;
    let started = Instant::now();
    for names in names.chunks(TOPICS_PER_REQUEST) {
        let answer = call(frames::delete_topics(names))?;
        expect_none("delete topics", frames::read_all_deleted(&answer, names.len()).doing("delete topics")?)?;
    }
    costs.push(("delete_ms", started.elapsed().as_secs_f64() * 1e3));
    Ok(costs)
}

fn small_groups(context: &Context, broker: &mut Broker, count: usize) -> Result<Costs> {
    groups::prepare(context, broker)?;
    cost(context, broker, || groups::create(context, broker, "group", count))
}

/// Opens connections one after the other. Each sends one request, and stays open.
fn connections(context: &Context, broker: &mut Broker, count: usize) -> Result<Costs> {
    let frame = frames::metadata("no-such-topic");
    let open = |_| {
        let mut client = Client::connect(broker.addr(), PATIENCE).doing("connect")?;
        client.call(&frame).doing("request metadata")?;
        Ok(client)
    };
    cost(context, broker, || (0..count).map(open).collect::<Result<Vec<_>>>())
}

fn records(context: &Context, broker: &mut Broker, value_len: usize) -> Result<Costs> {
    let batch = Batch::single(value_len, context.now_ms());
    let topic = Topic { batch_bytes_max: Some(batch.bytes.len()), ..Topic::new("large", 1) };
    create_topic(context, broker, &topic)?;
    let before = context.resident_at_rest(broker)?;
    let mut figures = Figures::default();
    produce::rounds(context, broker, &topic, &Case::of_one_partition(context, batch), &mut figures)?;
    let grown = broker.memory()?.0.peak.saturating_sub(before);
    Ok(vec![("time_ms", 1e3 / figures.0["requests_per_s"]), ("memory_mib", mib(grown))])
}

/// Measures the duration of `work`, and by how much the broker's memory has grown while its result exists.
fn cost<T>(context: &Context, broker: &Broker, work: impl FnOnce() -> Result<T>) -> Result<Costs> {
    let before = context.resident_at_rest(broker)?;
    let started = Instant::now();
    let _kept = work()?;
    let time = started.elapsed();
    let grown = context.resident_at_rest(broker)?.saturating_sub(before);
    Ok(vec![("time_ms", time.as_secs_f64() * 1e3), ("memory_mib", mib(grown))])
}
