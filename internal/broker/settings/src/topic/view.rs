//! The first settings of a view, and how they follow those of its ordered topic.

use ottla_storage::{ORDER_TOPIC, ORDER_VIEW};

use super::TopicSettings;
use crate::{
    DEAD_LETTERS_ENABLE, DELETION_PROTECTION, SCHEDULE_TARGET, WAIT_FOR_GROUPS,
    broker::BrokerSettings,
    tiering::{LOCAL_BYTES, LOCAL_MS, TIERING_ENABLE},
    validation::VALIDATION_SETTINGS,
    value::Value,
};

const RETENTION_SETTINGS: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];

impl TopicSettings {
    /// The first settings of the view of this ordered topic, which is named `topic`. The view keeps records at least as long as
    /// the topic does, and never has the policy `compact`.
    pub fn of_view(&self, topic: &str, partitions: u32, broker: &BrokerSettings) -> Self {
        let effective = self.resolve(broker);
        let mut given = self.given.clone();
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
        Self { given, ..Self::default() }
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
        Self { given, ..Self::default() }
    }

    /// The same for a change of the topic. A view without a retention of its own also follows the topic to keep less.
    pub fn following_topic(&self, old: &Self, new: &Self, broker: &BrokerSettings) -> Self {
        let mut next = self.following((old, broker), (new, broker));
        let deletes = |settings: &Self| settings.resolve(broker).deletes_old_records;
        let [own, before, after] = [self, old, new].map(|it| (deletes(it), it.retention_limits(broker)));
        // Even the same age keeps less once somebody has set it.
        let [was_built_in, is_built_in] = [old, new].map(|it| it.resolve(broker).built_in.retention);
        if own == before && (after != before || was_built_in != is_built_in) && deletes(new) {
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
}
