//! The settings of the broker, of groups, and of subscriptions to client metrics, which clients can change while the
//! broker runs.
//!
//! Invariant: a change is stored before it acts.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use ottla_lean::SortedMap;
use ottla_storage::{
    SettingsOwner, StateStoreError, Storage, StoredSettings, TimeJudge,
    conditions::{Case, Named},
};
use parking_lot::RwLock;

use crate::{
    alter_settings::AlterError,
    broker::Broker,
    failures::IGNORED_SETTINGS,
    settings::{
        BrokerSettings, Brokers, ClientMetricsSettings, Configurations, OwnGroupSettings, QueueSettings,
        SettingChanges, SettingError,
    },
    topics::{Topic, Topics},
};

/// How many groups can have settings of their own. They are all in memory.
const GROUPS_MAX: usize = 10_000;
/// How many subscriptions to metrics there can be. They are all in memory.
const SUBSCRIPTIONS_MAX: usize = 500;
/// The maximum length of the name of such a group or subscription, in bytes.
const NAME_BYTES_MAX: usize = 1000;
/// The maximum length of all values of a group or a subscription together, in bytes.
const VALUES_BYTES_MAX: usize = 4000;

/// The settings that clients gave to groups, by group.
pub(crate) type OwnSettingsOfGroups = Arc<RwLock<SortedMap<Arc<str>, OwnGroupSettings>>>;

#[derive(Debug)]
pub(crate) struct ClientSettings {
    /// The settings of the start, without the stored ones.
    pub(crate) configured: BrokerSettings,
    /// In a cluster, what the brokers have stored of their configurations.
    pub(crate) configurations: RwLock<Configurations>,
    broker: RwLock<Arc<BrokerSettings>>,
    groups: OwnSettingsOfGroups,
    client_metrics: RwLock<SortedMap<Arc<str>, ClientMetricsSettings>>,
    /// Rises with each change to the settings of the broker or of a group.
    version: AtomicU64,
}

impl ClientSettings {
    /// Adds the stored settings to those of the start. A stored setting that is no longer valid is reported and
    /// ignored, so that the broker starts.
    pub(crate) async fn load(
        storage: &dyn Storage,
        configured: BrokerSettings,
    ) -> Result<Self, StateStoreError> {
        let (mut broker, mut configurations) = (configured.clone(), Configurations::new());
        let (mut groups, mut client_metrics) = (SortedMap::new(), SortedMap::new());
        let mut ignored = Vec::new();
        for (owner, stored) in storage.settings().load_settings().await? {
            let refused = match &owner {
                SettingsOwner::AllBrokers => broker.add_stored(Brokers::All, &stored),
                SettingsOwner::ThisBroker => broker.add_stored(Brokers::This, &stored),
                SettingsOwner::Group(id) => {
                    let (settings, refused) = OwnGroupSettings::of_stored(&stored);
                    groups.insert(id.as_str().into(), settings);
                    refused
                }
                SettingsOwner::ClientMetrics(name) => {
                    let (settings, refused) = ClientMetricsSettings::of_stored(&stored);
                    client_metrics.insert(name.as_str().into(), settings);
                    refused
                }
                SettingsOwner::Configuration(node) => {
                    configurations.insert(*node, stored);
                    continue;
                }
            };
            if !refused.is_empty() {
                ignored.push(case_of(
                    &owner,
                    &Vec::from_iter(refused.iter().map(SettingError::to_string)).join("; "),
                ));
            }
        }
        if let Some(conditions) = storage.conditions() {
            conditions.set(&IGNORED_SETTINGS, ignored);
        }
        broker.agree_with(&configurations);
        Ok(Self {
            configured,
            configurations: RwLock::new(configurations),
            broker: RwLock::new(Arc::new(broker)),
            groups: Arc::new(RwLock::new(groups)),
            client_metrics: RwLock::new(client_metrics),
            version: AtomicU64::new(0),
        })
    }

    pub(crate) fn broker(&self) -> Arc<BrokerSettings> {
        self.broker.read().clone()
    }

    pub(crate) fn groups(&self) -> OwnSettingsOfGroups {
        self.groups.clone()
    }
}

impl Broker {
    /// Rises with each change to the settings of the broker or of a group.
    pub fn settings_version(&self) -> u64 {
        self.client_settings.version.load(Ordering::Acquire)
    }

