//! The soak test. It runs a broker under changing load and faults, and checks its records, its resources and
//! its metrics. It needs Linux, and `unshare`, `prlimit` and `setpriv` of util-linux.
//!
//! | file | contents |
//! |---|---|
//! | `run` | the steps of a run |
//! | `broker`, `disk`, `faults` | the broker's process, its file system, and what is done to them |
//! | `load`, `lane`, `writers`, `readers` | the numbered records |
//! | `churn`, `http` | topics, connections and HTTP requests that come and go |
//! | `sequence`, `resources`, `metrics` | the checks |
//! | `report` | the output |

mod broker;
mod churn;
mod disk;
mod faults;
mod http;
mod lane;
mod load;
mod metrics;
mod readers;
mod report;
mod resources;
mod run;
mod sequence;
mod writers;

use std::{
    env,
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Command, ExitCode},
};

use anyhow::{Context, Result};
use clap::Parser;
use tokio::{runtime, task::LocalSet};

/// Runs a broker under changing load and faults. The broker is restarted only in the first third of the time,
/// so that leaks can show in the rest.
///
/// The exit code is 0 if all checks pass, 1 if one fails, and 2 if the test cannot start.
#[derive(Parser)]
struct Options {
    /// The broker's binary. Clock jumps need a dynamically linked one
    #[arg(long, value_name = "PATH")]
    ottla: PathBuf,
    /// The length of the run. Growth is judged in runs of 20 minutes or more
    #[arg(long, default_value_t = 120)]
    minutes: u32,
    /// Selects the faults and the load. The timing still differs from run to run [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// The faults to use, separated by commas [default: all]
    #[arg(long, value_delimiter = ',')]
    faults: Vec<faults::Fault>,
    /// The library that changes the broker's clock, from Debian's package libfaketime
    #[arg(long, value_name = "PATH", default_value_t = broker::debian_faketime())]
    faketime: String,
    /// Appends the broker's log to this file
    #[arg(long, value_name = "PATH")]
    log: Option<PathBuf>,
    /// Leaves out HTTP requests and the check of the metrics
    #[arg(long)]
    no_http: bool,
    /// The process already has its own mount namespace
    #[arg(long, hide = true)]
    in_namespace: bool,
}

fn main() -> ExitCode {
    match start(&Options::parse()) {
        Ok(has_passed) => ExitCode::from(u8::from(!has_passed)),
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn start(options: &Options) -> Result<bool> {
    if !options.in_namespace {
        // Other processes do not see the mounts of the run, and the mounts end with it.
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount"]).arg(env::current_exe()?).arg("--in-namespace");
        return Err(command.args(env::args_os().skip(1)).exec()).context("cannot run unshare");
    }
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, run::run(options))
}
