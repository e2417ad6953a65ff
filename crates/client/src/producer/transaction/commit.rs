//! The outcomes of a commit that was not confirmed.

use std::{error, fmt, sync::Arc};

use super::session::{Session, Uncommitted};
use crate::error::{Error, ErrorKind};

/// A commit that was not confirmed. `?` converts it into an [`Error`].
#[derive(Debug)]
pub enum CommitError {
    /// The transaction is not committed and never will be. The producer can begin another one. The kind is
    /// `Abortable` if the same work may succeed then.
    Aborted(Error),
    /// The transaction is not committed and never will be. The producer cannot be used any more.
    Fenced(Error),
    /// The transaction may be committed. Do not repeat its work.
    Unknown(UnknownCommit),
}

/// A transaction that may be committed. Either [commit](Self::commit) it again, or close its producer, which begins no
/// other transaction meanwhile.
///
/// It is atomic in any case. If the commit has not arrived, the coordinator aborts the transaction at its timeout, or
/// when the next producer takes the id.
pub struct UnknownCommit {
    session: Arc<Session>,
    error: Error,
}

impl CommitError {
    /// The reason.
    pub fn error(&self) -> &Error {
        match self {
            Self::Aborted(error) | Self::Fenced(error) | Self::Unknown(UnknownCommit { error, .. }) => error,
        }
    }

    pub(super) fn new(uncommitted: Uncommitted, session: &Arc<Session>) -> Self {
        match uncommitted {
            Uncommitted::Failed(error) if error.kind() == ErrorKind::Fenced => Self::Fenced(error),
            Uncommitted::Failed(error) => Self::Aborted(error),
            Uncommitted::Unknown(cause) => {
                // `Abortable` would tell the program to repeat the work.
                let kind =
                    if cause.kind() == ErrorKind::Abortable { ErrorKind::Broker } else { cause.kind() };
                let error = Error::because(kind, "it is unknown whether the transaction is committed", cause);
                Self::Unknown(UnknownCommit { session: session.clone(), error })
            }
        }
    }
}

impl UnknownCommit {
    /// The reason. After `Timeout`, another commit can succeed. After `Fenced`, the coordinator no longer tells the
    /// outcome; the group's offsets or the records show it.
    pub fn error(&self) -> &Error {
        &self.error
    }

    /// Commits again. This is safe whether or not an earlier attempt has succeeded.
    ///
    /// # Errors
    /// The outcome is still unknown.
    pub async fn commit(self) -> Result<(), CommitError> {
        if self.error.kind() == ErrorKind::Fenced {
            return Err(CommitError::Unknown(self));
        }
        self.session.commit().await.map_err(|uncommitted| CommitError::new(uncommitted, &self.session))
    }
}

impl fmt::Debug for UnknownCommit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnknownCommit").field("error", &self.error).finish_non_exhaustive()
    }
}

impl fmt::Display for CommitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error().fmt(f)
    }
}

impl error::Error for CommitError {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        Some(self.error())
    }
}

impl From<CommitError> for Error {
    fn from(failed: CommitError) -> Self {
        failed.error().clone()
    }
}
