//! The row `tls`: fetching and producing over TLS. Topics are created and filled in plaintext.

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::Result,
};

use crate::{
    client::{Topic, create_topic},
    rows::{
        Context, Figures, fetch,
        produce::{self, Case},
    },
};

/// The row `tls`.
pub fn run(context: &Context, kind: Kind) -> Result<Figures> {
    super::measure(context.start_with_tls(kind)?, |broker, figures| {
        // Fetch first, because a broker still writes and deletes segments after the produce load.
        fetch::measure_hot(context, broker, &[(4, "fetch.")], figures)?;
        produce_both_ways(context, broker, figures)
    })
}

/// Produces over TLS between two rounds in plaintext, so that a disk that slows down favours neither.
fn produce_both_ways(context: &Context, broker: &mut Broker, figures: &mut Figures) -> Result<()> {
    let case = Case::usual(context, "");
    let topic = Topic::on(broker, "rows", case.partitions);
    create_topic(context, broker, &topic)?;
    for time in context.warm_ups(broker, true) {
        produce::round(context, broker, &topic, &case.lasting(time))?;
    }
    for (prefix, uses_tls) in [("plain_before.", false), ("produce.", true), ("plain_after.", false)] {
        broker.use_tls(uses_tls);
        let (outcome, used) = produce::round(context, broker, &topic, &case)?;
        figures.set_round(prefix, &outcome, &used);
    }
    let plain = f64::midpoint(figures.0["plain_before.mb_per_s"], figures.0["plain_after.mb_per_s"]);
    figures.set("plain.mb_per_s", plain);
    figures.set_ratio("share_of_plain", "produce.mb_per_s", "plain.mb_per_s");
    Ok(())
}
