//! Settings in memory.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use ottla_storage::{SettingStore, SettingsOwner, StateStoreError, StoredSettings};
use parking_lot::Mutex;

/// A [`SettingStore`] in memory. Clones share the same data.
#[derive(Clone, Debug, Default)]
pub struct MemorySettings {
    changed: Arc<Mutex<BTreeMap<SettingsOwner, StoredSettings>>>,
    configured: Arc<Mutex<Option<StoredSettings>>>,
}

#[async_trait]
impl SettingStore for MemorySettings {
    async fn load_settings(&self) -> Result<BTreeMap<SettingsOwner, StoredSettings>, StateStoreError> {
        Ok(self.changed.lock().clone())
    }

    async fn replace_settings(
        &self,
        owner: SettingsOwner,
        settings: StoredSettings,
        _seen: u64,
    ) -> Result<bool, StateStoreError> {
        let mut stored = self.changed.lock();
        if settings.is_empty() {
            stored.remove(&owner);
        } else {
            stored.insert(owner, settings);
        }
        Ok(true)
    }

    async fn load_configured(&self) -> Result<Option<StoredSettings>, StateStoreError> {
        Ok(self.configured.lock().clone())
    }

    async fn store_configured(&self, settings: StoredSettings) -> Result<(), StateStoreError> {
        *self.configured.lock() = Some(settings);
        Ok(())
    }
}
