//! The rows: what each measures, and its figures. `list.rs` names them.
//!
//! A row has several rounds. Only the last one counts, and the others warm up the broker. Before each round,
//! all dirty pages are written to the disk. Otherwise, a broker that acknowledges from the page cache would
//! leave its writes to the next round. The page cache is then filled (`cache.rs`).

mod background;
mod backlog;
mod commit;
mod compaction;
mod context;
mod delivered;
mod encrypted;
mod fetch;
mod figures;
mod followed;
mod groups;
mod growth;
mod java;
pub mod latency;
pub mod libraries;
mod list;
pub mod old_clients;
mod ordered;
mod paced;
mod partitions;
pub mod produce;
mod program;
mod queue;
mod rebalance;
mod rented;
mod schedule;
mod sorting;
mod start;
pub mod timeline;
mod transactions;
mod unsorted;
mod volume;
mod waiting;
mod wake;

use ottla_bench_harness::{
    broker::{Broker, Kind},
    failure::{Failure, Result},
};

pub use self::{
    context::Context,
    figures::{Figures, Reading, THREAD, Used},
    list::{ALL, QUICK, READS, Row, Trait, find, of_full_run},
};
use crate::{
    client::{Topic, create_topic},
    generator::{Generator, Outcome, Until, Work},
    rows::produce::Case,
    tls,
};

/// Produces and fetches for about eight rounds, so that a JVM compiles the code that most rows need.
pub fn warm_up(context: &Context, kind: Kind) -> Result<()> {
    context.with_broker(kind, |broker| {
        // A JVM compiles code after a number of calls. With a flush for each batch, these would take too long.
        let unflushed = Topic { flush_messages: Some(i64::MAX), ..Topic::on(broker, "warm-up", 16) };
        let usual = Topic::on(broker, "usual", 16);
        create_topic(context, broker, &unflushed)?;
        create_topic(context, broker, &usual)?;
        for (topic, case, rounds) in [
            (&usual, Case::small(context), 1),
            (&unflushed, Case::small(context), 2),
            (&unflushed, Case::usual(context, ""), 2),
            (&usual, Case::usual(context, ""), 1),
        ] {
            produce::send(context, broker, topic, &case.lasting(context.round() * rounds))?;
        }
        fetch::measure_hot(context, broker, &[(4, "")], &mut Figures::default())
    })
}

/// Runs a load on this many connections, and waits for the remaining responses. The connections use TLS if
/// the broker has a listener for it.
pub fn load(
    context: &Context,
    broker: &Broker,
    connections: usize,
    in_flight: usize,
    work: impl Work,
    until: Until,
) -> Result<(Outcome, Used)> {
    let (addr, tls) = match broker.tls() {
        Some(listener) => (listener.addr, Some(tls::trusting(&listener.keystore)?)),
        None => (broker.addr(), None),
    };
    let mut generator =
        Generator::connect_with(addr, tls.as_ref(), connections, in_flight, work, &context.interrupted)?;
    let before = Reading::take(context, broker)?;
    let outcome = generator.run(until)?;
    let used = Reading::take(context, broker)?.since(before);
    generator.drain()?;
    Ok((outcome, used))
}

/// Lets `work` add the figures of a row, and then adds the broker's totals.
fn measure(
    mut broker: Broker,
    work: impl FnOnce(&mut Broker, &mut Figures) -> Result<()>,
) -> Result<Figures> {
    let mut figures = Figures::default();
    work(&mut broker, &mut figures).map_err(|failure| blame(&mut broker, failure))?;
    figures.set_totals(&broker)?;
    Ok(figures)
}

/// Adds the end of the broker's log to an error that the broker may have caused.
fn blame(broker: &mut Broker, failure: Failure) -> Failure {
    match failure {
        Failure::Interrupted => failure,
        Failure::Failed(message) => match broker.check_alive() {
            Err(death) => Failure::Failed(format!("{message}; {death}")),
            Ok(()) => Failure::Failed(format!(
                "{message}; {}'s log ends:\n{}",
                broker.kind().name(),
                broker.log_end()
            )),
        },
    }
}

/// Converts bytes to MiB.
pub fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
