//! The parts of a data directory, and whether a broker is using it.

use std::{
    fs::{self, File, TryLockError},
    io::ErrorKind,
    path::{Path, PathBuf},
};

use ottla_storage::Disk;
use ottla_storage_files::{data_dir::DirLock, file_names::LOCK_FILE, repair_swap};
use ottla_storage_local::STATE_FILE;

use super::error::{InspectError, unreadable};

/// The subdirectories of a data directory, in the order in which they are read.
pub(crate) const DIRS: [&str; 3] = ["checkpoint", "wal", "logs"];

/// Whether a directory looks like a data directory.
pub(crate) fn is_data_dir(dir: &Path) -> bool {
    dir.join(STATE_FILE).is_file() || DIRS.iter().all(|part| dir.join(part).is_dir())
}

/// Locks a data directory, so that no broker starts to use it. Does not create the lock file: if it is
/// missing, no broker has ever started there.
pub(crate) fn lock(dir: &Path) -> Result<Option<DirLock>, InspectError> {
    let path = dir.join(LOCK_FILE);
    let file = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(unreadable(&path))?,
    };
    match DirLock::take(file) {
        Ok(lock) => Ok(Some(lock)),
        Err(TryLockError::WouldBlock) => Err(InspectError::InUse { dir: dir.to_path_buf() }),
        Err(TryLockError::Error(error)) => Err(unreadable(&path)(error)),
    }
}

/// The paths in a directory: first the numbered ones by number, then the others by name.
pub(crate) fn sorted(dir: &Path) -> Result<Vec<PathBuf>, InspectError> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).map_err(unreadable(dir))? {
        paths.push(entry.map_err(unreadable(dir))?.path());
    }
    let key = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_owned();
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok());
        (number.is_none(), number, name)
    };
    paths.sort_by_cached_key(key);
    Ok(paths)
}

/// Checks that no repair was interrupted after it was decided.
pub(crate) fn check_no_repair(disk: &dyn Disk, dir: &Path) -> Result<(), InspectError> {
    match repair_swap::is_unfinished(disk, dir) {
        Ok(false) => Ok(()),
        Ok(true) => Err(InspectError::RepairUnfinished { dir: dir.to_path_buf() }),
        Err((path, error)) => Err(unreadable(&path)(error)),
    }
}
