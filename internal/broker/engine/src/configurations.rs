//! Keeps the stored configurations of a cluster's brokers up to date. `settings/agreed.rs` derives the effective settings from them.
//!
//! Invariant: a configuration counts until its broker replaces it, or has been away for an hour. So a broker with an outdated
//! file deletes nothing early while the others restart.

use std::{sync::Arc, time::Duration};

use ottla_lean::SortedMap;
use ottla_storage::{SettingsOwner, StateStoreError, StoredSettings};

use crate::{
    broker::Broker,
    settings::{Configurations, unknown_configuration},
};

/// How often a broker looks for absent brokers, if nothing else happens.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const ABSENCE_MAX: Duration = Duration::from_secs(3600);

/// One broker's watch over the stored configurations.
#[derive(Default)]
pub(crate) struct ConfigurationWatch {
    /// Since when each broker with a stored configuration has been away.
    absences: SortedMap<i32, Duration>,
    /// The version of the settings that was checked last, and the warnings about it.
    reported: (Option<u64>, Vec<String>),
}

impl ConfigurationWatch {
    /// Makes the changes that are due, and warns if this broker's configuration has been overruled.
    pub(crate) async fn check(&mut self, broker: &Arc<Broker>) {
        let (own, view) = (&broker.client_settings, broker.view());
        let is_member = |node| view.nodes.iter().any(|it| it.id == node);
        let gone = self.gone(&own.configurations.read(), is_member, broker.clock().monotonic());
        if broker.is_in_touch() && broker.next_configuration(&gone).is_some() {
            let store = async move |broker: Arc<Broker>| broker.store_configurations(&gone).await;
            let _only_at_shutdown = broker.change_topics(store).await;
        }
        let version = Some(broker.settings_version());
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

impl Broker {
    /// Stores this broker's configuration, notes the members that do not tell theirs, and forgets those that are `gone`. The caller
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
            self.failed("storing the configuration of a broker", &error);
        }
    }

    /// A broker whose stored configuration must change, with the new one.
    fn next_configuration(&self, gone: &[i32]) -> Option<(i32, StoredSettings)> {
        let (cluster, configured) = (self.cluster()?, &self.client_settings.configured);
        let (me, own, view) = (configured.node_id, configured.to_share(), cluster.view());
        let mut old = Vec::from_iter(view.nodes.iter().map(|node| node.id));
        old.retain(|node| *node != me && !cluster.answers_calls(*node));
        let stored = self.client_settings.configurations.read();
        // This comes first, because the broker's new configuration may permit deletions.
        if let Some(node) = old.into_iter().find(|node| !stored.contains_key(node)) {
            return Some((node, unknown_configuration()));
        }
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
        let mut all = self.client_settings.configurations.read().clone();
        all.insert(node, stored.clone());
        let (before, mut after) = (self.settings(), self.client_settings.configured.clone());
        after.agree_with(&all);
        let after = after.with_changes_of(&before);
        if self.prepare_views(&after).await?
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_gone_after_an_hour_without_a_return() {
        let stored = Configurations::from([1, 2].map(|node| (node, unknown_configuration())));
        let mut watch = ConfigurationWatch::default();
        for (minute, is_back, gone) in
            [(0, false, 0), (50, true, 0), (70, false, 0), (129, false, 0), (130, false, 1)]
        {
            let found = watch.gone(&stored, |node| node == 1 || is_back, Duration::from_secs(60 * minute));
            assert_eq!(found, [2][..gone], "minute {minute}");
        }
    }
}
