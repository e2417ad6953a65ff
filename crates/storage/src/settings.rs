//! The store of settings that clients changed while the broker ran, except those of topics.

use std::collections::BTreeMap;

use async_trait::async_trait;

use crate::StateStoreError;

/// The owner of stored settings.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum SettingsOwner {
    /// All brokers.
    AllBrokers,
    /// The broker that uses this store, whatever its id is.
    ThisBroker,
    /// A group, by its id.
    Group(String),
    /// A subscription to metrics of clients, by its name (KIP-714).
    ClientMetrics(String),
}

/// Settings by name, with the values as given.
pub type StoredSettings = BTreeMap<String, String>;

/// The store of settings.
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
}
