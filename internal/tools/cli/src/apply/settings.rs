//! Compares the settings of a topic or a queue with those of a file, and knows which changes can delete records.

use std::collections::BTreeMap;

use ottla_cli_shared::units;
use ottla_client::admin::{ConfigDescription, ConfigEntry, ConfigSource};
use ottla_health::retention::{elements, is_on, keeps_less};
use ottla_mirror::OF_BROKERS;

use crate::{
    lookup::{LETTER_GROUP, LETTER_SOURCES, ORDER_TOPIC},
    queue::create::{
        GROUP_DEFAULTS, KEEPS_ALL, LETTERS_TOPIC, NO_COMPACTION, TAKES_LETTERS, WAITS, default_letters,
    },
};

/// The command requests the settings of this many objects at once, because the descriptions are large.
pub const DESCRIPTIONS_MAX: usize = 500;

pub type Settings = BTreeMap<String, String>;

/// The settings that a file asks for.
#[derive(Default)]
pub struct Wanted {
    pub given: Settings,
    /// Whether the settings that the file omits return to their defaults.
    pub resets_others: bool,
    /// The defaults that a queue adds to every object.
    required: Settings,
    /// The defaults that a queue adds only to a new topic.
    initial: Settings,
}

impl Wanted {
    pub fn of_queue(name: &str) -> Self {
        let mut required = owned(GROUP_DEFAULTS);
        required.insert(LETTERS_TOPIC.into(), default_letters(name));
        Self { required, resets_others: true, ..Self::default() }
    }

    /// Replaces the default name of a queue's dead-letter topic.
    pub fn send_letters_to(&mut self, topic: &str) {
        self.required.insert(LETTERS_TOPIC.into(), topic.into());
    }

    pub fn hold_jobs(&mut self) {
        self.required.extend(owned(&[WAITS]));
        self.initial.extend(owned(&[NO_COMPACTION]));
    }

    pub fn hold_dead_letters(&mut self) {
        self.required.extend(owned(&[TAKES_LETTERS]));
        self.initial.extend(owned(KEEPS_ALL));
    }

    /// The settings of a new object.
    pub fn of_new(&self) -> Settings {
        let mut all = self.initial.clone();
        all.extend(self.of_new_view());
        all
    }

    /// The same for a view, which takes its initial settings from its topic.
    pub fn of_new_view(&self) -> Settings {
        let mut all = self.required.clone();
        all.extend(self.given.clone());
        all
    }

    /// The settings to change in an existing object. `None` resets one.
    pub fn differences(&self, present: &ConfigDescription) -> BTreeMap<String, Option<String>> {
        let own = own(present);
        let mut wanted = BTreeMap::new();
        let mut of_new = self.defaults_of_omitted_queues(&own);
        of_new.extend(self.of_new());
        // The broker derives the other settings of a view from its topic.
        let is_view = value(present, ORDER_TOPIC).is_some();
        if self.resets_others && !is_view {
            wanted.extend(own.keys().map(|name| (name.clone(), of_new.get(name).cloned())));
        }
        let missing = self.required.iter().filter(|(name, _)| !own.contains_key(*name));
        wanted.extend(missing.chain(&self.given).map(|(name, value)| (name.clone(), Some(value.clone()))));
        wanted.retain(|name, new| {
            let old = present.get(name).filter(|it| is_view || is_own(it)).and_then(|it| it.value.as_deref());
            !old.zip(new.as_deref()).is_some_and(|(old, new)| is_same(old, new))
        });
        wanted
    }

    /// A topic can serve a queue that the file omits. It keeps the defaults for that, until the file turns its switch off.
    fn defaults_of_omitted_queues(&self, own: &Settings) -> Settings {
        let stays_on =
            |name: &str| !self.given.contains_key(name) && is_on(own.get(name).map(String::as_str));
        let mut defaults = Self::default();
        if stays_on(WAITS.0) {
            defaults.hold_jobs();
        }
        if stays_on(TAKES_LETTERS.0) {
            defaults.hold_dead_letters();
        }
        defaults.of_new()
    }

    /// Whether a queue of the file uses this topic, and the topic will be compacted.
    pub fn compacts_queue(&self, present: Option<&ConfigDescription>) -> bool {
        let old =
            present.and_then(|it| it.get(NO_COMPACTION.0)).filter(|it| !(self.resets_others && is_own(it)));
        let policy = self.given.get(NO_COMPACTION.0).or_else(|| old?.value.as_ref());
        !self.required.is_empty() && policy.is_some_and(|it| it.contains("compact"))
    }

    /// Whether a queue of the file has this topic for its dead letters.
    pub fn takes_letters(&self) -> bool {
        self.required.contains_key(TAKES_LETTERS.0)
    }

