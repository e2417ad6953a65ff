//! Changes of settings that clients ask for. In a cluster, a change is repeated if another broker's change came first.
//!
//! Invariant: a change is stored before it acts.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use ottla_health::catalogue::IGNORED_SETTINGS;
use ottla_storage::{SettingsOwner, StateStoreError, StoredSettings};

use super::{ATTEMPTS_MAX, Controller, PAUSE_STEP, overtaken};
use crate::{
    AlterError, LiveSettings, Requester, RouteOwner, Topic, Topics,
    metadata::live_settings::{RouteKey, case_of, configure_storage},
    settings::{BrokerSettings, Brokers, ClientMetricsSettings, Scope, SettingChanges, TopicSettings},
    topics::{
        deletion_log::{log_shortened, shortened_settings},
        restore_points,
    },
};

/// How many groups can have settings of their own. They are all in memory.
const GROUPS_MAX: usize = 10_000;
/// How many subscriptions to metrics there can be. They are all in memory.
const SUBSCRIPTIONS_MAX: usize = 500;
/// The maximum length of the name of such a group or subscription, in bytes.
const NAME_BYTES_MAX: usize = 1000;
/// The maximum length of all values of a group or a subscription together, in bytes.
const VALUES_BYTES_MAX: usize = 4000;

/// The owner of the changed settings. Topics and groups come with the user who changes them.
enum Owner {
    Topic(String, Option<RouteOwner>, Requester),
    Brokers(Brokers, Requester),
    Group(Arc<str>, Option<RouteOwner>),
    ClientMetrics(Arc<str>),
}

/// [`Controller::alter_topic`] for a client. The log names it if the changes delete records. `user` owns the schedule if the changes
/// set it up.
pub async fn alter_topic(
    controller: &Arc<Controller>,
    requester: Requester,
    user: Option<RouteOwner>,
    topic: &str,
    changes: SettingChanges,
    validate_only: bool,
) -> Result<(), AlterError> {
    let owner = Owner::Topic(topic.into(), user, requester);
    controller.alter(owner, changes, validate_only).await
}

impl Requester {
    /// [`Controller::alter_broker`] for a client. The log names it if topics then keep fewer records.
    pub async fn alter_broker(
        &self,
        controller: &Arc<Controller>,
        whose: Brokers,
        changes: SettingChanges,
        validate_only: bool,
    ) -> Result<(), AlterError> {
        controller.alter(Owner::Brokers(whose, self.clone()), changes, validate_only).await
    }
}

impl Controller {
    /// Changes settings of a topic, or only checks the changes if `validate_only` is set. They act at once. The
    /// change completes even if the caller is dropped.
    ///
    /// # Errors
    /// See [`AlterError`]. Then no setting changes.
    pub async fn alter_topic(
        self: &Arc<Self>,
        topic: &str,
        changes: SettingChanges,
        validate_only: bool,
    ) -> Result<(), AlterError> {
        alter_topic(self, Requester::program(), None, topic, changes, validate_only).await
    }

    /// Changes settings of the broker, like [`alter_topic`](Self::alter_topic).
    ///
    /// # Errors
    /// See [`AlterError`]. Then no setting changes.
    pub async fn alter_broker(
        self: &Arc<Self>,
        whose: Brokers,
        changes: SettingChanges,
        validate_only: bool,
    ) -> Result<(), AlterError> {
        Requester::program().alter_broker(self, whose, changes, validate_only).await
    }

    /// Changes settings of a group, which need not exist, like [`alter_topic`](Self::alter_topic).
    ///
    /// # Errors
    /// See [`AlterError`]. Then no setting changes.
    pub async fn alter_group(
        self: &Arc<Self>,
        group: &str,
        changes: SettingChanges,
        validate_only: bool,
    ) -> Result<(), AlterError> {
        self.alter_group_as(None, group, changes, validate_only).await
    }

    /// The same for a user, who owns the dead-letter route if the changes set it up.
    pub async fn alter_group_as(
        self: &Arc<Self>,
        user: Option<RouteOwner>,
        group: &str,
        changes: SettingChanges,
        validate_only: bool,
    ) -> Result<(), AlterError> {
        self.alter(Owner::Group(group.into(), user), changes, validate_only).await
    }

    /// Changes a subscription to metrics of clients, like [`alter_topic`](Self::alter_topic). One without settings
    /// does not exist.
    ///
    /// # Errors
    /// See [`AlterError`]. Then no setting changes.
    pub async fn alter_client_metrics(
        self: &Arc<Self>,
        name: &str,
        changes: SettingChanges,
        validate_only: bool,
    ) -> Result<(), AlterError> {
        self.alter(Owner::ClientMetrics(name.into()), changes, validate_only).await
    }

