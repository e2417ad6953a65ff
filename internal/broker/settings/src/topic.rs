//! A topic's settings: the given values and the effective ones.

use std::{collections::BTreeMap, time::Duration};

use ottla_records::{Compression, Level, LogId, TimestampType};
use ottla_storage::{Compaction, CompactionScope, LogSettings, ORDER_TOPIC, ORDER_VIEW, Tiering};

use crate::{
    DEAD_LETTERS_ENABLE, DELETION_PROTECTION, LETTER_GROUP, LETTER_SOURCES, SCHEDULE_KEEP_PARTITION,
    SCHEDULE_TARGET, WAIT_FOR_GROUPS, WAIT_FOR_QUEUES,
    broker::BrokerSettings,
    change::{ENTRY_BYTES, Given, SettingChanges, check, check_length, held_bytes, to_stored},
    error::{Scope, SettingError},
    table::{BROKER, Setting, TIMESTAMP_DIFFERENCE, TOPIC},
    tiering::{self, DELETE_ON_DISABLE, LOCAL_BYTES, LOCAL_MS, TIERING_ENABLE, TieringChange},
    validation::{VALIDATION_SETTINGS, Validation},
    value::{Value, Values},
};

/// The settings by which an ordered topic and its view name each other. They never change.
pub(crate) const ORDER_SETTINGS: [&str; 2] = [ORDER_TOPIC, ORDER_VIEW];
/// The settings that tie a default dead-letter topic to its group, and protect its letters.
pub(crate) const LETTER_SETTINGS: [&str; 2] = [LETTER_GROUP, LETTER_SOURCES];
pub(crate) const DECOMPRESSED_MAX: &str = "max.decompressed.message.bytes";
/// A lower `segment.bytes` counts as this, which is Kafka 4's minimum. Otherwise each batch could take three files.
pub const SEGMENT_BYTES_MIN: u32 = 1 << 20;
const TIMESTAMP_BEFORE: &str = "message.timestamp.before.max.ms";
const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";
const RETENTION_SETTINGS: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];

/// The given settings of a topic, already checked.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TopicSettings {
    given: Given,
}

/// The effective settings of a topic: the values given for the topic, or else for the broker, or else the
/// defaults.
#[derive(Clone, Debug, PartialEq)]
pub struct EffectiveTopicSettings {
    /// `segment.bytes`, at least 1 MiB.
    pub segment_bytes: u32,
    /// `segment.ms`, at least 1.
    pub segment_ms: u64,
    pub segment_jitter_ms: u64,
    pub index_interval_bytes: u32,
    /// `compression.type` with the level of that codec. `None` if batches are stored as the producer sent them.
    pub compression: Option<Level>,
    /// `max.message.bytes`, reduced to the maximum size of a request.
    pub max_message_bytes: u32,
    /// `message.downconversion.enable`: whether records are converted for consumers that read older formats.
    pub downconversion: bool,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`, at least 0.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`, at least 0.
    pub timestamp_after_max_ms: i64,
    /// `retention.bytes`. `None` if nothing is deleted, because of this setting or because the policy
    /// `delete` is missing.
    pub retention_bytes: Option<u64>,
    /// `retention.ms`. `None` if nothing is deleted, like `retention_bytes`.
    pub retention_age: Option<Duration>,
    /// The broker's `log.retention.paused`. The logs then get neither limit.
    pub is_retention_paused: bool,
    /// Whether old records may be deleted: `cleanup.policy` has `delete`.
    pub deletes_old_records: bool,
    /// Set if `cleanup.policy` has `compact`. Records must then have keys.
    pub compaction: Option<Compaction>,
    /// Set if `remote.storage.enable` is true, and the topic is not compacted.
    pub tiering: Option<Tiering>,
    /// `errors.deadletterqueue.group.enable`.
    pub takes_dead_letters: bool,
    /// `schedule.target`.
    pub schedule_target: Option<std::sync::Arc<str>>,
    /// `retention.wait.for.queues`.
    pub waits_for_queues: bool,
    /// Whether there are [`awaited_groups`].
    waits_for_groups: bool,
    /// Set if keys or values need registered schemas.
    pub validation: Option<Validation>,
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
        Self::validate(stored.iter().map(|(name, value)| (name, Some(value))))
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
        Self::checked(given)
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

