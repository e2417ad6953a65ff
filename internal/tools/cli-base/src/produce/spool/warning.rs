//! Keeps a lasting problem from filling the standard error.

use std::{
    fmt::Display,
    time::{Duration, Instant},
};

use crate::terminal;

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
            terminal::note(&format!("ottla: warning: {text}"));
        }
        is_due
    }
}