    /// The topics that may keep fewer records after these changes.
    fn shortened_topics(&self, owner: &Owner, changes: &SettingChanges) -> Vec<Arc<Topic>> {
        let (topics, broker) = (self.catalog.topics(), self.env.settings());
        match owner {
            Owner::Topic(name, ..) => {
                // A view without a retention of its own gets that of its topic.
                let may_keep_less = |topic: &Topic| {
                    topic.given.changed(changes).is_ok_and(|given| {
                        topic.is_view()
                            || !shortened_settings((&topic.given, &broker), (&given, &broker)).is_empty()
                    })
                };
                Vec::from_iter(topics.named(name).filter(|it| may_keep_less(it)).cloned())
            }
            Owner::Brokers(whose, _) => {
                let plain = &TopicSettings::default();
                let keep_less = broker
                    .changed(*whose, changes)
                    .is_ok_and(|new| !shortened_settings((plain, &broker), (plain, &new)).is_empty());
                if keep_less { topics.all().cloned().collect() } else { Vec::new() }
            }
            Owner::Group(..) | Owner::ClientMetrics(_) => Vec::new(),
        }
    }

    async fn alter(
        self: &Arc<Self>,
        mut owner: Owner,
        changes: SettingChanges,
        validate_only: bool,
    ) -> Result<(), AlterError> {
        if !validate_only {
            let shortened = self.shortened_topics(&owner, &changes);
            // Retention goes on without a restore point. The plan of the change has asked the operator about that.
            let _ = restore_points::make_for(&self.env, &shortened).await;
        }
        if let Owner::Topic(_, _, requester) | Owner::Brokers(_, requester) = &mut owner {
            *requester = requester.beginning(&self.env);
        }
        let changed = self.change(async move |this| {
            for attempt in 1..=ATTEMPTS_MAX {
                // `change` ignores a failure of this call. With outdated settings, a change could seem unnecessary.
                this.follow().await?;
                let is_done = match &owner {
                    Owner::Topic(name, user, requester) => {
                        this.try_alter_topic(requester, user.as_ref(), name, &changes, validate_only).await
                    }
                    Owner::Brokers(whose, requester) => {
                        this.try_alter_broker(requester, *whose, &changes, validate_only).await
                    }
                    Owner::Group(id, user) => {
                        this.try_alter_group(user.as_ref(), id, &changes, validate_only).await
                    }
                    Owner::ClientMetrics(name) => {
                        this.try_alter_client_metrics(name, &changes, validate_only).await
                    }
                };
                if is_done? {
                    match owner {
                        _ if validate_only => {}
                        Owner::Brokers(..) => this.env.notices.set_without_effect(Scope::Broker, &changes),
                        Owner::Group(..) => this.env.notices.set_without_effect(Scope::Group, &changes),
                        // For a topic, this depends on the values, so `try_alter_topic` logs it.
                        Owner::Topic(..) | Owner::ClientMetrics(_) => {}
                    }
                    return Ok(());
                }
                tokio::time::sleep(PAUSE_STEP * attempt).await;
            }
            Err(overtaken().into())
        });
        changed.await?
    }

    /// Returns `false`, and changes nothing, if another broker has changed any settings in the meantime.
    pub(super) async fn store_settings(
        &self,
        owner: SettingsOwner,
        settings: StoredSettings,
    ) -> Result<bool, StateStoreError> {
        let seen = self.env.ownership.followed.lock().settings;
        let subject = case_of(&owner, "").subject;
        let is_stored = self.env.storage.settings().replace_settings(owner, settings, seen).await?;
        if is_stored {
            self.env.conditions.clear(&IGNORED_SETTINGS, &subject);
        }
        Ok(is_stored)
    }

    /// Reads the stored settings again, because another broker has changed some.
    pub(super) async fn reload_settings(&self) -> Result<(), StateStoreError> {
        let own = &self.env.live_settings;
        let stored = LiveSettings::load(&*self.env.storage, own.configured.clone()).await?;
        *own.route_owners.write() = stored.route_owners.into_inner();
        *own.disconnections.write() = stored.disconnections.into_inner();
        *own.groups.write() = std::mem::take(&mut stored.groups.write());
        *own.client_metrics.write() = stored.client_metrics.into_inner();
        *own.configurations.write() = stored.configurations.into_inner();
        self.adopt_settings(Arc::unwrap_or_clone(stored.broker.into_inner()));
        Ok(())
    }

