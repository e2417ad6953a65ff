//! The current settings of the broker, of groups, and of subscriptions to client metrics. The
//! [controller](crate::Controller) changes them while the broker runs.
//!
//! The same store has the `route_owners`, and the `recent_users` who were disconnected or removed.

mod recent_users;
mod route_owners;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use ottla_health::catalogue::{IGNORED_SETTINGS, RETENTION_PAUSED};
use ottla_storage::{
    NOTE_SETTING, SettingsOwner, StateStoreError, Storage, TimeJudge,
    conditions::{Case, Named},
    is_note, note_owner,
};
use parking_lot::RwLock;

pub use self::route_owners::RouteOwner;
pub(crate) use self::{recent_users::RecentUsers, route_owners::RouteKey};
use crate::settings::{
    BrokerSettings, Brokers, ClientMetricsSettings, Configurations, DEAD_LETTERS_TOPIC, OwnGroupSettings,
    QueueSettings, SettingChange, SettingChanges, SettingError,
};

const COPY_RECORDS: &str = "errors.deadletterqueue.copy.record.enable";

/// The settings that clients gave to groups, by group.
pub(crate) type OwnSettingsOfGroups = Arc<RwLock<BTreeMap<Arc<str>, OwnGroupSettings>>>;

#[derive(Debug)]
pub struct LiveSettings {
    /// The settings of the start, without the stored ones.
    pub(crate) configured: BrokerSettings,
    /// In a cluster, what the brokers have stored of their configurations.
    pub(crate) configurations: RwLock<Configurations>,
    pub(crate) broker: RwLock<Arc<BrokerSettings>>,
    pub(crate) groups: OwnSettingsOfGroups,
    pub(crate) client_metrics: RwLock<BTreeMap<Arc<str>, ClientMetricsSettings>>,
    pub(crate) route_owners: RwLock<BTreeMap<RouteKey, RouteOwner>>,
    pub(crate) disconnections: RwLock<RecentUsers>,
    /// Rises with each change to the settings of the broker or of a group.
    pub(crate) version: AtomicU64,
}

impl LiveSettings {
    /// Adds the stored settings to those of the start. A stored setting that is no longer valid is reported and
    /// ignored, so that the broker starts.
    pub(crate) async fn load(
        storage: &dyn Storage,
        configured: BrokerSettings,
    ) -> Result<Self, StateStoreError> {
        let mut broker = configured.clone();
        let mut configurations = Configurations::new();
        let mut groups = BTreeMap::new();
        let mut client_metrics = BTreeMap::new();
        let mut route_owners = BTreeMap::new();
        let mut ignored = Vec::new();
        let all = storage.settings().load_settings().await?;
        let note = all.get(&note_owner(RecentUsers::DISCONNECTED)).and_then(|it| it.get(NOTE_SETTING));
        let disconnections = RecentUsers::read(note.map(String::as_str));
        for (owner, stored) in all {
            let refused = match &owner {
                _ if is_note(&owner) => continue,
                SettingsOwner::AllBrokers => broker.add_stored(Brokers::All, &stored),
                SettingsOwner::ThisBroker => broker.add_stored(Brokers::This, &stored),
                SettingsOwner::Group(id) => {
                    if let Some(key) = RouteKey::of_stored(id) {
                        route_owners.insert(key, RouteOwner::of_stored(&stored));
                        continue;
                    }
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
            route_owners: RwLock::new(route_owners),
            disconnections: RwLock::new(disconnections),
            version: AtomicU64::new(0),
        })
    }

    pub(crate) fn broker(&self) -> Arc<BrokerSettings> {
        self.broker.read().clone()
    }

    /// Rises with each change to the settings of the broker or of a group.
    pub fn settings_version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The settings that clients gave to a group.
    pub fn group_settings(&self, group: &str) -> OwnGroupSettings {
        self.groups.read().get(group).cloned().unwrap_or_default()
    }

    /// The settings in effect for a share group.
    pub fn queue_settings(&self, group: &str) -> QueueSettings {
        QueueSettings::of(&self.group_settings(group), &self.broker())
    }

    /// The dead-letter topic of a group, if these changes name it or turn on copies for it. Their user then owns the route, and must
    /// be allowed to write to the topic.
    pub fn dead_letter_target(&self, group: &str, changes: &SettingChanges) -> Option<Arc<str>> {
        let broker = self.broker();
        let after = QueueSettings::of(&self.group_settings(group).changed(changes, &broker).ok()?, &broker);
        let sets = |name: &str| match changes {
            SettingChanges::All(_) => true,
            SettingChanges::Some(changes) => {
                changes.iter().any(|it| it.0 == name && it.1 != SettingChange::Reset)
            }
        };
        let is_set_up = sets(DEAD_LETTERS_TOPIC) || (after.copies_records && sets(COPY_RECORDS));
        after.dead_letters.filter(|_| is_set_up)
    }

    /// The groups that have settings of their own.
    pub fn groups_with_settings(&self) -> Vec<Arc<str>> {
        self.groups.read().keys().cloned().collect()
    }

    /// The settings of a subscription to metrics of clients. One that does not exist has the defaults.
    pub fn client_metrics(&self, name: &str) -> ClientMetricsSettings {
        self.client_metrics.read().get(name).cloned().unwrap_or_default()
    }

    /// The names of the subscriptions to metrics of clients.
    pub fn client_metrics_names(&self) -> Vec<Arc<str>> {
        self.client_metrics.read().keys().cloned().collect()
    }
}

/// Gives the storage the settings that can change while it runs.
pub(crate) fn configure_storage(storage: &dyn Storage, time: &TimeJudge, settings: &BrokerSettings) {
    if let Some(confirmed_at) = settings.clock_confirmed_at {
        time.note_operator(confirmed_at);
    }
    if let Some(conditions) = storage.conditions() {
        let case = settings.is_retention_paused.then(|| Case::of_broker(&"log.retention.paused is true"));
        conditions.set(&RETENTION_PAUSED, Vec::from_iter(case));
    }
    storage.set_producer_expiration(settings.producer_id_expiration);
    storage.set_backup_history(settings.bucket.history);
    storage.set_cleaner_pace(settings.cleaner_pace);
    if let Some(cluster) = storage.cluster() {
        cluster.set_deletion_delay(settings.cluster.deletion_delay);
        cluster.set_takeover_code(settings.cluster.takeover_code.as_deref());
    }
}

pub(crate) fn case_of(owner: &SettingsOwner, detail: &str) -> Case {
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
