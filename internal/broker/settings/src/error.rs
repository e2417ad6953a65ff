//! The errors of settings, and the search for the name that was probably meant.
//!
//! Names and values from clients are escaped and shortened, so that they are safe in log lines.

use std::fmt;

use ottla_text::spelling::nearest;
use thiserror::Error;

use crate::{
    table::{BROKER, CLIENT_METRICS, GROUP, Setting, TOPIC, foreign::FOREIGN},
    value::Value,
};

/// How much of a name or a value an error repeats.
const SHOWN_CHARS_MAX: usize = 100;

/// The kind of object that a setting applies to.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Scope {
    Topic,
    Broker,
    Group,
    /// A subscription to metrics of clients.
    ClientMetrics,
}

impl Scope {
    /// Finds a setting that admin clients can name.
    pub(crate) fn find(self, name: &str) -> Option<&'static Setting> {
        Setting::find(self.table(), name)
            .or_else(|| Setting::find(&FOREIGN, name).filter(|_| self == Self::Broker))
    }

    pub fn table(self) -> &'static [Setting] {
        match self {
            Self::Topic => TOPIC,
            Self::Broker => BROKER,
            Self::Group => GROUP,
            Self::ClientMetrics => CLIENT_METRICS,
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Topic => "topic",
            Self::Broker => "broker",
            Self::Group => "group",
            Self::ClientMetrics => "client metrics",
        })
    }
}

/// The reasons why a setting is refused.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum SettingError {
    /// There is no setting with this name.
    #[error("unknown {scope} setting {}{}", Shown(name), Hint(nearest.as_deref()))]
    Unknown {
        name: String,
        scope: Scope,
        /// The setting that was probably meant.
        nearest: Option<String>,
    },
    #[error(
        "{name} cannot change while the broker runs: set it in the configuration file or with --set, and \
         restart the broker"
    )]
    NeedsRestart { name: String },
    /// It is about the broker's key and certificates. Kafka's tools set it to make a broker read them again.
    #[error(
        "{name} cannot change while the broker runs: replace the file, which the broker reloads by itself, or \
         restart the broker with another value"
    )]
    KeystoreNeedsRestart { name: String },
    #[error(
        "{} is refused: Ottla does not have this setting, and would not give the protection that it promises",
        Shown(name)
    )]
    MissingProtection { name: String },
    /// A change would make a topic ordered, or end that.
    #[error(
        "{name} cannot change: a topic gets its view when it is created, and keeps it. Create a new topic with \
         order.view, and copy the records to it"
    )]
    FixedAtCreation { name: &'static str },
    /// Elements can only be added to a list, or removed from one.
    #[error("{name} is not a list: it can only be set or reset")]
    NotAList { name: &'static str },
    #[error("invalid value {} for {name}: {demand}", Shown(value))]
    Invalid {
        name: &'static str,
        /// The given value.
        value: String,
        /// Describes a valid value.
        demand: String,
    },
    #[error("{name} has no value: give one, or leave the setting out for its default")]
    Null { name: &'static str },
    /// Two settings contradict each other.
    #[error("{lesser} ({lesser_value}) must be at most {greater} ({greater_value})")]
    Conflict {
        /// The setting whose value is too large.
        lesser: &'static str,
        lesser_value: i64,
        /// The setting whose value is too small.
        greater: &'static str,
        greater_value: i64,
    },
    /// A setting must be less than another one.
    #[error("{lesser} ({lesser_value}) must be less than {greater} ({greater_value})")]
    NotLess {
        /// The setting whose value is too large.
        lesser: &'static str,
        lesser_value: i64,
        /// The setting whose value is too small.
        greater: &'static str,
        greater_value: i64,
    },
}

impl SettingError {
    /// The error for a change to a setting that only a start reads.
    pub(crate) fn needs_restart(name: &str) -> Self {
        let name: String = name.escape_debug().take(SHOWN_CHARS_MAX).collect();
        if name.contains("ssl.keystore.") {
            Self::KeystoreNeedsRestart { name }
        } else {
            Self::NeedsRestart { name }
        }
    }

    /// The error for a name that does not exist in `scope`.
    pub(crate) fn unknown(scope: Scope, name: &str) -> Self {
        let nearest = match (scope, kafkas_name(name)) {
            (Scope::Topic, Some(topic)) => Some(topic.name),
            (Scope::Broker, Some(topic)) => topic.broker.first().copied(),
            _ => nearest(name, scope.table().iter().flat_map(Setting::names)),
        };
        Self::Unknown { name: name.into(), scope, nearest: nearest.map(String::from) }
    }
}

/// Finds the topic setting with this name, or the one that gets its default from the broker setting with this name.
fn kafkas_name(name: &str) -> Option<&'static Setting> {
    TOPIC.iter().find(|topic| topic.names().chain(topic.broker.iter().copied()).any(|it| it == name))
}

/// Quotes, escapes and shortens text from a user or a client.
struct Shown<'a>(&'a str);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.char_indices().nth(SHOWN_CHARS_MAX) {
            Some((cut, _)) => write!(f, "{:?}...", &self.0[..cut]),
            None => write!(f, "{:?}", self.0),
        }
    }
}

