//! Keeps the stored configurations of a cluster's brokers up to date. `ottla-settings` derives the effective settings from them.
//!
//! Invariant: a configuration counts until its broker replaces it, or has been away for an hour. So a broker with an outdated
//! file deletes nothing early while the others restart.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ottla_health::catalogue::CLEANUP_POLICIES_DIFFER;
use ottla_storage::{SettingsOwner, StateStoreError, Storage, StoredSettings, conditions::Case};

use super::Controller;
use crate::{
    settings::{BrokerSettings, Configurations, configurations, different_cleanup_policies},
    topics::catalog::prepare_stored_views,
};

const ABSENCE_MAX: Duration = Duration::from_secs(3600);

/// One broker's watch over the stored configurations.
#[derive(Default)]
pub(super) struct ConfigurationWatch {
    /// Since when each broker with a stored configuration has been away.
    absences: BTreeMap<i32, Duration>,
    /// The version of the settings that was checked last, and the warnings about it.
    reported: (Option<u64>, Vec<String>),
}

impl ConfigurationWatch {
    /// Makes the changes that are due, and warns if this broker's configuration has been overruled.
    pub(super) async fn check(&mut self, controller: &Arc<Controller>) {
        let own = &controller.env.live_settings;
        let view = controller.env.ownership.view();
        let is_member = |node| view.nodes.iter().any(|it| it.id == node);
        let gone = self.gone(&own.configurations.read(), is_member, controller.env.clock.monotonic());
        if controller.env.ownership.is_in_touch() && controller.next_configuration(&gone).is_some() {
            let store = async move |controller: Arc<Controller>| controller.store_configurations(&gone).await;
            let _only_at_shutdown = controller.change(store).await;
        }
        let policies = different_cleanup_policies(&own.configurations.read());
        controller
            .env
            .conditions
            .set(&CLEANUP_POLICIES_DIFFER, Vec::from_iter(policies.map(|it| Case::of_broker(&it))));
        let version = Some(controller.env.live_settings.settings_version());
        if self.reported.0 != version {
            let warnings = own.configured.clone().agree_with(&own.configurations.read());
            // No condition: configurations differ during each rolling change, and the brokers agree on the safe value.
            warnings.iter().filter(|it| !self.reported.1.contains(it)).for_each(|it| tracing::warn!("{it}"));
            self.reported = (version, warnings);
        }
    }

    /// The brokers that have been away for too long.
    fn gone(&mut self, stored: &Configurations, is_member: impl Fn(i32) -> bool, now: Duration) -> Vec<i32> {
        let absent = stored.keys().filter(|node| !is_member(**node));
        self.absences = absent.map(|node| (*node, self.absences.get(node).copied().unwrap_or(now))).collect();
        let long = self.absences.iter().filter(|(_, since)| now >= **since + ABSENCE_MAX);
        long.map(|(node, _)| *node).collect()
    }
}

impl Controller {
    /// Stores this broker's configuration, and forgets those that are `gone`. The caller
    /// must be the only one that changes settings. After a failure, the next check tries again.
    pub(crate) async fn store_configurations(&self, gone: &[i32]) {
        let changes = async {
            while let Some((node, stored)) = self.next_configuration(gone) {
                self.try_store_configuration(node, stored).await?;
                self.follow().await?;
            }
            Ok::<_, StateStoreError>(())
        };
        if let Err(error) = changes.await {
            self.env.failures.failed("storing the configuration of a broker", &error);
        }
    }

    /// A broker whose stored configuration must change, with the new one.
    fn next_configuration(&self, gone: &[i32]) -> Option<(i32, StoredSettings)> {
        let ownership = &self.env.ownership;
        let configured = &self.env.live_settings.configured;
        if ownership.owns_all_shards() {
            return None;
        }
        let me = configured.node_id;
        let own = configured.to_share();
        let view = ownership.view();
        let stored = self.env.live_settings.configurations.read();
        if stored.get(&me) != Some(&own) {
            return Some((me, own));
        }
        let is_away = |node: i32| node != me && view.nodes.iter().all(|it| it.id != node);
        let node = gone.iter().find(|node| stored.contains_key(node) && is_away(**node))?;
        Some((*node, StoredSettings::new()))
    }

    /// Changes nothing if another broker has made a change in the meantime.
    async fn try_store_configuration(
        &self,
        node: i32,
        stored: StoredSettings,
    ) -> Result<(), StateStoreError> {
        let mut all = self.env.live_settings.configurations.read().clone();
        all.insert(node, stored.clone());
        let (before, mut after) = (self.env.settings(), self.env.live_settings.configured.clone());
        after.agree_with(&all);
        let after = after.with_changes_of(&before);
        if self.catalog.prepare_views(&after).await?
            && self.store_settings(SettingsOwner::Configuration(node), stored).await?
        {
            for [before, now] in after.shortened(&before.to_share()) {
                // No condition: the operator has asked for the shorter retention.
                tracing::warn!(
                    "no broker asks for {before} any more, so the cluster deletes data as {now} says"
                );
            }
        }
        Ok(())
    }
}

/// Adds the settings of an earlier start that must not get lost, and stores those of this one. Returns the added ones.
pub(crate) async fn remember_configured(
    storage: &dyn Storage,
    settings: &mut BrokerSettings,
) -> Result<Option<StoredSettings>, StateStoreError> {
    let earlier = storage.settings().load_configured().await?;
    let brokers = match storage.cluster() {
        Some(_) => configurations(storage.settings().load_settings().await?),
        None => Configurations::new(),
    };
    // In a cluster, the last start may be that of a broker with an outdated file. So this broker's own last start comes first.
    let own = brokers.get(&settings.node_id);
    let kept = earlier.as_ref().map(|earlier| {
        own.into_iter().chain([earlier]).flat_map(|it| settings.keep_remembered(it)).collect()
    });
    // A cluster warns when its brokers agree on the shorter value.
    for [before, now] in
        earlier.iter().filter(|_| brokers.is_empty()).flat_map(|earlier| settings.shortened(earlier))
    {
        // No condition: the operator has asked for the shorter retention.
        tracing::warn!(
            "this broker has {now}, so it deletes data that the previous start has kept with {before}"
        );
    }
    let configured = settings.to_remember();
    if earlier.as_ref() != Some(&configured) || (own.is_none() && !brokers.is_empty()) {
        let storing = async {
            // Each stored configuration leads to the settings on which the brokers have agreed so far.
            if let Some(earlier) = brokers.values().next().or(earlier.as_ref()) {
                while !prepare_stored_views(storage, earlier, settings).await? {}
            }
            storage.settings().store_configured(configured).await
        };
        match storing.await {
            // The broker must start, so that somebody can delete topics.
            Err(error @ StateStoreError::DiskFull) => {
                // No condition: the full disk has its own, and the next start stores the retention.
                tracing::warn!("the configured retention is not stored: {error}")
            }
            stored => stored?,
        }
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_gone_after_an_hour_without_a_return() {
        let stored = Configurations::from([1, 2].map(|node| (node, StoredSettings::new())));
        let mut watch = ConfigurationWatch::default();
        for (minute, is_back, gone) in
            [(0, false, 0), (50, true, 0), (70, false, 0), (129, false, 0), (130, false, 1)]
        {
            let found = watch.gone(&stored, |node| node == 1 || is_back, Duration::from_secs(60 * minute));
            assert_eq!(found, [2][..gone], "minute {minute}");
        }
    }
}