    /// The settings that clients gave to a group.
    pub fn group_settings(&self, group: &str) -> OwnGroupSettings {
        self.client_settings.groups.read().get(group).cloned().unwrap_or_default()
    }

    /// The settings in effect for a share group.
    pub fn queue_settings(&self, group: &str) -> QueueSettings {
        QueueSettings::of(&self.group_settings(group), &self.settings())
    }

    /// The groups that have settings of their own.
    pub fn groups_with_settings(&self) -> Vec<Arc<str>> {
        self.client_settings.groups.read().keys().cloned().collect()
    }

    /// The settings of a subscription to metrics of clients. One that does not exist has the defaults.
    pub fn client_metrics(&self, name: &str) -> ClientMetricsSettings {
        self.client_settings.client_metrics.read().get(name).cloned().unwrap_or_default()
    }

    /// The names of the subscriptions to metrics of clients.
    pub fn client_metrics_names(&self) -> Vec<Arc<str>> {
        self.client_settings.client_metrics.read().keys().cloned().collect()
    }

    /// Returns `false`, and changes nothing, if another broker has changed any settings in the meantime.
    pub(crate) async fn store_settings(
        &self,
        owner: SettingsOwner,
        settings: StoredSettings,
    ) -> Result<bool, StateStoreError> {
        let seen = self.followed.lock().settings;
        let subject = case_of(&owner, "").subject;
        let is_stored = self.storage().settings().replace_settings(owner, settings, seen).await?;
        if is_stored {
            self.conditions().clear(&IGNORED_SETTINGS, &subject);
        }
        Ok(is_stored)
    }

    /// Returns `false` like [`store_settings`](Self::store_settings).
    pub(crate) async fn try_alter_broker(
        &self,
        whose: Brokers,
        changes: &SettingChanges,
        validate_only: bool,
    ) -> Result<bool, AlterError> {
        let settings = self.settings().changed(whose, changes)?;
        if validate_only || settings == *self.settings() {
            return Ok(true);
        }
        let owner = match whose {
            Brokers::All => SettingsOwner::AllBrokers,
            Brokers::This => SettingsOwner::ThisBroker,
        };
        if !self.prepare_views(&settings).await?
            || !self.store_settings(owner, settings.to_stored(whose)).await?
        {
            return Ok(false);
        }
        self.adopt_settings(settings);
        Ok(true)
    }

    /// Reads the stored settings again, because another broker has changed some.
    pub(crate) async fn reload_settings(&self) -> Result<(), StateStoreError> {
        let own = &self.client_settings;
        let stored = ClientSettings::load(self.storage(), own.configured.clone()).await?;
        *own.groups.write() = std::mem::take(&mut stored.groups.write());
        *own.client_metrics.write() = stored.client_metrics.into_inner();
        *own.configurations.write() = stored.configurations.into_inner();
        self.adopt_settings(Arc::unwrap_or_clone(stored.broker.into_inner()));
        Ok(())
    }

    /// Makes the broker's settings act.
    fn adopt_settings(&self, settings: BrokerSettings) {
        self.security.configure(&settings);
        if settings.allows_without_acl != self.settings().allows_without_acl {
            self.announce_topic_change();
        }
        let topics = with_defaults(&self.topics(), &settings);
        configure_storage(self.storage(), self.time(), &settings);
        *self.client_settings.broker.write() = Arc::new(settings);
        self.client_settings.version.fetch_add(1, Ordering::AcqRel);
        if let Some(topics) = topics {
            self.publish(|current| *current = topics);
        }
    }

    /// Returns `false` like [`store_settings`](Self::store_settings).
    pub(crate) async fn try_alter_group(
        &self,
        group: &Arc<str>,
        changes: &SettingChanges,
        validate_only: bool,
    ) -> Result<bool, AlterError> {
        let settings = self.group_settings(group).changed(changes, &self.settings())?;
        let stored = settings.to_stored();
        let groups = &self.client_settings.groups;
        check_room(&groups.read(), GROUPS_MAX, group, &stored)?;
        let before: usize = groups.read().iter().map(|(id, own)| own.held_bytes(id)).sum();
        let after = before - self.group_settings(group).held_bytes(group) + settings.held_bytes(group);
        self.check_growth("settings of groups", before, after).map_err(AlterError::Limit)?;
        if validate_only {
            return Ok(true);
        }
        if !self.store_settings(SettingsOwner::Group(group.to_string()), stored.clone()).await? {
            return Ok(false);
        }
        if stored.is_empty() {
            groups.write().remove(group);
        } else {
            groups.write().insert(group.clone(), settings);
        }
        self.client_settings.version.fetch_add(1, Ordering::AcqRel);
        Ok(true)
    }

