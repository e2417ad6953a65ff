//! Logging, as configured by `OTTLA_LOG`, and warnings about invalid values in it.
//!
//! An error in the value never silences the log: the filter starts with `info`, and invalid parts are
//! ignored.

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    env,
    io::{self, IsTerminal},
    panic::{self, PanicHookInfo},
    sync::Arc,
    thread,
    time::Duration,
};

use ottla_engine::{AUDIT, Broker, LogLevels, settings::nearest};
use ottla_lean::task::spawn;
use ottla_storage::conditions::Case;
use tokio::time::timeout;
use tracing::{Level, Metadata};
use tracing_subscriber::{
    EnvFilter,
    filter::{LevelFilter, filter_fn},
    fmt,
    layer::SubscriberExt,
    reload,
    util::SubscriberInitExt,
};

use crate::{
    causes::LOG_LINES_DROPPED,
    log_levels::Filter,
    output::{Gap, PATIENCE, Priority, STDERR},
};

const VARIABLE: &str = "OTTLA_LOG";
/// How often a log that drops lines is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const DEFAULT: &str = "info";
/// Keeps the audit log off unless it is turned on by its name.
const WITHOUT_AUDIT: &str = "ottla_audit=off";
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
/// The names of Ottla's crates in directives. A name also selects the crates whose names begin with it.
const PARTS: [&str; 11] = [
    "ottla",
    AUDIT,
    "ottla_engine",
    "ottla_faults",
    "ottla_gateway",
    "ottla_http",
    "ottla_kafka",
    "ottla_mqtt",
    "ottla_network",
    "ottla_storage",
    "ottla_storage_local",
];

/// Starts logging to standard error. Returns the levels, which clients can change.
pub fn start() -> Arc<dyn LogLevels> {
    let given = env::var_os(VARIABLE).map(|value| value.to_string_lossy().into_owned());
    let Parsed { filter, directives, faults } = parse(given.as_deref().unwrap_or_default());
    let (filter, handle) = reload::Layer::new(filter);
    // Use colours only on a terminal. Files and journals get plain text.
    let output =
        fmt::layer().with_ansi(io::stderr().is_terminal()).with_writer(LogWriter(Priority::Ordinary));
    // This library logs each retry. The cluster reports a failing bucket once.
    let without_retries = filter_fn(|event| event.target() != "object_store::client::retry");
    tracing_subscriber::registry().with(filter).with(without_retries).with(output).init();
    panic::set_hook(Box::new(log_panic));
    for fault in faults {
        // No condition: the log works with the other directives.
        tracing::warn!("{VARIABLE}: {fault}");
    }
    Arc::new(Filter::new(handle, &directives, &PARTS))
}

/// Shows dropped lines in the broker's metrics and conditions.
pub fn report_dropped_lines(broker: &Broker) {
    let _ = broker.metrics().dropped_log_lines.set(&STDERR.dropped);
    let conditions = broker.conditions().clone();
    spawn(async move {
        loop {
            let Gap { lines, error } = STDERR.gap();
            if lines == 0 {
                conditions.clear(&LOG_LINES_DROPPED, "");
                STDERR.gap_changed.notified().await;
                continue;
            }
            let why = error.map_or_else(|| "its reader does not keep up".into(), |it| it.to_string());
            conditions.raise(
                &LOG_LINES_DROPPED,
                Case::of_broker(&format!("cannot write to standard error: {why}")),
            );
            if timeout(RETRY_INTERVAL, STDERR.gap_changed.notified()).await.is_err() {
                STDERR.retry();
            }
        }
    });
}

/// Rust's own hook would wait for a stalled reader.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let mut text = format!("thread '{}' {panic}", thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &format!("\n{backtrace}");
    }
    STDERR.say(&text);
    // An abort may follow.
    STDERR.flush(PATIENCE);
}

/// Gets each line of the log in one write.
struct LogWriter(Priority);

impl fmt::MakeWriter<'_> for LogWriter {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self(self.0)
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        let is_important = event.target() == AUDIT || *event.level() == Level::ERROR;
        Self(if is_important { Priority::Important } else { self.0 })
    }
}

