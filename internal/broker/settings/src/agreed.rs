//! The configured settings on which the brokers of a cluster must agree. Each broker stores its own values, and all derive the same
//! effective ones.
//!
//! | settings | if brokers differ |
//! |---|---|
//! | those that decide when data is deleted | data stays as long as any broker would keep it |
//! | those of zones | the broker with the lowest node id decides |

use std::collections::{BTreeMap, BTreeSet};

use ottla_storage::{SettingsOwner, StoredSettings};

use crate::{
    BrokerSettings,
    remembered::{SETTINGS, keeps_more, parse},
    table::{BROKER, Setting},
    value::Value,
};

/// The stored configuration of each broker, by node id.
pub type Configurations = BTreeMap<i32, StoredSettings>;

/// With different values, one broker would send clients to another that refuses them.
const ZONES: [&str; 4] =
    ["cluster.zone.client.ids", "cluster.zone.networks", "cluster.zone.reads", "cluster.zone.replicas"];
const CLEANUP_POLICY: &str = "log.cleanup.policy";
/// The only name in a placeholder that releases up to 0.6.0 stored for a broker without a configuration.
const UNKNOWN: &str = "unknown";

/// The configurations among all stored settings.
pub fn configurations(all: BTreeMap<SettingsOwner, StoredSettings>) -> Configurations {
    let of_broker = |(owner, stored): (_, StoredSettings)| match owner {
        SettingsOwner::Configuration(node) if !stored.contains_key(UNKNOWN) => Some((node, stored)),
        _ => None,
    };
    all.into_iter().filter_map(of_broker).collect()
}

/// Lists the brokers' cleanup policies, if they differ.
pub fn different_cleanup_policies(brokers: &Configurations) -> Option<String> {
    let policies =
        Vec::from_iter(brokers.iter().filter_map(|(node, it)| Some((node, it.get(CLEANUP_POLICY)?))));
    let names = |text: &str| BTreeSet::from_iter(text.split(',').map(|name| name.trim().to_owned()));
    let (_, first) = policies.first()?;
    policies.iter().any(|(_, text)| names(text) != names(first)).then(|| {
        let parts = policies.iter().map(|(node, text)| format!("broker {node} has {CLEANUP_POLICY}={text}"));
        Vec::from_iter(parts).join("; ")
    })
}

impl BrokerSettings {
    /// The values that this broker stores for the others. They include the defaults, which can change with a release.
    pub fn to_share(&self) -> StoredSettings {
        let values = SETTINGS.into_iter().chain(ZONES.chunks(1)).map(|names| self.at_start(names));
        values.map(|(name, text)| (name.into(), text)).collect()
    }

    /// Replaces the configured values that yield to those of other brokers. Returns a sentence for each.
    pub fn agree_with(&mut self, brokers: &Configurations) -> Vec<String> {
        let mut reasons = BTreeMap::new();
        for (node, stored) in brokers {
            for names in SETTINGS {
                if let Some((name, text)) = names.iter().find_map(|name| stored.get_key_value(*name))
                    && let Some(longer) = self.longer(names, name, text)
                {
                    self.replace(names, name, &longer);
                    let reason = format!(
                        "broker {node} has {name}={text}, so this broker uses {name}={longer} and keeps more data than its configuration says"
                    );
                    reasons.insert(names[0], reason);
                }
            }
        }
        for name in ZONES {
            if let Some((node, text)) =
                brokers.iter().find_map(|(node, stored)| Some((node, stored.get(name)?)))
                && *text != self.at_start(&[name]).1
                && self.apply(name, text).is_ok()
            {
                reasons.insert(
                    name,
                    format!("this broker uses {name}={text} from broker {node}, which has the lowest id"),
                );
            }
        }
        reasons.into_values().collect()
    }

    /// The synonym that counts without live settings, with its value.
    fn at_start(&self, names: &[&'static str]) -> (&'static str, String) {
        let configured = names.iter().find_map(|name| Some((*name, self.configured(name)?.to_string())));
        configured.unwrap_or_else(|| {
            let name = names[names.len() - 1];
            let default = Setting::find(BROKER, name).and_then(|setting| setting.default_value());
            (name, default.map(|value| value.to_string()).unwrap_or_default())
        })
    }

    /// The value for `name` that deletes only what both this broker and `text` would delete, unless this broker's own does that.
    fn longer(&self, names: &[&'static str], name: &str, text: &str) -> Option<String> {
        let (own_name, own) = self.at_start(names);
        match (parse(name, text)?, parse(own_name, &own)?) {
            // Each cleanup policy removes records.
            (Value::List(other), Value::List(own)) => {
                let both = Vec::from_iter(own.iter().filter(|it| other.contains(it)).cloned());
                (both != own).then(|| both.join(","))
            }
            (other, own) => keeps_more(other, own).then(|| text.into()),
        }
    }

    /// Gives one synonym a valid value, and the others none.
    fn replace(&mut self, names: &[&str], name: &str, text: &str) {
        if self.apply(name, text).is_ok() {
            names.iter().filter(|other| **other != name).for_each(|other| self.unset(other));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(given: &str) -> BrokerSettings {
        let mut settings = BrokerSettings::default();
        let pairs = given.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.for_each(|(name, text)| settings.apply(name, text).unwrap());
        settings
    }

    #[test]
    fn a_stored_placeholder_is_no_configuration() {
        let own = with("").to_share();
        let placeholder = StoredSettings::from([(UNKNOWN.into(), "true".into())]);
        let all =
            [(SettingsOwner::Configuration(1), placeholder), (SettingsOwner::Configuration(2), own.clone())];
        assert_eq!(configurations(all.into()), Configurations::from([(2, own)]));
    }

    #[test]
    fn brokers_agree_on_the_longest_retention_and_on_the_zones_of_the_first() {
        for (first, second, expected) in [
            ("log.retention.ms=1000", "log.retention.hours=720", "log.retention.hours=720"),
            ("log.retention.ms=-1", "log.retention.hours=720", "log.retention.ms=-1"),
            ("log.retention.minutes=1 log.retention.bytes=9", "", ""),
            ("offsets.retention.minutes=5", "offsets.retention.minutes=6", "offsets.retention.minutes=6"),
            ("cluster.deletion.delay.ms=1000", "", ""),
            ("log.cleanup.policy=compact", "", "log.cleanup.policy="),
            ("log.cleanup.policy=compact,delete", "", ""),
            ("cluster.zone.reads=true", "cluster.zone.networks=10.0.0.0/8=a", "cluster.zone.reads=true"),
        ] {
            let brokers = Configurations::from([(1, with(first).to_share()), (2, with(second).to_share())]);
            for mut settings in [with(first), with(second)] {
                let is_overruled = settings.to_share() != with(expected).to_share();
                assert_eq!(!settings.agree_with(&brokers).is_empty(), is_overruled);
                assert_eq!(settings.to_share(), with(expected).to_share(), "{first} and {second}");
            }
        }
    }
}
