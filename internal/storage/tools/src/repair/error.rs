//! Why a data directory cannot be repaired.

use std::{
    io,
    path::{Path, PathBuf},
};

use ottla_records::Offset;
use ottla_storage_files::data_dir::DELETE_INCOMPLETE;
use ottla_storage_local::{CheckpointError, LocalStorageError, RecoveryError, StateError, WalError};
use thiserror::Error;

use crate::inspect::InspectError;

/// Why a data directory cannot be repaired.
#[derive(Debug, Error)]
pub enum RepairError {
    /// The directory is in use, or is not a data directory.
    #[error(transparent)]
    Inspect(#[from] InspectError),
    #[error("{} is an incomplete backup: {DELETE_INCOMPLETE}", dir.display())]
    IncompleteBackup { dir: PathBuf },
    #[error(transparent)]
    State(#[from] StateError),
    /// A newer version wrote a file.
    #[error(transparent)]
    Refused(#[from] RecoveryError),
    /// The directory cannot be locked.
    #[error(transparent)]
    Lock(LocalStorageError),
    #[error("{} has changed since the losses were listed: run the repair again", dir.display())]
    Changed { dir: PathBuf },
    #[error(
        "{} lies on another file system than the data directory, and a repair cannot replace it there: copy \
         everything into one directory, and repair the copy",
        part.display()
    )]
    Mounted { part: PathBuf },
    #[error(
        "{name}: the offsets {from} to {to} are missing, which is more than a repair can fill: restore the data \
         directory from a backup"
    )]
    TooFar {
        /// The topic and partition.
        name: String,
        /// The first missing offset.
        from: Offset,
        /// The last one.
        to: Offset,
    },
    #[error(
        "{what}, so a repair could lose records that the bucket has. If a start with --bucket does not heal the damage, \
         move the data directory away, and add --restore. If the bucket is lost too, see docs/run/tiered-storage.md"
    )]
    NeedsBucket { what: String },
    #[error(
        "cannot use {}: {error}; check the disk, its free space and the permissions, then run the repair again; if the \
         disk is full, repair a copy of the directory on a larger disk",
        path.display()
    )]
    Io { path: PathBuf, error: io::Error },
}

impl From<WalError> for RepairError {
    fn from(error: WalError) -> Self {
        match error {
            WalError::Io { path, error } => Self::Io { path, error },
            other => Self::Refused(other.into()),
        }
    }
}

impl From<CheckpointError> for RepairError {
    fn from(error: CheckpointError) -> Self {
        match error {
            CheckpointError::Io { path, error } => Self::Io { path, error },
            other => Self::Refused(other.into()),
        }
    }
}

/// Returns a function that wraps an I/O error on this path.
pub(super) fn failed<E: Into<io::Error>>(path: &Path) -> impl FnOnce(E) -> RepairError {
    move |error| RepairError::Io { path: path.to_path_buf(), error: error.into() }
}
