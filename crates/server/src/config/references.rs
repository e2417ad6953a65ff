//! Finds references to Kafka's config providers, such as `${file:secrets.properties:password}`.
//!
//! Ottla takes such a value as it is, as earlier releases did. So a reference is a warning if the broker starts. Otherwise it
//! follows the error, because it can be the cause of an error in another setting. No message repeats a value.

use std::fmt;

use ottla_engine::settings::{BROKER, Setting, variables};

use super::{Config, ConfigError, Place, listeners::of_listener};

/// The most references that messages name.
pub const REFERENCES_MAX: usize = 20;

/// A setting whose value refers to a config provider.
#[derive(Debug)]
pub struct Reference {
    name: String,
    pub place: Place,
}

impl Reference {
    /// `None` if the value has no reference, or if Ottla ignores the setting.
    pub fn find(name: &str, value: &str, place: Place) -> Option<Self> {
        let names_provider =
            |rest: &str| rest.split_once('}').is_some_and(|(inside, _)| inside.contains(':'));
        let own = of_listener(name).map_or(name, |(_, own)| own);
        let is_found = value.split("${").skip(1).any(names_provider)
            && (["listeners", "advertised.listeners"].contains(&name)
                || Setting::find(BROKER, own).is_some());
        is_found.then(|| Self { name: name.into(), place })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {}: Ottla has no config providers, so it does not replace ${{...}} in this value. Write the value itself, \
             or remove the line and set the variable {}",
            self.place,
            self.name.escape_debug(),
            variables::name_for(&self.name).escape_debug()
        )
    }
}

impl ConfigError {
    /// Adds a line for each reference.
    pub(super) fn with_references(mut self, references: &[impl fmt::Display]) -> Self {
        self.fault.extend(references.iter().map(|it| format!("\n  {it}")));
        self
    }
}

impl Config {
    /// Warnings about values that refer to Kafka's config providers. They can explain why a start fails.
    pub fn provider_warnings(&self) -> Vec<String> {
        self.references.iter().filter(|it| self.uses(&it.place)).map(ToString::to_string).collect()
    }

    /// Whether the value from this place counts. A variable or a flag can override it.
    fn uses(&self, place: &Place) -> bool {
        self.places.values().any(|it| it == place)
            || self.overrides.iter().any(|(listener, own)| {
                own.iter().any(|(name, _)| self.own_place(listener, name) == Some(place))
            })
    }
}
