//! Restores for a tool that reads the logs once. Like `topic`, it is a takeover without a claim.

use std::{path::Path, sync::Arc};

use ottla_storage_local::{Environment, Options, bucket::RemoteOptions};

use super::{Progress, Restore, RestoreError, RestoreOptions, Restored, patient};
use crate::bucket::Bucket;

/// Enough to read far ahead in one log, and to keep what was just read.
const CACHE_BYTES: usize = 48 << 20;

/// Fills an empty directory, whose segments stay in the bucket. No broker may start on it.
pub fn without_segments(
    environment: &Environment,
    dir: &Path,
    bucket: &Bucket,
    restore: &RestoreOptions,
) -> Result<Restored, RestoreError> {
    let bucket = &patient(bucket, &restore.progress);
    let (run, moment) = Restore::begin((environment, &Options::default()), dir, bucket, restore)?;
    let claim = moment.chain.last().id.claim;
    run.finish(moment, Some(claim))
}

/// Lets a tool read the remote files of a directory. Its requests outlast an outage, which `progress` then shows.
pub fn reading_options(bucket: &Bucket, progress: &Progress) -> RemoteOptions {
    RemoteOptions { source: Arc::new(patient(bucket, progress)), memory_bytes: CACHE_BYTES }
}
