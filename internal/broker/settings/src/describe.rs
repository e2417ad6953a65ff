//! The lists of settings that DescribeConfigs returns.
//!
//! The list of a topic equals that of Apache Kafka 4.3.1, with one intended difference: if only `log.roll.hours`
//! is given, Kafka reports the resulting `segment.ms` as a default, and Ottla reports the setting it comes from.

use std::borrow::Cow;

use crate::{
    DEAD_LETTERS_ENABLE, DELETION_PROTECTION, SCHEDULE_KEEP_PARTITION, SCHEDULE_TARGET, VALIDATION_SETTINGS,
    WAIT_FOR_GROUPS, WAIT_FOR_QUEUES,
    broker::BrokerSettings,
    client_metrics::ClientMetricsSettings,
    error::Scope,
    group::{self, OwnGroupSettings},
    table::{BROKER, CLIENT_METRICS, GROUP, Setting, TIMESTAMP_DIFFERENCE, TOPIC, foreign::FOREIGN},
    topic::{self, TopicSettings},
    value::{Kind, Source, Value, Values},
};

/// A setting as described to clients.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Described {
    pub name: &'static str,
    /// Its value. `None` if it has none or if the value is secret.
    pub value: Option<String>,
    /// The source of the value.
    pub source: Source,
    /// Whether clients cannot change it.
    pub read_only: bool,
    /// Whether the value is secret.
    pub sensitive: bool,
    pub kind: Kind,
    /// Its description. The last sentence says if the setting has no effect, and `ottla config set` looks for that.
    pub documentation: Cow<'static, str>,
    /// All given and default values that apply, in order of precedence.
    pub synonyms: Vec<Synonym>,
}

/// One of the values that apply to a setting.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Synonym {
    /// The setting that has the value: this one, or the broker setting that provides its default.
    pub name: &'static str,
    /// The value, in that setting's own unit. `None` if it is secret.
    pub value: Option<String>,
    /// The source of the value.
    pub source: Source,
}

/// Lists the settings of a topic, sorted by name, without Kafka's internal ones.
pub fn describe_topic<'a>(
    topic: &'a TopicSettings,
    broker: &'a BrokerSettings,
) -> impl Iterator<Item = Described> + use<'a> {
    describe_topic_with(topic, broker, &|_| false)
}

/// Like [`describe_topic`]. It also lists a setting that Kafka 4.3 lacks and the topic has not set, if a client has named it.
pub fn describe_topic_with<'a>(
    topic: &'a TopicSettings,
    broker: &'a BrokerSettings,
    is_named: &'a (dyn Fn(&str) -> bool + Sync),
) -> impl Iterator<Item = Described> + use<'a> {
    let values = topic::Resolved { topic, broker };
    listed(TOPIC).filter_map(move |setting| {
        // Only the topics that have these show them, so that other topics look like Kafka's. Tools that copy settings to
        // another cluster, such as MirrorMaker 2, leave out read-only ones.
        let given = topic.given(setting.name);
        let read_only =
            [topic::ORDER_SETTINGS, topic::LETTER_SETTINGS].as_flattened().contains(&setting.name);
        // Kafka 4.3 does not have these either.
        let is_extra = [
            DEAD_LETTERS_ENABLE,
            DELETION_PROTECTION,
            SCHEDULE_KEEP_PARTITION,
            SCHEDULE_TARGET,
            TIMESTAMP_DIFFERENCE,
            WAIT_FOR_GROUPS,
            WAIT_FOR_QUEUES,
            topic::DECOMPRESSED_MAX,
            "message.format.version",
            "remote.copy.lag.bytes",
            "remote.copy.lag.ms",
        ]
        .contains(&setting.name)
            || VALIDATION_SETTINGS.contains(&setting.name);
        (given.is_some() || (!read_only && (!is_extra || is_named(setting.name)))).then(|| Described {
            read_only,
            ..describe(setting, Source::DynamicTopicConfig, given, &values, broker)
        })
    })
}

/// Lists the settings of a group, sorted by name. The internal ones are listed only if they are given.
pub fn describe_group<'a>(
    group: &'a OwnGroupSettings,
    broker: &'a BrokerSettings,
) -> impl Iterator<Item = Described> + use<'a> {
    let values = group::Resolved { group, broker };
    sorted(GROUP).filter(|it| !it.internal || group.given(it.name).is_some()).map(move |setting| {
        describe(setting, Source::GroupConfig, group.given(setting.name), &values, broker)
    })
}

