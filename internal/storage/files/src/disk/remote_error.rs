//! The errors of files that are only in the bucket.

use std::io;

use thiserror::Error;

/// Why a remote file cannot be read. As an [`io::Error`] it has the kind `Other`, so it never passes for a loss on the disk.
#[derive(Clone, Debug, Error)]
pub enum RemoteError {
    #[error("{0}")]
    Unavailable(String),
    /// An object is damaged or missing.
    #[error("{0}")]
    Damaged(String),
    /// This handle has no permission to wait for the bucket.
    #[error("the file is only in the bucket")]
    NotLocal,
}

impl RemoteError {
    pub fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }

    pub fn is_damage(error: &io::Error) -> bool {
        matches!(Self::of(error), Some(Self::Damaged(_)))
    }

    pub fn is_outage(error: &io::Error) -> bool {
        matches!(Self::of(error), Some(Self::Unavailable(_)))
    }

    pub fn is_not_local(error: &io::Error) -> bool {
        matches!(Self::of(error), Some(Self::NotLocal))
    }
}

impl From<RemoteError> for io::Error {
    fn from(error: RemoteError) -> Self {
        Self::other(error)
    }
}
