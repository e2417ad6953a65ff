//! Adds and reads whole logs in a data directory that no broker is using.
//!
//! An [`Adoption`] adds topics, and [`StoredData`] reads them. Both use a [`LogWriter`], whose segments suit Ottla and
//! Apache Kafka alike. Kafka's other files are the job of `ottla-transfer`.

mod adoption;
mod log_writer;
mod stored;
mod stored_log;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use ottla_storage_local::{
    CheckpointError, LocalStorageError, RealDisk, RecoveryError, StateError, bucket::RemoteError,
};
pub use ottla_storage_state::{AdoptedState, GroupOffsets};
use thiserror::Error;

pub use self::{
    adoption::Adoption,
    log_writer::{LogWriter, WrittenLog},
    stored::StoredData,
    stored_log::{Fingerprint, StoredBatch},
};
use crate::{inspect::InspectError, new_files};

/// The only folder of Kafka's log directory that an import may write to. In a container, that directory is often the whole
/// volume. No partition has this name.
pub const IMPORT_FOLDER: &str = "ottla.new";

/// Why logs cannot be added or read.
#[derive(Debug, Error)]
pub enum OfflineError {
    #[error("cannot use {}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    #[error("{} is damaged at offset {offset}: run `ottla storage repair` first", path.display())]
    Damaged {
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

impl OfflineError {
    /// Whether records are damaged, on the disk or in the bucket.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Io { error, .. } => RemoteError::is_damage(error),
            other => matches!(other, Self::Damaged { .. }),
        }
    }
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

/// Makes `root` durable, and these directories of its file system with everything in them.
pub fn sync_trees(root: &Path, mut dirs: Vec<PathBuf>) -> Result<(), OfflineError> {
    let mut files = Vec::new();
    let mut listed = 0;
    while let Some(dir) = dirs.get(listed).cloned() {
        for entry in fs::read_dir(&dir).map_err(failed(&dir))? {
            let entry = entry.map_err(failed(&dir))?;
            let is_dir = entry.file_type().map_err(failed(&dir))?.is_dir();
            if is_dir { &mut dirs } else { &mut files }.push(entry.path());
        }
        listed += 1;
    }
    if !dirs.iter().any(|dir| dir == root) {
        dirs.push(root.into());
    }
    Ok(new_files::sync(&RealDisk::new(false), &[root.into()], &dirs, &files)?)
}

/// Makes the names in a directory durable.
pub fn sync_dir(dir: &Path) -> Result<(), OfflineError> {
    fs::File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed(dir))
}