    /// Whether the topic's scheduled records get the same partitions in the target.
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

    /// The first settings of the view of this ordered topic, which is named `topic`. The view keeps records at least as long as
    /// the topic does, and never has the policy `compact`.
    pub fn of_view(&self, topic: &str, partitions: u32, broker: &BrokerSettings) -> Self {
        let (effective, mut given) = (self.resolve(broker), self.given.clone());
        given.retain(|name, _| *name != ORDER_VIEW && !name.ends_with(".throttled.replicas"));
        // A view takes no writes. With a schedule of its own, it would pass each record on a second time.
        given.retain(|name, _| {
            !VALIDATION_SETTINGS.contains(name) && ![DEAD_LETTERS_ENABLE, SCHEDULE_TARGET].contains(name)
        });
        // The topic's protection covers the view. A copy would remain when the topic's is turned off.
        given.remove(DELETION_PROTECTION);
        // The topic's groups have no offsets in the view, so it would keep everything.
        given.remove(WAIT_FOR_GROUPS);
        given.insert(ORDER_TOPIC, Value::Text(topic.into()));
        given.insert("cleanup.policy", Value::List(vec!["delete".into()]));
        if !effective.deletes_old_records {
            given.insert("cleanup.policy", Value::List(Vec::new()));
        }
        if let Some(bytes) = effective.retention_bytes {
            let bytes = i64::try_from(bytes.saturating_mul(partitions.into())).unwrap_or(i64::MAX);
            given.insert("retention.bytes", Value::Number(bytes));
        }
        Self { given }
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
        let settings = Self { given };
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

    /// The given settings by name, as text that [`validate`](Self::validate) accepts. For the topic store.
    pub fn to_stored(&self) -> BTreeMap<String, String> {
        to_stored(&self.given)
    }

    /// The effective settings on a broker.
    pub fn resolve(&self, broker: &BrokerSettings) -> EffectiveTopicSettings {
        let values = Resolved { topic: self, broker };
        let deletes_old_records = values.has("cleanup.policy", "delete");
        let limit = |name| u64::try_from(values.number::<i64>(name)).ok().filter(|_| deletes_old_records);
        let append_time = values.has("message.timestamp.type", "LogAppendTime");
        EffectiveTopicSettings {
            segment_bytes: SEGMENT_BYTES_MIN.max(values.number("segment.bytes")),
            segment_ms: values.number("segment.ms"),
            segment_jitter_ms: values.number("segment.jitter.ms"),
            index_interval_bytes: values.number("index.interval.bytes"),
            compression: values.compression(),
            max_message_bytes: self
                .largest_batch_in(broker.batch_bytes_max)
                .min(values.number("max.message.bytes")),
            downconversion: values.boolean("message.downconversion.enable"),
            timestamp_type: if append_time { TimestampType::AppendTime } else { TimestampType::CreateTime },
            timestamp_before_max_ms: values.timestamp_limit_ms(TIMESTAMP_BEFORE),
            timestamp_after_max_ms: values.timestamp_limit_ms(TIMESTAMP_AFTER),
            compaction: values.is_compacted().then(|| values.compaction()),
            tiering: tiering::of(&values).filter(|_| !values.is_compacted()),
            retention_bytes: limit("retention.bytes"),
            retention_age: limit("retention.ms").map(Duration::from_millis),
            is_retention_paused: broker.is_retention_paused,
            deletes_old_records,
            takes_dead_letters: values.boolean(DEAD_LETTERS_ENABLE),
            schedule_target: super::queues::text(&values, SCHEDULE_TARGET),
            waits_for_queues: values.boolean(WAIT_FOR_QUEUES),
            waits_for_groups: awaited_groups(self).next().is_some(),
            validation: Validation::of(&values),
        }
    }

    /// The size of the largest batch that fits into this memory. In an ordered topic, its view batch needs as much.
    pub fn largest_batch_in(&self, bytes: u32) -> u32 {
        if self.view_name().is_some() { bytes / 2 } else { bytes }
    }

    /// Makes this view keep as much as its topic after a change, unless it already kept less. `old` and `new` have the result of
    /// [`of_view`](Self::of_view) and the broker's settings, before and after the change.
    pub fn following(&self, old: (&Self, &BrokerSettings), new: (&Self, &BrokerSettings)) -> Self {
        let limits = |(settings, broker): (&Self, &BrokerSettings)| settings.retention_limits(broker);
        let [own_before, before, own_after, after] = [(self, old.1), old, (self, new.1), new].map(limits);
        let mut given = self.given.clone();
        for (index, name) in ["retention.ms", "retention.bytes"].into_iter().enumerate() {
            if own_before[index] >= before[index] && own_after[index] < after[index] {
                given.insert(name, Value::Number(i64::try_from(after[index]).unwrap_or(-1)));
            }
        }
        // The view is as large as its topic, so it would not fit on the disk either.
        if new.0.is_on(TIERING_ENABLE) && !old.0.is_on(TIERING_ENABLE) {
            let names = [TIERING_ENABLE, LOCAL_BYTES, LOCAL_MS].into_iter();
            given.extend(names.filter_map(|name| Some((name, new.0.given(name)?.clone()))));
        }
        // Without a limit of its own, the view would still lose records to `log.retention.disk.percent`.
        let deletes = [old, new].map(|(settings, broker)| settings.resolve(broker).deletes_old_records);
        if deletes == [true, false] && own_before.iter().zip(&before).all(|(own, topic)| own >= topic) {
            given.insert("cleanup.policy", Value::List(Vec::new()));
        }
        Self { given }
    }

    /// The same for a change of the topic. A view without a retention of its own also follows the topic to keep less.
    pub fn following_topic(&self, old: &Self, new: &Self, broker: &BrokerSettings) -> Self {
        let mut next = self.following((old, broker), (new, broker));
        let deletes = |settings: &Self| settings.resolve(broker).deletes_old_records;
        let [own, before, after] = [self, old, new].map(|it| (deletes(it), it.retention_limits(broker)));
        if own == before && after != before && deletes(new) {
            next.given.retain(|name, _| !RETENTION_SETTINGS.contains(name));
            next = next.or_retention_of(new);
        }
        next
    }

    /// Like [`following`](Self::following), for a change of the broker's defaults from the first to the second. `topic` has the settings of the view's topic.
    pub fn following_defaults(&self, topic: &Self, partitions: usize, brokers: [&BrokerSettings; 2]) -> Self {
        let name = self.viewed_name().unwrap_or_default();
        let [old, new] = brokers.map(|broker| topic.of_view(name, partitions as u32, broker));
        self.following((&old, brokers[0]), (&new, brokers[1]))
    }

    /// Takes each missing retention setting from `first`. Otherwise a reset would let the view delete more than its topic.
    pub fn or_retention_of(mut self, first: &Self) -> Self {
        for name in RETENTION_SETTINGS {
            if let Some(value) = first.given(name) {
                self.given.entry(name).or_insert_with(|| value.clone());
            }
        }
        self
    }

    /// The values of `retention.ms` and `retention.bytes` that apply. `u64::MAX` means no limit.
    fn retention_limits(&self, broker: &BrokerSettings) -> [u64; 2] {
        let effective = self.resolve(broker);
        let age = effective.retention_age.map(|age| age.as_millis() as u64);
        [age, effective.retention_bytes].map(|limit| limit.unwrap_or(u64::MAX))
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
        let (name, other) = (super::SCHEDULE_TARGET, super::DEAD_LETTERS_ENABLE);
        match (self.given(name), self.given(other)) {
            (Some(Value::Text(target)), Some(Value::Boolean(true))) if !target.is_empty() => {
                let demand = format!("a topic with {other}=true cannot have a schedule");
                Err(SettingError::Invalid { name, value: target.to_string(), demand })
            }
            _ => Ok(()),
        }
    }

    fn compare_lags(&self) -> Result<(), SettingError> {
        let (lesser, greater) = ("min.compaction.lag.ms", "max.compaction.lag.ms");
        let values = Resolved { topic: self, broker: &BrokerSettings::default() };
        let (lesser_value, greater_value) = (values.number(lesser), values.number(greater));
        if lesser_value > greater_value {
            return Err(SettingError::Conflict { lesser, lesser_value, greater, greater_value });
        }
        Ok(())
    }
}

impl EffectiveTopicSettings {
    /// The settings for the log of a partition. `topic` is the topic's name.
    pub fn log_settings(&self, topic: &str, partition: usize, log: LogId) -> LogSettings {
        // Each log begins its segments earlier by a time of its own.
        let scattered = log.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
        let earlier = scattered.checked_rem(self.segment_jitter_ms.min(self.segment_ms)).unwrap_or(0);
        // The log keeps everything until the engine has read how far its readers have come.
        let is_held = self.schedule_target.is_some() || self.waits_for_queues || self.waits_for_groups;
        LogSettings {
            name: format!("{topic}-{partition}").into(),
            segment_bytes: self.segment_bytes,
            segment_age: Duration::from_millis(self.segment_ms - earlier),
            index_interval_bytes: self.index_interval_bytes,
            retention_bytes: self.retention_bytes.filter(|_| !self.is_retention_paused),
            retention_age: self.retention_age.filter(|_| !self.is_retention_paused),
            compaction: self.compaction,
            tiering: self.tiering,
            kept_from: is_held.then_some(ottla_records::Offset(0)),
            is_expendable: self.deletes_old_records && !is_held,
        }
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

/// The value that a topic setting gets from the broker's settings: the first given one of those that provide
/// its default in Kafka. Returns that setting's name, and the value in the topic setting's unit.
pub(crate) fn from_broker(setting: &Setting, broker: &BrokerSettings) -> Option<(&'static str, Value)> {
    setting.broker.iter().find_map(|name| Some((*name, in_topic_unit(name, broker.given(name)?))))
}

/// The default of a topic setting that these stored settings of brokers give, as text. Earlier `brokers` have precedence.
pub fn topic_default(setting: &Setting, brokers: &[&BTreeMap<String, String>]) -> Option<String> {
    setting.broker.iter().find_map(|name| {
        let text = brokers.iter().find_map(|broker| broker.get(*name))?;
        let value = Setting::find(BROKER, name).and_then(|known| known.parse(text).ok());
        Some(value.map_or(text.clone(), |value| in_topic_unit(name, &value).to_string()))
    })
}

pub(crate) fn in_topic_unit(broker_name: &str, value: &Value) -> Value {
    let factor = match broker_name.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => 1,
    };
    match value {
        // -1 means no limit in every unit.
        Value::Number(-1) => Value::Number(-1),
        Value::Number(number) => Value::Number(number.saturating_mul(factor)),
        other => other.clone(),
    }
}

pub(crate) struct Resolved<'a> {
    pub topic: &'a TopicSettings,
    pub broker: &'a BrokerSettings,
}

impl Resolved<'_> {
    fn is_compacted(&self) -> bool {
        self.has("cleanup.policy", "compact") && self.topic.viewed_name().is_none()
    }

