//! Whole brokers and our own client, in a simulation that repeats from its seed. `docs/internals/simulation.md` describes it.

mod clients;
mod cluster;
mod default_consumers;
mod disk;
mod network;

use std::{env, fmt, thread, time::Duration};

use ottla_simulator::{check_seed_repeats, simulated_time};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::fmt::format::Writer;

use super::run::Dice;

#[test]
fn one_broker_with_power_cuts_and_a_full_disk() {
    check_seed_repeats(1, disk::run);
}

#[test]
fn three_brokers_with_faults() {
    check_seed_repeats(1, cluster::run);
}

/// Prints the logs of brokers and clients, up to the level in `OTTLA_SEED_LOG`. That does not change the run.
fn start_log() {
    let level = env::var("OTTLA_SEED_LOG").map_or(LevelFilter::OFF, |level| level.parse().unwrap());
    let time: fn(&mut Writer<'_>) -> fmt::Result =
        |line| write!(line, "{:.4}", simulated_time().as_secs_f64());
    tracing_subscriber::fmt().with_max_level(level).with_timer(time).with_ansi(false).init();
}

fn pause(dice: &Dice, most_ms: usize) {
    thread::park_timeout(dice.time(most_ms));
}

impl Dice {
    fn time(&self, most_ms: usize) -> Duration {
        Duration::from_millis(self.below(most_ms + 1) as u64)
    }
}
