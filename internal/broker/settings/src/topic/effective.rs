//! The effective settings of a topic, and the defaults that it takes from the broker.

use std::{collections::BTreeMap, time::Duration};

use ottla_records::{Compression, Level, LogId, TimestampType};
use ottla_storage::{BuiltIn, Compaction, CompactionScope, LogSettings, Tiering};

use super::{TopicSettings, awaited_groups};
use crate::{
    DEAD_LETTERS_ENABLE, SCHEDULE_TARGET, WAIT_FOR_QUEUES,
    broker::BrokerSettings,
    table::{BROKER, Setting, TIMESTAMP_DIFFERENCE, TOPIC},
    tiering,
    validation::Validation,
    value::{Value, Values, in_topic_unit},
};

/// A lower `segment.bytes` counts as this, which is Kafka 4's minimum. Otherwise each batch could take three files.
pub const SEGMENT_BYTES_MIN: u32 = 1 << 20;
pub(super) const TIMESTAMP_BEFORE: &str = "message.timestamp.before.max.ms";
pub(super) const TIMESTAMP_AFTER: &str = "message.timestamp.after.max.ms";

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
    /// Whether nobody has set `retention.ms` and `delete.retention.ms`.
    pub built_in: BuiltIn,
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
    pub(super) waits_for_groups: bool,
    /// Set if keys or values need registered schemas.
    pub validation: Option<Validation>,
}

impl TopicSettings {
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
            built_in: BuiltIn {
                retention: values.is_built_in("retention.ms"),
                tombstones: values.is_built_in("delete.retention.ms"),
            },
            is_retention_paused: broker.is_retention_paused,
            deletes_old_records,
            takes_dead_letters: values.boolean(DEAD_LETTERS_ENABLE),
            schedule_target: crate::queues::text(&values, SCHEDULE_TARGET),
            waits_for_queues: values.boolean(WAIT_FOR_QUEUES),
            waits_for_groups: awaited_groups(self).next().is_some(),
            validation: Validation::of(&values),
        }
    }
}

impl EffectiveTopicSettings {
    /// Whether records expire by a `retention.ms` that nobody has set.
    pub fn has_built_in_retention(&self) -> bool {
        self.built_in.retention && self.retention_age.is_some()
    }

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
            built_in: self.built_in,
            compaction: self.compaction,
            tiering: self.tiering,
            kept_from: is_held.then_some(ottla_records::Offset(0)),
            is_expendable: self.deletes_old_records && !is_held,
        }
    }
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

pub(crate) struct Resolved<'a> {
    pub topic: &'a TopicSettings,
    pub broker: &'a BrokerSettings,
}

impl Resolved<'_> {
    pub(super) fn is_compacted(&self) -> bool {
        self.has("cleanup.policy", "compact") && self.topic.viewed_name().is_none()
    }

    /// Whether nobody has chosen the value of a setting. The broker itself gives a default dead-letter topic the retention of its
    /// source, so the built-in value is no choice there.
    fn is_built_in(&self, name: &'static str) -> bool {
        let Some(setting) = Setting::find(TOPIC, name) else { return false };
        match self.topic.given(name) {
            Some(own) => self.topic.letter_group().is_some() && Some(own) == setting.default_value().as_ref(),
            None => from_broker(setting, self.broker).is_none(),
        }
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