    /// As in Kafka 3.9, the limit for both directions applies to a direction that is unlimited.
    fn timestamp_limit_ms(&self, direction: &'static str) -> i64 {
        match (self.number(direction), self.value(TIMESTAMP_DIFFERENCE)) {
            (i64::MAX, Some(Value::Number(both))) => both,
            (own, _) => own,
        }
    }

    fn compaction(&self) -> Compaction {
        let millis = |name| Duration::from_millis(self.number(name));
        Compaction {
            dirty_ratio: self.double("min.cleanable.dirty.ratio"),
            min_lag: millis("min.compaction.lag.ms"),
            max_lag: Some(millis("max.compaction.lag.ms")).filter(|lag| lag.as_millis() < i64::MAX as u128),
            delete_retention: millis("delete.retention.ms"),
            scope: CompactionScope::AllRecords,
        }
    }

    /// `compression.type` with its level; `None` for `producer`.
    fn compression(&self) -> Option<Level> {
        let codecs = [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
        let codec = codecs.into_iter().find(|codec| self.has("compression.type", codec.name()));
        let level = |codec, name| Level::new(codec, self.number(name)).unwrap_or(codec.into());
        match codec {
            Some(codec @ Compression::Gzip) => Some(level(codec, "compression.gzip.level")),
            Some(codec @ Compression::Lz4) => Some(level(codec, "compression.lz4.level")),
            Some(codec @ Compression::Zstd) => Some(level(codec, "compression.zstd.level")),
            Some(codec) => Some(codec.into()),
            None => self.has("compression.type", "uncompressed").then_some(Compression::None.into()),
        }
    }
}

impl Values for Resolved<'_> {
    fn value(&self, name: &'static str) -> Option<Value> {
        let setting = Setting::find(TOPIC, name)?;
        let given = self.topic.given(name).cloned();
        given.or_else(|| Some(from_broker(setting, self.broker)?.1)).or_else(|| match name {
            TIMESTAMP_BEFORE | TIMESTAMP_AFTER => {
                self.value(TIMESTAMP_DIFFERENCE).or_else(|| setting.default_value())
            }
            _ => setting.default_value(),
        })
    }
}

