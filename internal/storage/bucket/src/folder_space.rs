//! Warns before the disk of a backup's folder is full.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use ottla_health::{catalogue::BACKUP_ALMOST_FULL, disk::is_short};
use ottla_storage::{
    Disk, bucket_folder,
    conditions::{Case, Conditions},
};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::{bucket::Bucket, claims::shares_file_system};

const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_mins(1);
/// After this time without an answer from the disk, the condition is unknown.
const PATIENCE: Duration = Duration::from_secs(10);

/// Measures in each interval, until `bucket` is cancelled. It uses the bucket's threads, so no stop waits for a mount that hangs.
pub(crate) fn watch(
    bucket: &Bucket,
    disk: Arc<dyn Disk>,
    data: &Path,
    conditions: Conditions,
    interval: Duration,
) {
    let Some(folder) = bucket_folder(bucket.url()).map(PathBuf::from) else { return };
    let url = bucket.url().to_owned();
    let data = data.to_owned();
    let table = conditions.clone();
    let measure = Arc::new(move || match disk.space(&folder) {
        // The data directory has its own conditions.
        Ok(_) if shares_file_system(&data, &url) => table.set(&BACKUP_ALMOST_FULL, Vec::new()),
        Ok(bytes) => {
            table.set(&BACKUP_ALMOST_FULL, Vec::from_iter(judge(&folder, bytes, disk.inodes(&folder))))
        }
        Err(error) => table
            .set_unknown(&BACKUP_ALMOST_FULL, &format_args!("cannot read the free space of {url}: {error}")),
    });
    bucket.run_until_cancelled(Box::pin(async move {
        loop {
            let measure = measure.clone();
            let mut measuring = spawn_blocking(move || measure());
            if timeout(PATIENCE, &mut measuring).await.is_err() {
                conditions
                    .set_unknown(&BACKUP_ALMOST_FULL, &"the disk of the backup's folder does not answer");
                let _ = measuring.await;
            }
            sleep(interval.clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
        }
    }));
}

/// Each pair has the free amount and the total.
fn judge(folder: &Path, (free, total): (u64, u64), inodes: Option<(u64, u64)>) -> Option<Case> {
    let detail = if is_short(free, total) {
        format!("{} of {} MiB are free", free >> 20, total >> 20)
    } else {
        let (free, total) = inodes.filter(|(free, total)| is_short(*free, *total))?;
        format!("{free} of {total} inodes are free")
    };
    Some(Case::new(&folder.to_string_lossy(), &detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_tenth_of_the_bytes_or_inodes_raises_the_warning() {
        let detail =
            |free_mib: u64, inodes| Some(judge(Path::new("/b"), (free_mib << 20, 100 << 20), inodes)?.detail);
        assert_eq!(BACKUP_ALMOST_FULL.code, "backup-almost-full");
        assert_eq!([detail(10, None), detail(10, Some((10, 100)))], [None, None]);
        assert_eq!(detail(9, None).unwrap(), "9 of 100 MiB are free");
        assert_eq!(detail(50, Some((9, 100))).unwrap(), "9 of 100 inodes are free");
    }
}
