//! Stores who has set up each schedule and dead-letter route. The callers hold the controller's lock.
//!
//! Invariant: an owner is stored before the setting that begins its route, and stays while a setting or a pending record needs it.

use std::collections::BTreeSet;

use ottla_storage::StateStoreError;

use super::{ATTEMPTS_MAX, Controller, PAUSE_STEP, overtaken};
use crate::{
    RouteOwner, TopicRequest,
    metadata::{live_settings::RouteKey, route_sources::Outgoing},
    settings::schedule_target,
};

/// An unused owner stays for this long, because another broker may be about to store its setting.
const UNUSED_MS_MIN: u64 = 600_000;
/// How many unused owners are deleted for each new one.
const DELETIONS_MAX: usize = 4;

impl Controller {
    /// Stores the owner of the schedules that these requests will create.
    pub(super) async fn own_schedules(
        &self,
        user: Option<&RouteOwner>,
        requests: &[TopicRequest],
    ) -> Result<(), StateStoreError> {
        for request in requests {
            if let Some(target) = schedule_target(&request.settings)
                && self.catalog.creation_checker()(request).is_ok()
            {
                self.own_route(&RouteKey::of_schedule(&request.name, target), user).await?;
            }
        }
        Ok(())
    }

    /// Without a user, the route loses its earlier owner.
    pub(super) async fn own_route(
        &self,
        key: &RouteKey,
        user: Option<&RouteOwner>,
    ) -> Result<(), StateStoreError> {
        let owners = &self.env.live_settings.route_owners;
        let is_known = owners.read().contains_key(key);
        match user {
            _ if is_known => {}
            None => return Ok(()),
            Some(user) => {
                self.forget_unused_owners().await?;
                let before: usize = owners.read().iter().map(|(key, it)| it.held_bytes(key)).sum();
                self.env
                    .check_growth(
                        "owners of schedules and dead-letter routes",
                        before,
                        before + user.held_bytes(key),
                    )
                    .map_err(|why| StateStoreError::Refused(why.into()))?;
            }
        }
        for attempt in 1..=ATTEMPTS_MAX {
            if self.try_store_owner(key, user).await? {
                return Ok(());
            }
            tokio::time::sleep(PAUSE_STEP * attempt).await;
            self.follow().await?;
        }
        Err(overtaken())
    }

    async fn forget_unused_owners(&self) -> Result<(), StateStoreError> {
        let settings = &self.env.live_settings;
        let now = self.env.clock.wall();
        let is_named = |key: &RouteKey| {
            let named = match key.has_dead_letters {
                true => settings.queue_settings(&key.source).dead_letters,
                false => self
                    .catalog
                    .topics()
                    .named(&key.source)
                    .and_then(|it| it.settings.schedule_target.clone()),
            };
            named.as_ref() == Some(&key.target)
        };
        let is_unused = |key: &RouteKey| {
            let since = settings.route_owners.read().get(key).map(|it| it.since);
            since.is_some_and(|it| it.0.abs_diff(now.0) > UNUSED_MS_MIN) && !is_named(key)
        };
        let mut unused = Vec::from_iter(settings.route_owners.read().keys().cloned());
        unused.retain(is_unused);
        if unused.is_empty() {
            return Ok(());
        }
        let mut pending = BTreeSet::new();
        for summary in self.env.storage.groups().routes().await? {
            pending.extend(RouteKey::of(&Outgoing::of(&summary.route).map_or(summary.route, |it| it.origin)));
        }
        unused.retain(|key| !pending.contains(key));
        for key in unused.iter().take(DELETIONS_MAX) {
            // Each deletion also reads the settings that other brokers have changed.
            if !is_unused(key) || !self.try_store_owner(key, None).await? {
                break;
            }
        }
        Ok(())
    }

    /// Returns `false` like [`store_settings`](Self::store_settings).
    async fn try_store_owner(
        &self,
        key: &RouteKey,
        user: Option<&RouteOwner>,
    ) -> Result<bool, StateStoreError> {
        if !self.store_settings(key.to_stored(), user.map(RouteOwner::to_stored).unwrap_or_default()).await? {
            return Ok(false);
        }
        let owners = &self.env.live_settings.route_owners;
        match user {
            Some(user) => owners.write().insert(key.clone(), user.clone()),
            None => owners.write().remove(key),
        };
        // The next change needs the new version of the settings.
        self.follow().await.map(|()| true)
    }
}
