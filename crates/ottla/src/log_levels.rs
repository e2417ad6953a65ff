//! The levels of the log, which clients can change while the broker runs (KIP-412). A restart resets them.

use std::collections::BTreeMap;

use ottla_engine::{AUDIT, LogLevel, LogLevels};
use parking_lot::Mutex;
use tracing_subscriber::{EnvFilter, Registry, filter::LevelFilter, reload};

/// The name of the logger whose level counts for all that have none, as in Kafka.
const ROOT: &str = "root";

/// The filter of the log.
pub struct Filter {
    handle: reload::Handle<EnvFilter, Registry>,
    /// The directives that the log started with.
    started_with: String,
    /// The loggers that clients can change.
    parts: &'static [&'static str],
    /// The levels of loggers that have one, by name.
    levels: Mutex<BTreeMap<String, LevelFilter>>,
}

impl Filter {
    /// The filter that `handle` replaces. `directives` are the valid directives that it started with.
    pub fn new(
        handle: reload::Handle<EnvFilter, Registry>,
        directives: &[&str],
        parts: &'static [&'static str],
    ) -> Self {
        let mut levels = BTreeMap::new();
        for directive in directives {
            let (logger, level) = directive.split_once('=').unwrap_or((ROOT, directive));
            if let Ok(level) = level.trim().parse() {
                levels.insert(logger.trim().to_owned(), level);
            }
        }
        Self { handle, started_with: directives.join(","), parts, levels: Mutex::new(levels) }
    }
}

/// The level of a logger: its own, or else that of the longest name that it begins with.
fn effective(levels: &BTreeMap<String, LevelFilter>, logger: &str) -> LevelFilter {
    let named = levels.iter().filter(|(name, _)| logger.starts_with(name.as_str()));
    let own = named.max_by_key(|(name, _)| name.len()).map(|(_, level)| *level);
    own.or_else(|| levels.get(ROOT).copied()).unwrap_or(LevelFilter::INFO)
}

impl LogLevels for Filter {
    fn levels(&self) -> Vec<(String, Option<LogLevel>)> {
        let levels = self.levels.lock();
        let loggers = [ROOT].into_iter().chain(self.parts.iter().copied());
        loggers.map(|logger| (logger.into(), to_level(effective(&levels, logger)))).collect()
    }

    fn change(&self, changes: &[(String, Option<LogLevel>)]) {
        let mut levels = self.levels.lock();
        for (logger, level) in changes {
            // A logger without a level of its own may have had one at the start, which the filter must not use.
            let default = match &**logger {
                AUDIT => LevelFilter::OFF,
                _ => levels.get(ROOT).copied().unwrap_or(LevelFilter::INFO),
            };
            levels.insert(logger.clone(), level.map_or(default, to_filter));
        }
        let mut directives = self.started_with.clone();
        for (logger, level) in &*levels {
            let target = if logger == ROOT { String::new() } else { format!("{logger}=") };
            directives += &format!(",{target}{level}");
        }
        let filter = EnvFilter::try_new(&directives).map_err(|error| error.to_string());
        if let Err(error) = filter.and_then(|it| self.handle.reload(it).map_err(|error| error.to_string())) {
            // No condition: the log goes on with its earlier levels.
            tracing::warn!("the log keeps its levels: {error}");
        }
    }
}

fn to_level(filter: LevelFilter) -> Option<LogLevel> {
    Some(match filter {
        LevelFilter::ERROR => LogLevel::Error,
        LevelFilter::WARN => LogLevel::Warn,
        LevelFilter::INFO => LogLevel::Info,
        LevelFilter::DEBUG => LogLevel::Debug,
        LevelFilter::TRACE => LogLevel::Trace,
        _ => return None,
    })
}

fn to_filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_change_and_the_filter_follows() {
        let (layer, handle) = reload::Layer::new(EnvFilter::new("info"));
        let filter = Filter::new(handle.clone(), &["info", "a_b=debug", "a::b=trace"], &["a", "a_b", "c"]);
        let levels = || -> Vec<_> { filter.levels().into_iter().map(|(_, level)| level).collect() };
        let [error, info, debug] = [LogLevel::Error, LogLevel::Info, LogLevel::Debug].map(Some);
        assert_eq!(levels(), [info, info, debug, info]);
        filter.change(&[("root".into(), error), ("c".into(), debug)]);
        assert_eq!(levels(), [error, error, debug, debug]);
        filter.change(&[("a_b".into(), None)]);
        assert_eq!(levels(), [error, error, error, debug]);
        let text = handle.with_current(ToString::to_string).unwrap();
        assert_eq!(text, "a::b=trace,a_b=error,c=debug,error");
        drop(layer);
    }

    #[test]
    fn the_audit_log_is_on_only_by_its_name() {
        let (layer, handle) = reload::Layer::new(EnvFilter::new("info,ottla_audit=off"));
        let filter = Filter::new(handle, &["info", "ottla_audit=off"], &["ottla", AUDIT]);
        let level = || filter.levels()[2].1;
        let change = |logger: &str, level| filter.change(&[(logger.into(), level)]);
        change("root", Some(LogLevel::Debug));
        change("ottla", Some(LogLevel::Debug));
        assert_eq!(level(), None);
        change(AUDIT, Some(LogLevel::Info));
        assert_eq!(level(), Some(LogLevel::Info));
        change(AUDIT, None);
        assert_eq!(level(), None);
        drop(layer);
    }
}
