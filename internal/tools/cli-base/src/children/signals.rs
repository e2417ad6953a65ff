//! The signals that a command passes on to its child, and the one for the end of a child.

use std::{fs, future::poll_fn, io, task::Poll};

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

const PASSED_ON: [Signal; 8] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::TERM,
    Signal::USR1,
    Signal::USR2,
    Signal::ALARM,
    Signal::WINCH,
];
/// A terminal sends these to the program itself. Many programs take a second Ctrl-C as an order to stop at once.
const OF_TERMINALS: [Signal; 3] = [Signal::INT, Signal::QUIT, Signal::WINCH];

pub struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    pub fn listen() -> io::Result<Self> {
        let ignored = ignored_signals();
        let wanted =
            PASSED_ON.into_iter().filter(|it| ignored >> (it.as_raw() - 1) & 1 == 0).chain([Signal::CHILD]);
        wanted
            .map(|it| Ok((it, unix::signal(SignalKind::from_raw(it.as_raw()))?)))
            .collect::<io::Result<_>>()
            .map(Self)
    }

    pub async fn next(&mut self) -> Signal {
        loop {
            let signal = poll_fn(|context| {
                let arrived = self
                    .0
                    .iter_mut()
                    .find_map(|(signal, stream)| stream.poll_recv(context).is_ready().then_some(*signal));
                arrived.map_or(Poll::Pending, Poll::Ready)
            });
            let signal = signal.await;
            if !(OF_TERMINALS.contains(&signal) && is_in_foreground()) {
                return signal;
            }
        }
    }
}

/// The leader of the process group can be outside this PID namespace. Its id is then 0, which rustix cannot return.
#[cfg(target_os = "linux")]
fn is_in_foreground() -> bool {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = Vec::from_iter(stat.rsplit(')').next().unwrap_or_default().split_ascii_whitespace());
    matches!(fields[..], [_, _, group, _, _, foreground_group, ..] if group == foreground_group)
}

#[cfg(not(target_os = "linux"))]
fn is_in_foreground() -> bool {
    use rustix::{process::getpgrp, termios::tcgetpgrp};
    [tcgetpgrp(io::stdin()), tcgetpgrp(io::stderr())].contains(&Ok(getpgrp()))
}

/// The mask of the signals that a caller such as `nohup` has turned off. A handler would turn them on for the program. Only Linux
/// shows it.
fn ignored_signals() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|it| u64::from_str_radix(it.trim(), 16).ok()).unwrap_or(0)
}
