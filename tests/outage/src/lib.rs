//! The outage program. It sends records to a cluster through `ottla-client`, and makes the brokers
//! unavailable for a while. Then it checks the resources that the client used, and the outcome that it
//! reported for each record.
//!
//! `bench/outage` runs the same program with [other clients](OtherClient).
//!
//! | file | contents |
//! |---|---|
//! | `options` | the command line |
//! | `run` | the steps of a run, and its limits |
//! | `brokers`, `roles` | brokers and proxies as separate processes, and their faults |
//! | `client` | the interface for clients |
//! | `load`, `ledger` | offering records, and storing their reported outcomes |
//! | `meter`, `log` | measuring the process every second |
//! | `judge`, `reader` | comparing the logs with the reported outcomes |
//! | `verdict` | the final output |

mod brokers;
mod client;
mod error;
mod judge;
mod ledger;
mod load;
mod log;
mod meter;
mod options;
mod reader;
mod roles;
mod run;
mod verdict;

use std::process::ExitCode;

use clap::Parser;

use crate::options::Args;
pub use crate::{
    client::{Connecting, Delivery, OtherClient, Pending, Producer},
    error::Result,
    ledger::Outcome,
    load::TOPIC,
};

/// Runs the program. `--client` chooses between `ottla-client` and these others.
pub fn main(others: &[OtherClient]) -> ExitCode {
    match start(Args::parse(), others) {
        Ok(is_good) => ExitCode::from(u8::from(!is_good)),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

/// Performs a run and prints the verdict, or plays a role in another run.
fn start(args: Args, others: &[OtherClient]) -> Result<bool> {
    if let Some(role) = args.role {
        return role.play().map(|()| true);
    }
    let verdict = run::run(&args.options, others)?;
    println!("{verdict}");
    Ok(verdict.is_good())
}
