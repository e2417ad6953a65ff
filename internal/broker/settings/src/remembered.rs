//! The configured settings that decide when data is deleted. They are stored with the data.
//!
//! Invariant: a setting that is merely absent never shortens how long data is kept.

use ottla_storage::StoredSettings;

use crate::{
    BrokerSettings, Source,
    table::{BROKER, Setting},
    value::{Value, in_topic_unit},
};

/// Each setting with its synonyms, in their order of precedence. The last one has the default.
pub(crate) const SETTINGS: [&[&str]; 11] = [
    &["bucket.history.ms"],
    &["cluster.deletion.delay.ms"],
    &["log.cleaner.delete.retention.ms"],
    &["log.cleaner.min.compaction.lag.ms"],
    &["log.cleanup.policy"],
    &["log.retention.bytes"],
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
    &["mqtt.max.session.expiry.ms"],
    &["offsets.retention.minutes"],
    &["producer.id.expiration.ms"],
    &["transactional.id.expiration.ms"],
];

impl BrokerSettings {
    /// The values that the configuration gives these settings.
    pub fn to_remember(&self) -> StoredSettings {
        // Commands warn by the limit for the whole disk. No later start takes it over.
        let names = SETTINGS.into_iter().flatten().chain(&["log.retention.disk.percent"]);
        names.filter_map(|name| Some(((*name).into(), self.configured(name)?.to_string()))).collect()
    }

    /// Takes the values of an earlier start that the configuration lacks, if the default would delete more. Returns them.
    pub fn keep_remembered(&mut self, remembered: &StoredSettings) -> StoredSettings {
        let mut kept = StoredSettings::new();
        for names in SETTINGS {
            if names.iter().all(|name| self.configured(name).is_none())
                && let Some((name, text)) = names.iter().find_map(|name| remembered.get_key_value(*name))
                && parse(name, text)
                    .zip(default(names))
                    .is_some_and(|(earlier, default)| keeps_more(earlier, default))
                && self.apply(name, text).is_ok()
            {
                kept.insert(name.clone(), text.clone());
            }
        }
        kept
    }

    /// The values of an earlier start that kept data for longer than the configured ones do, each with the configured one.
    pub fn shortened(&self, remembered: &StoredSettings) -> Vec<[String; 2]> {
        let now = self.to_remember();
        let change = |names: &[&str]| {
            let [earlier, now] =
                [remembered, &now].map(|it| names.iter().find_map(|name| it.get_key_value(*name)));
            let pair = [earlier?, now?];
            let [earlier, now] = pair.map(|(name, text)| parse(name, text));
            keeps_more(earlier?, now?).then(|| pair.map(|(name, text)| format!("{name}={text}")))
        };
        SETTINGS.into_iter().filter_map(change).collect()
    }

    /// Whether the configuration sets `offsets.retention.minutes`. Without it, a stopped group keeps its offsets.
    pub fn expires_offsets(&self) -> bool {
        self.configured("offsets.retention.minutes").is_some()
    }

    pub(crate) fn configured(&self, name: &str) -> Option<&Value> {
        self.sources(name).find(|(source, _)| *source == Source::StaticBrokerConfig).map(|(_, value)| value)
    }
}

/// A value in the unit that all its synonyms share. `None` if it is invalid.
pub(crate) fn parse(name: &str, text: &str) -> Option<Value> {
    Some(in_topic_unit(name, &Setting::find(BROKER, name)?.parse(text).ok()?))
}

/// The default of synonyms, in the same unit.
fn default(names: &[&str]) -> Option<Value> {
    let setting = Setting::find(BROKER, names.last()?)?;
    Some(in_topic_unit(setting.name, &setting.default_value()?))
}

/// Whether a value keeps data for longer than another.
pub(crate) fn keeps_more(value: Value, other: Value) -> bool {
    // A negative limit is no limit.
    let limit = |number: i64| u64::try_from(number).unwrap_or(u64::MAX);
    match (value, other) {
        (Value::Number(value), Value::Number(other)) => limit(value) > limit(other),
        (Value::List(value), Value::List(other)) => {
            [value, other].map(|policies| policies.iter().any(|it| it == "delete")) == [false, true]
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts with the settings `earlier`, and then with `now`. Returns the settings that the second start keeps.
    fn kept(earlier: &[(&str, &str)], now: &[(&str, &str)]) -> Vec<String> {
        let with = |given: &[(&str, &str)]| {
            let mut settings = BrokerSettings::default();
            given.iter().for_each(|(name, text)| settings.apply(name, text).unwrap());
            settings
        };
        let mut settings = with(now);
        let kept = settings.keep_remembered(&with(earlier).to_remember());
        assert!(
            kept.iter().all(|(name, text)| settings.to_remember()[name] == *text),
            "the next start keeps it too"
        );
        kept.iter().map(|(name, text)| format!("{name}={text}")).collect()
    }

    #[test]
    fn only_a_shorter_retention_is_reported() {
        let mut settings = BrokerSettings::default();
        settings.apply("log.retention.hours", "1").unwrap();
        let after = |text: &str| {
            settings.shortened(&StoredSettings::from([("log.retention.ms".into(), text.into())]))
        };
        assert_eq!(after("-1"), [["log.retention.ms=-1", "log.retention.hours=1"]]);
        assert!(after("3600000").is_empty());
    }

    #[test]
    fn an_absent_setting_never_shortens_retention() {
        for (name, text) in [
            ("log.retention.hours", "-1"),
            ("log.retention.hours", "169"),
            ("bucket.history.ms", "86400001"),
            ("cluster.deletion.delay.ms", "172800001"),
            ("log.retention.minutes", "10081"),
            ("log.retention.ms", "604800001"),
            ("log.cleanup.policy", "compact"),
            ("log.cleaner.delete.retention.ms", "86400001"),
            ("log.cleaner.min.compaction.lag.ms", "1"),
            ("mqtt.max.session.expiry.ms", "604800001"),
            ("offsets.retention.minutes", "10081"),
            ("producer.id.expiration.ms", "86400001"),
            ("transactional.id.expiration.ms", "604800001"),
        ] {
            assert_eq!(kept(&[(name, text)], &[]), [format!("{name}={text}")]);
        }
    }

    #[test]
    fn a_given_synonym_or_a_longer_default_replaces_the_earlier_value() {
        for (earlier, now) in [
            (&[("log.retention.ms", "-1")][..], &[("log.retention.hours", "1")][..]),
            (&[("log.retention.hours", "24")], &[]),
            (&[("log.retention.hours", "-1"), ("log.retention.ms", "1000")], &[]),
            (&[("log.cleanup.policy", "compact,delete"), ("log.retention.bytes", "1000")], &[]),
        ] {
            assert_eq!(kept(earlier, now), [""; 0], "{earlier:?}");
        }
    }
}
