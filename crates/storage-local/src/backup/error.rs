//! Why a backup failed.

use std::{
    io,
    path::{Path, PathBuf},
};

use thiserror::Error;

use crate::{checkpoint::CheckpointError, inspect::InspectError, state::StateError};

/// Why a data directory could not be copied.
#[derive(Debug, Error)]
pub enum BackupError {
    /// The directory to copy is not a data directory.
    #[error(
        "{} is not a data directory: it has no {}; name the directory of the broker with --data",
        dir.display(), crate::STATE_FILE
    )]
    NoDataDirectory {
        /// The directory.
        dir: PathBuf,
    },
    /// The copy would lie in the directory to copy.
    #[error("{} lies in the data directory: use a directory outside, best on another disk", target.display())]
    InsideData {
        /// The directory for the copy.
        target: PathBuf,
    },
    /// The directory for the copy is not empty.
    #[error("{} is not empty: use a new directory for each backup", dir.display())]
    NotEmpty {
        /// The directory.
        dir: PathBuf,
    },
    /// A repair of the directory was interrupted.
    #[error(transparent)]
    Inspect(#[from] InspectError),
    /// The broker reuses its files faster than they can be copied.
    #[error(
        "the broker writes or compacts faster than its files can be copied: try again when there is less load, or \
         raise wal.max; delete the incomplete copy first"
    )]
    TooBusy,
    /// A file could not be read or written.
    #[error("cannot read or write {}: {error}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// The state database cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// The checkpoint cannot be read.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
}

/// Returns a function that wraps an I/O error on this path.
pub(super) fn failed(path: &Path) -> impl FnOnce(io::Error) -> BackupError {
    let path = path.to_path_buf();
    move |error| BackupError::Io { path, error }
}