/// Lists the settings of a subscription to metrics of clients, sorted by name.
pub fn describe_client_metrics(
    settings: &ClientMetricsSettings,
) -> impl Iterator<Item = Described> + use<'_> {
    listed(CLIENT_METRICS).map(|setting| {
        let given = settings.given(setting.name);
        let value = given.cloned().or_else(|| setting.default_value());
        let source = if given.is_some() { Source::ClientMetricsConfig } else { Source::DefaultConfig };
        let synonyms = given.map(|value| Synonym::new(setting, setting.name, value, source));
        Described::new(setting, value.as_ref(), source, synonyms.into_iter().collect())
    })
}

/// Lists the settings of the broker, sorted by name. The internal ones are listed only if they are given.
pub fn describe_broker(broker: &BrokerSettings) -> impl Iterator<Item = Described> + use<'_> {
    sorted(BROKER.iter().chain(&*FOREIGN)).filter_map(|setting| {
        let given = broker.given(setting.name);
        if setting.internal && given.is_none() {
            return None;
        }
        let default = setting.default_value().filter(|_| !setting.internal);
        let synonyms = broker_synonyms(setting, broker);
        let source = synonyms.first().map_or(Source::DefaultConfig, |first| first.source);
        let described = Described::new(setting, given.or(default.as_ref()), source, synonyms);
        Some(Described { read_only: !setting.dynamic, ..described })
    })
}

/// The values of a broker setting and of the same setting in other units. As in Kafka, they are sorted by source,
/// and begin with the first value of the setting itself.
fn broker_synonyms(setting: &'static Setting, broker: &BrokerSettings) -> Vec<Synonym> {
    let units = TOPIC.iter().map(|topic| topic.broker).find(|names| names.contains(&setting.name));
    let names = units.unwrap_or(std::slice::from_ref(&setting.name));
    let mut synonyms = Vec::new();
    for unit in names.iter().filter_map(|name| Scope::Broker.find(name)) {
        let default = unit.default_value().filter(|_| !unit.internal);
        let values = broker.sources(unit.name).chain(default.as_ref().map(|it| (Source::DefaultConfig, it)));
        synonyms.extend(values.map(|(source, value)| Synonym::new(unit, unit.name, value, source)));
    }
    synonyms.sort_by_key(|synonym| synonym.source);
    synonyms.into_iter().skip_while(|synonym| synonym.name != setting.name).collect()
}

/// Lists the settings that clients set for all brokers, sorted by name.
pub fn describe_all_brokers(broker: &BrokerSettings) -> impl Iterator<Item = Described> + use<'_> {
    sorted(BROKER.iter().chain(&*FOREIGN)).filter_map(|setting| {
        let is_for_all = |(source, _): &(Source, &Value)| *source == Source::DynamicDefaultBrokerConfig;
        let (source, value) = broker.sources(setting.name).find(is_for_all)?;
        let synonyms = vec![Synonym::new(setting, setting.name, value, source)];
        Some(Described::new(setting, Some(value), source, synonyms))
    })
}

