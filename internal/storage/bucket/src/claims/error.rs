//! The mistakes with a bucket, and their remedies. `docs/reference/bucket-mistakes.md` lists them for users.

use std::{io, path::PathBuf};

use ottla_storage::StateStoreError;
use ottla_storage_local::{LocalStorageError, StateError};
use thiserror::Error;

use crate::bucket::BucketError;

const KEEP_BUCKETS_DATA: &str = "To continue with the bucket's data, use --restore with an empty directory";
const KEEP_OWN_DATA: &str = "To continue with this directory's data, run `ottla storage leave-bucket`, and use an empty bucket or prefix";
const TAKE_BACK: &str =
    "To continue with this directory's data, run `ottla storage take-bucket`, and start again";

/// The reasons why a data directory cannot use or leave a bucket.
#[derive(Debug, Error)]
pub enum ClaimError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(
        "{url} has the backup of another data directory. {KEEP_BUCKETS_DATA}; that waits while the other broker runs. \
         For a separate broker, use another bucket or prefix"
    )]
    InUse { url: String },
    #[error(
        "another broker has taken over {url}, with --restore, with --failover or from a clone of this disk. This data directory is intact, \
         and may have records that the other broker lacks. After a failover, move it away and start again: this machine then waits. \
         If the other broker is only a test, stop it now, because it can delete the backup and the tiered records. \
         {TAKE_BACK}; that gives up the records that the other broker has received. {KEEP_BUCKETS_DATA}"
    )]
    Replaced { url: String },
    #[error(
        "a broker on another clone of this disk, or a successor with --failover, has {url}. If this one is a test, run \
         `ottla storage leave-bucket`, and use another bucket or none. {TAKE_BACK}; that stops the other broker"
    )]
    Cloned { url: String },
    /// The broker must [defend](super::Claim::defend) its claim.
    #[error("a clone of this disk has started with {url}")]
    Contested { url: String },
    #[error(
        "this data directory is older than its backup in {url}, as a snapshot of the disk would be. \
         {KEEP_BUCKETS_DATA}. {TAKE_BACK}"
    )]
    Behind { url: String },
    #[error(
        "this data directory was copied or moved, and the original may still use {url}. If this one replaces the \
         original, run `ottla storage keep-bucket`. Otherwise run `ottla storage leave-bucket`, and use another bucket or none"
    )]
    Copied { url: String },
    #[error(
        "{url} no longer has the backup of this data directory: its disk is not mounted, or its objects were deleted. \
         If the backup is lost, stop the broker, run `ottla storage leave-bucket`, and use an empty bucket or prefix"
    )]
    Emptied { url: String },
    #[error(
        "this data directory has its backup in {own}, and {url} lacks that backup or its latest changes. Correct --bucket. \
         To change the bucket, copy all objects while the broker is stopped, or run `ottla storage leave-bucket` to begin a new backup"
    )]
    OtherUrl { own: String, url: String },
    #[error(
        "{url} belongs to a cluster. Add --cluster to join that cluster, or use another bucket or prefix"
    )]
    OfCluster { url: String },
    #[error(
        "{url} has no conditional writes, so two brokers that start together could destroy the backup. \
         Upgrade the store, or accept that risk with bucket.unfenced=true"
    )]
    Unfenced { url: String },
    #[error("--failover cannot use {url}, because two machines could both serve: {why}")]
    NoFence { url: String, why: String },
    #[error(
        "the last backup of this data was encrypted, and the new one in {url} would be in clear text. Name a key file with \
         --bucket-key FILE or bucket.key.location. If you want clear text, start once with --bucket-key off"
    )]
    WasEncrypted { url: String },
    #[error("{url} and the data directory must not be inside each other. Use a folder on another disk")]
    Nested { url: String },
    #[error(
        "the backup's folder is missing or empty, so its disk may not be mounted. If this is a new backup, create the directory {}",
        mark.display()
    )]
    UnmarkedFolder { mark: PathBuf },
    #[error("cannot start the heartbeats: {0}")]
    Thread(io::Error),
    #[error("this data directory has lost its data, and has a backup in {url}. {KEEP_BUCKETS_DATA}")]
    NoData { url: String },
    #[error(
        "some records of this data directory are only in its bucket. Turn off remote.storage.enable and let the broker \
         download them, or make a complete directory with `ottla storage restore URL`. If the bucket is lost, add --lose-remote"
    )]
    HasRemoteFiles,
    #[error("a restore into {} was interrupted: repeat it with --restore", dir.display())]
    Incomplete { dir: PathBuf },
    #[error("{} is no data directory with a bucket", dir.display())]
    NoBucket { dir: PathBuf },
    #[error("{} is damaged, or comes from a later version. {KEEP_BUCKETS_DATA}. {KEEP_OWN_DATA}", path.display())]
    DamagedFile { path: PathBuf },
    #[error("cannot use {}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    #[error(transparent)]
    Directory(#[from] LocalStorageError),
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Store(#[from] StateStoreError),
}

impl ClaimError {
    /// Whether the broker must stop. Other errors may be temporary.
    pub fn is_fatal(&self) -> bool {
        self.has_other_owner() || matches!(self, Self::Bucket(BucketError::Key(_)))
    }

    /// Whether the bucket has another owner or later data.
    pub(crate) fn has_other_owner(&self) -> bool {
        matches!(
            self,
            Self::InUse { .. }
                | Self::Replaced { .. }
                | Self::Cloned { .. }
                | Self::Behind { .. }
                | Self::Copied { .. }
                | Self::OfCluster { .. }
        )
    }
}
