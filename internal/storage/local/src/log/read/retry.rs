//! Repeats a read whose batches have moved after the lookup. That can happen at any time, because readers hold no lock.

use std::io;

use ottla_storage::ReadError;
use ottla_storage_files::disk::RemoteError;

/// A batch can move from the tail into a sealed file, then into a segment, and then be removed.
const ATTEMPTS: usize = 4;

pub(crate) type Attempt<T, E = io::Error> = Result<T, AttemptError<E>>;

pub(crate) enum AttemptError<E> {
    /// The batch is elsewhere now, or it or its log is deleted. This is no damage: look the offset up again.
    Moved,
    /// A file is remote, so a thread that may wait for the bucket must repeat the read.
    NeedsBucket,
    Failed(E),
}

/// For a caller that cannot try again.
impl From<AttemptError<ReadError>> for ReadError {
    fn from(error: AttemptError<Self>) -> Self {
        match error {
            AttemptError::Moved => Self::Failed("the records have moved".into()),
            AttemptError::NeedsBucket => Self::Failed(RemoteError::NotLocal.to_string().into()),
            AttemptError::Failed(error) => error,
        }
    }
}

impl AttemptError<io::Error> {
    /// Converts a failure with `describe`, unless the read only needs the bucket.
    pub(super) fn described(self, describe: impl FnOnce(io::Error) -> ReadError) -> AttemptError<ReadError> {
        match self {
            Self::Moved => AttemptError::Moved,
            Self::Failed(error) if !RemoteError::is_not_local(&error) => describe(error).into(),
            Self::Failed(_) | Self::NeedsBucket => AttemptError::NeedsBucket,
        }
    }
}

impl<E> From<E> for AttemptError<E> {
    fn from(error: E) -> Self {
        Self::Failed(error)
    }
}

/// Each call of `read` must do its own lookup. Fails with `message` if the batches move every time.
pub(super) fn retry<T>(
    message: &'static str,
    mut read: impl FnMut() -> Attempt<T, ReadError>,
) -> Attempt<T, ReadError> {
    let last = (0..ATTEMPTS).map(|_| read()).find(|it| !matches!(it, Err(AttemptError::Moved)));
    last.unwrap_or_else(|| Err(ReadError::Failed(message.into()).into()))
}
