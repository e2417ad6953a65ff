//! Opens a data directory together with its bucket.

use std::{path::Path, sync::Arc};

use ottla_storage_files::wal::WalError;
use ottla_storage_local::{Environment, LocalStorage, LocalStorageError, Options, RecoveryError, StateError};

use crate::{
    bucket::{Bucket, BucketError},
    claims::{self, Claim, ClaimError},
    copier::{Copier, CopyOptions, Start},
    failover::{Awaited, Failover},
    folder_space,
    open_error::OpenError,
    restore::{self, RestoreOptions},
    source::remote_options,
    was_encrypted,
};

/// Opens the storage, and starts to copy it. With `restore`, an empty directory first takes the bucket over, once its owner has ended.
/// With [`CopyOptions::failover`] or [`CopyOptions::is_awaited`], this waits until the broker may serve, or until `bucket` is cancelled.
///
/// Closing the storage takes a last cut. If another broker takes the bucket over, the fault handler of `environment` is called.
pub fn open(
    environment: Environment,
    dir: &Path,
    options: &Options,
    bucket: Bucket,
    copy: &CopyOptions,
    restore: Option<RestoreOptions>,
) -> Result<(LocalStorage, Arc<Copier>), OpenError> {
    // The end of the storage must not cancel the caller's other handles.
    let bucket = bucket.child();
    let has_bucket = || claims::bucket_of(&*environment.disk, dir).map(|url| url.is_some());
    let failover = Failover::new(&environment, dir, &bucket, &copy.waits);
    if let Some(restore) = restore
        && !has_bucket()?
    {
        if copy.waits_for_clones {
            failover.restore(options, &restore)?;
        } else {
            restore::take_over(&environment, dir, options, &bucket, &restore)?;
        }
    }
    let mut lease = match &copy.failover {
        Some(restore) => failover.claim(options, restore)?,
        None => {
            claims::take_back_if_asked(&environment, dir, &bucket)?;
            claims::check(&*environment.disk, dir, &bucket)?;
            None
        }
    };
    let has_bucket = has_bucket()?;
    let mut storage =
        LocalStorage::open_with_bucket(environment.clone(), dir, options, Some(remote_options(&bucket)))
            .inspect_err(|error| advise_restore(error, has_bucket.then_some(&bucket)))?;
    // Without a lease, only the first start waits for its claim, so that a wrong URL or a missing permission shows at once.
    let claim = if has_bucket {
        lease.as_ref().map(|lease| lease.claim.clone())
    } else {
        was_encrypted::begin_backup(&storage, &bucket, copy.is_key_off)?;
        forget_other_bucket(&storage)?;
        let claim = Arc::new(Claim::take(&environment, dir, &bucket)?);
        lease = copy.failover.as_ref().map(|_| failover.start_lease(&claim)).transpose()?;
        Some(claim)
    };
    lease.iter().try_for_each(|lease| failover.wait_for(lease))?;
    folder_space::watch(
        &bucket,
        environment.disk.clone(),
        dir,
        storage.logs().conditions().clone(),
        copy.interval,
    );
    let start = Start::begin(&storage, copy, has_bucket)?;
    let copier = Copier::start(&mut storage, (environment.clone(), dir), bucket.clone(), claim, lease, copy)
        .map_err(OpenError::Thread)?;
    if copy.failover.is_some() {
        failover.end_first_boot(&|| {
            was_encrypted::begin_backup(&storage, &bucket, copy.is_key_off)?;
            Ok(copier.cut_now().map(drop).map_err(|why| BucketError::Unavailable(why.into()))?)
        })?;
    }
    start.finish(&copier, &|failure| match failure {
        Some(why) => failover.waits.report(Awaited::Bucket, why),
        None => failover
            .waits
            .report(Awaited::Upload, "the broker serves when its bucket has a complete restore point"),
    })?;
    failover.waits.end();
    Ok((storage, copier))
}

/// The errors of the storage know of no bucket, and a repair would also remove the lost records from the backup.
fn advise_restore(error: &LocalStorageError, bucket: Option<&Bucket>) {
    if let Some(bucket) = bucket.filter(|_| error_is_damage(error)) {
        // No condition: the start fails.
        tracing::error!(
            "the data directory is damaged, but it has a backup in {}. Prefer that to a repair: move the directory away, and start with \
             --restore. You then lose only the changes after the last restore point",
            bucket.url()
        );
    }
}

fn error_is_damage(error: &LocalStorageError) -> bool {
    use LocalStorageError::{Logs, State, StateMissing};
    matches!(
        error,
        Logs(
            RecoveryError::Wal(WalError::Damaged { .. })
                | RecoveryError::Segment { .. }
                | RecoveryError::BesideCheckpoint { .. }
        ) | State(StateError::Damaged { .. })
            | StateMissing { .. }
    )
}

/// A directory without a claim can still have a catalog, for example if somebody has copied only some of its files.
fn forget_other_bucket(storage: &LocalStorage) -> Result<(), OpenError> {
    if storage.catalog().has_remote_files().map_err(OpenError::Catalog)? {
        return Err(ClaimError::HasRemoteFiles.into());
    }
    storage.catalog().clear().map_err(OpenError::Catalog)
}
