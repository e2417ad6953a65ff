//! The signals that a command passes on to its child, and the one for the end of a child.

use std::{fs, io, mem, ptr};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};
use signal_hook::iterator::{SignalsInfo, exfiltrator::WithRawSiginfo};

const PASSED_ON: [Signal; 12] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::TERM,
    Signal::USR1,
    Signal::USR2,
    Signal::ALARM,
    Signal::WINCH,
    Signal::TSTP,
    Signal::TTIN,
    Signal::TTOU,
    Signal::CONT,
];
/// A terminal sends these to the program itself. Many programs take a second Ctrl-C as an order to stop at once.
const OF_TERMINALS: [Signal; 3] = [Signal::INT, Signal::QUIT, Signal::WINCH];
/// A terminal sends these to the program too. The shell then waits until this process has stopped.
const STOPS: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];

pub struct Signals {
    arrivals: SignalsInfo<WithRawSiginfo>,
    /// One of [`STOPS`] that a process has sent. This process stops only if the child does, because servers give them other meanings.
    pending_stop: Option<Signal>,
}

impl Signals {
    pub fn listen() -> io::Result<Self> {
        let ignored = ignored_signals();
        let wanted =
            PASSED_ON.into_iter().filter(|it| ignored >> (it.as_raw() - 1) & 1 == 0).chain([Signal::CHILD]);
        Ok(Self { arrivals: SignalsInfo::new(wanted.map(Signal::as_raw))?, pending_stop: None })
    }

    /// Waits for the end of a child, or for a signal that the child has not got itself.
    pub fn next(&mut self, child: Pid) -> Signal {
        loop {
            if let Some(signal) = self.pending_stop.take_if(|_| is_stopped(child)) {
                take_default_action(signal);
            }
            let Some(info) = self.arrivals.forever().next() else { continue };
            let Some(signal) = Signal::from_named_raw(info.si_signo) else { continue };
            if STOPS.contains(&signal) && is_from_terminal(&info) {
                take_default_action(signal);
            } else if !(OF_TERMINALS.contains(&signal) && is_from_terminal(&info)) {
                if STOPS.contains(&signal) {
                    self.pending_stop = Some(signal);
                }
                return signal;
            }
        }
    }
}

fn is_stopped(child: Pid) -> bool {
    let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    waitid(WaitId::Pid(child), options).is_ok_and(|status| status.is_some_and(|it| it.stopped()))
}

#[cfg(target_os = "linux")]
fn is_from_terminal(info: &libc::siginfo_t) -> bool {
    info.si_code == libc::SI_KERNEL
}

/// Other systems do not name the sender reliably, so this is a guess.
#[cfg(not(target_os = "linux"))]
fn is_from_terminal(info: &libc::siginfo_t) -> bool {
    use rustix::{process::getpgrp, termios::tcgetpgrp};
    let groups = [tcgetpgrp(io::stdin()), tcgetpgrp(io::stderr())];
    let is_for_background = [libc::SIGTTIN, libc::SIGTTOU].contains(&info.si_signo);
    groups.into_iter().flatten().any(|it| (it != getpgrp()) == is_for_background)
}

/// Returns when the process continues. SIGSTOP would also stop a process that has no shell to continue it.
fn take_default_action(signal: Signal) {
    // SAFETY: Zeros are a valid `sigaction`, with the default action. The last call restores the action that the first has returned.
    unsafe {
        let (default, mut own): (libc::sigaction, libc::sigaction) = mem::zeroed();
        if libc::sigaction(signal.as_raw(), &raw const default, &raw mut own) == 0 {
            libc::raise(signal.as_raw());
            libc::sigaction(signal.as_raw(), &raw const own, ptr::null_mut());
        }
    }
}

/// The mask of the signals that a caller such as `nohup` has turned off. A handler would turn them on for the program. Only Linux
/// shows it.
fn ignored_signals() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|it| u64::from_str_radix(it.trim(), 16).ok()).unwrap_or(0)
}
