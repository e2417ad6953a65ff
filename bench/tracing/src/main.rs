//! Measures the cost of logging to Kafka for the thread that logs (`cpu`), and for the program during an
//! outage (`outage`).

mod allocations;
mod broker;
mod cpu;
mod outage;

use std::{path::PathBuf, process::ExitCode, time::Duration};

/// The output of `--help`.
const HELP: &str = "\
ottla-tracing-bench: measures the cost of logging to Kafka

  cpu       CPU time and allocations per event on the thread that logs. Compares ottla-tracing with the JSON
            layer of tracing-subscriber and the non-blocking writer of tracing-appender
    --rounds N      the number of turns (default 300), each with 2,000 events
  outage    the broker is killed and restarted while two threads log as fast as they can
    --seconds N     how long the broker is down (default 600)

  --ottla PATH      the broker (default: ../../target/release/ottla)
";

/// A result whose error is shown to the user.
type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

fn main() -> ExitCode {
    match run(std::env::args().skip(1).collect()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Runs the program. Returns `true` if all requirements are met.
fn run(arguments: Vec<String>) -> Outcome<bool> {
    let mut ottla = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../target/release/ottla");
    let mut rounds = 300;
    let mut seconds = 600;
    let mut what = None;
    let mut rest = arguments.into_iter();
    while let Some(argument) = rest.next() {
        let mut value = || rest.next().ok_or(format!("{argument} needs a value"));
        match argument.as_str() {
            "--help" => {
                print!("{HELP}");
                return Ok(true);
            }
            "--ottla" => ottla = value()?.into(),
            "--rounds" => rounds = value()?.parse()?,
            "--seconds" => seconds = value()?.parse()?,
            "cpu" | "outage" => what = Some(argument),
            _ => return Err(format!("unknown: {argument}\n\n{HELP}").into()),
        }
    }
    match what.as_deref() {
        Some("cpu") => cpu::run(&ottla, rounds),
        Some("outage") => outage::run(&ottla, Duration::from_secs(seconds)),
        _ => Err(HELP.into()),
    }
}
