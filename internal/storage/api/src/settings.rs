//! The store of settings that clients changed while the broker ran, except those of topics. It also keeps
//! some configured settings for the next start.

use std::collections::BTreeMap;

use async_trait::async_trait;

use crate::StateStoreError;

/// The owner of stored settings.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum SettingsOwner {
    AllBrokers,
    /// The broker that uses this store, whatever its id is.
    ThisBroker,
    /// A group, by its id.
    Group(String),
    /// A subscription to metrics of clients, by its name (KIP-714).
    ClientMetrics(String),
    /// The configuration of the broker with this node id, as far as the brokers of its cluster must agree on it. No client sets it.
    Configuration(i32),
}

/// Settings by name, with the values as given.
pub type StoredSettings = BTreeMap<String, String>;

/// The start of the group ids under which the broker stores its notes. It looks like the owner of a route, but no
/// topic is named `#`.
const NOTE_PREFIX: &str = "__route_owner false # ";
/// The setting that has the text of a note.
pub const NOTE_SETTING: &str = "text";

/// The note that exists once the data has had the user `admin`.
pub const ADMIN_NOTE: &str = "admin.created";
/// The note with a JSON array of the removed users who have lost only their passwords so far.
pub const PERMISSIONS_NOTE: &str = "removed.users";
/// The note with a JSON array of the removed users who may still have MQTT sessions.
pub const SESSIONS_NOTE: &str = "removed.users.mqtt";
/// The note with the `count` of all removals of users, and the names of the latest `users`. It tells a reused name from a new password.
pub const REMOVALS_NOTE: &str = "removed.users.latest";

pub fn note_owner(name: &str) -> SettingsOwner {
    SettingsOwner::Group(format!("{NOTE_PREFIX}{name}"))
}

/// Whether these stored settings are a note of the broker.
pub fn is_note(owner: &SettingsOwner) -> bool {
    matches!(owner, SettingsOwner::Group(id) if id.starts_with(NOTE_PREFIX))
}

#[async_trait]
pub trait SettingStore: Send + Sync + 'static {
    /// All settings, by owner. Owners without settings are left out.
    async fn load_settings(&self) -> Result<BTreeMap<SettingsOwner, StoredSettings>, StateStoreError>;

    /// Replaces all settings of an owner. This is durable when the call returns.
    ///
    /// `seen` is the [version](crate::Versions::settings) at which the caller has read the old settings. The store of a
    /// cluster returns `false`, and changes nothing, if any settings have changed since. Other stores return `true`.
    async fn replace_settings(
        &self,
        owner: SettingsOwner,
        settings: StoredSettings,
        seen: u64,
    ) -> Result<bool, StateStoreError>;

    /// The configured settings that an earlier start has stored. `None` if no start has stored any.
    async fn load_configured(&self) -> Result<Option<StoredSettings>, StateStoreError>;

    /// Replaces these settings. Their values have no line breaks.
    async fn store_configured(&self, settings: StoredSettings) -> Result<(), StateStoreError>;
}

/// Settings as lines of the form `name=value`.
pub fn settings_to_text(settings: &StoredSettings) -> String {
    settings.iter().map(|(name, value)| format!("{name}={value}\n")).collect()
}

/// Reads the result of [`settings_to_text`].
pub fn settings_from_text(text: &str) -> StoredSettings {
    text.lines()
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.into(), value.into()))
        .collect()
}