    /// Returns `false` like [`store_settings`](Self::store_settings).
    pub(crate) async fn try_alter_client_metrics(
        &self,
        name: &Arc<str>,
        changes: &SettingChanges,
        validate_only: bool,
    ) -> Result<bool, AlterError> {
        let settings = self.client_metrics(name).changed(changes)?;
        let stored = settings.to_stored();
        let subscriptions = &self.client_settings.client_metrics;
        check_room(&subscriptions.read(), SUBSCRIPTIONS_MAX, name, &stored)?;
        let before: usize = subscriptions.read().values().map(ClientMetricsSettings::held_bytes).sum();
        let after = before - self.client_metrics(name).held_bytes() + settings.held_bytes();
        self.check_growth("subscriptions to client metrics", before, after).map_err(AlterError::Limit)?;
        if validate_only {
            return Ok(true);
        }
        if !self.store_settings(SettingsOwner::ClientMetrics(name.to_string()), stored).await? {
            return Ok(false);
        }
        if settings.is_empty() {
            subscriptions.write().remove(name);
        } else {
            subscriptions.write().insert(name.clone(), settings);
        }
        Ok(true)
    }
}

/// Gives the storage the settings that can change while it runs.
pub(crate) fn configure_storage(storage: &dyn Storage, time: &TimeJudge, settings: &BrokerSettings) {
    if let Some(confirmed_at) = settings.clock_confirmed_at {
        time.note_operator(confirmed_at);
    }
    storage.set_producer_expiration(settings.producer_id_expiration);
    storage.set_cleaner_pace(settings.cleaner_pace);
    if let Some(cluster) = storage.cluster() {
        cluster.set_deletion_delay(settings.cluster.deletion_delay);
    }
}

/// Whether there is room for these settings of an owner.
fn check_room<T>(
    owners: &SortedMap<Arc<str>, T>,
    most: usize,
    name: &Arc<str>,
    settings: &StoredSettings,
) -> Result<(), AlterError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(AlterError::Limit(format!("the name has more than {NAME_BYTES_MAX} bytes")));
    }
    if settings.values().map(String::len).sum::<usize>() > VALUES_BYTES_MAX {
        return Err(AlterError::Limit(format!(
            "the values have more than {VALUES_BYTES_MAX} bytes together"
        )));
    }
    if owners.len() >= most && !settings.is_empty() && !owners.contains_key(name) {
        return Err(AlterError::Limit(format!("{most} others have settings of their own already")));
    }
    Ok(())
}

/// The topics with the new defaults of the broker, which also go to their logs. `None` if nothing changes.
fn with_defaults(topics: &Topics, broker: &BrokerSettings) -> Option<Topics> {
    let changed: Vec<_> = topics
        .all()
        .filter_map(|topic| {
            let settings = topic.given.resolve(broker);
            if settings == topic.settings {
                return None;
            }
            for (index, log) in topic.partitions.iter().enumerate() {
                log.set_settings(settings.log_settings(&topic.name, index, log.id()));
            }
            Some(Arc::new(Topic { settings, ..topic.clone_parts() }))
        })
        .collect();
    (!changed.is_empty()).then(|| topics.with_all(changed))
}

