//! The outage program. It sends records to a cluster through `ottla-client`, and makes the brokers
//! unavailable for a while. Then it checks the resources that the client used, and the outcome that it
//! reported for each record.
//!
//! | file | contents |
//! |---|---|
//! | `options` | the command line |
//! | `run` | the steps of a run, and its limits |
//! | `brokers`, `roles` | brokers and proxies as separate processes, and their faults |
//! | `load`, `ledger` | offering records, and storing their reported outcomes |
//! | `meter`, `log` | measuring the process every second |
//! | `judge`, `reader` | comparing the logs with the reported outcomes |
//! | `verdict` | the final output |

mod brokers;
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

use crate::{error::Result, options::Args};

fn main() -> ExitCode {
    match start(Args::parse()) {
        Ok(is_good) => ExitCode::from(u8::from(!is_good)),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

/// Performs a run and prints the verdict, or plays a role in another run.
fn start(args: Args) -> Result<bool> {
    if let Some(role) = args.role {
        return role.play().map(|()| true);
    }
    let verdict = run::run(&args.options)?;
    println!("{verdict}");
    Ok(verdict.is_good())
}
