//! The rows that measure the latency of producing at fixed rates.

use std::time::Duration;

use ottla_bench_harness::{broker::Kind, failure::Result};

use crate::{
    client::{Topic, create_topic},
    rows::{
        Context, Figures,
        paced::{self, LIGHT, Load, Phase, SMALL, WIDE},
    },
};

/// The requests per second of each step of `latency`.
pub const RATES: [u32; 7] = [1000, 2000, 5000, 10_000, 20_000, 40_000, 80_000];
/// Those of them that the summary shows.
const BRIEF_RATES: [u32; 2] = [1000, 5000];

/// The row `steady`.
pub fn steady(context: &Context, kind: Kind) -> Result<Figures> {
    one(context, kind, SMALL)
}

/// The row `steady-wide`.
pub fn steady_wide(context: &Context, kind: Kind) -> Result<Figures> {
    one(context, kind, WIDE)
}

/// The row `light-wide`.
pub fn light_wide(context: &Context, kind: Kind) -> Result<Figures> {
    one(context, kind, LIGHT)
}

/// The row `medium-wide`.
pub fn medium_wide(context: &Context, kind: Kind) -> Result<Figures> {
    one(context, kind, Load { rate: 1000, ..WIDE })
}

/// The row `latency`. It raises the rate until the broker is overloaded.
pub fn rising(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let topic = Topic::on(broker, "latency", SMALL.partitions);
        create_topic(context, broker, &topic)?;
        let step = |rate, time| {
            context.settle()?;
            let load = Load { rate, backlog_max: Duration::from_secs(1), ..SMALL };
            paced::during(context, broker, &topic, load, || {
                Phase::of(context, broker, || context.pause(time))
            })
        };
        for time in context.warm_ups(broker, false) {
            step(SMALL.rate, time)?;
        }
        let mut highest = 0;
        for rate in RATES.into_iter().filter(|rate| !context.options.brief || BRIEF_RATES.contains(rate)) {
            let ((phase, ()), samples) = step(rate, context.round() * 2 / 3)?;
            if samples.overloaded {
                break;
            }
            samples.report(&format!("{rate}."), &phase, figures)?;
            if figures.0[&format!("{rate}.requests_per_s")] >= 0.95 * f64::from(rate) {
                highest = rate;
            }
        }
        if !context.options.brief {
            figures.set("highest_rate_per_s", highest.into());
        }
        Ok(())
    })
}

fn one(context: &Context, kind: Kind, load: Load) -> Result<Figures> {
    super::measure(context.start(kind)?, |broker, figures| {
        let topic = Topic::on(broker, "steady", load.partitions);
        create_topic(context, broker, &topic)?;
        paced::measure(context, broker, &topic, load, "", figures)
    })
}
