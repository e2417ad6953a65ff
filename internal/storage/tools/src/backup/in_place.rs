//! Gives a snapshot the precautions of a restore, without a copy of its files.

use std::{path::Path, sync::Arc};

use ottla_records::TimestampMs;
use ottla_storage::Disk;
use ottla_storage_local::STATE_FILE;
use ottla_storage_state::AdoptingDb;

use super::{
    BackupError, RESTORE_NOTE, RestoreNote,
    clients::{fence, open_transactions},
    known,
};
use crate::inspect::{
    ReadOnlyDisk,
    data_dir::{self, check_no_repair},
};

/// Fences the clients of the directory's original, skips its schema ids, and notes the age of the data. No record changes, and
/// an interrupted call can be repeated.
pub fn restore_in_place(dir: &Path, now: TimestampMs) -> Result<(), BackupError> {
    if !dir.join(STATE_FILE).is_file() {
        return Err(BackupError::NoDataDirectory { dir: dir.into() });
    }
    let _lock = data_dir::lock(dir)?;
    restore_locked(dir, now)
}

/// Like [`restore_in_place`], for a caller that holds the directory's lock.
pub fn restore_locked(dir: &Path, now: TimestampMs) -> Result<(), BackupError> {
    let disk: Arc<dyn Disk> = Arc::new(ReadOnlyDisk::new());
    let state = dir.join(STATE_FILE);
    check_no_repair(&*disk, dir)?;
    // This comes first, because each commit changes the times of files.
    let note = RestoreNote::of_idle(&*disk, dir)?;
    let db = AdoptingDb::open(state.clone())?;
    db.store_note(RESTORE_NOTE, &note.to_text())?;
    db.skip_schema_ids(now)?;
    drop(db);
    fence(&state, AdoptingDb::open, now, &|| open_transactions(&disk, dir, &known(&state)?))
}
