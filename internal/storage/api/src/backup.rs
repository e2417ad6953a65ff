//! The status and the failures of a single broker's copy in a bucket.

use std::{sync::Arc, time::Duration};

use ottla_records::TimestampMs;
use thiserror::Error;

use crate::metrics::{BucketCall, BucketCalls};

/// Why the bucket may lack a change. The change stays in effect, and a later upload may still copy it.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("{0}")]
pub struct BackupError(pub Arc<str>);

impl BackupError {
    /// The answer to a request whose change has [waited](crate::Storage::wait_until_durable) in vain.
    pub fn for_client(&self) -> String {
        format!(
            "the change is in effect, but the bucket does not have it yet, so a takeover would undo it ({self})"
        )
    }
}

/// How far the copy in the bucket is behind, and the work for it since the broker started.
#[derive(Clone, Debug, Default)]
pub struct BackupStatus {
    /// The age of the oldest change that the bucket may lack. It is zero if the bucket has everything.
    /// `None` until this run of the broker has completed a copy.
    pub lag: Option<Duration>,
    /// The newest moment that this run has copied.
    pub copied_at: Option<TimestampMs>,
    /// When this run last confirmed that a restore would find the newest moment, and all its objects.
    pub checked_at: Option<TimestampMs>,
    /// The length of the batches that the bucket lacks.
    pub uncopied_bytes: u64,
    /// The length of the files that the broker has yet to download, for example after a restore.
    pub download_bytes: u64,
    /// The memory of the running uploads, and of the caches of remote files.
    pub memory_bytes: usize,
    /// The requests, in the order of [`BucketCall::ALL`].
    pub calls: [BucketCalls; BucketCall::ALL.len()],
}
