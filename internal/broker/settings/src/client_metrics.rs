//! Subscriptions to metrics of clients (KIP-714). They are checked, stored and described, but this broker collects
//! no metrics.

use std::collections::BTreeMap;

use crate::{
    change::{Given, SettingChanges, check_stored, held_bytes, to_stored},
    error::{Scope, SettingError},
    value::Value,
};

const MATCH: &str = "match";
/// The properties by which a subscription can match a client.
const PROPERTIES: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// The settings of a subscription, already checked.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientMetricsSettings {
    given: Given,
}

impl ClientMetricsSettings {
    /// Checks stored settings. Those that are no longer valid are left out and returned with the reason.
    pub fn of_stored(stored: &BTreeMap<String, String>) -> (Self, Vec<SettingError>) {
        let (given, refused) = check_stored(Scope::ClientMetrics, stored);
        (Self { given }, refused)
    }

    /// The settings after these changes.
    ///
    /// # Errors
    /// [`SettingError`] for the first invalid setting.
    pub fn changed(&self, changes: &SettingChanges) -> Result<Self, SettingError> {
        let given = changes.apply(Scope::ClientMetrics, &self.given)?;
        if let Some(Value::List(patterns)) = given.get(MATCH) {
            patterns.iter().try_for_each(|pattern| check_pattern(pattern))?;
        }
        Ok(Self { given })
    }

    /// The given value of a setting. `None` if it has its default.
    pub fn given(&self, name: &str) -> Option<&Value> {
        self.given.get(name)
    }

    /// Whether no setting is given. Such a subscription does not exist.
    pub fn is_empty(&self) -> bool {
        self.given.is_empty()
    }

    /// Approximately how many bytes the values hold.
    pub fn held_bytes(&self) -> usize {
        self.given.values().map(held_bytes).sum()
    }

    /// The settings as text, for the store.
    pub fn to_stored(&self) -> BTreeMap<String, String> {
        to_stored(&self.given)
    }
}

/// Checks the form of a pattern. This broker never uses the expression, whose syntax is Java's.
fn check_pattern(pattern: &str) -> Result<(), SettingError> {
    let is_valid = pattern.split_once('=').is_some_and(|(property, _)| PROPERTIES.contains(&property.trim()));
    if is_valid {
        return Ok(());
    }
    let demand = format!("must be PROPERTY=REGEX, with one of these properties: {}", PROPERTIES.join(", "));
    Err(SettingError::Invalid { name: MATCH, value: pattern.into(), demand })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(name: &str, text: &str) -> Result<ClientMetricsSettings, SettingError> {
        let change = SettingChanges::All(vec![(name.into(), Some(text.into()))]);
        ClientMetricsSettings::default().changed(&change)
    }

    #[test]
    fn patterns_are_checked() {
        for valid in ["", "client_id=a.*", "client_id = (?!a).*, client_software_name=x=y"] {
            assert!(with(MATCH, valid).is_ok(), "{valid}");
        }
        for invalid in ["client_id", "id=a"] {
            assert!(with(MATCH, invalid).is_err(), "{invalid}");
        }
        assert!(with("interval.ms", "99").is_err());
        assert_eq!(with("interval.ms", "100").unwrap().given("interval.ms"), Some(&Value::Number(100)));
    }
}
