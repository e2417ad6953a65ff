//! Stores texts of the broker as the settings of groups with reserved ids. So every storage, backup and cluster has them.

use std::{sync::Arc, time::Duration};

use ottla_storage::{NOTE_SETTING, StateStoreError, Storage, StoredSettings, note_owner};

use crate::Ownership;

const ATTEMPTS_MAX: u32 = 40;
const PAUSE_STEP: Duration = Duration::from_millis(5);

#[derive(Clone)]
pub(crate) struct Notes {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) ownership: Arc<Ownership>,
}

impl Notes {
    /// Calls `change` with the stored text, and stores its result if there is one. It begins again if another broker has changed settings meanwhile.
    pub(crate) async fn update(
        &self,
        name: &str,
        mut change: impl FnMut(Option<&str>) -> Option<String>,
    ) -> Result<(), StateStoreError> {
        let store = self.storage.settings();
        let owner = note_owner(name);
        for attempt in 1..=ATTEMPTS_MAX {
            let seen = self.ownership.peers().versions().await?.settings;
            let stored =
                store.load_settings().await?.remove(&owner).and_then(|mut it| it.remove(NOTE_SETTING));
            let Some(text) = change(stored.as_deref()).filter(|it| Some(it) != stored.as_ref()) else {
                return Ok(());
            };
            if store
                .replace_settings(owner.clone(), StoredSettings::from([(NOTE_SETTING.into(), text)]), seen)
                .await?
            {
                return Ok(());
            }
            tokio::time::sleep(PAUSE_STEP * attempt).await;
        }
        Err(StateStoreError::Refused("other brokers keep changing the settings".into()))
    }
}
