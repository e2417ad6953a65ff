//! Parses `OTTLA_LOG`. An error in the value never silences the log: the filter starts with `info`, and invalid parts are
//! ignored.

use ottla_engine::{AUDIT, settings::nearest};
use tracing_subscriber::{EnvFilter, filter::LevelFilter};

const DEFAULT: &str = "info";
/// Keeps the audit log off unless it is turned on by its name.
const WITHOUT_AUDIT: &str = "ottla_audit=off";
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
/// The names of Ottla's crates in directives. A name also selects the crates whose names begin with it.
pub const PARTS: [&str; 12] = [
    "ottla",
    AUDIT,
    "ottla_engine",
    "ottla_faults",
    "ottla_gateway",
    "ottla_http",
    "ottla_kafka",
    "ottla_monitor",
    "ottla_mqtt",
    "ottla_network",
    "ottla_storage",
    "ottla_storage_local",
];

/// The value of the variable.
pub struct Parsed<'a> {
    pub filter: EnvFilter,
    /// Its valid directives.
    pub directives: Vec<&'a str>,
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
