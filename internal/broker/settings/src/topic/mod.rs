//! The given settings of a topic, and their checks.

mod effective;
#[cfg(test)]
mod tests;
mod view;

use std::collections::BTreeMap;

use ottla_storage::{
    ORDER_TOPIC, ORDER_VIEW,
    mirroring::{MIRROR_STATE, MirrorState},
};

pub use self::effective::{EffectiveTopicSettings, SEGMENT_BYTES_MIN, topic_default};
pub(crate) use self::effective::{Resolved, from_broker};
use crate::{
    DEAD_LETTERS_ENABLE, DELETION_PROTECTION, LETTER_GROUP, LETTER_SOURCES, SCHEDULE_KEEP_PARTITION,
    SCHEDULE_TARGET, WAIT_FOR_GROUPS,
    broker::BrokerSettings,
    change::{ENTRY_BYTES, Given, SettingChanges, check, check_length, held_bytes, to_stored},
    error::{Scope, SettingError},
    table::{Setting, TOPIC},
    tiering::{DELETE_ON_DISABLE, TIERING_ENABLE, TieringChange},
    value::{Value, Values},
};

/// The settings by which an ordered topic and its view name each other. They never change.
pub(crate) const ORDER_SETTINGS: [&str; 2] = [ORDER_TOPIC, ORDER_VIEW];
/// The settings that tie a default dead-letter topic to its group, and protect its letters.
pub(crate) const LETTER_SETTINGS: [&str; 2] = [LETTER_GROUP, LETTER_SOURCES];
pub(crate) const DECOMPRESSED_MAX: &str = "max.decompressed.message.bytes";

/// The given settings of a topic, already checked.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TopicSettings {
    given: Given,
    /// The broker stores it with the settings. No change of a client affects it.
    mirror_state: MirrorState,
}

impl TopicSettings {
    /// Checks settings with Kafka's names, as they come from CreateTopics or the topic store. If a setting is
    /// given twice, the later value counts.
    ///
    /// # Errors
    /// [`SettingError`] for the first setting that is unknown, has no value or has an invalid one, or for two
    /// settings that contradict each other.
    pub fn validate<N: AsRef<str>, V: AsRef<str>>(
        settings: impl IntoIterator<Item = (N, Option<V>)>,
    ) -> Result<Self, SettingError> {
        Self::checked(check(Scope::Topic, settings)?)
    }

    pub fn of_stored(stored: &BTreeMap<String, String>) -> Result<Self, SettingError> {
        let given = stored.iter().filter(|(name, _)| name.as_str() != MIRROR_STATE);
        let settings = Self::validate(given.map(|(name, value)| (name, Some(value))))?;
        Ok(settings.with_mirror_state(MirrorState::of_stored(stored)))
    }

    #[inline]
    pub fn mirror_state(&self) -> MirrorState {
        self.mirror_state
    }

    #[must_use]
    pub fn with_mirror_state(self, mirror_state: MirrorState) -> Self {
        Self { mirror_state, ..self }
    }

    /// The settings after clients changed some of them.
    ///
    /// # Errors
    /// As in [`validate`](Self::validate), and [`SettingError::FixedAtCreation`].
    pub fn changed(&self, changes: &SettingChanges) -> Result<Self, SettingError> {
        let mut given = changes.apply(Scope::Topic, &self.given)?;
        for name in ORDER_SETTINGS {
            // A tool that replaces all settings leaves out the read-only ones.
            if let (SettingChanges::All(_), Some(value)) = (changes, self.given(name)) {
                given.entry(name).or_insert_with(|| value.clone());
            }
            if given.get(name) != self.given(name) {
                return Err(SettingError::FixedAtCreation { name });
            }
        }
        for name in LETTER_SETTINGS {
            let Some(old) = self.given(name) else { continue };
            if matches!(changes, SettingChanges::All(_)) {
                given.entry(name).or_insert_with(|| old.clone());
            }
            let is_kept = match (old, given.get(name)) {
                (Value::List(old), Some(Value::List(new))) => new.starts_with(old),
                (old, new) => Some(old) == new,
            };
            if !is_kept {
                let value = given.get(name).map(Value::to_string).unwrap_or_default();
                let demand = "must keep its value, which protects the topic's dead letters".into();
                return Err(SettingError::Invalid { name, value, demand });
            }
        }
        // A tool that replaces all settings may not know this one.
        if matches!(changes, SettingChanges::All(_)) && self.forbids_deletion() {
            given.entry(DELETION_PROTECTION).or_insert_with(|| Value::Boolean(true));
        }
        Ok(Self::checked(given)?.with_mirror_state(self.mirror_state))
    }

