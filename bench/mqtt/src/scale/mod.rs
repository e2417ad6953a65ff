//! Rows g to j, which test Ottla alone with many sessions, records or topics. Each runs once. They have a table of their own.

mod absent;
mod behind;
mod messages;
mod reconnect;
mod retained;

use std::time::Duration;

use crate::broker::{Broker, Product, Storage};
use crate::process::Stop;
use crate::rows::Row;
use crate::{Options, Result};

pub const HEADING: &str = "| row | figure | Ottla | target | met |\n|---|---|--:|---|---|";

/// The default of `memory.budget`.
const BUDGET_MIB: f64 = 256.0;
/// The restarts of rows h and j, with their names in the table.
const RESTARTS: [(Stop, &str); 2] = [(Stop::InOrder, "SIGTERM"), (Stop::Kill, "SIGKILL")];

/// Runs the row if it is one of g to j, and adds its lines to the table.
pub fn measure(row: Row, options: &Options, table: &mut Vec<String>) -> Result<()> {
    if options.only == Some(Product::Mosquitto) {
        return Ok(());
    }
    let figures = &mut Figures { letter: row.letter(), table };
    let outcome = match row {
        Row::G => with_ottla(options, |broker| reconnect::measure(broker, options.idle.into(), figures)),
        Row::H => with_ottla(options, |broker| absent::measure(broker, figures)),
        Row::I => behind::measure(options, figures),
        Row::J => with_ottla(options, |broker| retained::measure(broker, figures)),
        Row::A | Row::B | Row::C | Row::D | Row::E | Row::F => Ok(()),
    };
    outcome.map_err(|error| format!("row {}: {error}", row.letter()).into())
}

/// Runs `work` against a new broker. An error includes the broker's output.
fn with_ottla<T>(options: &Options, work: impl FnOnce(&mut Broker) -> Result<T>) -> Result<T> {
    let mut broker = Broker::start(Product::Ottla, Storage::Forward, options)?;
    work(&mut broker).map_err(|error| format!("{error}\n{}", broker.output()).into())
}

/// Adds the figures of one row to the table, and prints them as progress.
struct Figures<'a> {
    letter: String,
    table: &'a mut Vec<String>,
}

impl Figures<'_> {
    fn time(&mut self, name: &str, time: Duration) {
        self.add(name, &format!("{:.3} s", time.as_secs_f64()), "-", "-");
    }

    fn memory(&mut self, name: &str, mib: f64) {
        self.with_target(name, &format!("{mib:.0} MiB"), &format!("≤ {BUDGET_MIB} MiB"), mib <= BUDGET_MIB);
    }

    fn with_target(&mut self, name: &str, value: &str, target: &str, met: bool) {
        self.add(name, value, target, if met { "yes" } else { "**no**" });
    }

    fn add(&mut self, name: &str, value: &str, target: &str, met: &str) {
        eprintln!("row {}, {name}: {value}", self.letter);
        self.table.push(format!("| {} | {name} | {value} | {target} | {met} |", self.letter));
    }
}
