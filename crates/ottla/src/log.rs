//! Starts the log of a command that serves clients, and reports its dropped lines.

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    env,
    io::{self, IsTerminal},
    panic::{self, PanicHookInfo},
    sync::Arc,
    thread,
    time::Duration,
};

use ottla_engine::{AUDIT, Broker, LogLevels};
use ottla_health::catalogue::LOG_LINES_DROPPED;
use ottla_storage::conditions::Case;
use tokio::time::timeout;
use tracing::{Level, Metadata};
use tracing_subscriber::{filter::filter_fn, fmt, layer::SubscriberExt, reload, util::SubscriberInitExt};

use crate::{
    log_levels::Filter,
    log_variable::{PARTS, Parsed, parse},
    output::{Gap, PATIENCE, Priority, STDERR},
};

const VARIABLE: &str = "OTTLA_LOG";
/// How often a log that drops lines is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Starts logging to standard error. Returns the levels, which clients can change.
pub fn start() -> Arc<dyn LogLevels> {
    let given = env::var_os(VARIABLE).map(|value| value.to_string_lossy().into_owned());
    let Parsed { filter, directives, faults } = parse(given.as_deref().unwrap_or_default());
    let (filter, handle) = reload::Layer::new(filter);
    // Use colours only on a terminal. Files and journals get plain text.
    let output =
        fmt::layer().with_ansi(io::stderr().is_terminal()).with_writer(LogWriter(Priority::Ordinary));
    // This library logs each retry. The broker reports a failing bucket once.
    let without_retries = filter_fn(|event| {
        !matches!(event.target(), "object_store::client::retry" | "object_store::client::get")
    });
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
    tokio::spawn(async move {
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
