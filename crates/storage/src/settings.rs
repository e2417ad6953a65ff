//! The store of settings that clients changed while the broker ran, except those of topics.

use std::{collections::BTreeMap, future::Future};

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
pub trait SettingStore: Send + Sync + 'static {
    /// All settings, by owner. Owners without settings are left out.
    fn load_settings(
        &self,
    ) -> impl Future<Output = Result<BTreeMap<SettingsOwner, StoredSettings>, StateStoreError>> + Send;

    /// Replaces all settings of an owner. This is durable when the call returns.
    ///
    /// `seen` is the [version](crate::Versions::settings) at which the caller has read the old settings. The store of a
    /// cluster returns `false`, and changes nothing, if any settings have changed since. Other stores return `true`.
    fn replace_settings(
        &self,
        owner: SettingsOwner,
        settings: StoredSettings,
        seen: u64,
    ) -> impl Future<Output = Result<bool, StateStoreError>> + Send;
}
