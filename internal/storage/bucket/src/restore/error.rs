//! Why a restore or a check has failed.

use std::{
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use ottla_records::TimestampMs;
use ottla_storage_local::{LocalStorageError, StateError};
use ottla_storage_tools::BackupError;
use thiserror::Error;

use crate::{
    bucket::BucketError,
    claims::ClaimError,
    cuts::{ChainError, show_time},
};

#[derive(Debug, Error)]
pub enum RestoreError {
    #[error("{} is not empty: move it away, or name a new directory with --data; nothing was changed", dir.display())]
    NotEmpty { dir: PathBuf },
    #[error(
        "the records need {} MiB, but {} has only {} MiB free: use a larger disk",
        bytes.div_ceil(1 << 20), dir.display(), free >> 20
    )]
    NoSpace { dir: PathBuf, bytes: u64, free: u64 },
    /// The text of [`RestoreOptions::approve`](super::RestoreOptions::approve).
    #[error("{0}")]
    Refused(String),
    /// A moment cannot be restored, but an earlier one may be.
    #[error("{error}; try the last restore point before this damage, with `--at {}`", show_time(*earlier))]
    Damaged { error: Box<Self>, earlier: TimestampMs },
    /// Intact objects do not fit together.
    #[error("the backup is invalid: {0}")]
    Invalid(String),
    #[error(
        "the running broker has removed this restore point from the bucket during the restore: choose a later time, or raise its \
         bucket.history.ms"
    )]
    Expired,
    #[error("cannot write {}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    #[error("cannot use the list of the files in the bucket: {0}")]
    Catalog(io::Error),
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Chain(#[from] ChainError),
    #[error(transparent)]
    Claim(#[from] ClaimError),
    #[error(transparent)]
    Directory(#[from] BackupError),
    #[error(transparent)]
    Lock(#[from] LocalStorageError),
    #[error(transparent)]
    State(#[from] StateError),
}

impl RestoreError {
    /// Whether the bucket has ended the restore, and another attempt can use its downloads.
    pub(crate) fn is_interruption(&self) -> bool {
        match self {
            Self::Bucket(error)
            | Self::Chain(ChainError::Bucket(error))
            | Self::Claim(ClaimError::Bucket(error)) => matches!(error, BucketError::Unavailable(_)),
            _ => matches!(self, Self::Expired),
        }
    }

    /// Whether the cause lies in the content of the bucket, so that another attempt would fail too.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Damaged { .. }
                | Self::Invalid(_)
                | Self::Bucket(BucketError::Missing(_) | BucketError::Damaged(_))
                | Self::Chain(ChainError::Gap { .. })
                | Self::State(StateError::Damaged { .. })
        )
    }
}

/// Returns a function that wraps an error of a write to this path. The writers refuse their input with `InvalidData`.
pub(super) fn failed(path: &Path) -> impl FnOnce(io::Error) -> RestoreError {
    move |error| match error.kind() {
        ErrorKind::InvalidData => RestoreError::Invalid(error.to_string()),
        _ => RestoreError::Io { path: path.into(), error },
    }
}
