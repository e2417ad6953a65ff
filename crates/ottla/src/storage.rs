//! `ottla storage`: inspects, copies, converts and repairs a data directory.

use std::{
    io::{self, BufWriter, ErrorKind, Write},
    path::Path,
    process::ExitCode,
};

use ottla_storage::{Clock, SystemClock, SystemRandom};
use ottla_storage_tools::{
    BackupError, backup,
    inspect::{self, InspectError},
    restore,
};
use ottla_transfer::{Job, Summary, TransferError, export, import};

use crate::{
    args::{StorageCommand, TransferArgs},
    owner, progress,
    repair::{Outcome, repair},
    start_output::say,
};

/// The exit code if the files cannot be read, are in use, or are not Ottla's. The same as for a broker that
/// cannot use its data directory.
const UNUSABLE: u8 = 4;
/// The exit code if the check found a problem, or if nobody confirmed a repair.
pub const DAMAGED: u8 = 6;

/// Runs the command and returns the exit code, as documented in `docs/run/operating.md`.
pub fn run(command: &StorageCommand) -> ExitCode {
    let done = match command {
        StorageCommand::Dump { path } => dump(path),
        StorageCommand::Check { dir } => check(dir.path()),
        StorageCommand::Backup { target, data } => return back_up(data, target),
        StorageCommand::Restore { source, data } => return run_restore(source, data),
        StorageCommand::Repair { dir, yes } => return run_repair(dir.path(), *yes),
        StorageCommand::Import { sources, shared, accept_loss } => {
            return transfer(shared, "imported", &|job| {
                let imported = progress::show("importing", sources, || import(job, sources, *accept_loss));
                // An import that fails has created files too.
                owner::hand_over(job.data);
                imported
            });
        }
        StorageCommand::Export { target, shared, node_id } => {
            return transfer(shared, "exported", &|job| {
                progress::show("exporting", &[job.data], || export(job, target, *node_id))
            });
        }
    };
    exit_code(done)
}

fn exit_code(done: Result<ExitCode, InspectError>) -> ExitCode {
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
    match progress::show("copying", &[data], || backup(data, target)) {
        Ok(summary) => {
            say!("copied {} to {}: {summary}", data.display(), target.display());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("ottla: {error}");
            ExitCode::from(UNUSABLE)
        }
    }
}

fn run_restore(source: &Path, data: &Path) -> ExitCode {
    let (from, to) = (source.display(), data.display());
    let error = match progress::show("copying", &[source], || restore(source, data)) {
        Ok(summary) => {
            say!("restored {from} to {to}: {summary}");
            owner::hand_over(data);
            if summary.keeps_all_records {
                say!(
                    "note: the backup does not tell its retention. The broker keeps all records until you configure one"
                );
            } else {
                say!(
                    "note: the broker deletes what has expired since the backup. To keep that, start it with"
                );
                // A topic's own retention and a live setting would override `log.retention.ms`.
                say!(
                    "      --set log.retention.check.interval.ms=3650d --set offsets.retention.minutes=5256000"
                );
                say!(
                    "      This pauses the retention of all topics. Raise it before you start without these flags"
                );
            }
            say!(
                "note: restart the producers that use transactions or schemas. Open transactions are aborted,"
            );
            say!("      and schemas that are newer than the backup must be registered again");
            say!(
                "note: groups, schedules and MQTT's sessions deliver again what they have delivered since the backup"
            );
            return exit_code(check(data));
        }
        Err(BackupError::NoDataDirectory { .. }) => {
            format!("{from} is not a complete backup: it has no state.db")
        }
        Err(BackupError::NotEmpty { .. }) => {
            format!(
                "{to} is not empty: move it away, or name a new directory with --data; nothing was changed"
            )
        }
        Err(error) => error.to_string(),
    };
    eprintln!("ottla: {error}");
    ExitCode::from(UNUSABLE)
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
        Ok(Outcome::Usable) => {
            owner::hand_over(data);
            ExitCode::SUCCESS
        }
        Ok(Outcome::Unconfirmed) => ExitCode::from(DAMAGED),
        Err(error) => {
            eprintln!("ottla: {error}");
            // A repair that fails may have created files too.
            owner::hand_over(data);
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
    let summary = progress::show("checking", &[data], || {
        inspect::check(data, &mut |problem| {
            if written.is_ok() {
                written = writeln!(out, "problem: {problem}");
            }
        })
    })?;
    written.and_then(|()| writeln!(out, "{summary}")).map_err(InspectError::Output)?;
    Ok(if summary.problems == 0 { ExitCode::SUCCESS } else { ExitCode::from(DAMAGED) })
}