    /// Refuses a schedule that could never pass a record on. `topic` is the name of the topic with these settings.
    pub fn refuse_own_target(&self, topic: &str) -> Result<(), SettingError> {
        if self.text(SCHEDULE_TARGET) != Some(topic) {
            return Ok(());
        }
        let demand = "a topic cannot be its own target".into();
        Err(SettingError::Invalid { name: SCHEDULE_TARGET, value: topic.into(), demand })
    }

    /// Checks the settings of tiered storage, which replace those of `old`.
    pub fn check_tiering(
        &self,
        old: &Self,
        broker: &BrokerSettings,
        has_bucket: bool,
    ) -> Result<(), SettingError> {
        let change = TieringChange {
            was_tiered: old.is_on(TIERING_ENABLE),
            is_tiered: self.is_on(TIERING_ENABLE),
            is_compacted: Resolved { topic: self, broker }.is_compacted(),
            delete_on_disable: self.given(DELETE_ON_DISABLE),
        };
        change.check(has_bucket)
    }

    /// Whether the change from `old` deletes the records that are only in the bucket. The settings alone never do, because
    /// all topics have such records after a restore.
    pub fn deletes_remote_records(&self, old: &Self) -> bool {
        old.is_on(TIERING_ENABLE) && !self.is_on(TIERING_ENABLE) && self.is_on(DELETE_ON_DISABLE)
    }

    /// The name of the topic's view, if the topic is ordered.
    pub fn view_name(&self) -> Option<&str> {
        self.text(ORDER_VIEW)
    }

    /// The name of the ordered topic, if this topic is its view.
    pub fn viewed_name(&self) -> Option<&str> {
        self.text(ORDER_TOPIC)
    }

    /// The label of the group whose default dead-letter topic this is.
    pub fn letter_group(&self) -> Option<&str> {
        self.text(LETTER_GROUP)
    }

    /// The source of the dead letters in each partition. An element that begins with `#` stands for none.
    pub fn letter_sources(&self) -> &[String] {
        match self.given(LETTER_SOURCES) {
            Some(Value::List(sources)) => sources,
            _ => &[],
        }
    }

    /// The topics whose jobs this topic has as dead letters.
    pub fn job_topics(&self) -> impl Iterator<Item = &str> {
        self.letter_sources().iter().map(String::as_str).filter(|it| !it.starts_with('#'))
    }

    /// The other topics on which a reader of this one needs `Read`.
    pub fn origins(&self) -> impl Iterator<Item = &str> {
        self.viewed_name().into_iter().chain(self.job_topics())
    }

    /// Whether the topic's scheduled records keep their partitions in a target, which may have equally many.
    pub fn schedule_keeps_partitions_in(&self, has_equal_count: bool) -> bool {
        self.schedule_keeps_partitions() || (has_equal_count && self.given(SCHEDULE_KEEP_PARTITION).is_none())
    }

    /// Whether they do so in any target.
    pub fn schedule_keeps_partitions(&self) -> bool {
        self.is_on(SCHEDULE_KEEP_PARTITION)
    }

    pub fn forbids_deletion(&self) -> bool {
        self.is_on(DELETION_PROTECTION)
    }

    fn is_on(&self, name: &str) -> bool {
        self.given(name) == Some(&Value::Boolean(true))
    }