fn case_of(owner: &SettingsOwner, detail: &str) -> Case {
    match owner {
        SettingsOwner::AllBrokers => Case::new("all brokers", &detail),
        SettingsOwner::ThisBroker => Case::new("this broker", &detail),
        SettingsOwner::Group(id) => {
            Case::new(&format!("group {id:?}"), &detail).naming(Named::Group(id.clone()))
        }
        SettingsOwner::ClientMetrics(name) => Case::new(&format!("client metrics {name:?}"), &detail),
        SettingsOwner::Configuration(node) => Case::new(&format!("broker {node}"), &detail),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_storage::{ManualClock, SeededRandom};
    use ottla_storage_memory::{MemoryLog, MemoryOptions, MemoryStorage};

    use super::*;
    use crate::{
        settings::{SettingChange, Source},
        topics::TopicRequest,
    };

    async fn start(storage: MemoryStorage) -> Arc<Broker> {
        let (clock, random) = (Arc::new(ManualClock::default()), Arc::new(SeededRandom::new(1)));
        Arc::new(Broker::start(Arc::new(storage), BrokerSettings::default(), clock, random).await.unwrap())
    }

    fn set(name: &str, value: &str) -> SettingChanges {
        SettingChanges::Some(vec![(name.into(), SettingChange::Set(value.into()))])
    }

    fn reset(name: &str) -> SettingChanges {
        SettingChanges::Some(vec![(name.into(), SettingChange::Reset)])
    }

    #[tokio::test]
    async fn new_defaults_of_the_broker_reach_topics_at_once_and_after_a_restart() {
        let broker = start(MemoryStorage::new(MemoryOptions::default())).await;
        for (name, settings) in [("a", vec![]), ("b", vec![("retention.ms".into(), Some("9000".into()))])] {
            let request = TopicRequest { name: name.into(), settings, ..TopicRequest::default() };
            broker.create(request).await.unwrap();
        }
        let retention = |broker: &Broker, topic| {
            broker.topics().named(topic).unwrap().partitions[0]
                .clone()
                .downcast::<MemoryLog>()
                .settings()
                .retention_age
        };
        let seconds = |seconds| Some(Duration::from_secs(seconds));
        broker.alter_broker(Brokers::All, set("log.retention.ms", "5000"), true).await.unwrap();
        assert_ne!(retention(&broker, "a"), seconds(5), "it was only a check");

        let mut changes = broker.topic_changes();
        broker.alter_broker(Brokers::All, set("log.retention.ms", "5000"), false).await.unwrap();
        assert!(changes.has_changed().unwrap());
        changes.mark_unchanged();
        assert_eq!((retention(&broker, "a"), retention(&broker, "b")), (seconds(5), seconds(9)));
        broker.alter_broker(Brokers::This, set("log.retention.ms", "7000"), false).await.unwrap();
        assert_eq!(retention(&broker, "a"), seconds(7), "the value of this broker is stronger");

        let next = start(MemoryStorage::of(broker.storage()).restart()).await;
        assert_eq!(retention(&next, "a"), seconds(7));
        let sources: Vec<_> = next.settings().sources("log.retention.ms").map(|(source, _)| source).collect();
        assert_eq!(sources, [Source::DynamicBrokerConfig, Source::DynamicDefaultBrokerConfig]);
        next.alter_broker(Brokers::This, reset("log.retention.ms"), false).await.unwrap();
        assert_eq!(retention(&next, "a"), seconds(5));
        next.alter_broker(Brokers::All, SettingChanges::All(vec![]), false).await.unwrap();
        assert_eq!(retention(&next, "a"), seconds(7 * 24 * 3600));
    }

    #[tokio::test]
    async fn settings_stay_when_the_id_of_the_broker_changes() {
        let broker = start(MemoryStorage::new(MemoryOptions::default())).await;
        broker.alter_broker(Brokers::This, set("log.retention.ms", "-1"), false).await.unwrap();
        let mut settings = BrokerSettings::default();
        settings.apply("node.id", "5").unwrap();
        let (clock, random) = (Arc::new(ManualClock::default()), Arc::new(SeededRandom::new(1)));
        let next =
            Broker::start(Arc::new(MemoryStorage::of(broker.storage()).restart()), settings, clock, random)
                .await
                .unwrap();
        assert_eq!(next.settings().given("log.retention.ms").unwrap().to_string(), "-1");
        let next = Arc::new(next);
        next.alter_broker(Brokers::This, reset("log.retention.ms"), false).await.unwrap();
        let last = start(MemoryStorage::of(next.storage()).restart()).await;
        assert_eq!(last.settings().given("log.retention.ms"), None, "a deleted setting stays deleted");
    }

    #[tokio::test]
    async fn values_cannot_grow_without_limit() {
        let broker = start(MemoryStorage::new(MemoryOptions::default())).await;
        broker.create(TopicRequest { name: "a".into(), ..TopicRequest::default() }).await.unwrap();
        let name = "leader.replication.throttled.replicas";
        let append = |from: usize| {
            let replicas: Vec<String> = (from..from + 2000).map(|number| format!("{number}:1")).collect();
            SettingChanges::Some(vec![(name.into(), SettingChange::Append(replicas.join(",")))])
        };
        broker.alter_topic("a", append(0), false).await.unwrap();
        let refused = broker.alter_topic("a", append(10_000), false).await.unwrap_err();
        assert!(refused.to_string().contains("must have at most 20000 bytes"), "{refused}");
    }

    #[tokio::test]
    async fn some_settings_need_a_restart() {
        let broker = start(MemoryStorage::new(MemoryOptions::default())).await;
        let refused =
            broker.alter_broker(Brokers::This, set("memory.budget", "1GiB"), false).await.unwrap_err();
        assert_eq!(
            refused.to_string(),
            "memory.budget cannot change while the broker runs: set it in the configuration file or with --set, \
             and restart the broker",
        );
        assert_eq!(broker.settings().memory_budget, 256 << 20);
    }

    #[tokio::test]
    async fn the_budget_limits_subscriptions() {
        let mut settings = BrokerSettings::default();
        settings.apply("memory.budget", "32MiB").unwrap();
        let storage = Arc::new(MemoryStorage::new(MemoryOptions::default()));
        let (clock, random) = (Arc::new(ManualClock::default()), Arc::new(SeededRandom::new(1)));
        let broker = Arc::new(Broker::start(storage, settings, clock, random).await.unwrap());
        let metrics = Vec::from_iter((100..1000).map(|it| it.to_string())).join(",");
        for index in 0..46 {
            let outcome =
                broker.alter_client_metrics(&index.to_string(), set("metrics", &metrics), false).await;
            assert_eq!(matches!(outcome, Err(AlterError::Limit(_))), index == 45, "{index}");
        }
    }

    #[tokio::test]
    async fn groups_and_subscriptions_keep_their_settings() {
        let broker = start(MemoryStorage::new(MemoryOptions::default())).await;
        let version = broker.settings_version();
        broker.alter_group("g", set("consumer.session.timeout.ms", "50000"), false).await.unwrap();
        broker.alter_client_metrics("m", set("metrics", "a,b"), false).await.unwrap();
        assert!(broker.settings_version() > version);
        let next = start(MemoryStorage::of(broker.storage()).restart()).await;
        assert_eq!(next.groups_with_settings(), ["g".into()]);
        let own = next.group_settings("g");
        assert_eq!(own.given("consumer.session.timeout.ms").unwrap().to_string(), "50000");
        assert_eq!(next.client_metrics_names(), ["m".into()]);

        next.alter_group("g", reset("consumer.session.timeout.ms"), false).await.unwrap();
        next.alter_client_metrics("m", SettingChanges::All(vec![]), false).await.unwrap();
        assert_eq!(next.groups_with_settings().len() + next.client_metrics_names().len(), 0);
        let long = next.alter_group(&"x".repeat(1001), set("share.session.timeout.ms", "50000"), false).await;
        assert!(matches!(long, Err(AlterError::Limit(_))));
    }

    #[tokio::test]
    async fn a_view_keeps_as_much_as_its_topic_under_new_defaults() {
        let name = "log.retention.bytes";
        for restarts in [false, true] {
            let mut broker = start(MemoryStorage::new(MemoryOptions::default())).await;
            for view in ["all", "short"] {
                let settings = vec![("order.view".into(), Some(view.into()))];
                let name = format!("of-{view}");
                broker
                    .create(TopicRequest { name, partitions: Some(3), settings, ..TopicRequest::default() })
                    .await
                    .unwrap();
            }
            broker.alter_topic("short", set("retention.bytes", "5"), false).await.unwrap();
            for (default, expected) in
                [("100", Some(300)), ("200", Some(600)), ("50", Some(600)), ("-1", None)]
            {
                if restarts {
                    let mut settings = BrokerSettings::default();
                    settings.apply(name, default).unwrap();
                    let storage = Arc::new(MemoryStorage::of(broker.storage()).restart());
                    let next =
                        Broker::start(storage, settings, broker.clock().clone(), broker.random().clone());
                    broker = Arc::new(next.await.unwrap());
                } else {
                    broker.alter_broker(Brokers::All, set(name, default), false).await.unwrap();
                }
                let kept =
                    ["all", "short"].map(|it| broker.topics().named(it).unwrap().settings.retention_bytes);
                assert_eq!(kept, [expected, Some(5)], "{default} {restarts}");
            }
        }
    }
}