#[cfg(test)]
mod tests {

    use ottla_lean::SortedSet;

    use super::*;

    fn topic(given: &[(&str, &str)]) -> TopicSettings {
        TopicSettings::validate(given.iter().map(|(name, text)| (name, Some(text)))).unwrap()
    }

    fn broker(given: &[(&str, &str)]) -> BrokerSettings {
        let mut settings = BrokerSettings::default();
        for (name, text) in given {
            settings.apply(name, text).unwrap();
        }
        settings
    }

    fn refusal(name: &str, text: Option<&str>) -> String {
        TopicSettings::validate([(name, text)]).unwrap_err().to_string()
    }

    #[test]
    fn settings_without_effect_are_reported() {
        let given = [
            ("cleanup.policy", "compact,delete"),
            ("flush.messages", "1"),
            ("flush.ms", "9223372036854775807"),
            ("retention.ms", "604800000"),
            ("segment.bytes", "2000000"),
        ];
        let names: Vec<&str> = topic(&given).without_effect().map(|(setting, _)| setting.name).collect();
        assert_eq!(names, ["flush.messages"]);
        let given = [("cleanup.policy", "delete"), ("compression.type", "zstd")];
        assert_eq!(topic(&given).without_effect().count(), 0);
    }

    #[test]
    fn values_that_kafka_accepts_are_accepted_and_shown_alike() {
        // All of these were tested with Apache Kafka 4.3.1.
        for (name, text, shown) in [
            ("segment.bytes", " 2000000 ", "2000000"),
            ("segment.bytes", "+2000000", "2000000"),
            ("cleanup.policy", "compact", "compact"),
            ("cleanup.policy", "compact, delete", "compact,delete"),
            ("cleanup.policy", "", ""),
            ("preallocate", "TRUE", "true"),
            ("follower.replication.throttled.replicas", "*", "*"),
            ("retention.bytes", "-5", "-5"),
            ("compression.gzip.level", "-1", "-1"),
            ("min.cleanable.dirty.ratio", "1e-1", "0.1"),
            ("internal.segment.bytes", "20", "20"),
            ("remote.log.copy.disable", "true", "true"),
            ("compression.type", " gzip ", "gzip"),
            ("min.insync.replicas", "3", "3"),
        ] {
            let settings = topic(&[(name, text)]);
            assert_eq!(settings.given(name).unwrap().to_string(), shown, "{name}={text}");
            let stored = settings.to_stored();
            let again = TopicSettings::validate(stored.iter().map(|(name, text)| (name, Some(text))));
            assert_eq!(again, Ok(settings), "{name}={text}");
        }
    }

