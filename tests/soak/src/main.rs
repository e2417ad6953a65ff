//! The soak test. It runs a broker or a cluster under changing load and faults, and checks its records, its resources and
//! its metrics. It needs Linux, and `unshare`, `prlimit` and `setpriv` of util-linux.
//!
//! | file | contents |
//! |---|---|
//! | `run` | the steps of a run |
//! | `broker`, `storage`, `disk`, `faults` | the brokers' processes, their storage, and the faults of both |
//! | `load`, `workload`, `writers`, `readers` | the numbered records |
//! | `ordered`, `queues`, `schemas`, `search`, `mqtt` | the clients that these features need |
//! | `churn`, `http` | topics, connections and HTTP requests that come and go |
//! | `sequence`, `resources`, `metrics` | the checks |
//! | `report` | the output |

mod broker;
mod churn;
mod disk;
mod faults;
mod http;
mod load;
mod metrics;
mod mqtt;
mod ordered;
mod queues;
mod readers;
mod report;
mod resources;
mod run;
mod schemas;
mod search;
mod sequence;
mod storage;
mod workload;
mod writers;

use std::{
    env,
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Command, ExitCode},
};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use tokio::{runtime, task::LocalSet};

/// Runs a broker or a cluster under changing load and faults. Processes are restarted only in the first third of the time,
/// so that leaks can show in the rest.
///
/// The exit code is 0 if all checks pass, 1 if one fails, and 2 if the test cannot start.
#[derive(Parser)]
struct Options {
    /// The broker's binary. Clock jumps need a dynamically linked one
    #[arg(long, value_name = "PATH")]
    ottla: PathBuf,
    /// Runs three brokers over Postgres and MinIO. The variable OTTLA_MINIO names `minio` if it is not on the PATH
    #[arg(long)]
    cluster: bool,
    /// The rate of the clients' requests, relative to the full load
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(5..=100))]
    load: u32,
    /// The length of the run, unless it needs longer to cause each fault once. Growth is judged in runs of 20 minutes or more
    #[arg(long, default_value_t = 120)]
    minutes: u32,
    /// Selects the faults and the load. The timing still differs from run to run [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// The faults to use, separated by commas [default: all that apply]
    #[arg(long, value_delimiter = ',')]
    faults: Vec<faults::Fault>,
    /// The library that changes the broker's clock, from Debian's package libfaketime
    #[arg(long, value_name = "PATH", default_value_t = broker::debian_faketime())]
    faketime: String,
    /// Appends the broker's log to this file. In a cluster, each broker adds a dot and its id to the name
    #[arg(long, value_name = "PATH")]
    log: Option<PathBuf>,
    /// Leaves out HTTP requests, the registry and the check of the metrics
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
    ensure!(options.ottla.is_file(), "{} is not a file", options.ottla.display());
    for fault in &options.faults {
        let form = if options.cluster { "a cluster" } else { "one broker" };
        ensure!(fault.applies(options), "the fault {fault:?} does not apply to {form}");
    }
    if !options.cluster && !options.in_namespace {
        // Other processes do not see the mounts of the run, and the mounts end with it.
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount"]).arg(env::current_exe()?).arg("--in-namespace");
        return Err(command.args(env::args_os().skip(1)).exec()).context("cannot run unshare");
    }
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, run::run(options))
}
