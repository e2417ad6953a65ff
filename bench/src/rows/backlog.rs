//! The rows `backlog-…`: franz-go with its defaults reads a backlog that has just been written.

use std::time::{Duration, Instant};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Doing, Result},
    process,
};

use crate::{
    client::{Topic, create_topic},
    frames::{self, Batch},
    rows::{Context, Figures, libraries, produce, program, sorting},
};

/// The length of each value. `go/main.go` has the same constant.
const VALUE_BYTES: u64 = 500;
/// The number of records in each batch of the burst.
const BURST_BATCH: i32 = 25;

/// How a backlog is written.
enum Writer {
    /// franz-go sends this many records a second. 0 means full speed.
    FranzGo(u64),
    /// The generator sends small batches at full speed, so that Ottla postpones sorting.
    Burst,
}

/// The row `backlog-paced`.
pub fn paced(context: &Context, kind: Kind) -> Result<Figures> {
    run(context, kind, 300_000_000, 6, Writer::FranzGo(20_000_000 / VALUE_BYTES))
}

/// The row `backlog-full`.
pub fn full(context: &Context, kind: Kind) -> Result<Figures> {
    run(context, kind, 750_000_000, 6, Writer::FranzGo(0))
}

/// The row `backlog-burst`.
pub fn burst(context: &Context, kind: Kind) -> Result<Figures> {
    run(context, kind, 1_000_000_000, 64, Writer::Burst)
}

fn run(context: &Context, kind: Kind, bytes: u64, partitions: i32, writer: Writer) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let topic = Topic { retention_bytes: None, ..Topic::on(broker, "backlog", partitions) };
        create_topic(context, broker, &topic)?;
        context.settle()?;
        let records = bytes / VALUE_BYTES;
        let bytes_read = || process::bytes_read(&broker.pid().to_string()).doing("count the broker's reads");
        let read_before = bytes_read()?;
        let cpu_before = broker.cpu()?;
        let started = Instant::now();
        match writer {
            Writer::FranzGo(rate) => {
                let load = format!("fill:{records}:{rate}");
                franz_go(context, broker, &topic, &load, &mut Figures::default())?;
            }
            Writer::Burst => {
                let batch = Batch::equal(BURST_BATCH, VALUE_BYTES as usize, context.now_ms());
                let requests = records / (BURST_BATCH * partitions) as u64;
                let template = frames::produce(&topic.name, &batch);
                produce::send_to_each(context, broker, &topic, template, 16, requests)?;
            }
        }
        figures.set("written_mb_per_s", bytes as f64 / 1e6 / started.elapsed().as_secs_f64());
        sorting::note(broker, "", figures)?;

        franz_go(context, broker, &topic, &format!("drain:{records}"), figures)?;
        figures.set("read_per_byte", (bytes_read()? - read_before) as f64 / bytes as f64);

        // Otherwise, a broker could hide the sorter's work by sorting after the consumer has finished.
        sorting::finish(context, broker)?;
        figures.set("total.read_per_byte", (bytes_read()? - read_before) as f64 / bytes as f64);
        let cpu = broker.cpu()? - cpu_before;
        figures.set("total.broker_cpu_ms_per_gb", cpu.as_secs_f64() * 1e12 / bytes as f64);
        Ok(())
    })
}

fn franz_go(
    context: &Context,
    broker: &Broker,
    topic: &Topic,
    load: &str,
    figures: &mut Figures,
) -> Result<()> {
    let args = [&topic.name, "franz-go", load];
    program::measure_at_once(context, broker, libraries::command(context), Duration::ZERO, &args, "", figures)
}