    #[test]
    fn values_of_kafka_3_are_shown_as_given_and_make_no_tiny_segments() {
        let given = [
            ("flush.messages", "0"),
            ("message.format.version", "2.8"),
            (TIMESTAMP_DIFFERENCE, "5"),
            ("segment.bytes", "14"),
            ("segment.index.bytes", "0"),
        ];
        let (own, broker) = (topic(&given), broker(&[("log.segment.bytes", "1000")]));
        for (name, text) in given {
            let shown = crate::describe_topic(&own, &broker).find(|it| it.name == name).unwrap();
            assert_eq!(shown.value.as_deref(), Some(text), "{name}");
        }
        assert_eq!([own, topic(&[])].map(|it| it.resolve(&broker).segment_bytes), [1 << 20; 2]);
    }

    #[test]
    fn the_timestamp_difference_limits_each_direction_that_has_no_limit_of_its_own() {
        let (day, unlimited) = ((TIMESTAMP_DIFFERENCE, "86400000"), &*i64::MAX.to_string());
        let for_all = ("log.message.timestamp.difference.max.ms", "7");
        for (of_topic, of_broker, expected) in [
            (&[day][..], &[][..], [86_400_000; 2]),
            (&[], &[for_all], [7; 2]),
            (&[day], &[for_all], [86_400_000; 2]),
            (&[(TIMESTAMP_BEFORE, "9")], &[for_all], [9, 7]),
            (&[day], &[("log.message.timestamp.after.max.ms", "9")], [86_400_000, 9]),
            (&[day, (TIMESTAMP_AFTER, unlimited)], &[], [86_400_000; 2]),
            (&[(TIMESTAMP_DIFFERENCE, unlimited)], &[for_all], [i64::MAX; 2]),
        ] {
            let effective = topic(of_topic).resolve(&broker(of_broker));
            let limits = [effective.timestamp_before_max_ms, effective.timestamp_after_max_ms];
            assert_eq!(limits, expected, "{of_topic:?} {of_broker:?}");
        }
    }

