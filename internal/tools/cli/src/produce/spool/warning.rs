//! Prints to the standard error from a thread, so that the lines still flow if nobody reads it.

use std::{
    fmt::Display,
    sync::{
        LazyLock,
        mpsc::{self, SyncSender},
    },
    thread,
    time::{Duration, Instant},
};

use crate::terminal;

const FLUSH_TIME: Duration = Duration::from_secs(1);

type Job = Box<dyn FnOnce() + Send>;

static PRINTER: LazyLock<SyncSender<Job>> = LazyLock::new(|| {
    let (sender, jobs) = mpsc::sync_channel::<Job>(16);
    drop(thread::Builder::new().name("warnings".into()).spawn(|| jobs.into_iter().for_each(|job| job())));
    sender
});

/// Prints a line, unless too many are waiting.
pub fn note(line: impl Into<String>) {
    let line = line.into();
    drop(PRINTER.try_send(Box::new(move || terminal::note(&line))));
}

/// Waits briefly until all lines are printed.
pub fn flush() {
    let (sender, printed) = mpsc::channel::<()>();
    drop(PRINTER.try_send(Box::new(move || drop(sender))));
    let _ = printed.recv_timeout(FLUSH_TIME);
}

/// One kind of warning.
#[derive(Default)]
pub struct Warning {
    printed_at: Option<Instant>,
}

impl Warning {
    /// Prints at most once a minute. Returns whether it has printed.
    pub fn print(&mut self, text: impl Display) -> bool {
        let is_due = self.printed_at.is_none_or(|at| at.elapsed() >= Duration::from_secs(60));
        if is_due {
            self.printed_at = Some(Instant::now());
            note(format!("ottla: warning: {text}"));
        }
        is_due
    }
}
