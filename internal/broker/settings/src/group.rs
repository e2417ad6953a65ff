//! The settings that clients gave to one group, and the effective ones.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_coordinator::{
    consumer::ConsumerSettings,
    share::{MemberSettings, Rules},
    streams::StreamsSettings,
};

use crate::{
    broker::BrokerSettings,
    change::{ENTRY_BYTES, Given, SettingChanges, check_stored, held_bytes, to_stored},
    error::{Scope, SettingError},
    isolation::Isolation,
    queues::{DEAD_LETTERS_TOPIC, DELIVERY_PAUSED, text},
    start_rule::StartRule,
    table::Setting,
    topic::from_broker,
    value::{Value, Values},
};

const SESSION_TIMEOUT: &str = "consumer.session.timeout.ms";
const HEARTBEAT_INTERVAL: &str = "consumer.heartbeat.interval.ms";
const ASSIGNMENT_INTERVAL: &str = "consumer.assignment.interval.ms";
const DELIVERIES: &str = "share.delivery.count.limit";
const WORK_QUEUE: &str = "share.work.queue.enable";
const STANDBYS: &str = "streams.num.standby.replicas";
pub(crate) const STANDBYS_MAX: &str = "group.streams.max.standby.replicas";

/// The settings with the broker settings that limit them.
pub(crate) const BOUNDS: [(&str, &str, &str); 11] = [
    (
        "streams.assignment.interval.ms",
        "group.streams.min.assignment.interval.ms",
        "group.streams.max.assignment.interval.ms",
    ),
    (
        "streams.heartbeat.interval.ms",
        "group.streams.min.heartbeat.interval.ms",
        "group.streams.max.heartbeat.interval.ms",
    ),
    (
        "streams.session.timeout.ms",
        "group.streams.min.session.timeout.ms",
        "group.streams.max.session.timeout.ms",
    ),
    (DELIVERIES, "group.share.min.delivery.count.limit", "group.share.max.delivery.count.limit"),
    (
        "share.heartbeat.interval.ms",
        "group.share.min.heartbeat.interval.ms",
        "group.share.max.heartbeat.interval.ms",
    ),
    (
        "share.partition.max.record.locks",
        "group.share.min.partition.max.record.locks",
        "group.share.max.partition.max.record.locks",
    ),
    (
        "share.record.lock.duration.ms",
        "group.share.min.record.lock.duration.ms",
        "group.share.max.record.lock.duration.ms",
    ),
    ("share.session.timeout.ms", "group.share.min.session.timeout.ms", "group.share.max.session.timeout.ms"),
    (SESSION_TIMEOUT, "group.consumer.min.session.timeout.ms", "group.consumer.max.session.timeout.ms"),
    (
        HEARTBEAT_INTERVAL,
        "group.consumer.min.heartbeat.interval.ms",
        "group.consumer.max.heartbeat.interval.ms",
    ),
    (
        ASSIGNMENT_INTERVAL,
        "group.consumer.min.assignment.interval.ms",
        "group.consumer.max.assignment.interval.ms",
    ),
];

/// The settings that clients gave to one group, already checked.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OwnGroupSettings {
    given: Given,
}

impl OwnGroupSettings {
    /// Checks stored settings. Those that are no longer valid are left out and returned with the reason.
    pub fn of_stored(stored: &BTreeMap<String, String>) -> (Self, Vec<SettingError>) {
        let (given, refused) = check_stored(Scope::Group, stored);
        (Self { given }, refused)
    }

    /// The settings after these changes.
    ///
    /// # Errors
    /// [`SettingError`] for the first invalid setting, or if the session timeout would not exceed the heartbeat
    /// interval.
    pub fn changed(&self, changes: &SettingChanges, broker: &BrokerSettings) -> Result<Self, SettingError> {
        let changed = Self { given: changes.apply(Scope::Group, &self.given)? };
        // A stored value may be from other limits. It must not block changes of the other settings.
        let is_new = |name: &str| self.given(name) != changed.given(name);
        let values = Resolved { group: &changed, broker };
        let bounds = BOUNDS.map(|(name, min, max)| match name {
            // Kafka has no single attempt.
            DELIVERIES if values.boolean(WORK_QUEUE) => (name, 1, broker.number(max)),
            _ => (name, broker.number(min), broker.number(max)),
        });
        for (name, min, max) in bounds.into_iter().chain([(STANDBYS, 0, broker.number(STANDBYS_MAX))]) {
            if let Some(Value::Number(given)) = changed.given(name)
                && is_new(name)
                && !(min..=max).contains(given)
            {
                let demand = format!("must be from {min} to {max}, the limits in the broker's settings");
                return Err(SettingError::Invalid { name, value: given.to_string(), demand });
            }
        }
        let pairs = [
            (HEARTBEAT_INTERVAL, SESSION_TIMEOUT),
            ("share.heartbeat.interval.ms", "share.session.timeout.ms"),
            ("streams.heartbeat.interval.ms", "streams.session.timeout.ms"),
        ];
        for (lesser, greater) in pairs {
            let lesser_value = values.number::<i64>(lesser);
            let greater_value = values.number::<i64>(greater);
            if lesser_value >= greater_value && (is_new(lesser) || is_new(greater)) {
                return Err(SettingError::NotLess { lesser, lesser_value, greater, greater_value });
            }
        }
        let prefix = &broker.queues.dead_letter_prefix;
        if let Some(topic) = text(&values, DEAD_LETTERS_TOPIC)
            .filter(|it| is_new(DEAD_LETTERS_TOPIC) && !it.starts_with(&**prefix))
        {
            let demand = format!("must begin with {prefix} (errors.deadletterqueue.topic.name.prefix)");
            return Err(SettingError::Invalid { name: DEAD_LETTERS_TOPIC, value: topic.to_string(), demand });
        }
        Ok(changed)
    }

