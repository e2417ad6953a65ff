//! Why a data directory cannot be inspected.

use std::{
    io,
    path::{Path, PathBuf},
};

use ottla_storage_local::{RecoveryError, StateError};
use thiserror::Error;

/// Why a directory or file could not be printed or checked.
#[derive(Debug, Error)]
pub enum InspectError {
    #[error("the data directory {} is in use by a broker: stop it first, or use a copy", dir.display())]
    InUse { dir: PathBuf },
    #[error(
        "a repair of {} was interrupted: run `ottla storage repair` again, or start the broker, to finish it",
        dir.display()
    )]
    RepairUnfinished { dir: PathBuf },
    #[error(
        "{} is not a data directory: it has neither {} nor wal, checkpoint or logs",
        dir.display(), ottla_storage_local::STATE_FILE
    )]
    NoDataDirectory { dir: PathBuf },
    #[error(
        "the kind of {} is unknown: give a .log, .index, .timeindex, .txnindex, .wal or .checkpoint file, a state \
         database, or a directory",
        path.display()
    )]
    Unknown { path: PathBuf },
    #[error(
        "some records of {} are only in its bucket: make a complete copy with `ottla storage restore URL --data NEW_DIR`, \
         and use that",
        dir.display()
    )]
    PartlyInBucket { dir: PathBuf },
    #[error("cannot read {}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    /// The state database cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// The checkpoint or the write-ahead log cannot be read.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    #[error("cannot write the output: {0}")]
    Output(io::Error),
}

/// Returns a function that wraps an I/O error on this path.
pub(super) fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> InspectError {
    move |error| InspectError::Io { path: path.to_path_buf(), error }
}
