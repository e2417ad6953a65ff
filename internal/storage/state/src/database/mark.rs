//! The watermark of the state database: the number of its last durable commit.
//!
//! Only a file named `state.db` has one. A copy under another name is not in use, and gets its mark at its first start.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use ottla_storage_files::{
    file_names::STATE_FILE,
    watermark::{STATE_MARK, Watermark, unless_full},
};

use super::{
    error::StateError,
    files::{copy_owner, real_disk},
};

#[derive(Debug, Default)]
pub(super) struct CommitMark {
    path: Option<PathBuf>,
    /// The value when the mark was read; 0 if it was missing or damaged.
    found: u64,
    /// Empty until the first write that finds space.
    file: OnceLock<Watermark>,
    is_unsynced: AtomicBool,
}

impl CommitMark {
    /// Reads the mark of a database. Do this before the database is read, because a broker may be raising both.
    pub(super) fn read(database: &Path) -> Result<Self, StateError> {
        if !database.ends_with(STATE_FILE) {
            return Ok(Self::default());
        }
        let path = database.with_file_name(STATE_MARK);
        match Watermark::read(&real_disk(), &path) {
            Ok(found) => Ok(Self { path: Some(path), found: found.unwrap_or(0), ..Self::default() }),
            Err(error) => Err(StateError::Io { path, error }),
        }
    }

    pub(super) fn found(&self) -> u64 {
        self.found
    }

    /// Stores the number of a durable commit, unless the disk is full.
    pub(super) fn raise(&self, commit: u64) -> io::Result<()> {
        let Some(path) = &self.path else { return Ok(()) };
        let Some(file) = unless_full(self.open(path)).map_err(named)? else { return Ok(()) };
        if commit > self.found && unless_full(file.write(commit)).map_err(named)?.is_some() {
            self.is_unsynced.store(true, Ordering::SeqCst);
        }
        Ok(())
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        if let Some(file) = self.file.get().filter(|_| self.is_unsynced.swap(false, Ordering::SeqCst)) {
            file.sync().map_err(named)?;
        }
        Ok(())
    }

    fn open(&self, path: &Path) -> io::Result<&Watermark> {
        if let Some(file) = self.file.get() {
            return Ok(file);
        }
        let file = Watermark::open(&real_disk(), path)?;
        if self.found == 0 {
            copy_owner(&path.with_file_name(STATE_FILE), path);
        }
        Ok(self.file.get_or_init(|| file))
    }
}

fn named(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot write {STATE_MARK}: {error}"))
}
