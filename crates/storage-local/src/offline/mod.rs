//! Whole logs into and out of a data directory that no broker is using.
//!
//! An [`Adoption`] adds topics, and [`StoredData`] reads them. Both use a [`LogWriter`], whose segments suit Ottla and
//! Apache Kafka alike. Kafka's other files are the job of `ottla-transfer`.

mod adoption;
mod log_writer;
mod stored;

use std::{
    io,
    path::{Path, PathBuf},
};

use thiserror::Error;

pub use self::{
    adoption::{AdoptedState, Adoption},
    log_writer::{LogWriter, WrittenLog},
    stored::{GroupOffsets, StoredBatch, StoredData},
};
use crate::{CheckpointError, LocalStorageError, RecoveryError, StateError, inspect::InspectError};

/// Why logs cannot be added or read.
#[derive(Debug, Error)]
pub enum OfflineError {
    /// A file cannot be read or written.
    #[error("cannot use {}: {error}", path.display())]
    Io {
        /// The file or its directory.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// A segment is damaged or missing.
    #[error("{} is damaged at offset {offset}: run `ottla storage repair` first", path.display())]
    Damaged {
        /// The file or its directory.
        path: PathBuf,
        /// The first offset that cannot be read.
        offset: i64,
    },
    /// A broker could not open the directory either.
    #[error(transparent)]
    Open(#[from] LocalStorageError),
    /// The directory cannot be read.
    #[error(transparent)]
    Inspect(#[from] InspectError),
    /// The state database cannot be used.
    #[error(transparent)]
    State(#[from] StateError),
    /// The checkpoint cannot be read.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The logs cannot be recovered.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
}

impl From<(PathBuf, io::Error)> for OfflineError {
    fn from((path, error): (PathBuf, io::Error)) -> Self {
        Self::Io { path, error }
    }
}

/// Returns a function that wraps an I/O error on this path.
pub fn failed(path: &Path) -> impl Fn(io::Error) -> OfflineError {
    move |error| OfflineError::Io { path: path.into(), error }
}

/// Makes the names in a directory durable.
///
/// # Errors
/// If the disk fails.
pub fn sync_dir(dir: &Path) -> Result<(), OfflineError> {
    std::fs::File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed(dir))
}
