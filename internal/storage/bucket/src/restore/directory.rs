//! The directory that a restore fills.
//!
//! A restore that fails removes its files, unless the bucket has interrupted it. After an interruption, the next restore keeps the
//! downloads, and removes the rest. Each removal requires the mark of a restore, and a state database that still has its temporary
//! name. So none can remove a broker's data, or a backup.

use std::{
    cell::Cell,
    collections::HashSet,
    fs::{self, File},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use ottla_storage::Disk;
use ottla_storage_files::{
    data_dir::{ACCESS_FILE, CLOCK_FILE, DirLock, UNFINISHED_STATE, is_incomplete},
    file_names::{ALERTS_FILE, LOCK_FILE, STANDBY_FILE},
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
/// A directory with only these files counts as empty.
const NO_DATA_FILES: [&str; 4] = [LOCK_FILE, MARK_FILE, ALERTS_FILE, STANDBY_FILE];
/// See [`SavedChain`](super::saved_chain::SavedChain).
const SAVED_CHAIN_FILE: &str = "restore.download";
/// See [`LaterAccess`](super::later_access::LaterAccess).
const LATER_STATE_FILE: &str = "restore.later";
/// The saved chain is removed before it leaves less free space than this.
const SPARE_BYTES: u64 = 256 << 20;

pub(super) struct NewDirectory<'a> {
    disk: &'a dyn Disk,
    pub(super) path: &'a Path,
    keeps_downloads: Cell<bool>,
    _lock: DirLock,
}

impl<'a> NewDirectory<'a> {
    /// Creates and locks the directory. Fails if it has anything but an interrupted restore.
    pub(super) fn lock(disk: &'a dyn Disk, path: &'a Path) -> Result<Self, RestoreError> {
        let not_empty = || RestoreError::NotEmpty { dir: path.into() };
        if !is_interrupted(path) {
            match target::check_empty(path, &NO_DATA_FILES) {
                Err(BackupError::NotEmpty { .. }) => return Err(not_empty()),
                checked => checked?,
            }
        }
        fs::create_dir_all(path).map_err(failed(path))?;
        let directory = Self { disk, path, keeps_downloads: true.into(), _lock: lock(path)? };
        // Another process may have had the lock since the check.
        if path.join(STATE_FILE).exists() {
            return Err(not_empty());
        }
        directory.discard().map_err(failed(path))?;
        directory.keeps_downloads.set(false);
        File::create(path.join(MARK_FILE)).map_err(failed(path))?;
        target::begin(disk, path)?;
        Ok(directory)
    }

    pub(super) fn state_file(&self) -> PathBuf {
        self.path.join(UNFINISHED_STATE)
    }

    pub(super) fn later_state_file(&self) -> PathBuf {
        self.path.join(LATER_STATE_FILE)
    }

    pub(super) fn saved_chain_file(&self) -> PathBuf {
        self.path.join(SAVED_CHAIN_FILE)
    }

    pub(super) fn remove_saved_chain(&self) {
        // A file that stays does no harm.
        let _ = fs::remove_file(self.saved_chain_file());
    }

    /// Whether the disk can afford the saved chain beside this many further bytes.
    pub(super) fn has_spare_space(&self, bytes: u64) -> bool {
        self.disk.space(self.path).is_ok_and(|(free, _)| free >= bytes.saturating_add(SPARE_BYTES))
    }

    /// Passes an outcome on. If another attempt may succeed, the downloads stay for it.
    pub(super) fn watch<T>(&self, outcome: Result<T, RestoreError>) -> Result<T, RestoreError> {
        outcome.inspect_err(|error| self.keeps_downloads.set(error.is_interruption()))
    }

    /// Empties the subdirectories, except for the segments, which an earlier attempt may have downloaded.
    pub(super) fn remove_moment(&self) -> io::Result<()> {
        let logs = self.path.join("logs");
        self.remove_nested(&|file| file.starts_with(&logs))
    }

    /// Removes all segments but these.
    pub(super) fn keep_segments(&self, kept: &HashSet<PathBuf>) -> io::Result<()> {
        let logs = self.path.join("logs");
        self.remove_nested(&|file| !file.starts_with(&logs) || kept.contains(file))
    }

    /// Makes it a durable data directory. Returns the length of its files in bytes.
    pub(super) fn complete(&self) -> Result<u64, RestoreError> {
        self.remove_saved_chain();
        let complete = || target::complete(self.disk, self.path);
        Ok(sync_parents_during(self.path, complete).map_err(failed(self.path))??)
    }

    fn remove_nested(&self, is_kept: &dyn Fn(&Path) -> bool) -> io::Result<()> {
        let (dirs, files) = target::contents(self.disk, self.path)?;
        let is_nested = |path: &&PathBuf| path.parent() != Some(self.path);
        let (kept, removed): (Vec<_>, Vec<_>) = files.iter().filter(is_nested).partition(|it| is_kept(it));
        removed.into_iter().try_for_each(|file| self.disk.remove_file(file))?;
        let used = HashSet::<&Path>::from_iter(kept.into_iter().filter_map(|file| file.parent()));
        let mut unused = dirs.iter().skip(1).filter(is_nested).filter(|dir| !used.contains(dir.as_path()));
        unused.try_for_each(|dir| self.disk.remove_dir(dir))
    }

    fn discard(&self) -> io::Result<()> {
        if is_interrupted(self.path) {
            self.remove_moment()?;
            for name in [BUCKET_FILE, CHECKPOINT_MARK, CLOCK_FILE, &format!("{ACCESS_FILE}.new")] {
                unless_missing(self.disk.remove_file(&self.path.join(name)))?;
            }
            for name in [TOPIC_LIST, NEW_TOPIC_LIST, LATER_STATE_FILE, &format!("{UNFINISHED_STATE}-journal")]
            {
                unless_missing(fs::remove_file(self.path.join(name)))?;
            }
            if self.keeps_downloads.get() {
                return Ok(());
            }
            self.keep_segments(&HashSet::new())?;
            self.remove_saved_chain();
            unless_missing(fs::remove_file(self.state_file()))?;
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

/// Whether a restore has begun here, and the directory has nothing else.
pub(crate) fn is_unfinished(dir: &Path) -> bool {
    is_interrupted(dir) || dir.join(MARK_FILE).exists() && target::check_empty(dir, &NO_DATA_FILES).is_ok()
}

fn is_interrupted(dir: &Path) -> bool {
    dir.join(MARK_FILE).exists() && is_incomplete(dir)
}

fn unless_missing(removed: io::Result<()>) -> io::Result<()> {
    removed.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