    /// The given value of a setting. `None` if it has its default.
    pub fn given(&self, name: &str) -> Option<&Value> {
        self.given.get(name)
    }

    /// The settings as text, for the store.
    pub fn to_stored(&self) -> BTreeMap<String, String> {
        to_stored(&self.given)
    }

    /// Approximately how many bytes the broker holds for these settings of a group.
    pub fn held_bytes(&self, group: &str) -> usize {
        if self.given.is_empty() {
            return 0;
        }
        ENTRY_BYTES + group.len() + self.given.values().map(held_bytes).sum::<usize>()
    }

    /// The effective settings of a streams group.
    pub fn streams(&self, broker: &BrokerSettings) -> StreamsSettings {
        let values = Resolved { group: self, broker };
        let time = |name| Duration::from_millis(values.number(name));
        StreamsSettings {
            session_timeout: time("streams.session.timeout.ms"),
            heartbeat_interval: time("streams.heartbeat.interval.ms"),
            initial_delay: time("streams.initial.rebalance.delay.ms"),
            assignment_interval: time("streams.assignment.interval.ms"),
            standbys: values.number::<i64>(STANDBYS).min(broker.number(STANDBYS_MAX)) as usize,
            max_size: broker.number("group.streams.max.size") as usize,
            epoch_min: 0,
        }
    }

    /// Gives a KIP-848 group its own settings, where it has any.
    pub fn override_times(&self, consumer: &mut ConsumerSettings) {
        let fields = [
            (SESSION_TIMEOUT, &mut consumer.session_timeout),
            (HEARTBEAT_INTERVAL, &mut consumer.heartbeat_interval),
            (ASSIGNMENT_INTERVAL, &mut consumer.assignment_interval),
        ];
        for (name, field) in fields {
            if let Some(Value::Number(given)) = self.given(name) {
                *field = Duration::from_millis(u64::try_from(*given).unwrap_or_default());
            }
        }
    }
}

pub(crate) struct Resolved<'a> {
    pub group: &'a OwnGroupSettings,
    pub broker: &'a BrokerSettings,
}

impl Values for Resolved<'_> {
    fn value(&self, name: &'static str) -> Option<Value> {
        let setting = Setting::find(Scope::Group.table(), name)?;
        let given = self.group.given(name).cloned();
        given.or_else(|| Some(from_broker(setting, self.broker)?.1)).or_else(|| setting.default_value())
    }
}

/// The settings in effect for one share group.
#[derive(Clone, Debug)]
pub struct QueueSettings {
    pub members: MemberSettings,
    pub rules: Rules,
    pub start: StartRule,
    pub isolation: Isolation,
    pub may_renew: bool,
    /// The topic for dead letters, if the group names one. Otherwise the rules say whether the broker chooses one.
    pub dead_letters: Option<Arc<str>>,
    /// Whether dead letters have the keys and values of their records.
    pub copies_records: bool,
    /// The group's own limit of unfinished records. The rules have a lower one while memory is short.
    pub record_locks_max: i64,
    pub is_work_queue: bool,
    /// Whether an operator has paused the deliveries.
    pub is_paused: bool,
}

impl QueueSettings {
    /// A window reaches this only if it cannot write pages. Its row then has about 140 kB.
    pub const OVERTAKEN_MAX: i64 = 20_000;

