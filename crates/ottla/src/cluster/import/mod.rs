//! `ottla cluster import`: copies the data of a single broker into an empty cluster.
//!
//! | module | job |
//! |---|---|
//! | `old_broker` | reads the single broker, and retires it |
//! | `stamp` | tells the states of a data directory apart |
//! | `check` | finds the problems of a move, and prints the cluster's configuration |
//! | `check_addresses`, `check_age`, `check_files`, `check_ids`, `check_settings`, `check_stores` | are its parts |
//! | `ahead` | copies logs from the backup, while the broker runs |
//! | `copier` | the last run, which copies the stopped directory |
//! | `topics`, `logs` | keep what earlier runs have copied, and add the rest |
//! | `transactions`, `state` | copy everything else |

mod ahead;
mod check;
mod check_addresses;
mod check_age;
mod check_files;
mod check_ids;
mod check_settings;
mod check_stores;
mod copier;
mod logs;
mod old_broker;
mod stamp;
mod state;
mod topics;
mod transactions;

use std::{
    error::Error,
    io::{self, Write},
    path::Path,
    process::ExitCode,
    time::Duration,
};

use ottla_server::{
    config::{Conversion, Flags, Machine},
    exit::UNUSABLE,
};
use ottla_text::amounts::counted;

use self::{check::Verdict, copier::Target, old_broker::OldBroker};
use super::{ServeError, expect_cluster};
use crate::fail;

/// The time between two lines about a long topic.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

type Result<T = (), E = Box<dyn Error>> = std::result::Result<T, E>;

/// Checks the move, and then copies as much as the state of the broker allows.
pub(super) fn run(flags: &Flags, dir: &Path, is_dry_run: bool) -> Result<ExitCode, ServeError> {
    let conversion = Conversion::load(flags, old_broker::known_backup(dir), &Machine)?;
    expect_cluster(&conversion.cluster)?;
    let target = Target::new(&conversion.cluster)?;
    let old = OldBroker::find(dir, &conversion.single);
    let done = match check::run(&conversion, &old, &target, is_dry_run)? {
        Verdict::Passed if is_dry_run => Ok(()),
        Verdict::Imported => finish_again(&old),
        Verdict::Passed if old.is_running => begin(target, &old),
        Verdict::Passed | Verdict::HasProblems if !is_dry_run && !old.is_running => finish(target, &old),
        _ => Err("the move has a problem, so nothing was copied".into()),
    };
    Ok(done.map_or_else(|error| fail(UNUSABLE, error), |()| ExitCode::SUCCESS))
}

/// Always fails, because only the last run finishes the move.
fn begin(target: Target, old: &OldBroker<'_>) -> Result {
    ahead::copy_ahead(target, old)?;
    let dir = old.dir.display();
    Err(format!(
        "the move is not finished, because {dir} is in use. Stop its broker, and run this command again"
    )
    .into())
}

fn finish(target: Target, old: &OldBroker<'_>) -> Result {
    old.expect_no_successor()?;
    copier::copy_stopped(target, old)?;
    old.retire()
}

/// The last run may have been interrupted between its commit and the marks.
fn finish_again(old: &OldBroker<'_>) -> Result {
    say(&format!("An earlier run has imported all of {}, so nothing was copied.", old.dir.display()));
    old.retire()
}

/// Prints a line. A closed pipe must not interrupt the work.
pub(super) fn say(line: &str) {
    let _ = writeln!(io::stdout(), "{line}");
}