impl io::Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        STDERR.write(line, self.0);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The value of the variable.
pub struct Parsed<'a> {
    filter: EnvFilter,
    /// Its valid directives.
    directives: Vec<&'a str>,
    /// The errors in the value.
    pub faults: Vec<String>,
}

pub fn parse(given: &str) -> Parsed<'_> {
    let mut directives = vec![DEFAULT, WITHOUT_AUDIT];
    let mut faults = Vec::new();
    for directive in given.split(',').map(str::trim).filter(|directive| !directive.is_empty()) {
        match fault(directive) {
            Some(fault) => faults.push(fault),
            None => directives.push(directive),
        }
    }
    match EnvFilter::try_new(directives.join(",")) {
        Ok(filter) => Parsed { filter, directives, faults },
        // For example, an unclosed span name.
        Err(error) => {
            faults.push(format!("{given:?} is invalid, so the level is {DEFAULT}: {error}"));
            let directives = vec![DEFAULT, WITHOUT_AUDIT];
            Parsed { filter: EnvFilter::new(directives.join(",")), directives, faults }
        }
    }
}

/// Why a directive has no effect.
fn fault(directive: &str) -> Option<String> {
    let (target, level) = match directive.rsplit_once('=') {
        Some((target, level)) => (Some(target.trim()), Some(level.trim())),
        None if directive.parse::<LevelFilter>().is_ok() => (None, Some(directive)),
        None => (Some(directive), None),
    };
    if let Some(level) = level
        && level.parse::<LevelFilter>().is_err()
    {
        let meant = nearest(level, LEVELS).map_or_else(String::new, |near| format!("; did you mean {near}?"));
        return Some(format!("{level:?} is not a log level: use one of {}{meant}", LEVELS.join(", ")));
    }
    let target = target?;
    let part = target.split(['[', ':']).next().unwrap_or_default();
    if PARTS.contains(&part) {
        return None;
    }
    match nearest(part, LEVELS.into_iter().chain(PARTS)) {
        Some(near) => Some(format!("unknown name {part:?}; did you mean {near}?")),
        // This may be the name of a library. But without a level, it is more probably a misspelled level.
        None if level.is_none() => {
            Some(format!("{part:?} is neither a log level ({}) nor a part of Ottla", LEVELS.join(", ")))
        }
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_value_is_reported_and_does_not_silence_the_log() {
        for (given, filters, told) in [
            ("", "ottla_audit=off,info", &[][..]),
            ("debug", "ottla_audit=off,debug", &[]),
            ("WARN", "ottla_audit=off,warn", &[]),
            ("off", "ottla_audit=off,off", &[]),
            ("ottla=debug", "ottla_audit=off,ottla=debug,info", &[]),
            ("ottla_audit=info", "ottla_audit=info,info", &[]),
            ("ottla_kafka=debug", "ottla_kafka=debug,ottla_audit=off,info", &[]),
            (
                "ottla_kafka::connection=trace, warn",
                "ottla_kafka::connection=trace,ottla_audit=off,warn",
                &[],
            ),
            ("rusqlite=debug", "ottla_audit=off,rusqlite=debug,info", &[]),
            ("debg", "ottla_audit=off,info", &["unknown name \"debg\"; did you mean debug?"]),
            (
                "warn,ottla_kafka=debgu",
                "ottla_audit=off,warn",
                &[
                    "\"debgu\" is not a log level: use one of off, error, warn, info, debug, trace; did you mean debug?",
                ],
            ),
            (
                "otla_kafka=debug",
                "ottla_audit=off,info",
                &["unknown name \"otla_kafka\"; did you mean ottla_kafka?"],
            ),
            (
                "everything",
                "ottla_audit=off,info",
                &[
                    "\"everything\" is neither a log level (off, error, warn, info, debug, trace) nor a part of Ottla",
                ],
            ),
        ] {
            let Parsed { filter, faults, .. } = parse(given);
            assert_eq!(filter.to_string(), filters, "{given:?}");
            assert_eq!(faults, told, "{given:?}");
        }
    }
}
