//! Why a backup failed.

use std::{
    io,
    path::{Path, PathBuf},
};

use thiserror::Error;

use crate::{checkpoint::CheckpointError, inspect::InspectError, recovery::RecoveryError, state::StateError};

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
    #[error("{} is not empty: use a new directory", dir.display())]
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
    /// The files of a directory without a broker do not fit together.
    #[error("{} lacks files, or has damaged ones: `ottla storage check` names them; delete the incomplete copy", dir.display())]
    Incomplete {
        /// The directory to copy.
        dir: PathBuf,
    },
    /// The copy would lack acknowledged records.
    #[error(
        "the write-ahead log is damaged: {} at byte {at}, before later records; delete the incomplete copy. A running broker \
         may still have all records, but would not start again: copy them with `ottla mirror` before you stop it. Otherwise \
         `ottla storage repair` keeps what is intact",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The position of the damaged record.
        at: u64,
    },
    /// The directory to copy is a backup that has lost bytes.
    #[error("{} {}", path.display(), super::CUT)]
    Cut {
        /// The file.
        path: PathBuf,
    },
    /// A broker could not start from the copy.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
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