    fn text(&self, name: &str) -> Option<&str> {
        match self.given(name)? {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Checks the lengths of values that a client gave. Stored and declared topics may have longer ones.
    pub fn check_lengths(&self) -> Result<(), SettingError> {
        self.given.iter().try_for_each(|(name, value)| check_length(name, &value.to_string()))
    }

    /// Approximately how many bytes the settings hold, here and in the store.
    pub fn held_bytes(&self) -> usize {
        self.given.values().map(|value| ENTRY_BYTES + held_bytes(value)).sum()
    }

    /// Approximately how many bytes the lists of throttled replicas hold. All other values are short.
    pub fn throttled_bytes(&self) -> usize {
        let lists = self.given.iter().filter(|(name, _)| name.ends_with(".throttled.replicas"));
        lists.map(|(_, value)| held_bytes(value)).sum()
    }

    /// Checks how the settings fit together.
    fn checked(given: Given) -> Result<Self, SettingError> {
        let settings = Self { given, ..Self::default() };
        settings.refuse_missing_features()?;
        settings.compare_lags()?;
        settings.refuse_compacted_view()?;
        settings.refuse_scheduled_letters()?;
        Ok(settings)
    }

    /// The given value of a setting. `None` if it has its default.
    pub fn given(&self, name: &str) -> Option<&Value> {
        self.given.get(name)
    }

    /// The given settings that have no effect yet. Values that match the actual behaviour are left out.
    pub fn without_effect(&self) -> impl Iterator<Item = (&'static Setting, &Value)> {
        let given = self.given.iter().filter_map(|(name, value)| Some((Setting::find(TOPIC, name)?, value)));
        given.filter(|(setting, value)| !setting.acts && setting.default_value().as_ref() != Some(value))
    }

    /// The given settings by name, as text that [`of_stored`](Self::of_stored) accepts. For the topic store.
    pub fn to_stored(&self) -> BTreeMap<String, String> {
        let mut stored = to_stored(&self.given);
        self.mirror_state.store_in(&mut stored);
        stored
    }

    /// The size of the largest batch that fits into this memory. In an ordered topic, its view batch needs as much.
    pub fn largest_batch_in(&self, bytes: u32) -> u32 {
        if self.view_name().is_some() { bytes / 2 } else { bytes }
    }

    fn refuse_missing_features(&self) -> Result<(), SettingError> {
        let unlimited = || Setting::find(TOPIC, DECOMPRESSED_MAX)?.default_value();
        if self.given(DECOMPRESSED_MAX).is_some_and(|given| Some(given) != unlimited().as_ref()) {
            return Err(SettingError::MissingProtection { name: DECOMPRESSED_MAX.into() });
        }
        Ok(())
    }

    /// Compaction would remove the records without keys, which the view's topic accepts. So a view does not inherit its policy
    /// from the broker either.
    fn refuse_compacted_view(&self) -> Result<(), SettingError> {
        let name = "cleanup.policy";
        match self.given(name) {
            Some(value @ Value::List(policies))
                if self.viewed_name().is_some() && policies.iter().any(|it| it == "compact") =>
            {
                let demand = "the view of an ordered topic cannot be compacted".into();
                Err(SettingError::Invalid { name, value: value.to_string(), demand })
            }
            _ => Ok(()),
        }
    }

    /// A schedule would pass each letter on at once, so a record that always fails could circle for ever.
    fn refuse_scheduled_letters(&self) -> Result<(), SettingError> {
        let name = SCHEDULE_TARGET;
        let other = DEAD_LETTERS_ENABLE;
        match (self.given(name), self.given(other)) {
            (Some(Value::Text(target)), Some(Value::Boolean(true))) if !target.is_empty() => {
                let demand = format!("a topic with {other}=true cannot have a schedule");
                Err(SettingError::Invalid { name, value: target.to_string(), demand })
            }
            _ => Ok(()),
        }
    }

    fn compare_lags(&self) -> Result<(), SettingError> {
        let lesser = "min.compaction.lag.ms";
        let greater = "max.compaction.lag.ms";
        let values = Resolved { topic: self, broker: &BrokerSettings::default() };
        let lesser_value = values.number(lesser);
        let greater_value = values.number(greater);
        if lesser_value > greater_value {
            return Err(SettingError::Conflict { lesser, lesser_value, greater, greater_value });
        }
        Ok(())
    }
}

/// The groups in a topic's `retention.wait.for.groups`.
pub fn awaited_groups(topic: &TopicSettings) -> impl Iterator<Item = &str> {
    let groups: &[String] = match topic.given(WAIT_FOR_GROUPS) {
        Some(Value::List(groups)) => groups,
        _ => &[],
    };
    groups.iter().map(String::as_str)
}
