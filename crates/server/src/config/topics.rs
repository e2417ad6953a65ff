//! The topics that the configuration file declares.

use std::collections::HashMap;

use ottla_engine::{
    CreateError, PARTITIONS_MAX, TopicRequest, metric_name,
    settings::{BROKER, Setting, TOPIC, TopicSettings, Value},
};

use super::{ConfigError, Place, Placed, values};

/// The key of a topic that is not one of its settings.
const PARTITIONS: &str = "partitions";

/// A topic that the configuration file declares. Everything about it is checked, except against other topics
/// of the broker.
#[derive(Debug)]
pub struct DeclaredTopic {
    pub name: String,
    /// The place of the declaration.
    pub place: Place,
    /// The number of partitions. `None` means `num.partitions`.
    pub partitions: Option<Placed<u32>>,
    pub settings: TopicSettings,
    /// The places of its settings, by name.
    pub places: Vec<(&'static str, Place)>,
}

impl DeclaredTopic {
    /// Checks a declaration. `values` are its keys, flattened, with their values.
    pub fn check(
        name: &str,
        place: Place,
        values: Vec<(String, Placed<String>)>,
    ) -> Result<Self, ConfigError> {
        ottla_engine::validate(name).map_err(|error| ConfigError::new(place.clone(), error))?;
        let mut partitions = None;
        let mut settings = Vec::new();
        let mut places: Vec<(&'static str, Place)> = Vec::new();
        for (key, given) in values {
            if key == PARTITIONS {
                partitions = Some(count(given)?);
                continue;
            }
            let (setting, value) = check_setting(name, &key, &given)?;
            if let Some((_, earlier)) = places.iter().find(|(other, _)| *other == setting.name) {
                let fault = format!("{key} is set twice, first by {earlier}; set it once");
                return Err(ConfigError::new(given.place, fault));
            }
            places.push((setting.name, given.place));
            settings.push((setting.name, Some(value.to_string())));
        }
        // Two settings can contradict each other.
        let settings =
            TopicSettings::validate(settings).map_err(|error| ConfigError::new(place.clone(), error))?;
        Ok(Self { name: name.into(), place, partitions, settings, places })
    }

    pub fn request(&self) -> TopicRequest {
        let settings = self.settings.to_stored().into_iter().map(|(name, value)| (name, Some(value)));
        TopicRequest {
            name: self.name.clone(),
            partitions: self.partitions.as_ref().and_then(|given| i32::try_from(given.value).ok()),
            replication_factor: None,
            settings: settings.collect(),
        }
    }
}

fn count(given: Placed<String>) -> Result<Placed<u32>, ConfigError> {
    let Placed { value, place } = given;
    match value.trim().parse::<u32>() {
        Ok(value) if (1..=PARTITIONS_MAX).contains(&(value as usize)) => Ok(Placed { value, place }),
        _ => {
            let fault = format!("invalid value {value:?} for partitions: must be from 1 to {PARTITIONS_MAX}");
            Err(ConfigError::new(place, fault))
        }
    }
}

fn check_setting(
    topic: &str,
    key: &str,
    given: &Placed<String>,
) -> Result<(&'static Setting, Value), ConfigError> {
    let checked = match Setting::find(TOPIC, key) {
        Some(setting) => values::parse(setting, &given.value).map(|value| (setting, value)),
        None => match TopicSettings::validate([(key, Some(&given.value))]) {
            Err(error) => Err(error),
            Ok(_) => {
                return Err(ConfigError::new(given.place.clone(), format!("unknown topic setting {key:?}")));
            }
        },
    };
    checked.map_err(|error| {
        if Setting::find(TOPIC, key).is_none() && Setting::find(BROKER, key).is_some() {
            let fault = format!("{error} ({key} is a broker setting: those belong above the first [table])");
            return ConfigError::new(given.place.clone(), fault);
        }
        let hint = quoted_name(topic, key).map_or_else(String::new, |name| {
            format!("; if the topic's name is {name}, put it in quotes: [topics.\"{name}\"]")
        });
        ConfigError::new(given.place.clone(), format!("{error}{hint}"))
    })
}

/// The name that was probably meant if `key` ends in a valid key. TOML reads `[topics.a.b]` as the table `b` in the
/// topic `a`.
fn quoted_name(topic: &str, key: &str) -> Option<String> {
    let dots = key.match_indices('.');
    let is_key = |key: &str| key == PARTITIONS || Setting::find(TOPIC, key).is_some();
    dots.map(|(at, _)| key.split_at(at))
        .find(|(_, rest)| is_key(&rest[1..]))
        .map(|(start, _)| format!("{topic}.{start}"))
}

/// Checks that no two declared names collide.
pub fn check_names(topics: &[DeclaredTopic]) -> Result<(), ConfigError> {
    let mut seen: HashMap<String, &DeclaredTopic> = HashMap::with_capacity(topics.len());
    for topic in topics {
        // A file cannot have two tables with the same name.
        if let Some(other) = seen.insert(metric_name(&topic.name), topic) {
            let error = CreateError::Collision(topic.name.clone(), other.name.clone());
            return Err(ConfigError::new(topic.place.clone(), error));
        }
    }
    Ok(())
}