struct Hint<'a>(Option<&'a str>);

impl fmt::Display for Hint<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |name| write!(f, "; did you mean {name}?"))
    }
}

impl Setting {
    /// Reads and checks a value.
    ///
    /// # Errors
    /// [`SettingError::Invalid`] if the value is invalid.
    pub fn parse(&self, text: &str) -> Result<Value, SettingError> {
        self.kind
            .parse(text)
            .and_then(|value| self.valid.check(&value).map(|()| value))
            .map_err(|demand| SettingError::Invalid { name: self.name, value: text.into(), demand })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_name_is_found() {
        let table = [
            (Scope::Broker, "auto.crate.topics.enable", "auto.create.topics.enable"),
            (Scope::Broker, "log.segemnt.bytes", "log.segment.bytes"),
            (Scope::Broker, "Log.Segment.Bytes", "log.segment.bytes"),
            (Scope::Broker, "segment.bytes", "log.segment.bytes"),
            (Scope::Broker, "max.message.bytes", "message.max.bytes"),
            (Scope::Broker, "memory-budget", "memory.budget"),
            (Scope::Topic, "log.segment.bytes", "segment.bytes"),
            (Scope::Topic, "message.max.bytes", "max.message.bytes"),
            (Scope::Topic, "log.cleanup.policy", "cleanup.policy"),
            (Scope::Topic, "cleanup.polcy", "cleanup.policy"),
        ];
        for (scope, name, expected) in table {
            match SettingError::unknown(scope, name) {
                SettingError::Unknown { nearest, .. } => {
                    assert_eq!(nearest.as_deref(), Some(expected), "{name}");
                }
                other => panic!("{name}: {other}"),
            }
        }
    }

    #[test]
    fn names_unlike_any_setting_get_no_suggestion() {
        assert_eq!(SettingError::unknown(Scope::Topic, "nope").to_string(), "unknown topic setting \"nope\"",);
        assert_eq!(nearest(&"x".repeat(10_000), ["x"]), None);
        assert_eq!(nearest("", ["memory"]), None);
    }

    #[test]
    fn names_from_clients_are_escaped_and_truncated() {
        let error = SettingError::unknown(Scope::Topic, &format!("a\nb{}", "é".repeat(5000))).to_string();
        assert!(error.starts_with("unknown topic setting \"a\\nb"), "{error}");
        assert!(error.len() < 250, "{}", error.len());
    }

    #[test]
    fn swapped_letters_count_once() {
        assert_eq!(nearest("acb", ["abc"]), Some("abc"));
        assert_eq!(nearest("bca", ["abc"]), None);
    }
}
