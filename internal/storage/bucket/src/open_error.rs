//! Why a data directory cannot be opened with its bucket.

use std::io;

use ottla_storage_local::{LocalStorageError, capture::CaptureError};
use thiserror::Error;

use crate::{bucket::BucketError, claims::ClaimError, restore::RestoreError};

#[derive(Debug, Error)]
pub enum OpenError {
    #[error(transparent)]
    Claim(#[from] ClaimError),
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(transparent)]
    Local(#[from] LocalStorageError),
    #[error("cannot use the list of uploaded files: {0}")]
    Catalog(io::Error),
    #[error(transparent)]
    Capture(#[from] CaptureError),
    #[error("cannot start the continuous backup: {0}")]
    Thread(io::Error),
    /// The text is the path or the URL of the mark.
    #[error(
        "a cluster has imported this broker's data, and would lack any new records. Start the cluster's brokers instead. To \
         go back to the single broker, and give up all changes in the cluster, stop the cluster and delete {0}"
    )]
    Moved(String),
}

impl From<BucketError> for OpenError {
    fn from(error: BucketError) -> Self {
        Self::Claim(error.into())
    }
}
