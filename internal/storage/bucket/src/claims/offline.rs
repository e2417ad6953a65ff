//! The operator's decisions about the bucket of a stopped broker. They send no request.

use std::{io::ErrorKind, path::Path};

use ottla_storage::Disk;
use ottla_storage_files::data_dir::DirLock;
use ottla_storage_local::{STATE_FILE, catalog::Catalog, formats::lock};
use ottla_storage_state::AdoptingDb;

use super::{
    ClaimError, Journal,
    note::{BUCKET_FILE, Note},
};

/// Makes the directory forget its bucket. Returns whether it has lost remote files, which needs `may_lose_remote`.
pub fn leave(disk: &dyn Disk, dir: &Path, may_lose_remote: bool) -> Result<bool, ClaimError> {
    let _lock = lock_data(dir)?;
    let io = |error| ClaimError::Io { path: dir.into(), error };
    let catalog = Catalog::of_idle(AdoptingDb::open(dir.join(STATE_FILE))?);
    let has_remote_files = catalog.has_remote_files().map_err(io)?;
    if has_remote_files && !may_lose_remote {
        return Err(ClaimError::HasRemoteFiles);
    }
    catalog.clear().map_err(io)?;
    drop(catalog);
    match disk.remove_file(&dir.join(BUCKET_FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        removed => removed.and_then(|()| Ok(disk.sync_dir(dir)?)).map_err(io)?,
    }
    Ok(has_remote_files)
}

/// Lets a copied directory use the bucket of its original, and returns the URL. A start still refuses an outdated copy.
pub fn keep(disk: &dyn Disk, dir: &Path) -> Result<String, ClaimError> {
    let (_lock, note) = lock_claimed(disk, dir)?;
    note.write(disk, dir)?;
    Ok(note.url)
}

/// Lets the next start take the directory's bucket from any other broker. Returns the URL.
pub fn take_back(disk: &dyn Disk, dir: &Path) -> Result<String, ClaimError> {
    let (_lock, note) = lock_claimed(disk, dir)?;
    let asked = (Journal { disk, dir }).ask_to_take_back(note.claim);
    asked.map_err(|error| ClaimError::Io { path: dir.join(BUCKET_FILE), error })?;
    note.write(disk, dir)?;
    Ok(note.url)
}

fn lock_claimed(disk: &dyn Disk, dir: &Path) -> Result<(DirLock, Note), ClaimError> {
    let lock = lock_data(dir)?;
    let note = Note::read(disk, dir)?;
    if note.has_claim() { Ok((lock, note)) } else { Err(ClaimError::NoBucket { dir: dir.into() }) }
}

fn lock_data(dir: &Path) -> Result<DirLock, ClaimError> {
    if dir.join(STATE_FILE).try_exists().is_ok_and(|exists| !exists) {
        return Err(ClaimError::NoBucket { dir: dir.into() });
    }
    Ok(lock(dir)?)
}
