//! The levels of the broker's log, which clients can change while it runs (KIP-412).

/// The target of the audit log. It ignores the root level, and stays off until it is enabled by name.
pub const AUDIT: &str = "ottla_audit";

/// How much is logged.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LogLevel {
    /// Only errors.
    Error,
    /// Warnings too.
    Warn,
    /// The main events too.
    Info,
    /// Details too.
    Debug,
    /// Everything.
    Trace,
}

/// The loggers and their levels.
pub trait LogLevels: Send + Sync {
    /// Each logger with its level. `None` if it logs nothing.
    fn levels(&self) -> Vec<(String, Option<LogLevel>)>;

    /// Changes the levels of loggers. `None` resets one to the level of the logger `root`.
    fn change(&self, changes: &[(String, Option<LogLevel>)]);
}
