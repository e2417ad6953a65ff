//! The row `followed-wide`: a long fixed load with consumers, and the figures of each tenth of it.

use std::time::{Duration, Instant};

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::Result,
};

use crate::{
    client::Topic,
    rows::{
        Context, Figures,
        fetch::Followers,
        followed,
        paced::{self, Load, Phase, WIDE},
        sorting,
    },
};

/// The number of parts of the round.
pub const PARTS: u32 = 10;
const WARM_UP_MAX: Duration = Duration::from_secs(10);
/// They wait as long as Java's consumer with its defaults.
const FOLLOWERS: Followers = Followers { per_partition: 1, min_bytes: 1, wait_ms: 500 };

/// The prefix of the figures of a part, from 1.
pub fn prefix(part: u32) -> String {
    format!("part_{part}.")
}

/// The row `followed-wide`.
pub fn run(context: &Context, kind: Kind) -> Result<Figures> {
    let batches = |mb_per_s: u32| mb_per_s * 1_000_000 / WIDE.batch_bytes as u32;
    let load = Load { rate: context.options.rate_mb_per_s.map_or(WIDE.rate, batches), ..WIDE };
    super::measure(context.start(kind)?, |broker, figures| {
        let topic = Topic::on(broker, "followed", load.partitions);
        let share =
            followed::follow(context, broker, &topic, &load.batch(context), FOLLOWERS, |broker, _| {
                measure(context, broker, &topic, load, figures)
            })?;
        figures.set("consumed_share", share);
        let unsorted = |part| figures.0.get(&format!("{}unsorted_mb", prefix(part))).copied();
        if let Some((middle, end)) = unsorted(PARTS / 2).zip(unsorted(PARTS)) {
            figures.set("unsorted_mb", end);
            figures
                .set("unsorted_growth_mb_per_s", (end - middle) / (context.fixed_round() / 2).as_secs_f64());
        }
        Ok(())
    })
}

fn measure(
    context: &Context,
    broker: &Broker,
    topic: &Topic,
    load: Load,
    figures: &mut Figures,
) -> Result<()> {
    context.settle()?;
    let ((whole, parts), samples) = paced::during(context, broker, topic, load, || {
        context.pause(context.fixed_warm_up(broker.kind()).min(WARM_UP_MAX))?;
        Phase::of(context, broker, || {
            (1..=PARTS).map(|part| watch(context, broker, part, figures)).collect::<Result<Vec<_>>>()
        })
    })?;
    samples.report("", &whole, figures)?;
    (1..).zip(&parts).try_for_each(|(part, phase)| samples.report(&prefix(part), phase, figures))
}

/// Waits for one part, and adds the broker's use of the disk and its unsorted bytes. It also prints them, so that
/// the user can end a hopeless run.
fn watch(context: &Context, broker: &Broker, part: u32, figures: &mut Figures) -> Result<Phase> {
    let before = context.disk_use()?;
    let started = Instant::now();
    let (phase, ()) = Phase::of(context, broker, || context.pause(context.fixed_round() / PARTS))?;
    let seconds = started.elapsed().as_secs_f64();
    let mut found = Vec::new();
    if let Some((before, after)) = before.zip(context.disk_use()?) {
        let rate = |after: u64, before: u64| (after - before) as f64 / seconds;
        found.extend([
            ("written_mb_per_s", rate(after.bytes_written, before.bytes_written) / 1e6),
            ("writes_per_s", rate(after.writes, before.writes)),
            ("read_mb_per_s", rate(after.bytes_read, before.bytes_read) / 1e6),
            ("reads_per_s", rate(after.reads, before.reads)),
        ]);
    }
    found.extend(sorting::unsorted_bytes(broker)?.map(|bytes| ("unsorted_mb", bytes as f64 / 1e6)));
    let words = Vec::from_iter(found.iter().map(|(name, value)| format!("{name} {value:.0}")));
    eprintln!("part {part} of {PARTS}: {}", words.join(", "));
    for (name, value) in found {
        figures.set(format!("{}{name}", prefix(part)), value);
    }
    Ok(phase)
}