    #[test]
    fn values_that_kafka_refuses_are_refused() {
        for (name, text, message) in [
            ("segment.bytes", Some("10"), "invalid value \"10\" for segment.bytes: must be at least 14"),
            (
                "segment.bytes",
                Some("abc"),
                "invalid value \"abc\" for segment.bytes: must be a whole number, without a unit",
            ),
            (
                "cleanup.policy",
                Some("foo"),
                "invalid value \"foo\" for cleanup.policy: each element must be one of: compact, delete",
            ),
            (
                "cleanup.policy",
                Some("compact,,delete"),
                "invalid value \"compact,,delete\" for cleanup.policy: must not have empty elements",
            ),
            (
                "compression.type",
                Some("GZIP"),
                "invalid value \"GZIP\" for compression.type: must be one of: uncompressed, zstd, lz4, snappy, \
                 gzip, producer",
            ),
            (
                "message.timestamp.type",
                Some("logappendtime"),
                "invalid value \"logappendtime\" for message.timestamp.type: must be one of: CreateTime, \
                 LogAppendTime",
            ),
            (
                "compression.gzip.level",
                Some("0"),
                "invalid value \"0\" for compression.gzip.level: must be from 1 to 9, or -1",
            ),
            ("retention.ms", Some("-2"), "invalid value \"-2\" for retention.ms: must be at least -1"),
            (
                "segment.bytes",
                None,
                "segment.bytes has no value: give one, or leave the setting out for its default",
            ),
            (
                "retention.byte",
                Some("1"),
                "unknown topic setting \"retention.byte\"; did you mean retention.bytes?",
            ),
        ] {
            assert_eq!(refusal(name, text), message);
        }
    }

    #[test]
    fn the_minimum_compaction_lag_must_not_exceed_the_maximum() {
        let lags = [("max.compaction.lag.ms", Some("5")), ("min.compaction.lag.ms", Some("10"))];
        assert_eq!(
            TopicSettings::validate(lags).unwrap_err().to_string(),
            "min.compaction.lag.ms (10) must be at most max.compaction.lag.ms (5)",
        );
    }

    #[test]
    fn a_topic_without_settings_has_kafkas_defaults() {
        let effective = topic(&[]).resolve(&BrokerSettings::default());
        let week = Duration::from_secs(7 * 24 * 3600);
        let expected = LogSettings {
            compaction: None,
            name: "t-0".into(),
            retention_age: Some(week),
            kept_from: None,
            is_expendable: true,
            ..LogSettings::default()
        };
        assert_eq!(effective.log_settings("t", 0, LogId(1)), expected);
        assert_eq!(effective.max_message_bytes, 1_048_588);
        assert_eq!(effective.timestamp_type, TimestampType::CreateTime);
        assert_eq!(effective.timestamp_before_max_ms, i64::MAX);
        assert_eq!(effective.timestamp_after_max_ms, 3_600_000);
    }