    pub fn of(group: &OwnGroupSettings, broker: &BrokerSettings) -> Self {
        let values = Resolved { group, broker };
        let time = |name| Duration::from_millis(values.number(name));
        let dead_letters = text(&values, DEAD_LETTERS_TOPIC);
        let has_default_topic = group.given(DEAD_LETTERS_TOPIC).is_none();
        let copies_records = group.given("errors.deadletterqueue.copy.record.enable");
        let backoff = time("share.retry.backoff.ms");
        let record_locks_max = values.number("share.partition.max.record.locks");
        let is_work_queue = values.boolean(WORK_QUEUE);
        let is_committed = values.has("share.isolation.level", "read_committed");
        Self {
            members: MemberSettings {
                session_timeout: time("share.session.timeout.ms"),
                heartbeat_interval: time("share.heartbeat.interval.ms"),
                max_size: broker.number("group.share.max.size") as usize,
                epoch_min: 0,
            },
            rules: Rules {
                lock: time("share.record.lock.duration.ms"),
                deliveries_max: values.number(DELIVERIES),
                unfinished_max: record_locks_max,
                overtaken_max: Self::OVERTAKEN_MAX,
                backoff,
                backoff_max: time("share.retry.backoff.max.ms").max(backoff),
                has_dead_letters: has_default_topic || dead_letters.is_some(),
                is_work_queue,
            },
            start: text(&values, "share.auto.offset.reset")
                .and_then(|it| StartRule::parse(&it))
                .unwrap_or(StartRule::Latest),
            isolation: if is_committed { Isolation::Committed } else { Isolation::Uncommitted },
            may_renew: values.boolean("share.renew.acknowledge.enable"),
            dead_letters,
            copies_records: copies_records.map_or(has_default_topic, |it| *it == Value::Boolean(true)),
            record_locks_max,
            is_work_queue,
            is_paused: values.boolean(DELIVERY_PAUSED),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(given: &[(&str, &str)]) -> SettingChanges {
        SettingChanges::All(given.iter().map(|(name, text)| ((*name).into(), Some((*text).into()))).collect())
    }

    #[test]
    fn a_group_overrides_the_broker() {
        let mut broker = BrokerSettings::default();
        broker.apply("group.consumer.heartbeat.interval.ms", "2000").unwrap();
        let own = OwnGroupSettings::default();
        let own = own.changed(&set(&[("consumer.session.timeout.ms", "50000")]), &broker).unwrap();
        let mut consumer = ConsumerSettings::default();
        own.override_times(&mut consumer);
        let expected =
            ConsumerSettings { session_timeout: Duration::from_secs(50), ..ConsumerSettings::default() };
        assert_eq!(consumer, expected);
        assert_eq!(OwnGroupSettings::of_stored(&own.to_stored()), (own, Vec::new()));
    }

    #[test]
    fn a_session_must_be_longer_than_the_heartbeat_interval() {
        let mut broker = BrokerSettings::default();
        broker.apply("group.consumer.min.session.timeout.ms", "1").unwrap();
        let own = OwnGroupSettings::default();
        let refused = own.changed(&set(&[("consumer.session.timeout.ms", "5000")]), &broker);
        assert_eq!(
            refused.unwrap_err().to_string(),
            "consumer.heartbeat.interval.ms (5000) must be less than consumer.session.timeout.ms (5000)",
        );
    }

    #[test]
    fn a_value_from_other_limits_blocks_no_other_change() {
        let mut broker = BrokerSettings::default();
        broker.apply("group.consumer.min.session.timeout.ms", "1").unwrap();
        let own = OwnGroupSettings::default().changed(&set(&[(SESSION_TIMEOUT, "9000")]), &broker).unwrap();
        let own = own
            .changed(&set(&[(SESSION_TIMEOUT, "9000"), (STANDBYS, "1")]), &BrokerSettings::default())
            .unwrap();
        assert_eq!(own.given(STANDBYS), Some(&Value::Number(1)));
    }

    #[test]
    fn settings_without_effect_are_accepted_listed_and_named() {
        let warm_ups = "streams.num.warmup.replicas";
        let broker = BrokerSettings::default();
        let changes = set(&[(warm_ups, "3"), (STANDBYS, "1"), ("streams.assignor.name", "sticky")]);
        let listed = |own: &OwnGroupSettings| {
            crate::describe_group(own, &broker).find(|it| it.name == warm_ups)?.value
        };
        let own = OwnGroupSettings::default();
        assert_eq!(listed(&own), None);
        assert_eq!(listed(&own.changed(&changes, &broker).unwrap()).as_deref(), Some("3"));
        assert!(changes.without_effect(Scope::Group).map(|it| it.name).eq([warm_ups]));
        let changes = set(&[("num.partitions", "2"), ("num.replica.fetchers", "2")]);
        assert!(changes.without_effect(Scope::Broker).map(|it| it.name).eq(["num.replica.fetchers"]));
    }

    #[test]
    fn the_broker_limits_the_settings_of_groups() {
        let refusal = |name, text| {
            let own = OwnGroupSettings::default().changed(&set(&[(name, text)]), &BrokerSettings::default());
            own.unwrap_err().to_string()
        };
        assert_eq!(
            refusal("consumer.session.timeout.ms", "60001"),
            "invalid value \"60001\" for consumer.session.timeout.ms: must be from 45000 to 60000, the limits in \
             the broker's settings",
        );
        assert!(refusal("consumer.heartbeat.interval.ms", "4999").contains("from 5000 to 15000"));
    }
}
