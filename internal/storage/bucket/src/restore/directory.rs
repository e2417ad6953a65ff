//! The directory that a restore fills.
//!
//! A restore that fails removes its files, and so does the next restore after a crash. Both require the mark of a restore, and a state
//! database that still has its temporary name. So neither can remove a broker's data, or a backup.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use ottla_storage::Disk;
use ottla_storage_files::{
    data_dir::{ACCESS_FILE, CLOCK_FILE, DirLock, UNFINISHED_STATE, is_incomplete},
    file_names::LOCK_FILE,
    watermark::CHECKPOINT_MARK,
};
use ottla_storage_local::{
    STATE_FILE,
    formats::{lock, sync_parents_during},
};
use ottla_storage_state::{NEW_TOPIC_LIST, TOPIC_LIST};
use ottla_storage_tools::{BackupError, target};

use super::error::{RestoreError, failed};
use crate::claims::BUCKET_FILE;

/// An empty file that tells an interrupted restore from an interrupted backup.
const MARK_FILE: &str = "restore.incomplete";

pub(super) struct NewDirectory<'a> {
    disk: &'a dyn Disk,
    pub(super) path: &'a Path,
    _lock: DirLock,
}

impl<'a> NewDirectory<'a> {
    /// Creates and locks the directory. Fails if it has anything but an interrupted restore.
    pub(super) fn lock(disk: &'a dyn Disk, path: &'a Path) -> Result<Self, RestoreError> {
        let not_empty = || RestoreError::NotEmpty { dir: path.into() };
        if !is_interrupted(path) {
            match target::check_empty(path, &[LOCK_FILE, MARK_FILE]) {
                Err(BackupError::NotEmpty { .. }) => return Err(not_empty()),
                checked => checked?,
            }
        }
        fs::create_dir_all(path).map_err(failed(path))?;
        let directory = Self { disk, path, _lock: lock(path)? };
        // Another process may have had the lock since the check.
        if path.join(STATE_FILE).exists() {
            return Err(not_empty());
        }
        directory.discard().map_err(failed(path))?;
        File::create(path.join(MARK_FILE)).map_err(failed(path))?;
        target::begin(disk, path)?;
        Ok(directory)
    }

    pub(super) fn state_file(&self) -> PathBuf {
        self.path.join(UNFINISHED_STATE)
    }

    /// Empties the subdirectories.
    pub(super) fn remove_logs(&self) -> io::Result<()> {
        let (dirs, files) = target::contents(self.disk, self.path)?;
        let is_nested = |path: &&PathBuf| path.parent() != Some(self.path);
        files.iter().filter(is_nested).try_for_each(|file| self.disk.remove_file(file))?;
        dirs.iter().skip(1).filter(is_nested).try_for_each(|dir| self.disk.remove_dir(dir))
    }

    /// Makes it a durable data directory. Returns the length of its files in bytes.
    pub(super) fn complete(self) -> Result<u64, RestoreError> {
        let complete = || target::complete(self.disk, self.path);
        Ok(sync_parents_during(self.path, complete).map_err(failed(self.path))??)
    }

    fn discard(&self) -> io::Result<()> {
        if is_interrupted(self.path) {
            self.remove_logs()?;
            for name in [BUCKET_FILE, CHECKPOINT_MARK, CLOCK_FILE, &format!("{ACCESS_FILE}.new")] {
                unless_missing(self.disk.remove_file(&self.path.join(name)))?;
            }
            for name in [TOPIC_LIST, NEW_TOPIC_LIST, &format!("{UNFINISHED_STATE}-journal"), UNFINISHED_STATE]
            {
                unless_missing(fs::remove_file(self.path.join(name)))?;
            }
        }
        unless_missing(fs::remove_file(self.path.join(MARK_FILE)))
    }
}

impl Drop for NewDirectory<'_> {
    fn drop(&mut self) {
        // After an error here, the next restore removes the rest.
        let _ = self.discard();
    }
}

fn is_interrupted(dir: &Path) -> bool {
    dir.join(MARK_FILE).exists() && is_incomplete(dir)
}

fn unless_missing(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
