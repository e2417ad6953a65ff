//! The reasons why an import or an export fails.

use std::path::{Path, PathBuf};

use ottla_storage_tools::offline::OfflineError;
use thiserror::Error;

/// Why nothing was copied.
#[derive(Debug, Error)]
pub enum TransferError {
    /// The directories or topics do not allow it. The text says what to do.
    #[error("{0}")]
    Refused(String),
    /// Records are damaged or missing in Kafka's directories.
    #[error("{0}. Nothing was imported; --accept-loss imports what is left")]
    Loss(String),
    /// Ottla has not delivered all scheduled records and dead letters.
    #[error(
        "Kafka would lack the records in the warnings above. Nothing was exported; --accept-loss exports the rest"
    )]
    Undelivered,
    /// One of Kafka's files cannot be understood.
    #[error("{} is damaged, or from an unknown version of Kafka: {what}", path.display())]
    Invalid {
        /// The file or its directory.
        path: PathBuf,
        /// The problem.
        what: String,
    },
    /// A disk has failed, or the data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] OfflineError),
}

pub(crate) type Result<T, E = TransferError> = std::result::Result<T, E>;

impl TransferError {
    pub(crate) fn invalid(path: &Path, what: &str) -> Self {
        Self::Invalid { path: path.into(), what: what.into() }
    }
}