    /// Makes the broker's settings act.
    fn adopt_settings(&self, settings: BrokerSettings) {
        self.security.configure(&settings);
        if settings.allows_without_acl != self.env.settings().allows_without_acl {
            self.catalog.announce_topic_change();
        }
        let topics = with_defaults(&self.catalog.topics(), &settings);
        configure_storage(&*self.env.storage, &self.env.time, &settings);
        *self.env.live_settings.broker.write() = Arc::new(settings);
        self.env.live_settings.version.fetch_add(1, Ordering::AcqRel);
        if let Some(topics) = topics {
            self.catalog.publish(|current| *current = topics);
        }
    }

    /// Returns `false` like [`store_settings`](Self::store_settings).
    async fn try_alter_broker(
        &self,
        requester: &Requester,
        whose: Brokers,
        changes: &SettingChanges,
        validate_only: bool,
    ) -> Result<bool, AlterError> {
        let settings = self.env.settings().changed(whose, changes)?;
        if validate_only || settings == *self.env.settings() {
            return Ok(true);
        }
        let owner = match whose {
            Brokers::All => SettingsOwner::AllBrokers,
            Brokers::This => SettingsOwner::ThisBroker,
        };
        let plain = &TopicSettings::default();
        let shortened = shortened_settings((plain, &self.env.settings()), (plain, &settings));
        if !self.catalog.prepare_views(&settings).await?
            || !self.store_settings(owner, settings.to_stored(whose)).await?
        {
            return Ok(false);
        }
        log_shortened("the topics with defaults", &shortened, requester);
        self.adopt_settings(settings);
        Ok(true)
    }

    /// Returns `false` like [`store_settings`](Self::store_settings).
    async fn try_alter_topic(
        &self,
        requester: &Requester,
        user: Option<&RouteOwner>,
        name: &str,
        changes: &SettingChanges,
        validate_only: bool,
    ) -> Result<bool, AlterError> {
        if let Some(target) = changes.schedule_target().filter(|_| !validate_only) {
            self.catalog.try_alter_topic(requester, name, changes, true).await?;
            self.own_route(&RouteKey::of_schedule(name, target), user).await?;
        }
        self.catalog.try_alter_topic(requester, name, changes, validate_only).await
    }

    /// Returns `false` like [`store_settings`](Self::store_settings).
    async fn try_alter_group(
        &self,
        user: Option<&RouteOwner>,
        group: &Arc<str>,
        changes: &SettingChanges,
        validate_only: bool,
    ) -> Result<bool, AlterError> {
        if RouteKey::of_stored(group).is_some() {
            return Err(AlterError::Limit("the broker reserves this group id".into()));
        }
        let target = || self.env.live_settings.dead_letter_target(group, changes).filter(|_| !validate_only);
        if let Some(named) = target() {
            self.try_store_group(group, changes, true).await?;
            let key = RouteKey { has_dead_letters: true, target: named, source: group.clone() };
            self.own_route(&key, user).await?;
            // Another broker may have named another topic meanwhile.
            if target() != Some(key.target) {
                return Ok(false);
            }
        }
        self.try_store_group(group, changes, validate_only).await
    }

    /// Returns `false` like [`store_settings`](Self::store_settings).
    async fn try_store_group(
        &self,
        group: &Arc<str>,
        changes: &SettingChanges,
        validate_only: bool,
    ) -> Result<bool, AlterError> {
        let settings = self.env.live_settings.group_settings(group).changed(changes, &self.env.settings())?;
        let stored = settings.to_stored();
        let groups = &self.env.live_settings.groups;
        check_limits(&groups.read(), GROUPS_MAX, group, &stored)?;
        let before: usize = groups.read().iter().map(|(id, own)| own.held_bytes(id)).sum();
        let after = before - self.env.live_settings.group_settings(group).held_bytes(group)
            + settings.held_bytes(group);
        self.env.check_growth("settings of groups", before, after).map_err(AlterError::Limit)?;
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
        self.env.live_settings.version.fetch_add(1, Ordering::AcqRel);
        Ok(true)
    }

    /// Returns `false` like [`store_settings`](Self::store_settings).
    async fn try_alter_client_metrics(
        &self,
        name: &Arc<str>,
        changes: &SettingChanges,
        validate_only: bool,
    ) -> Result<bool, AlterError> {
        let settings = self.env.live_settings.client_metrics(name).changed(changes)?;
        let stored = settings.to_stored();
        let subscriptions = &self.env.live_settings.client_metrics;
        check_limits(&subscriptions.read(), SUBSCRIPTIONS_MAX, name, &stored)?;
        let before: usize = subscriptions.read().values().map(ClientMetricsSettings::held_bytes).sum();
        let after = before - self.env.live_settings.client_metrics(name).held_bytes() + settings.held_bytes();
        self.env.check_growth("subscriptions to client metrics", before, after).map_err(AlterError::Limit)?;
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

/// Checks that an owner may have these settings.
fn check_limits<T>(
    owners: &BTreeMap<Arc<str>, T>,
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
