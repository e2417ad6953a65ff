//! The costs of records that Ottla has not yet sorted into segments: for a reader, and for a restart.
//!
//! An ordinary broker takes the records at full speed. It then restarts with sorting off, so they stay unsorted.

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::Result,
};

use crate::{
    generator::Until,
    rows::{
        Context, Figures,
        fetch::{self, Filled},
        mib,
        paced::WIDE,
        sorting, start,
    },
};

/// The row `cold-unsorted`.
pub fn cold(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let filled = Filled::create(context, broker, "cold", WIDE.partitions, context.options.cold_bytes)?;
        let written = filled.write(context, broker)?;
        for (prefix, sorts) in [("unsorted.", false), ("segments.", true)] {
            broker.terminate()?;
            sorting::allow(broker, sorts)?;
            broker.restart()?;
            start::first_answer(context, broker)?;
            if sorts {
                sorting::finish(context, broker)?;
            } else {
                context.pause(sorting::CHECKPOINT)?;
                let Some(unsorted) = sorting::unsorted_bytes(broker)? else { continue };
                figures.set("unsorted_share", unsorted as f64 / written as f64);
            }
            for _ in 0..context.options.rounds {
                fetch::evict(context, broker)?;
                let (outcome, used) = fetch::read_in_turn(context, broker, &filled, Until::Done)?;
                figures.set_round(prefix, &outcome, &used);
            }
        }
        figures.set_ratio("share_of_segments", "unsorted.mb_per_s", "segments.mb_per_s");
        Ok(())
    })
}

/// The row `restart-unsorted`.
pub fn restart(context: &Context, kind: Kind) -> Result<Figures> {
    let mut figures = Figures::default();
    let most = context.options.kill_bytes;
    for (size, bytes) in [("usual.", most / 10), ("tenfold.", most)] {
        context.with_broker(kind, |broker| restart_with(context, broker, bytes, size, &mut figures))?;
    }
    figures.set_ratios("growth.", "tenfold.", "usual.");
    Ok(figures)
}

fn restart_with(
    context: &Context,
    broker: &mut Broker,
    bytes: u64,
    size: &str,
    figures: &mut Figures,
) -> Result<()> {
    let filled = Filled::create(context, broker, "wide", WIDE.partitions, bytes)?;
    context.settle()?;
    filled.write(context, broker)?;
    figures.set(format!("{size}writing_mib"), mib(broker.memory()?.0.peak));
    figures.set_totals(broker)?;
    sorting::allow(broker, false)?;
    for (how, stop) in [("kill.", Broker::kill as fn(&mut Broker) -> _), ("term.", Broker::terminate)] {
        let prefix = format!("{size}{how}");
        stop(broker)?;
        start::restart_cold(context, broker, &filled.topic, filled.end_offset, &prefix, figures)?;
        figures.set(format!("{prefix}resident_mib"), mib(context.resident_at_rest(broker)?));
    }
    let unsorted = sorting::unsorted_bytes(broker)?.filter(|bytes| *bytes > 0);
    figures.set(
        format!("{size}unsorted_gb"),
        unsorted.ok_or("the broker has no unsorted records")? as f64 / 1e9,
    );
    Ok(())
}
