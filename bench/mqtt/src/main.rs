//! Runs the same MQTT loads against Ottla and Mosquitto, and prints a table. README.md has the method.

mod broker;
mod clients;
mod generator;
mod process;
mod report;
mod rows;
mod scale;
mod system;
mod wire;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;

use crate::broker::Product;
use crate::rows::Row;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The longest wait for a broker.
const PATIENCE: Duration = Duration::from_secs(15);

/// Runs the same MQTT loads against Ottla and Mosquitto
#[derive(Parser)]
struct Options {
    /// Ottla's binary, a release build. Only `--only mosquitto` works without it
    #[arg(long, value_name = "PATH")]
    ottla: Option<PathBuf>,
    /// Mosquitto's binary
    #[arg(long, value_name = "PATH", default_value = "/usr/sbin/mosquitto")]
    mosquitto: PathBuf,
    /// The rows to run, separated by commas. Rows g to j run only if they are named
    #[arg(long, value_delimiter = ',', default_value = "a,b,c,d,e,f")]
    rows: Vec<Row>,
    /// How long each round publishes
    #[arg(long, default_value = "2", value_parser = seconds)]
    seconds: Duration,
    /// The rounds for each line and broker. The table has their median
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The idle clients of rows e to g. Ottla needs a limit of open files of more than twice this number
    #[arg(long, value_name = "CLIENTS", default_value_t = 10_000, value_parser = clap::value_parser!(u16).range(10..))]
    idle: u16,
    /// Run only this broker
    #[arg(long, value_name = "BROKER")]
    only: Option<Product>,
    /// The brokers keep their data in a new directory inside this one
    #[arg(long, value_name = "PATH", default_value = "/var/tmp")]
    dir: PathBuf,
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<()> {
    if options.ottla.is_none() && options.only != Some(Product::Mosquitto) {
        return Err("give Ottla's binary with --ottla PATH".into());
    }
    system::prepare()?;
    let mut comparison = vec![report::HEADING.to_owned()];
    let mut alone = vec![scale::HEADING.to_owned()];
    let outcome = options.rows.iter().try_for_each(|row| {
        measure(*row, options, &mut comparison)?;
        scale::measure(*row, options, &mut alone)
    });
    // The lines before a failure are valid.
    let tables = [comparison, alone].into_iter().filter(|table| table.len() > 1);
    print!("{}", tables.map(|table| table.join("\n") + "\n").collect::<Vec<_>>().join("\n"));
    outcome
}

fn measure(row: Row, options: &Options, table: &mut Vec<String>) -> Result<()> {
    let letter = row.letter();
    let mut previous = [None; 2];
    for case in row.cases(options.idle.into()) {
        let mut samples = [Vec::new(), Vec::new()];
        for round in 0..options.rounds {
            // The order alternates, so that a drift of the machine favours neither broker.
            let mut order = [Product::Mosquitto, Product::Ottla];
            order.rotate_left(round as usize % 2);
            for product in
                order.into_iter().filter(|product| options.only.is_none_or(|only| only == *product))
            {
                let label = format!("row {letter}, {}, {product:?}", case.name);
                let sample =
                    case.work.measure(product, options).map_err(|error| format!("{label}: {error}"))?;
                eprintln!("{label}: {}", report::value(&case, sample));
                samples[product as usize].push(sample);
            }
        }
        let medians = samples.map(|samples| report::median(&samples));
        table.push(report::line(&letter, &case, medians, previous));
        previous = medians;
    }
    Ok(())
}

fn seconds(text: &str) -> std::result::Result<Duration, &'static str> {
    let seconds = text.parse().ok().filter(|seconds| (0.1..=3600.0).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or("expected a number from 0.1 to 3600")
}
