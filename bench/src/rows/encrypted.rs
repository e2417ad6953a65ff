//! Row p: the loads of rows a and f over TLS. Topics are created and filled in plaintext.

use ottla_bench_harness::{broker::Kind, failure::Result};

use crate::rows::{Context, Figures, fetch, produce};

/// Row p.
pub fn run(context: &Context, kind: Kind) -> Result<Figures> {
    let mut broker = context.start_with_tls(kind)?;
    let mut figures = Figures::default();
    // Fetch first, because a broker still writes and deletes segments after the produce load.
    fetch::measure_hot(context, &mut broker, &[(4, "fetch.")], &mut figures)?;
    produce::measure(context, &mut broker, &produce::Case::of_row_a(context, "produce."), &mut figures)?;
    figures.set_memory(&broker)?;
    Ok(figures)
}
