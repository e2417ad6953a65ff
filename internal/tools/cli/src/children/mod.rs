//! The duties of a command that runs other programs, also as process 1 of a container: it passes on signals, and reaps orphans.

mod signals;

use std::{
    env,
    ffi::OsString,
    io,
    process::{self, Command, ExitCode},
};

use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, wait};

pub(crate) use self::signals::Signals;

/// In process 1, runs the same command again as a child, and reaps all orphans until that child ends.
///
/// Returns `None` in any other process, or if the child cannot start. The caller then does the work itself.
pub fn run_as_child_of_init() -> Option<ExitCode> {
    if process::id() != 1 {
        return None;
    }
    act_as_init().ok().map(ExitCode::from)
}

fn act_as_init() -> io::Result<u8> {
    let mut signals = Signals::listen()?;
    let child = Pid::from_child(&own_program().args(env::args_os().skip(1)).spawn()?);
    loop {
        let signal = signals.next(child);
        if signal != Signal::CHILD {
            let _ = kill_process(child, signal);
        }
        while let Ok(Some((ended, status))) = wait(WaitOptions::NOHANG) {
            if ended == child {
                return Ok(exit_code(status));
            }
        }
    }
}

/// Starts this program again, without its arguments.
pub(crate) fn own_program() -> Command {
    Command::new(
        env::current_exe().map_or_else(|_| env::args_os().next().unwrap_or_default(), OsString::from),
    )
}

/// As in a shell, a signal gives 128 plus its number.
pub(crate) fn exit_code(status: WaitStatus) -> u8 {
    status.exit_status().or(status.terminating_signal().map(|it| 128 + it)).unwrap_or(1) as u8
}
