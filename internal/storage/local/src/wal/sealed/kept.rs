//! Keeps a sealed file whose records the flusher could not read, because the disk may return them one day.
//!
//! An empty file `N.keep` marks `N.wal`. The broker never removes or reuses either of them.

use std::{
    io::{self, ErrorKind},
    path::PathBuf,
};

use ottla_storage_files::{disk::unless_missing, wal::keep_mark};

use super::{FileName, SealedFiles};

impl SealedFiles {
    /// Durably marks the file with this number.
    pub(crate) fn keep(&self, number: u64) -> io::Result<()> {
        match self.create(&self.mark(number)) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            _ => Ok(self.disk.sync_dir(&self.dir)?),
        }
    }

    pub(crate) fn is_kept(&self, number: u64) -> io::Result<bool> {
        Ok(unless_missing(self.disk.file_len(&self.mark(number)))?.is_some())
    }

    fn mark(&self, number: u64) -> PathBuf {
        keep_mark(&self.path(FileName::Wal(number)))
    }
}
