//! Which settings a topic takes along.

use ottla_engine::settings::{
    BrokerSettings, DEAD_LETTERS_ENABLE, DELETION_PROTECTION, LETTER_GROUP, LETTER_SOURCES,
    SCHEDULE_KEEP_PARTITION, SCHEDULE_TARGET, SEGMENT_BYTES_MIN, TIERING_ENABLE, TIMESTAMP_DIFFERENCE, TOPIC,
    TopicSettings, VALIDATION_SETTINGS, WAIT_FOR_GROUPS, WAIT_FOR_QUEUES, topic_default,
};
use ottla_storage::{ORDER_TOPIC, ORDER_VIEW, StoredSettings, mirroring::MIRROR_STATE};

use crate::Job;

const RETENTION: &str = "retention.ms";
/// Ottla and Kafka 3.0 accept lower values.
const KAFKA_4_MINIMUMS: [(&str, u32); 3] =
    [("flush.messages", 1), ("segment.bytes", SEGMENT_BYTES_MIN), ("segment.index.bytes", 4)];

/// Adds the defaults of brokers to a topic's own settings. Earlier `brokers` have precedence.
pub fn with_defaults(mut own: StoredSettings, brokers: &[Option<&StoredSettings>]) -> StoredSettings {
    let brokers = Vec::from_iter(brokers.iter().flatten().copied());
    for setting in TOPIC.iter().filter(|it| it.acts) {
        if let Some(value) = topic_default(setting, &brokers) {
            own.entry(setting.name.into()).or_insert(value);
        }
    }
    own
}

/// The settings of a topic whose real ones are unknown. No record may be deleted because of that.
pub(crate) fn keep_everything() -> StoredSettings {
    let mut settings = StoredSettings::new();
    settings.insert(RETENTION.into(), "-1".into());
    settings
}

/// The settings that Ottla accepts. Names the others.
pub(crate) fn for_ottla(job: &Job<'_>, topic: &str, given: &StoredSettings) -> StoredSettings {
    let mut kept = StoredSettings::new();
    for (name, value) in given {
        match TopicSettings::validate(
            kept.iter().chain([(name, value)]).map(|(name, value)| (name, Some(value))),
        ) {
            Ok(valid) if name == TIERING_ENABLE && valid.to_stored()[name] == "true" => {
                job.note(&format!("{topic}: dropped {name}=true; set it again on a broker with --bucket"));
            }
            // A view would lack the old records, and a schedule would deliver them all.
            Ok(valid) if ![ORDER_TOPIC, ORDER_VIEW, SCHEDULE_TARGET].contains(&&**name) => {
                kept = valid.to_stored()
            }
            _ => job.note(&format!(
                "{topic}: dropped {}={}, which Ottla does not accept",
                name.escape_debug(),
                value.escape_debug()
            )),
        }
    }
    if ["cleanup.policy", RETENTION].iter().any(|name| given.contains_key(*name) && !kept.contains_key(*name))
    {
        job.note(&format!("{topic}: set {RETENTION}=-1, so that no records are deleted"));
        kept.extend(keep_everything());
    }
    if VALIDATION_SETTINGS.iter().any(|name| kept.get(*name).is_some_and(|value| value == "true")) {
        job.note(&format!("{topic}: it validates schemas, so its producers must use Ottla's registry"));
    }
    kept
}

/// The settings that suit a single broker of Kafka 3.9 and 4. Names the others.
pub(crate) fn for_kafka(job: &Job<'_>, topic: &str, mut given: StoredSettings) -> StoredSettings {
    given.remove(MIRROR_STATE);
    for (name, value) in replacements_for_kafka_4(&given) {
        job.note(&format!("{topic}: set {name}={value}, in place of a setting that Kafka 4 refuses"));
        given.insert(name.into(), value.to_string());
    }
    given.retain(|name, value| {
        let why = match name.as_str() {
            "internal.segment.bytes"
            | "message.downconversion.enable"
            | "message.format.version"
            | TIMESTAMP_DIFFERENCE
            | "max.decompressed.message.bytes"
            | "remote.copy.lag.bytes"
            | "remote.copy.lag.ms"
            | DEAD_LETTERS_ENABLE => "not every version of Kafka has",
            ORDER_TOPIC | ORDER_VIEW => "Kafka does not have; the topic becomes a plain one",
            SCHEDULE_TARGET | SCHEDULE_KEEP_PARTITION => {
                "Kafka does not have; it passes no record of this topic on"
            }
            LETTER_GROUP => "Kafka does not have",
            LETTER_SOURCES => "Kafka does not have; only the topic's own ACLs protect its dead letters there",
            DELETION_PROTECTION => "Kafka does not have; only ACLs prevent a deletion there",
            WAIT_FOR_GROUPS => "Kafka does not have; its retention deletes unread records",
            WAIT_FOR_QUEUES => "Kafka does not have; its retention deletes unfinished jobs",
            name if VALIDATION_SETTINGS.contains(&name) => {
                "Apache Kafka does not have; it validates no schemas"
            }
            TIERING_ENABLE if value == "true" => "needs a plugin for remote storage",
            "min.insync.replicas" if value != "1" => "needs several brokers",
            _ => return true,
        };
        job.note(&format!("{topic}: dropped {name}={value}, which {why}"));
        false
    });
    given
}

/// The values with which Kafka 4 behaves as Ottla does with the given settings of Kafka 3.
fn replacements_for_kafka_4(given: &StoredSettings) -> Vec<(&'static str, i64)> {
    let mut replacements = Vec::new();
    for (name, minimum) in KAFKA_4_MINIMUMS {
        if given.get(name).is_some_and(|text| text.parse().is_ok_and(|value: u32| value < minimum)) {
            replacements.push((name, minimum.into()));
        }
    }
    if given.contains_key(TIMESTAMP_DIFFERENCE) {
        let limits = given.iter().filter(|(name, _)| name.starts_with("message.timestamp."));
        if let Ok(limits) = TopicSettings::validate(limits.map(|(name, value)| (name, Some(value)))) {
            let effective = limits.resolve(&BrokerSettings::default());
            replacements.push(("message.timestamp.after.max.ms", effective.timestamp_after_max_ms));
            replacements.push(("message.timestamp.before.max.ms", effective.timestamp_before_max_ms));
        }
    }
    replacements
}

/// Warns if the new broker's default decides when records are deleted. The old default was in a configuration file.
pub(crate) fn note_default_retention(job: &Job<'_>, topics: &mut dyn Iterator<Item = &StoredSettings>) {
    let deletes =
        |it: &StoredSettings| it.get("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
    let topics = Vec::from_iter(topics);
    let count = topics.iter().filter(|it| deletes(it) && !it.contains_key(RETENTION)).count();
    let may_be_compacted = |it: &&StoredSettings| {
        !it.contains_key("cleanup.policy") && it.get(RETENTION).is_some_and(|ms| ms != "-1")
    };
    if count == 0 && topics.iter().any(may_be_compacted) {
        job.note(
            "if the old broker's configuration had log.cleanup.policy, set the same before the first start",
        );
    }
    if count > 0 {
        job.note(&format!(
            "the new broker's retention, by default 7 days, deletes records in {} without {RETENTION}. If the old broker's configuration \
             had log.retention.* or log.cleanup.policy, set the same before the first start",
            crate::counted(count, "topic")
        ));
    }
}
