//! `ottla storage`: inspects, copies, converts and repairs a data directory.

use std::{
    io::{self, BufWriter, ErrorKind, Write},
    path::Path,
    process::ExitCode,
};

use ottla_storage::{Clock, SystemClock, SystemRandom};
use ottla_storage_local::{
    backup,
    inspect::{self, InspectError},
};
use ottla_transfer::{Job, Summary, TransferError, export, import};

use crate::{
    args::{StorageCommand, TransferArgs},
    repair::{Outcome, repair},
};

/// The exit code if the files cannot be read, are in use, or are not Ottla's. The same as for a broker that
/// cannot use its data directory.
const UNUSABLE: u8 = 4;
/// The exit code if the check found a problem, or if nobody confirmed a repair.
pub const DAMAGED: u8 = 6;

/// Runs the command and returns the exit code, as documented in `docs/operating.md`.
pub fn run(command: &StorageCommand) -> ExitCode {
    let done = match command {
        StorageCommand::Dump { path } => dump(path),
        StorageCommand::Check { dir } => check(dir.path()),
        StorageCommand::Backup { target, data } => return back_up(data, target),
        StorageCommand::Repair { dir, yes } => return run_repair(dir.path(), *yes),
        StorageCommand::Import { sources, shared, accept_loss } => {
            return transfer(shared, "imported", &|job| import(job, sources, *accept_loss));
        }
        StorageCommand::Export { target, shared, node_id } => {
            return transfer(shared, "exported", &|job| export(job, target, *node_id));
        }
    };
    match done {
        Ok(code) => code,
        // The reader of the output has closed the pipe.
        Err(InspectError::Output(error)) if error.kind() == ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("ottla: {error}");
            ExitCode::from(UNUSABLE)
        }
    }
}

fn back_up(data: &Path, target: &Path) -> ExitCode {
    match backup(data, target) {
        Ok(summary) => {
            println!("copied {} to {}: {summary}", data.display(), target.display());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("ottla: {error}");
            ExitCode::from(UNUSABLE)
        }
    }
}

fn transfer(
    args: &TransferArgs,
    verb: &str,
    run: &dyn Fn(&Job<'_>) -> Result<Summary, TransferError>,
) -> ExitCode {
    // A closed pipe must not interrupt the work.
    let print = &|line: &str| drop(writeln!(io::stdout(), "{line}"));
    let done = SystemRandom::open().map_err(|error| error.to_string()).and_then(|random| {
        let now = SystemClock::new().wall();
        run(&Job { data: &args.data, topics: &args.topic, now, random: &random, print })
            .map_err(|error| error.to_string())
    });
    match done {
        Ok(summary) => {
            print(&format!("{verb} {summary}"));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("ottla: {error}");
            ExitCode::from(UNUSABLE)
        }
    }
}

fn run_repair(data: &Path, is_confirmed: bool) -> ExitCode {
    match repair(data, is_confirmed, &mut io::stdout().lock()) {
        Ok(Outcome::Usable) => ExitCode::SUCCESS,
        Ok(Outcome::Unconfirmed) => ExitCode::from(DAMAGED),
        Err(error) => {
            eprintln!("ottla: {error}");
            ExitCode::from(UNUSABLE)
        }
    }
}

fn dump(path: &Path) -> Result<ExitCode, InspectError> {
    let mut out = BufWriter::new(io::stdout().lock());
    inspect::dump(path, &mut out)?;
    out.flush().map_err(InspectError::Output)?;
    Ok(ExitCode::SUCCESS)
}

fn check(data: &Path) -> Result<ExitCode, InspectError> {
    let mut out = io::stdout().lock();
    let mut written = Ok(());
    let summary = inspect::check(data, &mut |problem| {
        if written.is_ok() {
            written = writeln!(out, "problem: {problem}");
        }
    })?;
    written.and_then(|()| writeln!(out, "{summary}")).map_err(InspectError::Output)?;
    Ok(if summary.problems == 0 { ExitCode::SUCCESS } else { ExitCode::from(DAMAGED) })
}
