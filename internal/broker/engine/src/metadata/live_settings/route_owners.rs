//! The users who have set up schedules and dead-letter routes.
//!
//! An owner is not a setting of its topic or group, because pending records outlive those settings.
//! So the store has each owner as the settings of a group with a reserved id.

use std::sync::Arc;

use ottla_records::TimestampMs;
use ottla_security::Client;
use ottla_storage::{Route, SettingsOwner, StoredSettings};

use crate::{metadata::route_sources::source_name, settings::ENTRY_BYTES};

const PREFIX: &str = "__route_owner ";

/// The user with whose permissions the broker writes the records of a route.
#[derive(Clone, Debug)]
pub struct RouteOwner {
    pub(crate) principal: String,
    /// The address from which the user has set up the route.
    pub(crate) host: String,
    pub(crate) since: TimestampMs,
}

/// The routes from one source to all partitions of one target. They share an owner.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct RouteKey {
    pub(crate) has_dead_letters: bool,
    pub(crate) target: Arc<str>,
    pub(crate) source: Arc<str>,
}

impl RouteOwner {
    pub(crate) fn client(&self) -> Client<'_> {
        Client { principal: &self.principal, host: &self.host }
    }

    /// An incomplete row still counts as an owner, because a route without one may write anywhere.
    pub(super) fn of_stored(stored: &StoredSettings) -> Self {
        let text = |name: &str| stored.get(name).cloned().unwrap_or_default();
        let since = TimestampMs(text("since").parse().unwrap_or(0));
        Self { principal: text("principal"), host: text("host"), since }
    }

    pub(crate) fn to_stored(&self) -> StoredSettings {
        let mut stored = StoredSettings::new();
        stored.insert("principal".into(), self.principal.clone());
        stored.insert("host".into(), self.host.clone());
        stored.insert("since".into(), self.since.0.to_string());
        stored
    }

    pub(crate) fn held_bytes(&self, key: &RouteKey) -> usize {
        ENTRY_BYTES + self.principal.len() + key.source.len() + key.target.len()
    }
}

impl RouteKey {
    /// `None` if the records are cancelled.
    pub(crate) fn of(route: &Route) -> Option<Self> {
        let target = route.topic()?.clone();
        let source = source_name(route).into();
        Some(Self { has_dead_letters: route.has_dead_letters(), target, source })
    }

    pub(crate) fn of_schedule(source: &str, target: &str) -> Self {
        Self { has_dead_letters: false, target: target.into(), source: source.into() }
    }

    /// `None` for the id of a real group.
    pub(crate) fn of_stored(group: &str) -> Option<Self> {
        let (has_dead_letters, rest) = group.strip_prefix(PREFIX)?.split_once(' ')?;
        let (target, source) = rest.split_once(' ')?;
        Some(Self {
            has_dead_letters: has_dead_letters.parse().ok()?,
            target: target.into(),
            source: source.into(),
        })
    }

    pub(crate) fn to_stored(&self) -> SettingsOwner {
        SettingsOwner::Group(format!("{PREFIX}{} {} {}", self.has_dead_letters, self.target, self.source))
    }
}
