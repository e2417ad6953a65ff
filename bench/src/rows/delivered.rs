//! The rows `delivered…`: producers at full speed with a consumer on each partition, counted at the consumers.

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::Result,
};

use crate::{
    client::{Topic, create_topic},
    frames,
    rows::{
        Context, Figures,
        followed::{self, FOLLOWERS},
        produce::{self, Case},
        sorting,
    },
};

/// The run fails if the consumers fall this far behind.
const RETENTION_BYTES: i64 = 8 << 30;
/// How long the disk is measured after the load.
const PROBE: Duration = Duration::from_millis(1500);

/// The row `delivered`.
pub fn fresh(context: &Context, kind: Kind) -> Result<Figures> {
    run(context, kind, None)
}

/// The row `delivered-flooded`.
pub fn flooded(context: &Context, kind: Kind) -> Result<Figures> {
    run(context, kind, Some(context.options.flood_bytes))
}

fn run(context: &Context, kind: Kind, flood_bytes: Option<u64>) -> Result<Figures> {
    let case = Case::usual(context, "").lasting(context.burst());
    let mut figures = super::measure(context.start(kind)?, |broker, figures| {
        if let Some(bytes) = flood_bytes {
            flood(context, broker, &case, bytes, figures)?;
        }
        deliver(context, broker, &case, figures)
    })?;
    // Ottla has ended here, so its sorting cannot slow the disk down. The limits of a machine do not apply here.
    if context.options.machine.is_none() {
        figures.set("disk_after.append_mb_per_s", context.append_rate(PROBE)? / 1e6);
        figures.set_ratio("delivered_per_append", "delivered_mb_per_s", "disk_after.append_mb_per_s");
    }
    Ok(figures)
}

/// Writes to a topic that nobody reads. Its retention bounds the space on the disk.
fn flood(
    context: &Context,
    broker: &mut Broker,
    case: &Case,
    bytes: u64,
    figures: &mut Figures,
) -> Result<()> {
    let topic = Topic::on(broker, "flood", case.partitions);
    create_topic(context, broker, &topic)?;
    let template = frames::produce(&topic.name, &case.batch);
    let requests = bytes / case.batch.bytes.len() as u64 / case.partitions as u64;
    context.settle()?;
    let started = Instant::now();
    let written =
        produce::send_to_each(context, broker, &topic, template, case.partitions as usize, requests)?;
    figures.set("flood.gb", written as f64 / 1e9);
    figures.set("flood.mb_per_s", written as f64 / 1e6 / started.elapsed().as_secs_f64());
    sorting::note(broker, "flood.", figures)
}

fn deliver(context: &Context, broker: &mut Broker, case: &Case, figures: &mut Figures) -> Result<()> {
    let topic =
        Topic { retention_bytes: Some(RETENTION_BYTES), ..Topic::on(broker, "delivered", case.partitions) };
    let share = followed::follow(context, broker, &topic, &case.batch, FOLLOWERS, |broker, consumed| {
        for time in context.warm_ups(broker, false) {
            produce::round(context, broker, &topic, &case.lasting(time))?;
        }
        context.settle()?;
        let before = consumed.load(Ordering::Relaxed);
        let started = Instant::now();
        let (outcome, used) = produce::send(context, broker, &topic, case)?;
        let bytes = consumed.load(Ordering::Relaxed) - before;
        figures.set("delivered_mb_per_s", bytes as f64 / 1e6 / started.elapsed().as_secs_f64());
        figures.set_round("", &outcome, &used);
        Ok(())
    })?;
    figures.set("consumed_share", share);
    sorting::note(broker, "", figures)
}
