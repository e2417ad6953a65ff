//! The error that ends scrubbing, healing and downloads when the store stops.

use std::io;

use thiserror::Error;

/// The store is stopping. This passes through `DiskFile` inside an [`io::Error`], so test for it before you reword an error.
#[derive(Debug, Error)]
#[error("operation interrupted")]
pub(crate) struct Stopping;

impl Stopping {
    pub(crate) fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|inner| inner.is::<Self>())
    }
}

impl From<Stopping> for io::Error {
    fn from(stopping: Stopping) -> Self {
        Self::other(stopping)
    }
}
