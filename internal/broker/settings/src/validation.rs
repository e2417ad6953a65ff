//! The settings by which a topic takes only records with registered schemas.

use crate::value::Values;

pub(crate) const KEYS: &str = "confluent.key.schema.validation";
pub(crate) const KEY_STRATEGY: &str = "confluent.key.subject.name.strategy";
pub(crate) const VALUES: &str = "confluent.value.schema.validation";
pub(crate) const VALUE_STRATEGY: &str = "confluent.value.subject.name.strategy";
pub(crate) const PAYLOADS: &str = "schema.validation.payload";
pub(crate) const FORMATS: &str = "schema.validation.formats";
/// Apache Kafka has none of these.
pub const VALIDATION_SETTINGS: [&str; 6] = [KEYS, KEY_STRATEGY, VALUES, VALUE_STRATEGY, PAYLOADS, FORMATS];

pub(crate) const BY_TOPIC: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
const BY_RECORD: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
const BY_BOTH: &str = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
pub(crate) const STRATEGIES: &[&str] = &[BY_TOPIC, BY_RECORD, BY_BOTH];

/// The parts of its records that a topic validates.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Validation {
    pub keys: Option<SubjectStrategy>,
    pub values: Option<SubjectStrategy>,
    /// Whether the bytes after the id must fit the schema.
    pub reads_payloads: bool,
    /// Whether that includes the keyword `format` of JSON Schema.
    pub checks_formats: bool,
}

/// The names from which producers build a subject.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SubjectStrategy {
    Topic,
    Record,
    TopicAndRecord,
}

impl Validation {
    /// `None` if the topic validates neither keys nor values.
    pub(crate) fn of(settings: &impl Values) -> Option<Self> {
        let strategy = |name| {
            if settings.has(name, BY_RECORD) {
                SubjectStrategy::Record
            } else if settings.has(name, BY_BOTH) {
                SubjectStrategy::TopicAndRecord
            } else {
                SubjectStrategy::Topic
            }
        };
        let keys = settings.boolean(KEYS).then(|| strategy(KEY_STRATEGY));
        let values = settings.boolean(VALUES).then(|| strategy(VALUE_STRATEGY));
        let checks_formats = settings.boolean(FORMATS);
        let reads_payloads = checks_formats || settings.boolean(PAYLOADS);
        keys.or(values).map(|_| Self { keys, values, reads_payloads, checks_formats })
    }
}
