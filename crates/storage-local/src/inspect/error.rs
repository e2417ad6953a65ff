//! Why a data directory cannot be inspected.

use std::{
    io,
    path::{Path, PathBuf},
};

use thiserror::Error;

use crate::{recovery::RecoveryError, state::StateError};

/// Why a directory or file could not be printed or checked.
#[derive(Debug, Error)]
pub enum InspectError {
    /// A running broker holds the lock of the data directory.
    #[error("the data directory {} is in use by a broker: stop it first, or use a copy", dir.display())]
    InUse {
        /// The data directory.
        dir: PathBuf,
    },
    /// A repair was decided and then interrupted, so some files are not in their places.
    #[error(
        "a repair of {} was interrupted: run `ottla storage repair` again, or start the broker, to finish it",
        dir.display()
    )]
    RepairUnfinished {
        /// The data directory.
        dir: PathBuf,
    },
    /// The directory is not a data directory.
    #[error(
        "{} is not a data directory: it has neither {} nor wal, checkpoint or logs",
        dir.display(), crate::STATE_FILE
    )]
    NoDataDirectory {
        /// The directory.
        dir: PathBuf,
    },
    /// The file is of unknown kind.
    #[error(
        "the kind of {} is unknown: give a .log, .index, .timeindex, .txnindex, .wal or .checkpoint file, a state \
         database, or a directory",
        path.display()
    )]
    Unknown {
        /// The file.
        path: PathBuf,
    },
    /// A file or directory could not be read.
    #[error("cannot read {}: {error}", path.display())]
    Io {
        /// File or directory.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// The state database cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// The checkpoint or the write-ahead log cannot be read.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// Writing the output failed.
    #[error("cannot write the output: {0}")]
    Output(io::Error),
}

/// Returns a function that wraps an I/O error on this path.
pub(super) fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> InspectError {
    move |error| InspectError::Io { path: path.to_path_buf(), error }
}
