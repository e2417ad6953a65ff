//! The tables of settings. Each setting is defined once.
//!
//! The tests ensure these invariants:
//! - [`TOPIC`] contains all topic settings of Kafka 4.3.1 with their types, defaults and valid values. It also
//!   accepts the names and values that only Kafka 3 accepts.
//! - A broker setting that provides the default of a topic setting has the same type and the same default.
//! - Every default is valid.
//!
//! A Kafka broker setting is added here only if it has a meaning in Ottla. `foreign` has the others.

mod broker;
mod client_metrics;
pub(crate) mod foreign;
mod group;
pub(crate) mod test_defaults;
mod topic;

use std::iter;

pub use self::{
    broker::BROKER,
    client_metrics::CLIENT_METRICS,
    group::GROUP,
    topic::{DELETION_PROTECTION, TIMESTAMP_DIFFERENCE, TOPIC},
};

use crate::value::{Kind, Valid, Value};

/// A setting: one row of the tables.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Its name. This is Kafka's name if Kafka has the setting.
    pub name: &'static str,
    /// Other names for the same setting.
    pub aliases: &'static [&'static str],
    /// Its type.
    pub kind: Kind,
    /// Its default as text. `None` if it has none, or if the default depends on the machine or on other
    /// settings.
    pub default: Option<&'static str>,
    /// The valid values.
    pub valid: Valid,
    /// For a topic setting: the broker settings that provide its default in Kafka, in order of precedence.
    /// Settings that end in `.hours` or `.minutes` have that unit, while the topic setting is in
    /// milliseconds. Some of them do not exist in [`BROKER`].
    pub broker: &'static [&'static str],
    /// Whether clients can change it while the broker runs. It then acts at once.
    pub dynamic: bool,
    /// Whether the setting has an effect. Otherwise it is only checked, stored and reported.
    pub acts: bool,
    /// Whether it is accepted but never listed, like the settings that Kafka has for its own tests.
    pub internal: bool,
    /// The documentation for users.
    pub doc: &'static str,
}

impl Setting {
    /// Its name and its aliases.
    pub fn names(&self) -> impl Iterator<Item = &'static str> + use<> {
        iter::once(self.name).chain(self.aliases.iter().copied())
    }

    /// The default, if it has one.
    pub fn default_value(&self) -> Option<Value> {
        test_defaults::test_default(self).or_else(|| self.kind.parse(self.default?).ok())
    }

    /// Finds a setting by its name or an alias.
    pub fn find(table: &'static [Setting], name: &str) -> Option<&'static Setting> {
        // A start looks up many names. In a debug build, iterators make that much slower.
        let mut rest = table;
        let len = name.len();
        while let [setting, others @ ..] = rest {
            if setting.name.len() == len && setting.name == name {
                return Some(setting);
            }
            if matches!(setting.aliases, [_, ..]) && setting.aliases.contains(&name) {
                return Some(setting);
            }
            rest = others;
        }
        None
    }

    const fn new(name: &'static str, kind: Kind, default: Option<&'static str>) -> Self {
        Self {
            name,
            aliases: &[],
            kind,
            default,
            valid: Valid::Any,
            broker: &[],
            dynamic: false,
            acts: true,
            internal: false,
            doc: "",
        }
    }

    const fn aliases(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }

    const fn valid(self, valid: Valid) -> Self {
        Self { valid, ..self }
    }

    const fn broker(self, broker: &'static [&'static str]) -> Self {
        Self { broker, ..self }
    }

    const fn dynamic(self) -> Self {
        Self { dynamic: true, ..self }
    }

    const fn stored_only(self) -> Self {
        Self { acts: false, ..self }
    }

    const fn internal(self) -> Self {
        Self { internal: true, ..self }
    }

    const fn doc(self, doc: &'static str) -> Self {
        Self { doc, ..self }
    }
}

