//! The note that the last backup of a data directory began with a key. It is in the state database, so it outlasts
//! `ottla storage leave-bucket`, and every restore has it.

use std::path::Path;

use ottla_budget::block_thread_on;
use ottla_storage::{NOTE_SETTING, Storage, StoredSettings, note_owner};
use ottla_storage_local::{LocalStorage, STATE_FILE, StateError};
use ottla_storage_state::ReadOnlyStateDb;

use crate::{Bucket, claims::ClaimError};

const NOTE: &str = "backup.encrypted";

/// Whether a directory that no broker uses has the note.
pub fn was_encrypted(dir: &Path) -> Result<bool, StateError> {
    Ok(ReadOnlyStateDb::open(&dir.join(STATE_FILE))?.settings()?.contains_key(&note_owner(NOTE)))
}

/// Notes whether a new backup is encrypted. Only `is_key_off` lets one in clear text follow an encrypted one.
pub(crate) fn begin_backup(
    storage: &LocalStorage,
    bucket: &Bucket,
    is_key_off: bool,
) -> Result<(), ClaimError> {
    let store = storage.settings();
    let was_encrypted = block_thread_on(store.load_settings())?.contains_key(&note_owner(NOTE));
    let note = match (was_encrypted, bucket.is_encrypted()) {
        (false, true) => [(NOTE_SETTING.into(), "true".into())].into(),
        (true, false) if is_key_off => StoredSettings::new(),
        (true, false) => return Err(ClaimError::WasEncrypted { url: bucket.url().into() }),
        _ => return Ok(()),
    };
    block_thread_on(store.replace_settings(note_owner(NOTE), note, 0))?;
    Ok(())
}