    /// The settings that a file must give to describe an existing object.
    pub fn to_export(&self, present: &ConfigDescription) -> Settings {
        let mut own = own(present);
        let defaults = self.of_new();
        for name in self.required.keys() {
            // Ottla does not list the switches of a queue's topics while they are unset.
            own.entry(name.clone()).or_insert_with(|| value(present, name).unwrap_or("false").into());
        }
        own.retain(|name, value| defaults.get(name) != Some(&*value));
        own
    }
}

/// The settings that somebody has given the object, except the temporary ones of a reassignment or a pause.
pub fn own(present: &ConfigDescription) -> Settings {
    let is_temporary = |name: &str| name.ends_with(".throttled.replicas") || name == crate::queue::PAUSED;
    let is_of_broker = |name: &str| [LETTER_GROUP, LETTER_SOURCES].contains(&name);
    let own =
        present.entries.iter().filter(|it| is_own(it) && !is_temporary(&it.name) && !is_of_broker(&it.name));
    own.filter_map(|it| Some((it.name.clone(), it.value.clone()?))).collect()
}

/// Whether the brokers keep their own data in this topic.
pub fn is_of_brokers(topic: &str) -> bool {
    OF_BROKERS.iter().any(|prefix| topic.starts_with(prefix))
}

/// The value that applies now.
pub fn value<'a>(present: &'a ConfigDescription, name: &str) -> Option<&'a str> {
    present.get(name)?.value.as_deref()
}

/// Why a change needs the user's consent.
pub fn risk(present: &ConfigDescription, name: &str, new: Option<&str>) -> Option<&'static str> {
    // A broker's setting can have another unit, as log.retention.hours does.
    let inherited = present.get(name).and_then(|it| it.synonyms.get(1));
    let inherited = inherited.filter(|it| it.name.rsplit('.').next() == name.rsplit('.').next());
    risk_of(name, value(present, name), new.or_else(|| inherited?.value.as_deref()))
}

/// A time or a size with its largest exact unit.
pub fn with_unit(name: &str, value: &str) -> String {
    const UNITS: [(&str, i64); 7] = [
        ("d", 86_400_000),
        ("h", 3_600_000),
        ("min", 60_000),
        ("s", 1000),
        ("GiB", 1 << 30),
        ("MiB", 1 << 20),
        ("KiB", 1 << 10),
    ];
    let Ok(number @ 1..) = value.parse::<i64>() else { return value.into() };
    let mut texts = UNITS.iter().map(|(unit, size)| format!("{}{unit}", number / size));
    texts.find(|text| units::plain(name, text).is_ok_and(|it| it == value)).unwrap_or_else(|| value.into())
}

fn risk_of(name: &str, old: Option<&str>, new: Option<&str>) -> Option<&'static str> {
    if name == "deletion.protection.enable" {
        return (is_on(old) && !is_on(new)).then_some("ends the protection against deletion");
    }
    keeps_less(name, old, new).then_some("can delete records")
}

/// Brokers describe a value in their own spelling.
fn is_same(old: &str, new: &str) -> bool {
    let is_same_fraction = old.contains('.') && old.parse::<f64>().is_ok_and(|it| new.parse() == Ok(it));
    let is_same_integer = old.parse::<i64>().is_ok_and(|it| new.parse() == Ok(it));
    let is_same_flag = old.parse::<bool>().is_ok() && old.eq_ignore_ascii_case(new);
    is_same_fraction || is_same_integer || is_same_flag || elements(old) == elements(new)
}

fn is_own(entry: &ConfigEntry) -> bool {
    matches!(entry.source, ConfigSource::DynamicTopicConfig | ConfigSource::DynamicGroupConfig)
}

fn owned(pairs: &[(&str, &str)]) -> Settings {
    pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_that_keep_less_need_consent() {
        for (name, more, less) in [
            ("retention.ms", Some("10"), Some("9")),
            ("retention.ms", Some("-1"), None),
            ("retention.bytes", Some("-1"), Some("9223372036854775807")),
            ("cleanup.policy", Some("compact"), Some("delete, compact")),
            ("cleanup.policy", Some(""), None),
            ("retention.wait.for.queues", Some("true"), None),
            ("retention.wait.for.groups", Some("a,b"), Some("b")),
            ("remote.storage.enable", Some("TRUE"), Some("false")),
            ("deletion.protection.enable", Some("true"), None),
            ("schedule.target", Some("jobs"), None),
        ] {
            assert!(risk_of(name, more, less).is_some(), "{name}");
            assert_eq!([risk_of(name, less, more), risk_of(name, more, more)], [None, None], "{name}");
        }
    }

    #[test]
    fn another_spelling_is_no_change() {
        for (old, new) in [("1.0", "1"), ("1.0E-4", "0.0001"), ("true", "True"), ("a,b", "b, a"), ("5", "05")]
        {
            assert!(is_same(old, new), "{old}");
        }
        for (old, new) in [("9223372036854775807", "9223372036854775806"), ("jobs", "Jobs"), ("a,b", "a")] {
            assert!(!is_same(old, new), "{old}");
        }
    }
}
