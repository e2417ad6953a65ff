//! Repeats a read whose batches have moved after the lookup. That can happen at any time, because readers hold no lock.

use ottla_storage::ReadError;

/// A batch can move from the tail into a sealed file, then into a segment, and then be removed.
const ATTEMPTS: usize = 4;

pub(super) type Attempt<T, E = std::io::Error> = Result<T, AttemptError<E>>;

pub(super) enum AttemptError<E> {
    /// The batch is elsewhere now, or it or its log is deleted. This is no damage: look the offset up again.
    Moved,
    Failed(E),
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
) -> Result<T, ReadError> {
    for _ in 0..ATTEMPTS {
        match read() {
            Ok(found) => return Ok(found),
            Err(AttemptError::Moved) => {}
            Err(AttemptError::Failed(error)) => return Err(error),
        }
    }
    Err(ReadError::Failed(message.into()))
}