fn sorted(table: impl IntoIterator<Item = &'static Setting>) -> impl Iterator<Item = &'static Setting> {
    let mut settings: Vec<_> = table.into_iter().collect();
    settings.sort_by_key(|setting| setting.name);
    settings.into_iter()
}

/// The settings of a table, sorted by name, without the internal ones.
fn listed(table: &'static [Setting]) -> impl Iterator<Item = &'static Setting> {
    sorted(table).filter(|setting| !setting.internal)
}

/// Describes a setting of a topic or a group, whose default the broker's settings can change. The synonyms are the
/// value given for the topic or group, then those given for the broker, then the broker setting's default.
fn describe(
    setting: &'static Setting,
    own: Source,
    given: Option<&Value>,
    values: &impl Values,
    broker: &BrokerSettings,
) -> Described {
    let explicit = given.map(|value| Synonym::new(setting, setting.name, value, own));
    let of_broker = setting.broker.iter().flat_map(|name| {
        broker.sources(name).map(|(source, value)| Synonym::new(setting, name, value, source))
    });
    // If there are several broker settings, the first has no default of its own: it falls back to the next
    // one.
    let default = match setting.broker {
        [name] => {
            setting.default_value().map(|value| Synonym::new(setting, name, &value, Source::DefaultConfig))
        }
        _ => None,
    };
    let synonyms: Vec<_> = explicit.into_iter().chain(of_broker).chain(default).collect();
    let source = synonyms.first().map_or(Source::DefaultConfig, |first| first.source);
    Described::new(setting, values.value(setting.name).as_ref(), source, synonyms)
}

/// The text of a value, unless the setting is secret.
fn shown(setting: &Setting, value: &Value) -> Option<String> {
    (!setting.kind.is_sensitive()).then(|| value.to_string())
}

impl Synonym {
    fn new(setting: &Setting, name: &'static str, value: &Value, source: Source) -> Self {
        Self { name, value: shown(setting, value), source }
    }
}

impl Described {
    fn new(setting: &'static Setting, value: Option<&Value>, source: Source, synonyms: Vec<Synonym>) -> Self {
        Self {
            name: setting.name,
            value: value.and_then(|value| shown(setting, value)),
            source,
            read_only: false,
            sensitive: setting.kind.is_sensitive(),
            kind: setting.kind,
            documentation: match setting.acts {
                true => setting.doc.into(),
                false => format!("{} It has no effect in Ottla.", setting.doc).into(),
            },
            synonyms,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use super::*;

    /// The list that Apache Kafka 4.3.1 returns for a topic with the settings of the test below, without the
    /// value of `min.insync.replicas` that its controller sets for the whole cluster.
    const KAFKA: &str = include_str!("kafka-described-topic.txt");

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

    fn name(source: Source) -> &'static str {
        match source {
            Source::DynamicTopicConfig => "DYNAMIC_TOPIC_CONFIG",
            Source::DynamicBrokerConfig => "DYNAMIC_BROKER_CONFIG",
            Source::DynamicDefaultBrokerConfig => "DYNAMIC_DEFAULT_BROKER_CONFIG",
            Source::ClientMetricsConfig => "CLIENT_METRICS_CONFIG",
            Source::GroupConfig => "GROUP_CONFIG",
            Source::StaticBrokerConfig => "STATIC_BROKER_CONFIG",
            Source::DefaultConfig => "DEFAULT_CONFIG",
        }
    }

    fn line(it: &Described) -> String {
        let text = |value: &Option<String>| value.clone().unwrap_or_else(|| "null".into());
        let mut line = format!(
            "{} [{}] {} ro={} sens={} {}",
            it.name,
            text(&it.value),
            name(it.source),
            it.read_only,
            it.sensitive,
            it.kind.kafka_name(),
        );
        for synonym in &it.synonyms {
            write!(line, " {{{}:{}={}}}", name(synonym.source), synonym.name, text(&synonym.value)).unwrap();
        }
        line
    }

    #[test]
    fn a_topic_is_described_as_in_apache_kafka() {
        let topic = topic(&[("segment.ms", "1000"), ("cleanup.policy", "compact")]);
        let broker = broker(&[("log.segment.bytes", "2097152"), ("log.retention.bytes", "5000000")]);
        let in_4_3 = |it: &Described| it.name != "message.downconversion.enable";
        let ours: Vec<String> = describe_topic(&topic, &broker).filter(in_4_3).map(|it| line(&it)).collect();
        assert_eq!(ours, KAFKA.lines().collect::<Vec<_>>());
    }

    #[test]
    fn the_broker_lists_given_values_and_defaults() {
        let broker = broker(&[("log.segment.bytes", "2097152")]);
        let listed: Vec<String> = describe_broker(&broker).map(|it| line(&it)).collect();
        assert_eq!(listed.len(), BROKER.iter().filter(|setting| !setting.internal).count());
        for expected in [
            "log.segment.bytes [2097152] STATIC_BROKER_CONFIG ro=false sens=false INT \
             {STATIC_BROKER_CONFIG:log.segment.bytes=2097152} {DEFAULT_CONFIG:log.segment.bytes=1073741824}",
            "num.partitions [1] DEFAULT_CONFIG ro=false sens=false INT {DEFAULT_CONFIG:num.partitions=1}",
            "wal.max [null] DEFAULT_CONFIG ro=true sens=false LONG",
        ] {
            assert!(listed.iter().any(|line| line == expected), "{expected}");
        }
    }

    #[test]
    fn a_value_in_hours_is_reported_in_hours() {
        let topic = topic(&[]);
        let broker = broker(&[("log.roll.hours", "24")]);
        let listed = describe_topic(&topic, &broker).find(|it| it.name == "segment.ms").unwrap();
        assert_eq!(
            line(&listed),
            "segment.ms [86400000] STATIC_BROKER_CONFIG ro=false sens=false LONG \
             {STATIC_BROKER_CONFIG:log.roll.hours=24}",
        );
    }
}