    #[test]
    fn topic_settings_override_broker_settings() {
        let broker = broker(&[
            ("log.segment.bytes", "2000000"),
            ("log.retention.bytes", "5000000"),
            ("log.roll.hours", "24"),
            ("log.message.timestamp.type", "LogAppendTime"),
            ("message.max.bytes", "2000"),
        ]);
        let effective =
            topic(&[("segment.bytes", "3000000"), ("max.message.bytes", "3000")]).resolve(&broker);
        assert_eq!(effective.segment_bytes, 3_000_000);
        assert_eq!(effective.max_message_bytes, 3000);
        assert_eq!(effective.retention_bytes, Some(5_000_000));
        assert_eq!(effective.segment_ms, 24 * 3_600_000);
        assert_eq!(effective.timestamp_type, TimestampType::AppendTime);
    }

    #[test]
    fn the_codec_has_the_level_of_its_own_setting() {
        let levels = [
            ("compression.gzip.level", "4"),
            ("compression.lz4.level", "5"),
            ("compression.zstd.level", "-6"),
        ];
        let broker = broker(&[&levels[..], &[("compression.type", "lz4")]].concat());
        let level = |codec, number| Some(Level::new(codec, number).unwrap());
        for (name, with_levels, without) in [
            ("producer", None, None),
            ("uncompressed", Some(Compression::None.into()), Some(Compression::None.into())),
            ("gzip", level(Compression::Gzip, 4), level(Compression::Gzip, -1)),
            ("snappy", Some(Compression::Snappy.into()), Some(Compression::Snappy.into())),
            ("lz4", level(Compression::Lz4, 5), level(Compression::Lz4, 9)),
            ("zstd", level(Compression::Zstd, -6), level(Compression::Zstd, 3)),
        ] {
            let topic = topic(&[("compression.type", name)]);
            assert_eq!(topic.resolve(&broker).compression, with_levels, "{name}");
            assert_eq!(topic.resolve(&BrokerSettings::default()).compression, without, "{name}");
        }
        assert_eq!(topic(&[]).resolve(&broker).compression, level(Compression::Lz4, 5));
        let own_level = topic(&[("compression.lz4.level", "1")]);
        assert_eq!(own_level.resolve(&broker).compression, level(Compression::Lz4, 1));
    }

    #[test]
    fn tiering_needs_a_bucket_and_ends_only_on_purpose() {
        let (on, off) = ((TIERING_ENABLE, "true"), (TIERING_ENABLE, "false"));
        let (deleting, keeping) = ((DELETE_ON_DISABLE, "true"), (DELETE_ON_DISABLE, "false"));
        for (old, new, has_bucket, expected) in [
            (&[][..], &[on][..], true, Ok(false)),
            (&[], &[on], false, Err("--bucket")),
            (&[on], &[on, ("retention.ms", "1")], false, Ok(false)),
            (&[on], &[], false, Ok(false)),
            (&[on], &[on, ("cleanup.policy", "compact,delete")], true, Err("compacted")),
            (&[on], &[], true, Err("only in the bucket")),
            (&[on], &[off, keeping], true, Ok(false)),
            (&[on], &[off, deleting], true, Ok(true)),
            (&[on], &[on, deleting], true, Ok(false)),
            (&[], &[off, deleting, (LOCAL_MS, "9"), ("retention.ms", "1")], true, Ok(false)),
        ] {
            let (old, new) = (topic(old), topic(new));
            match (new.check_tiering(&old, &broker(&[]), has_bucket), expected) {
                (Ok(()), Ok(deletes)) => assert_eq!(new.deletes_remote_records(&old), deletes, "{new:?}"),
                (Err(error), Err(words)) => assert!(error.to_string().contains(words), "{error}"),
                other => panic!("{old:?} to {new:?}: {other:?}"),
            }
        }
    }

