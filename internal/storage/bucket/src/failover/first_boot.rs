//! Tells a new bucket from one whose backup is missing.
//!
//! A first boot writes a mark before its claim, and deletes it after its first restore point. It serves only then. So a bucket
//! with the mark and without a restore point has lost no record.

use bytes::Bytes;
use ottla_storage::bucket_folder;
use ottla_storage_local::catalog::ObjectId;

use super::heartbeat::HEARTBEATS;
use crate::{
    bucket::{Bucket, BucketError},
    claims::{self, CLAIMS, ClaimError},
    cuts::keys::{BASES, CUTS, DELETED, PARTS, STATE, STOPS},
};

const MARK: &str = "first-boot";

/// Whether no broker has served with this bucket.
pub(super) fn is_unused(bucket: &Bucket) -> Result<bool, BucketError> {
    let is_empty = !has_any(bucket, &[CLAIMS, HEARTBEATS, DELETED, PARTS, STATE, STOPS, ObjectId::PREFIX])?;
    Ok(!has_any(bucket, &[BASES, CUTS])? && (is_empty || has_mark(bucket)?))
}

/// An empty mount point looks like a new folder. So the operator must mark a folder before its first claim.
pub(super) fn refuse_unmarked_folder(bucket: &Bucket) -> Result<(), ClaimError> {
    match bucket_folder(bucket.url()).map(|folder| folder.join(CLAIMS)) {
        Some(mark) if !mark.is_dir() => Err(ClaimError::UnmarkedFolder { mark }),
        _ => Ok(()),
    }
}

/// Checks that a new backup can begin in this bucket.
pub(super) fn prepare(bucket: &Bucket) -> Result<(), ClaimError> {
    refuse_unmarked_folder(bucket)?;
    claims::reserve(bucket)
}

pub(super) fn set_mark(bucket: &Bucket) -> Result<(), ClaimError> {
    prepare(bucket)?;
    Ok(bucket.write(MARK, Bytes::new())?)
}

pub(super) fn has_mark(bucket: &Bucket) -> Result<bool, BucketError> {
    bucket.exists(MARK)
}

pub(super) fn remove_mark(bucket: &Bucket) -> Result<(), BucketError> {
    bucket.delete(&[MARK.into()])
}

fn has_any(bucket: &Bucket, folders: &[&str]) -> Result<bool, BucketError> {
    Ok(folders.iter().find_map(|folder| bucket.list(folder, None).next()).transpose()?.is_some())
}
