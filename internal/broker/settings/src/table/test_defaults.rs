//! `OTTLA_TEST_DEFAULTS=name=value,…` replaces built-in defaults, so that a test of the built-in retention need not take a week.
//!
//! A name is that of a broker's setting, or one of the two limits of [`WaitLimits`].

use std::{collections::BTreeMap, env, sync::LazyLock, time::Duration};

use super::{BROKER, Setting};
use crate::value::{Value, in_topic_unit};

pub const TEST_DEFAULTS: &str = "OTTLA_TEST_DEFAULTS";
const WAIT_MAX: &str = "retention.wait.max.ms";
const WAIT_IDLE: &str = "retention.wait.idle.ms";

static DEFAULTS: LazyLock<Result<BTreeMap<&str, Value>, String>> =
    LazyLock::new(|| parse(&env::var(TEST_DEFAULTS).unwrap_or_default()));

/// How long the built-in retention waits for readers. No setting changes that.
#[derive(Clone, Copy, Debug)]
pub struct WaitLimits {
    /// The longest time for which an expired record waits.
    pub max: Duration,
    /// A group counts as a reader of a topic for this long after it has last read there.
    pub idle: Duration,
}

impl WaitLimits {
    pub fn built_in() -> Self {
        let limit = |name, days: u64| match replaced(name) {
            Some(Value::Number(ms)) => Duration::from_millis(ms.unsigned_abs()),
            _ => Duration::from_hours(24 * days),
        };
        Self { max: limit(WAIT_MAX, 30), idle: limit(WAIT_IDLE, 7) }
    }
}

/// Fails with a message if the variable is invalid. It then replaces nothing.
pub fn check_test_defaults() -> Result<(), &'static str> {
    DEFAULTS.as_ref().map(drop).map_err(String::as_str)
}

/// The default that the variable gives a setting. That of a topic or a group comes from the broker's settings for it.
pub(super) fn test_default(setting: &Setting) -> Option<Value> {
    let inherited = |name: &&str| Some(in_topic_unit(name, replaced(name)?));
    replaced(setting.name).cloned().or_else(|| setting.broker.iter().find_map(inherited))
}

fn replaced(name: &str) -> Option<&'static Value> {
    DEFAULTS.as_ref().ok()?.get(name)
}

fn parse(text: &str) -> Result<BTreeMap<&'static str, Value>, String> {
    let pair = |pair: &str| {
        let (name, text) = pair.split_once('=').ok_or_else(|| format!("{pair:?} is not NAME=VALUE"))?;
        if let Some(limit) = [WAIT_MAX, WAIT_IDLE].into_iter().find(|it| *it == name) {
            let ms = text.parse().ok().filter(|ms| *ms >= 0);
            return Ok((
                limit,
                Value::Number(ms.ok_or_else(|| format!("{name} needs a number of milliseconds"))?),
            ));
        }
        let setting =
            Setting::find(BROKER, name).ok_or_else(|| format!("the broker has no setting {name}"))?;
        Ok((setting.name, setting.parse(text).map_err(|error| error.to_string())?))
    };
    text.split(',').map(str::trim).filter(|it| !it.is_empty()).map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_name_or_value_is_refused() {
        let expected = [("log.retention.ms", Value::Number(8000)), (WAIT_MAX, Value::Number(5))];
        assert_eq!(parse("log.retention.ms=8000, retention.wait.max.ms=5"), Ok(expected.into()));
        for text in
            ["log.retention=1", "log.retention.ms", "log.retention.ms=soon", "retention.wait.idle.ms=-1"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