    #[test]
    fn a_view_becomes_tiered_with_its_topic() {
        let broker = broker(&[("log.local.retention.ms", "5")]);
        let old = topic(&[]).of_view("t", 2, &broker);
        let new = topic(&[(TIERING_ENABLE, "true"), (LOCAL_BYTES, "7")]).of_view("t", 2, &broker);
        let expected =
            Tiering { local_bytes: Some(7), local_age: Some(Duration::from_millis(5)), is_paused: false };
        assert_eq!(old.resolve(&broker).tiering, None);
        assert_eq!(old.following((&old, &broker), (&new, &broker)).resolve(&broker).tiering, Some(expected));
    }

    #[test]
    fn milliseconds_override_hours() {
        let broker = broker(&[("log.roll.ms", "1000"), ("log.roll.hours", "24")]);
        assert_eq!(topic(&[]).resolve(&broker).segment_ms, 1000);
        assert_eq!(topic(&[("segment.ms", "7")]).resolve(&broker).segment_ms, 7);
    }

    #[test]
    fn nothing_is_deleted_without_the_policy_delete() {
        let broker = broker(&[("log.retention.bytes", "5000000"), ("log.retention.hours", "1")]);
        for (policy, deletes) in [("compact", false), ("", false), ("delete", true), ("compact,delete", true)]
        {
            let log = topic(&[("cleanup.policy", policy)]).resolve(&broker).log_settings("t", 0, LogId(1));
            assert_eq!(log.retention_bytes, deletes.then_some(5_000_000), "{policy}");
            assert_eq!(log.retention_age, deletes.then_some(Duration::from_secs(3600)), "{policy}");
            assert_eq!(log.is_expendable, deletes, "{policy}");
        }
    }

    #[test]
    fn minus_one_keeps_records_forever() {
        for broker in [broker(&[]), broker(&[("log.retention.hours", "-1")])] {
            assert_eq!(topic(&[("retention.ms", "-1")]).resolve(&broker).retention_age, None);
            let hour = topic(&[("retention.ms", "3600000")]).resolve(&broker).retention_age;
            assert_eq!(hour, Some(Duration::from_secs(3600)));
        }
        assert_eq!(topic(&[]).resolve(&broker(&[("log.retention.hours", "-1")])).retention_age, None);
    }

    #[test]
    fn logs_begin_their_segments_at_different_times() {
        let effective = topic(&[("segment.ms", "1000"), ("segment.jitter.ms", "5000")]);
        let effective = effective.resolve(&BrokerSettings::default());
        let ages: SortedSet<_> =
            (1..100).map(|log| effective.log_settings("t", 0, LogId(log)).segment_age).collect();
        assert!(ages.len() > 50, "{ages:?}");
        assert!(ages.iter().all(|age| !age.is_zero() && *age <= Duration::from_secs(1)), "{ages:?}");
    }

    #[test]
    fn a_batch_is_never_larger_than_a_request() {
        let small = broker(&[("memory.budget", "32MiB")]);
        let settings = topic(&[("max.message.bytes", "2147483647")]);
        assert_eq!(settings.resolve(&small).max_message_bytes, 8 << 20);
        assert_eq!(settings.resolve(&BrokerSettings::default()).max_message_bytes, 64 << 20);
    }

    #[test]
    fn every_valid_value_can_be_resolved() {
        for setting in TOPIC {
            for number in [i64::MIN, i32::MIN.into(), -2, -1, 0, 1, 4, 1 << 20, i32::MAX.into(), i64::MAX] {
                if let Ok(settings) = TopicSettings::validate([(setting.name, Some(number.to_string()))]) {
                    settings.resolve(&BrokerSettings::default());
                }
            }
        }
    }

    #[test]
    fn awaited_groups_hold_the_logs_of_a_topic_but_not_of_its_view() {
        let holds = |settings: &TopicSettings| {
            let log = settings.resolve(&broker(&[])).log_settings("t", 0, LogId(1));
            (log.kept_from.is_some(), log.is_expendable)
        };
        let waiting = topic(&[(WAIT_FOR_GROUPS, "a, b")]);
        assert_eq!(Vec::from_iter(awaited_groups(&waiting)), ["a", "b"]);
        assert_eq!(holds(&waiting), (true, false));
        assert_eq!(holds(&waiting.of_view("t", 1, &broker(&[]))), (false, true));
        assert_eq!(holds(&topic(&[(WAIT_FOR_GROUPS, "")])), (false, true));
    }
}