const POLICIES: Valid = Valid::OneOf(&["compact", "delete"]);
const COMPRESSIONS: Valid = Valid::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]);
const GZIP_LEVELS: Valid = Valid::BetweenOr(1, 9, -1);
const LZ4_LEVELS: Valid = Valid::Between(1, 17);
const ZSTD_LEVELS: Valid = Valid::Between(-131_072, 22);
const TIMESTAMP_TYPES: Valid = Valid::OneOf(&["CreateTime", "LogAppendTime"]);
/// The range of Kafka 3, which begins with the size of an empty message.
const SEGMENT_SIZES: Valid = Valid::AtLeast(14);
const FOREVER: &str = "9223372036854775807";
const MIB: i64 = 1 << 20;

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fmt::Write};

    use super::*;

    /// The topic settings of Kafka 4.3.1: name, type, default and valid values.
    const KAFKA_TOPIC: &str = include_str!("../kafka-topic-settings.txt");
    /// The same for those of Kafka's broker settings that Ottla has.
    const KAFKA_BROKER: &str = include_str!("../kafka-broker-settings.txt");

    fn line(setting: &Setting) -> String {
        let default = setting.default.unwrap_or("null");
        let mut line = format!("{} {} default=", setting.name, setting.kind.kafka_name());
        match setting.kind {
            Kind::List => write!(line, "[{default}]").unwrap(),
            _ => line.push_str(default),
        }
        if setting.valid != Valid::Any {
            write!(line, " valid={}", setting.valid).unwrap();
        }
        line
    }

    #[test]
    fn topic_settings_match_kafka() {
        let in_4_3 = |setting: &&Setting| {
            let others = [
                "message.downconversion.",
                "message.format.",
                "message.timestamp.difference.",
                "order.",
                "deletion.protection.",
                "errors.deadletterqueue.",
                "schedule.",
                "retention.wait.",
                "confluent.",
                "schema.",
                "remote.copy.lag.",
                "max.decompressed.",
            ];
            !others.iter().any(|start| setting.name.starts_with(start))
        };
        // Kafka has raised these minimums since version 3.0.
        let narrowed = |setting: &Setting| match setting.name {
            "flush.messages" => setting.valid(Valid::AtLeast(1)),
            "segment.bytes" => setting.valid(Valid::AtLeast(MIB)),
            "segment.index.bytes" => setting.valid(Valid::AtLeast(4)),
            _ => *setting,
        };
        let ours: Vec<String> = TOPIC.iter().filter(in_4_3).map(|it| line(&narrowed(it))).collect();
        let kafkas: Vec<&str> = KAFKA_TOPIC.lines().collect();
        assert_eq!(ours, kafkas);
    }

    #[test]
    fn broker_settings_match_kafka_with_listed_exceptions() {
        let differ = [
            // Ottla has no Kerberos and needs no type of a keystore, and the protocols that listeners are named after need
            // no entry in the map.
            (
                "listener.security.protocol.map",
                "listener.security.protocol.map STRING default=SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,\
                 SASL_PLAINTEXT:SASL_PLAINTEXT",
            ),
            ("sasl.enabled.mechanisms", "sasl.enabled.mechanisms LIST default=[GSSAPI] valid="),
            ("ssl.keystore.type", "ssl.keystore.type STRING default=JKS"),
            ("ssl.truststore.type", "ssl.truststore.type STRING default=JKS"),
            // Kafka also accepts class names.
            ("group.consumer.assignors", "group.consumer.assignors LIST default=[uniform, range] valid="),
            // Kafka's default is 3000, and it allows any number for these.
            ("group.initial.rebalance.delay.ms", "group.initial.rebalance.delay.ms INT default=3000"),
            ("group.max.session.timeout.ms", "group.max.session.timeout.ms INT default=1800000"),
            ("group.min.session.timeout.ms", "group.min.session.timeout.ms INT default=6000"),
            ("offset.metadata.max.bytes", "offset.metadata.max.bytes INT default=4096"),
            // Kafka also refuses a factor below 1, but only when a topic is created.
            ("default.replication.factor", "default.replication.factor INT default=1"),
            ("log.roll.ms", "log.roll.ms LONG default=null"),
            ("log.roll.jitter.ms", "log.roll.jitter.ms LONG default=null"),
            // Ottla has the range of Kafka 3.
            ("log.segment.bytes", "log.segment.bytes INT default=1073741824 valid=[1048576,...]"),
            // Kafka refuses 0 only when it starts.
            ("log.retention.hours", "log.retention.hours INT default=168"),
            ("log.retention.minutes", "log.retention.minutes INT default=null"),
            ("log.retention.ms", "log.retention.ms LONG default=null"),
            // Ottla has a limit for the partitions of all topics.
            ("num.partitions", "num.partitions INT default=1 valid=[1,...]"),
            // Kafka also accepts classes of others.
            ("authorizer.class.name", "authorizer.class.name STRING default= valid=non-null string"),
            // Kafka checks this when it reads the value.
            ("max.connections.per.ip.overrides", "max.connections.per.ip.overrides STRING default="),
            // Kafka has no default for this.
            ("node.id", "node.id INT default=(none) valid=[0,...]"),
            // Kafka refuses duplicates. It refuses some negative numbers later.
            (
                "sasl.oauthbearer.expected.audience",
                "sasl.oauthbearer.expected.audience LIST default=[] valid=",
            ),
            ("sasl.oauthbearer.clock.skew.seconds", "sasl.oauthbearer.clock.skew.seconds INT default=30"),
            (
                "sasl.oauthbearer.jwks.endpoint.refresh.ms",
                "sasl.oauthbearer.jwks.endpoint.refresh.ms LONG default=3600000",
            ),
            (
                "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
                "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms LONG default=10000",
            ),
            (
                "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
                "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms LONG default=100",
            ),
            // In Ottla the default depends on the machine.
            ("num.network.threads", "num.network.threads INT default=3 valid=[1,...]"),
        ];
        // The last ones are of Kafka 4.4, of Kafka 3.9 and of Kafka's authorizer.
        let own = [
            "admin.password",
            "ssl.key.location",
            "alert.format",
            "alert.group.stuck.ms",
            "alert.heartbeat.url",
            "alert.ignore",
            "alert.name",
            "alert.url",
            "bucket.failover",
            "bucket.history.ms",
            "bucket.instance.role",
            "bucket.interval.ms",
            "bucket.key.location",
            "bucket.max.lag.ms",
            "bucket.restore",
            "bucket.restore.at",
            "bucket.stop.timeout.ms",
            "bucket.unfenced",
            "bucket.url",
            "clock.confirmed.at",
            "cluster.address.check.enable",
            "cluster.balance.enable",
            "cluster.balance.interval.ms",
            "cluster.bucket",
            "cluster.bucket.instance.role",
            "cluster.bucket.takeover",
            "cluster.database",
            "cluster.deletion.delay.ms",
            "cluster.inline.bytes.per.second",
            "cluster.unclean.failover.enable",
            "cluster.upload.interval.ms",
            "cluster.zone.client.ids",
            "cluster.zone.networks",
            "cluster.zone.reads",
            "cluster.zone.replicas",
            "compaction.threads",
            "disk.read.threads",
            "disk.write.threads",
            "durability",
            "memory.budget",
            "http.hosts",
            "http.listen",
            "http.security",
            "metrics.security",
            "mqtt.events.topic",
            "mqtt.listen",
            "mqtt.max.packet.bytes",
            "mqtt.max.retained.messages",
            "mqtt.max.session.expiry.ms",
            "mqtt.max.sessions",
            "mqtt.topic",
            "mqtt.websocket.origins",
            "queue.max.dead.letter.topics",
            "queue.waiting.bytes",
            "registry.listen",
            "registry.security",
            "restore.from.snapshot",
            "sasl.oauthbearer.user.prefix",
            "schema.registry.url",
            "scrub.interval.ms",
            "secured.data",
            "ssl.principal.shared.names",
            "strict.replication",
            "wal.bypass.bytes",
            "wal.max",
            "log.retention.disk.percent",
            "log.retention.paused",
            "errors.deadletterqueue.auto.create.topics.enable",
            "errors.deadletterqueue.topic.name.prefix",
            "log.message.downconversion.enable",
            "log.message.timestamp.difference.max.ms",
            "allow.everyone.if.no.acl.found",
            "super.users",
        ];
        let ours: BTreeSet<String> = BROKER
            .iter()
            .filter(|setting| !own.contains(&setting.name) && !setting.internal)
            .map(|setting| match differ.iter().find(|(name, _)| *name == setting.name) {
                Some((_, kafkas)) => String::from(*kafkas),
                None => line(setting),
            })
            .collect();
        assert_eq!(ours, KAFKA_BROKER.lines().map(String::from).collect());
    }

    #[test]
    fn defaults_are_valid() {
        for setting in TOPIC.iter().chain(BROKER).chain(GROUP) {
            if let Some(text) = setting.default {
                assert_eq!(Some(setting.parse(text).unwrap()), setting.default_value(), "{}", setting.name);
            }
            assert!(
                setting.doc.ends_with('.'),
                "{} has no documentation that ends with a period",
                setting.name
            );
        }
    }

    #[test]
    fn names_are_unique() {
        for table in [TOPIC, BROKER, GROUP] {
            let mut seen = BTreeSet::new();
            assert!(table.iter().flat_map(Setting::names).all(|name| seen.insert(name)));
        }
    }

    #[test]
    fn broker_and_topic_settings_have_the_same_defaults() {
        let mut pairs = 0;
        for topic in TOPIC {
            for broker in topic.broker.iter().filter_map(|name| Setting::find(BROKER, name)) {
                pairs += 1;
                assert_eq!(broker.acts, topic.acts, "{}", broker.name);
                // These have other units, or no default of their own.
                let is_time = ["log.roll.", "log.retention.h", "log.retention.m", "log.flush."];
                if !is_time.iter().any(|start| broker.name.starts_with(start)) {
                    assert_eq!((broker.kind, broker.default), (topic.kind, topic.default), "{}", broker.name);
                    // Kafka 3.0 allows a smaller index only for a topic.
                    assert!(
                        broker.valid == topic.valid || topic.name == "segment.index.bytes",
                        "{}",
                        broker.name
                    );
                }
            }
        }
        assert_eq!(pairs, 35, "a broker setting lost its topic setting");
    }
}
