//! `ottla produce --spool DIR -- PROGRAM`: runs a program, also as process 1 of a container, and keeps its last lines.
//!
//! ```text
//! the program ── pipe ──► relay ── pipe ──► the logger: this command without the program
//!                           └───── pipe ──► the standard output, with --tee
//! ```
//!
//! The logger is a process of its own, so none of its failures ends the program. If it fails, its lines go to the standard output.

mod relay;

use std::{
    env,
    ffi::OsString,
    io::{self, PipeReader},
    os::unix::process::CommandExt,
    process::{Command, ExitCode},
    time::Duration,
};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};

use self::relay::{Outlet, Printer, Relay};
use super::{Flags, spool::warning};
use crate::children::{Signals, exit_code, own_program};

/// A shell has this exit code if it cannot start a program.
const CANNOT_START: u8 = 127;
/// How long the program's output waits for a full pipe. The logger drops lines after a second itself, and counts them.
const LOGGER_PATIENCE: Duration = Duration::from_secs(3);
const TEE_PATIENCE: Duration = Duration::from_millis(100);

/// Runs the program, if the command line of this process names one.
pub fn run_if_asked(flags: &Flags) -> Option<ExitCode> {
    let words = Vec::from_iter(env::args_os());
    let (own, program) = words.split_at(words.len().checked_sub(flags.files.len())?);
    let own = own.strip_suffix(&["--".into()]).filter(|_| flags.spool.is_some() && !program.is_empty())?;
    let code = supervise(own, program, flags).unwrap_or_else(|error| {
        warning::note(format!("ottla: cannot run {}: {error}", program[0].display()));
        CANNOT_START
    });
    warning::flush();
    Some(code.into())
}

/// Returns the program's exit code when it has ended, and the logger has ended too.
fn supervise(own: &[OsString], words: &[OsString], flags: &Flags) -> io::Result<u8> {
    let mut signals = Signals::listen()?;
    let (output, writer) = io::pipe()?;
    let (lines, to_logger) = Outlet::new(LOGGER_PATIENCE)?;
    let mut outlets = vec![to_logger];
    let mut printer = None;
    if flags.tee {
        let (copies, to_printer) = Outlet::new(TEE_PATIENCE)?;
        printer = Some(Printer::start(copies)?);
        outlets.push(to_printer);
    }
    let relay = Relay::start(output, outlets)?;
    let copy = writer.try_clone()?;
    // The logger comes first. A program that suspends its job could stop it in the middle of its start, and that start would never end.
    let started = start_logger(own, &lines, flags);
    let mut logger = started.as_ref().ok().copied();
    let mut lines = Some(lines);
    let mut code = 0;
    let child = Command::new(&words[0]).args(&words[1..]).stdout(copy).stderr(writer).spawn();
    if let (Err(_), Some(logger)) = (&child, logger) {
        let _ = kill_process(logger, Signal::KILL);
    }
    let mut program = Some(Pid::from_child(&child?));
    let mut fall_back = |why: String| {
        warning::note(format!(
            "ottla: warning: the lines go only to the standard output, because the logging has failed: {why}"
        ));
        if let Some(lines) = lines.take().filter(|_| printer.is_none()) {
            printer = Printer::start(lines).ok();
        }
    };
    if let Err(error) = started {
        fall_back(error.to_string());
    }
    while let Some(receiver) = program.or(logger) {
        let signal = signals.next(receiver);
        if signal != Signal::CHILD && (program.is_some() || [Signal::INT, Signal::TERM].contains(&signal)) {
            let _ = kill_process(receiver, signal);
        }
        // Process 1 also inherits all orphans.
        while let Ok(Some((ended, status))) = wait(WaitOptions::NOHANG) {
            if program.take_if(|it| *it == ended).is_some() {
                code = exit_code(status);
                relay.finish();
            } else if logger.take_if(|it| *it == ended).is_some() && exit_code(status) != 0 {
                fall_back(format!("exit code {}", exit_code(status)));
            }
        }
    }
    printer.into_iter().for_each(Printer::finish);
    Ok(code)
}

/// The logger has its own process group, so that Ctrl-C reaches only the program.
fn start_logger(own: &[OsString], lines: &PipeReader, flags: &Flags) -> io::Result<Pid> {
    let mut command = own_program();
    command.args(own[1..].iter().filter(|it| *it != "--tee")).args((!flags.quiet).then_some("--quiet"));
    Ok(Pid::from_child(&command.stdin(lines.try_clone()?).stdout(io::stderr()).process_group(0).spawn()?))
}
