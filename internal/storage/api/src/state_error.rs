//! The error of the stores of topics, groups and committed offsets.

use std::sync::Arc;

use thiserror::Error;

/// The reasons why a call to one of these stores failed.
#[derive(Clone, Debug, Error)]
pub enum StateStoreError {
    #[error("the disk of the data directory is full; nothing was changed")]
    DiskFull,
    /// The store refused this request and changed nothing. Other requests still work.
    #[error("the state database refused the request, and nothing was changed: {0}")]
    Refused(Arc<str>),
    /// The store has stopped after a failure, or is shutting down.
    #[error("the state database has stopped: {0}")]
    Failed(Arc<str>),
}
