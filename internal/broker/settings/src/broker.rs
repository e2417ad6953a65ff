//! The broker's settings: the given values and the effective ones.
//!
//! Invariant: the public fields always follow from the given values and the defaults. Only the methods that take
//! values change them.

use std::{collections::BTreeMap, fmt, net::IpAddr, time::Duration};

use ottla_budget::MemoryPlan;
use ottla_coordinator::assignor::Assignor;
use ottla_records::TimestampMs;
use ottla_storage::CleanerPace;

use crate::{
    BucketSettings, ClusterSettings, DiskThreads, HttpSettings, MqttSettings, QueueLimits,
    change::{Given, SettingChange, SettingChanges, to_stored},
    error::{Scope, SettingError},
    table::{BROKER, Setting},
    value::{Source, Value, Values, count_by_address},
};

/// The upper limit for the size of a request, whatever the memory budget.
const REQUEST_BYTES_MAX: u32 = 100 << 20;
/// How many connections a loopback address may always have. An admin client needs several.
const LOOPBACK_CONNECTIONS_MIN: u32 = 5;

/// Pairs of a minimum and its maximum.
const RANGES: [(&str, &str); 5] = [
    ("group.consumer.min.assignment.interval.ms", "group.consumer.max.assignment.interval.ms"),
    ("group.consumer.min.heartbeat.interval.ms", "group.consumer.max.heartbeat.interval.ms"),
    ("group.consumer.min.session.timeout.ms", "group.consumer.max.session.timeout.ms"),
    ("group.min.session.timeout.ms", "group.max.session.timeout.ms"),
    ("log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
];

/// All settings of a broker with their effective values.
#[derive(Clone, Debug, PartialEq)]
pub struct BrokerSettings {
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
    /// `auto.create.topics.enable`.
    pub auto_create_topics: bool,
    pub bucket: BucketSettings,
    /// `ssl.principal.mapping.rules`.
    pub certificate_rules: String,
    /// `ssl.principal.shared.names`.
    pub certificates_share_names: bool,
    /// Whether `authorizer.class.name` is set.
    pub checks_permissions: bool,
    /// `ssl.client.auth`: `required`, `requested` or `none`.
    pub client_certificates: String,
    /// `max.connection.creation.rate`. `None` means no limit.
    pub connection_creation_rate_max: Option<u32>,
    /// `connections.max.idle.ms`. `None` means no limit.
    pub connections_max_idle: Option<Duration>,
    /// `controller.quota.window.num` and `controller.quota.window.size.seconds`.
    pub controller_quota_windows: QuotaWindows,
    /// `default.replication.factor`, at least 1.
    pub default_replication_factor: i16,
    /// `delete.topic.enable`.
    pub delete_topics: bool,
    /// The threads of a data directory.
    pub disk_threads: DiskThreads,
    pub durability: Durability,
    /// `connection.failed.authentication.delay.ms`.
    pub failed_authentication_delay: Duration,
    /// `fetch.max.bytes`, at least 1024.
    pub fetch_max_bytes: u32,
    /// `max.incremental.fetch.session.cache.slots`. 0 disables fetch sessions.
    pub fetch_sessions_max: u32,
    /// `group.consumer.assignment.interval.ms`.
    pub group_consumer_assignment_interval: Duration,
    /// `group.consumer.assignors`, at least one.
    pub group_consumer_assignors: Vec<Assignor>,
    /// `group.consumer.heartbeat.interval.ms`.
    pub group_consumer_heartbeat_interval: Duration,
    /// `group.consumer.max.size`, at least 1.
    pub group_consumer_max_size: u32,
    /// `group.consumer.session.timeout.ms`.
    pub group_consumer_session_timeout: Duration,
    /// `group.initial.rebalance.delay.ms`.
    pub group_initial_rebalance_delay: Duration,
    /// `group.max.session.timeout.ms`.
    pub group_session_timeout_max: Duration,
    /// `group.max.size`, at least 1.
    pub group_max_size: u32,
    /// `group.min.session.timeout.ms`.
    pub group_session_timeout_min: Duration,
    /// `log.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// `log.retention.disk.percent`, from 1 to 99. `None` means no limit.
    pub retention_disk_percent: Option<u8>,
    /// `log.retention.paused`
    pub is_retention_paused: bool,
    /// `clock.confirmed.at`
    pub clock_confirmed_at: Option<TimestampMs>,
    /// `scrub.interval.ms`. `None` turns the scrubber's rounds off.
    pub scrub_interval: Option<Duration>,
    pub max_connections: u32,
    pub max_connections_per_ip: u32,
    pub max_connections_per_ip_overrides: BTreeMap<IpAddr, u32>,
    /// `memory.budget` in bytes, at least 32 MiB.
    pub memory_budget: u64,
    /// The sizes that follow from it.
    pub memory: MemoryPlan,
    /// `message.max.bytes`, reduced to the maximum size of a request.
    pub message_max_bytes: u32,
    /// `node.id`, from 0 on.
    pub node_id: i32,
    /// `num.network.threads`, at least 1. `None` if it depends on the machine.
    pub network_threads: Option<usize>,
    /// `num.partitions`, at least 1.
    pub num_partitions: u32,
    pub offset_metadata_max_bytes: u32,
    /// `offsets.retention.minutes`.
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`.
    pub offsets_retention_check_interval: Duration,
    /// `log.cleaner.backoff.ms` and `log.cleaner.io.max.bytes.per.second`.
    pub cleaner_pace: CleanerPace,
    pub cluster: ClusterSettings,
    /// The settings that begin with `http.`.
    pub http: HttpSettings,
    /// The settings that begin with `mqtt.`.
    pub mqtt: MqttSettings,
    pub queues: QueueLimits,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration: Duration,
    /// `quota.window.num` and `quota.window.size.seconds`.
    pub quota_windows: QuotaWindows,
    /// `sasl.enabled.mechanisms`.
    pub sasl_mechanisms: Vec<String>,
    /// `connections.max.reauth.ms`. `None` means that sessions do not end.
    pub session: Option<Duration>,
    /// `socket.request.max.bytes`, reduced to 100 MiB.
    pub socket_request_max_bytes: u32,
    /// The maximum size of a record batch, and of a request without records. Both must fit into memory as a whole.
    pub batch_bytes_max: u32,
    /// `transaction.max.timeout.ms`.
    pub transaction_max_timeout: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub transactional_id_check_interval: Duration,
    /// `transactional.id.expiration.ms`.
    pub transactional_id_expiration: Duration,
    pub strict_replication: bool,
    /// `super.users`, each as `User:NAME`.
    pub super_users: Vec<String>,
    /// `wal.bypass.bytes`. `None` means the storage's default.
    pub wal_bypass_bytes: Option<usize>,
    /// `wal.max` in bytes, at least 16 MiB. `None` if it depends on the file system.
    pub wal_max: Option<u64>,
    given: Layers,
}

/// The given values, from the weakest source to the strongest.
#[derive(Clone, Debug, Default, PartialEq)]
struct Layers {
    /// Those of the file, the environment and the flags.
    at_start: Given,
    /// Those that clients set for all brokers.
    all_brokers: Given,
    /// Those that clients set for this broker.
    this_broker: Given,
}

impl Layers {
    fn get(&self, name: &str) -> Option<&Value> {
        self.sources(name).next().map(|(_, value)| value)
    }

    /// The given values of a setting, the effective one first.
    fn sources(&self, name: &str) -> impl Iterator<Item = (Source, &Value)> {
        let layers = [
            (Source::DynamicBrokerConfig, self.this_broker.get(name)),
            (Source::DynamicDefaultBrokerConfig, self.all_brokers.get(name)),
            (Source::StaticBrokerConfig, self.at_start.get(name)),
        ];
        layers.into_iter().filter_map(|(source, value)| Some((source, value?)))
    }

    /// The settings that clients change.
    fn layer(&mut self, whose: Brokers) -> &mut Given {
        match whose {
            Brokers::All => &mut self.all_brokers,
            Brokers::This => &mut self.this_broker,
        }
    }
}

/// Which brokers a change is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Brokers {
    /// All brokers, unless they have a value of their own.
    All,
    This,
}

/// The windows in which the usage of quotas is measured.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct QuotaWindows {
    /// Their number, at least 1.
    pub count: u32,
    /// The length of each.
    pub length: Duration,
}

/// When a record is acknowledged.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Durability {
    /// After a restore from the bucket would have it.
    Bucket,
    /// After it is on disk.
    Fsync,
    /// After the operating system has it.
    Os,
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bucket => f.write_str("bucket"),
            Self::Fsync => f.write_str("fsync"),
            Self::Os => f.write_str("os"),
        }
    }
}

/// A given size that was reduced to a smaller one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Reduced {
    pub name: &'static str,
    /// The given value, in bytes.
    pub given: u64,
    /// The effective value, in bytes.
    pub counts: u32,
    /// The setting or program that sets the limit, and what it limits.
    pub cause: &'static str,
}

impl fmt::Display for Reduced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, given, counts, cause } = self;
        write!(f, "{name} is {given}, but {cause} to {counts} bytes")
    }
}

impl BrokerSettings {
    /// Sets one setting, by its name or an alias, and replaces its earlier value.
    ///
    /// # Errors
    /// [`SettingError`] if the setting does not exist or the value is invalid. Nothing changes in that case.
    pub fn apply(&mut self, name: &str, text: &str) -> Result<(), SettingError> {
        let setting = Setting::find(BROKER, name).ok_or_else(|| Self::unknown(name))?;
        let mut given = std::mem::take(&mut self.given);
        let parsed = setting.parse(text).map(|value| given.at_start.insert(setting.name, value));
        *self = Self::of(given);
        parsed.map(|_| ())
    }

    /// Removes the value that a setting got at the start.
    pub(crate) fn unset(&mut self, name: &str) {
        let mut given = std::mem::take(&mut self.given);
        given.at_start.remove(name);
        *self = Self::of(given);
    }

    /// These settings of a start, with the values that clients have set in others.
    pub fn with_changes_of(self, other: &Self) -> Self {
        Self::of(Layers { at_start: self.given.at_start, ..other.given.clone() })
    }

    /// The settings of a broker that has these stored values of its own, and is otherwise like this one.
    #[must_use]
    pub fn with_own(&self, stored: &BTreeMap<String, String>) -> Self {
        let mut settings = Self::of(Layers { this_broker: Given::default(), ..self.given.clone() });
        // A value that this release refuses has no effect here either.
        let _ = settings.add_stored(Brokers::This, stored);
        settings
    }

    /// The settings after clients changed some of them.
    ///
    /// # Errors
    /// [`SettingError`] for the first setting that is unknown, invalid, or cannot change while the broker runs,
    /// or for two settings that would contradict each other.
    pub fn changed(&self, whose: Brokers, changes: &SettingChanges) -> Result<Self, SettingError> {
        let next = self.with(whose, changes)?;
        // A start accepts contradictions. They must not block changes to other settings.
        let changed_pair = |lesser, greater| {
            let values = (next.number(lesser), next.number(greater));
            (values != (self.number(lesser), self.number(greater))).then_some(values)
        };
        for (lesser, greater) in RANGES {
            if let Some((lesser_value, greater_value)) = changed_pair(lesser, greater)
                && lesser_value > greater_value
            {
                return Err(SettingError::Conflict { lesser, lesser_value, greater, greater_value });
            }
        }
        for (lesser, greater) in [
            ("group.consumer.heartbeat.interval.ms", "group.consumer.session.timeout.ms"),
            ("group.streams.heartbeat.interval.ms", "group.streams.session.timeout.ms"),
        ] {
            if let Some((lesser_value, greater_value)) = changed_pair(lesser, greater)
                && lesser_value >= greater_value
            {
                return Err(SettingError::NotLess { lesser, lesser_value, greater, greater_value });
            }
        }
        Ok(next)
    }

    /// Applies changes, and checks each setting by itself.
    fn with(&self, whose: Brokers, changes: &SettingChanges) -> Result<Self, SettingError> {
        let mut given = self.given.clone();
        let layer = given.layer(whose);
        *layer = changes.apply(Scope::Broker, layer)?;
        Ok(Self::of(given))
    }

    /// Adds settings that clients set in an earlier run. Those that are unknown, invalid, or now need a restart
    /// are left out and returned with the reason.
    #[must_use]
    pub fn add_stored(&mut self, whose: Brokers, stored: &BTreeMap<String, String>) -> Vec<SettingError> {
        let mut refused = Vec::new();
        for (name, value) in stored {
            let change = SettingChanges::Some(vec![(name.clone(), SettingChange::Set(value.clone()))]);
            match self.with(whose, &change) {
                Ok(changed) => *self = changed,
                Err(error) => refused.push(error),
            }
        }
        refused
    }

    /// The settings that clients set, as text for the store.
    pub fn to_stored(&self, whose: Brokers) -> BTreeMap<String, String> {
        to_stored(match whose {
            Brokers::All => &self.given.all_brokers,
            Brokers::This => &self.given.this_broker,
        })
    }

    /// The error for an unknown broker setting. It suggests the setting that was probably meant.
    pub fn unknown(name: &str) -> SettingError {
        SettingError::unknown(Scope::Broker, name)
    }

    /// The given value of a setting. `None` if it has its default.
    pub fn given(&self, name: &str) -> Option<&Value> {
        self.given.get(name)
    }

    /// All given values of a setting with their sources, the effective one first.
    pub fn sources(&self, name: &str) -> impl Iterator<Item = (Source, &Value)> {
        self.given.sources(name)
    }

    /// Whether the start may wait for the bucket, or for another broker, for any length of time.
    pub fn may_wait_at_start(&self) -> bool {
        self.bucket.fails_over || self.bucket.restores || self.durability == Durability::Bucket
    }

    /// The effective value of a number.
    pub(crate) fn number(&self, name: &'static str) -> i64 {
        GivenOrDefault(&self.given).number(name)
    }

    /// The given sizes that were reduced. They are printed at startup. A storage may have a limit of its own for batches.
    pub fn reduced(&self, storage_limit: Option<u32>) -> Vec<Reduced> {
        let batch_bytes_max = self.batch_bytes_max.min(storage_limit.unwrap_or(u32::MAX));
        let batch_cause = match batch_bytes_max < self.socket_request_max_bytes {
            true => "this memory.budget limits batches",
            false => "socket.request.max.bytes limits requests",
        };
        let sizes = [
            ("socket.request.max.bytes", self.socket_request_max_bytes, "Ottla limits requests"),
            ("message.max.bytes", batch_bytes_max, batch_cause),
        ];
        let reduced = sizes.into_iter().filter_map(|(name, counts, cause)| match self.given(name) {
            Some(Value::Number(given)) => {
                Some(Reduced { name, given: u64::try_from(*given).ok()?, counts, cause })
            }
            _ => None,
        });
        reduced.filter(|reduced| reduced.given > reduced.counts.into()).collect()
    }

    /// How many connections an address may have. The lower limits let an operator undo a mistake.
    pub fn max_connections_of(&self, ip: IpAddr) -> u32 {
        let overrides = &self.max_connections_per_ip_overrides;
        let most = overrides.get(&ip.to_canonical()).copied().unwrap_or(self.max_connections_per_ip);
        if ip.to_canonical().is_loopback() {
            return most.max(LOOPBACK_CONNECTIONS_MIN);
        }
        if self.max_connections_per_ip == 0 && overrides.values().all(|most| *most == 0) {
            most.max(1)
        } else {
            most
        }
    }

    /// Computes `memory` again from the other fields, which a program may have assigned.
    pub fn memory_shares(&self) -> MemoryPlan {
        MemoryPlan::with_shares(self.memory_budget, !self.mqtt.listen.is_empty(), self.bucket.url.is_some())
            .with_disk_threads(self.disk_threads.readers, self.disk_threads.writers)
    }

    fn of(given: Layers) -> Self {
        let values = GivenOrDefault(&given);
        let millis = |name| Duration::from_millis(values.number(name));
        let memory_budget: u64 = values.number("memory.budget");
        let mqtt = MqttSettings::of(&values);
        let socket_request_max_bytes = REQUEST_BYTES_MAX.min(values.number("socket.request.max.bytes"));
        let bucket = BucketSettings::of(&values);
        let memory = MemoryPlan::with_shares(memory_budget, !mqtt.listen.is_empty(), bucket.url.is_some());
        let disk_threads = DiskThreads::of(&values, &memory);
        let batch_bytes_max = memory.large_frames.min(socket_request_max_bytes as usize) as u32;
        let idle_ms: i64 = values.number("connections.max.idle.ms");
        let session_ms: i64 = values.number("connections.max.reauth.ms");
        let scrub_ms: i64 = values.number("scrub.interval.ms");
        let text = |name| values.value(name).map(|value| value.to_string()).unwrap_or_default();
        Self {
            allows_without_acl: values.boolean("allow.everyone.if.no.acl.found"),
            auto_create_topics: values.boolean("auto.create.topics.enable"),
            bucket,
            certificate_rules: text("ssl.principal.mapping.rules"),
            certificates_share_names: values.boolean("ssl.principal.shared.names"),
            checks_permissions: !values.has("authorizer.class.name", ""),
            client_certificates: text("ssl.client.auth"),
            connection_creation_rate_max: Some(values.number("max.connection.creation.rate"))
                .filter(|rate| *rate < i32::MAX as u32),
            connections_max_idle: u64::try_from(idle_ms).ok().map(Duration::from_millis),
            controller_quota_windows: QuotaWindows {
                count: values.number("controller.quota.window.num"),
                length: Duration::from_secs(values.number("controller.quota.window.size.seconds")),
            },
            default_replication_factor: values.number("default.replication.factor"),
            delete_topics: values.boolean("delete.topic.enable"),
            disk_threads,
            durability: match values.value("durability").map(|it| it.to_string()).as_deref() {
                Some("bucket") => Durability::Bucket,
                Some("os") => Durability::Os,
                None if values.boolean("bucket.failover") => Durability::Bucket,
                _ => Durability::Fsync,
            },
            failed_authentication_delay: millis("connection.failed.authentication.delay.ms"),
            fetch_max_bytes: values.number("fetch.max.bytes"),
            fetch_sessions_max: values.number("max.incremental.fetch.session.cache.slots"),
            group_consumer_assignment_interval: millis("group.consumer.assignment.interval.ms"),
            group_consumer_assignors: assignors(values.value("group.consumer.assignors")),
            group_consumer_heartbeat_interval: millis("group.consumer.heartbeat.interval.ms"),
            group_consumer_max_size: values.number("group.consumer.max.size"),
            group_consumer_session_timeout: millis("group.consumer.session.timeout.ms"),
            group_initial_rebalance_delay: millis("group.initial.rebalance.delay.ms"),
            group_session_timeout_max: millis("group.max.session.timeout.ms"),
            group_max_size: values.number("group.max.size"),
            group_session_timeout_min: millis("group.min.session.timeout.ms"),
            retention_check_interval: millis("log.retention.check.interval.ms"),
            retention_disk_percent: values
                .value("log.retention.disk.percent")
                .map(|_| values.number("log.retention.disk.percent")),
            is_retention_paused: values.boolean("log.retention.paused"),
            clock_confirmed_at: values
                .value("clock.confirmed.at")
                .map(|_| TimestampMs(values.number::<i64>("clock.confirmed.at").saturating_mul(1000))),
            scrub_interval: u64::try_from(scrub_ms).ok().map(Duration::from_millis),
            max_connections: values.number("max.connections"),
            max_connections_per_ip: values.number("max.connections.per.ip"),
            max_connections_per_ip_overrides: match values.value("max.connections.per.ip.overrides") {
                Some(Value::Text(text)) => count_by_address(&text).unwrap_or_default(),
                _ => BTreeMap::new(),
            },
            memory_budget,
            memory: memory.with_disk_threads(disk_threads.readers, disk_threads.writers),
            message_max_bytes: batch_bytes_max.min(values.number("message.max.bytes")),
            node_id: values.number("node.id"),
            network_threads: values
                .value("num.network.threads")
                .map(|_| values.number("num.network.threads")),
            num_partitions: values.number("num.partitions"),
            offset_metadata_max_bytes: values.number("offset.metadata.max.bytes"),
            offsets_retention: Duration::from_secs(60 * values.number::<u64>("offsets.retention.minutes")),
            offsets_retention_check_interval: millis("offsets.retention.check.interval.ms"),
            transaction_max_timeout: millis("transaction.max.timeout.ms"),
            transactional_id_check_interval: millis(
                "transaction.remove.expired.transaction.cleanup.interval.ms",
            ),
            transactional_id_expiration: millis("transactional.id.expiration.ms"),
            cleaner_pace: CleanerPace {
                backoff: millis("log.cleaner.backoff.ms"),
                bytes_per_second: values.double("log.cleaner.io.max.bytes.per.second"),
            },
            cluster: ClusterSettings::of(&values),
            http: HttpSettings::of(&values),
            mqtt,
            queues: QueueLimits::of(&values),
            producer_id_expiration: millis("producer.id.expiration.ms"),
            quota_windows: QuotaWindows {
                count: values.number("quota.window.num"),
                length: Duration::from_secs(values.number("quota.window.size.seconds")),
            },
            sasl_mechanisms: match values.value("sasl.enabled.mechanisms") {
                Some(Value::List(names)) => names,
                _ => Vec::new(),
            },
            session: u64::try_from(session_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis),
            socket_request_max_bytes,
            batch_bytes_max,
            strict_replication: values.boolean("strict.replication"),
            super_users: super_users(values.value("super.users")),
            wal_bypass_bytes: values.value("wal.bypass.bytes").map(|_| values.number("wal.bypass.bytes")),
            wal_max: values.value("wal.max").map(|_| values.number("wal.max")),
            given,
        }
    }
}

/// Splits the list of super users.
fn super_users(value: Option<Value>) -> Vec<String> {
    let text = value.map(|value| value.to_string()).unwrap_or_default();
    text.split(';').map(str::trim).filter(|user| !user.is_empty()).map(str::to_owned).collect()
}

/// Converts a list of assignors, whose names have already been checked. If the list is empty, the default is
/// used.
fn assignors(value: Option<Value>) -> Vec<Assignor> {
    let names = match value {
        Some(Value::List(names)) => names,
        _ => Vec::new(),
    };
    let named: Vec<_> = names.iter().filter_map(|name| Assignor::named(name)).collect();
    if named.is_empty() { Assignor::ALL.to_vec() } else { named }
}

impl Default for BrokerSettings {
    /// The settings if no value is given.
    fn default() -> Self {
        Self::of(Layers::default())
    }
}

struct GivenOrDefault<'a>(&'a Layers);

impl Values for GivenOrDefault<'_> {
    fn value(&self, name: &'static str) -> Option<Value> {
        self.0.get(name).cloned().or_else(|| Setting::find(BROKER, name)?.default_value())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Kind, Valid};

    fn with(given: &[(&str, &str)]) -> BrokerSettings {
        let mut settings = BrokerSettings::default();
        for (name, text) in given {
            settings.apply(name, text).unwrap();
        }
        settings
    }

    #[test]
    fn every_valid_value_fits_its_field() {
        let other = [Kind::Double, Kind::String, Kind::Password, Kind::List];
        for setting in BROKER.iter().filter(|setting| !other.contains(&setting.kind)) {
            let ends = match setting.valid {
                Valid::AtLeast(min) | Valid::BetweenOr(min, ..) => vec![min],
                Valid::Between(min, max) => vec![min, max],
                Valid::Any if setting.kind == Kind::Boolean => continue,
                Valid::Any => vec![i64::MIN],
                Valid::OneOf(_)
                | Valid::ThrottledReplicas
                | Valid::CountByAddress
                | Valid::ZoneNetworks
                | Valid::TopicName
                | Valid::Start => continue,
            };
            let largest = match setting.kind {
                Kind::Int => i64::from(i32::MAX),
                _ => i64::MAX,
            };
            for number in ends.into_iter().chain([largest]) {
                let text = number.to_string();
                if setting.parse(&text).is_ok() {
                    let settings = with(&[(setting.name, &text)]);
                    assert_eq!(settings.given(setting.name), Some(&Value::Number(number)));
                }
            }
        }
    }

    #[test]
    fn defaults_match_kafka() {
        let settings = BrokerSettings::default();
        assert!(settings.auto_create_topics && settings.delete_topics && !settings.strict_replication);
        assert_eq!(
            (settings.num_partitions, settings.node_id, settings.max_connections),
            (1, 0, 2_147_483_647)
        );
        assert_eq!(settings.message_max_bytes, 1_048_588);
        assert_eq!(settings.memory_budget, 256 << 20);
        assert_eq!(settings.connections_max_idle, Some(Duration::from_secs(600)));
        assert_eq!((settings.wal_max, settings.network_threads), (None, None));
        assert!(settings.reduced(None).is_empty());
    }

    #[test]
    fn addresses_can_have_limits_of_their_own() {
        let most = |given: &[_], ip: &str| with(given).max_connections_of(ip.parse().unwrap());
        assert_eq!(most(&[], "10.0.0.1"), i32::MAX as u32);
        let overrides = ("max.connections.per.ip.overrides", "10.0.0.1:7, ::1:8,[::2]:0");
        let given = [("max.connections.per.ip", "3"), overrides];
        assert_eq!(
            ["10.0.0.1", "::ffff:10.0.0.1", "::1", "::2", "::3"].map(|ip| most(&given, ip)),
            [7, 7, 8, 0, 3]
        );
        // Somebody must be able to change the setting again.
        assert_eq!(most(&[("max.connections.per.ip", "0")], "10.0.0.1"), 1);
        assert_eq!(most(&[("max.connections.per.ip", "0"), overrides], "10.0.0.2"), 0);
        for invalid in ["10.0.0.1", "10.0.0.1:-1", "localhost:5", "10.0.0.1:2147483648"] {
            let refused = BrokerSettings::default().apply("max.connections.per.ip.overrides", invalid);
            assert!(refused.is_err(), "{invalid}");
        }
    }

    #[test]
    fn the_memory_budget_limits_batches() {
        assert_eq!(with(&[("memory.budget", "32MiB")]).socket_request_max_bytes, 100 << 20);
        let request_max = |given: &[_]| with(given).batch_bytes_max;
        assert_eq!(request_max(&[]), 64 << 20);
        assert_eq!(request_max(&[("memory.budget", "32MiB")]), 8 << 20);
        assert_eq!(request_max(&[("memory.budget", "1GiB")]), 100 << 20);
        assert_eq!(request_max(&[("memory.budget", "8388607TiB")]), 100 << 20);
        assert_eq!(request_max(&[("socket.request.max.bytes", "1000")]), 1000);

        let settings = with(&[("message.max.bytes", "50000000"), ("memory.budget", "32MiB")]);
        assert_eq!(settings.message_max_bytes, 8 << 20);
        assert_eq!(
            settings.reduced(None).iter().map(Reduced::to_string).collect::<Vec<_>>(),
            ["message.max.bytes is 50000000, but this memory.budget limits batches to 8388608 bytes"],
        );
    }

    #[test]
    fn a_refused_value_changes_nothing() {
        let mut settings = with(&[("num.partitions", "7")]);
        for (name, text, message) in [
            ("num.partitions", "0", "invalid value \"0\" for num.partitions: must be from 1 to 10000"),
            (
                "memory.budget",
                "16MiB",
                "invalid value \"16MiB\" for memory.budget: must be at least 33554432 (32 MiB)",
            ),
            ("durability", "no", "invalid value \"no\" for durability: must be one of: bucket, fsync, os"),
            ("num.partition", "3", "unknown broker setting \"num.partition\"; did you mean num.partitions?"),
        ] {
            assert_eq!(settings.apply(name, text).unwrap_err().to_string(), message);
        }
        assert_eq!(settings, with(&[("num.partitions", "7")]));
    }

    #[test]
    fn an_alias_is_the_same_setting() {
        assert_eq!(with(&[("broker.id", "5")]), with(&[("node.id", "5")]));
        assert_eq!(with(&[("connections.max.idle.ms", "-1")]).connections_max_idle, None);
    }

    #[test]
    fn changes_must_not_contradict_other_settings() {
        let set = |given: &[(&str, &str)]| {
            SettingChanges::All(given.iter().map(|it| (it.0.into(), Some(it.1.into()))).collect())
        };
        let heartbeat = ("group.consumer.heartbeat.interval.ms", "45000");
        let refusal = |given| with(&[]).changed(Brokers::All, &set(&[given])).unwrap_err();
        assert!(matches!(refusal(heartbeat), SettingError::NotLess { .. }));
        assert!(matches!(refusal(("group.max.session.timeout.ms", "5999")), SettingError::Conflict { .. }));
        assert!(with(&[heartbeat]).changed(Brokers::All, &set(&[("num.partitions", "2")])).is_ok());

        let both = set(&[heartbeat, ("group.consumer.session.timeout.ms", "60000")]);
        let changed = with(&[]).changed(Brokers::All, &both).unwrap();
        let mut loaded = with(&[]);
        assert_eq!(loaded.add_stored(Brokers::All, &changed.to_stored(Brokers::All)), []);
        assert_eq!(loaded, changed);
    }

    #[test]
    fn only_secrets_and_protections_are_refused() {
        for (name, value, is_accepted) in [
            ("sasl.kerberos.ticket.renew.jitter", "0.1", true),
            ("sasl.kerberos.min.time.before.relogin", "1000", true),
            ("sasl.login.refresh.buffer.seconds", "60", true),
            ("delegation.token.expiry.time.ms", "1000", true),
            ("remote.log.storage.system.enable", "false", true),
            ("remote.log.storage.system.enable", "true", false),
            ("sasl.kerberos.principal.to.local.rules", "DEFAULT", false),
            ("zookeeper.ssl.keystore.password", "a", false),
            ("password.encoder.secret", "a", false),
        ] {
            let changes = SettingChanges::All(vec![(name.into(), Some(value.into()))]);
            assert_eq!(with(&[]).changed(Brokers::This, &changes).is_ok(), is_accepted, "{name}");
        }
    }

    #[test]
    fn a_limit_for_one_listener_is_a_missing_protection() {
        let changes = SettingChanges::All(vec![("listener.name.a.max.connections".into(), Some("9".into()))]);
        assert!(matches!(
            with(&[]).changed(Brokers::This, &changes),
            Err(SettingError::MissingProtection { .. })
        ));
    }

    #[test]
    fn settings_of_listeners_and_directories_need_a_restart() {
        for (name, expected) in [
            ("listeners", "restart the broker"),
            ("advertised.listeners", "restart the broker"),
            ("log.dirs", "restart the broker"),
            ("listener.name.a.ssl.client.auth", "restart the broker"),
            ("listener.name.a.ssl.keystore.location", "reloads"),
            ("ssl.keystore.location", "reloads"),
        ] {
            let one = SettingChanges::Some(vec![(name.into(), SettingChange::Set("x".into()))]);
            for changes in [one, SettingChanges::All(vec![(name.into(), Some("x".into()))])] {
                let refused = with(&[]).changed(Brokers::This, &changes).unwrap_err().to_string();
                assert!(refused.contains(expected), "{refused}");
            }
        }
    }
}
