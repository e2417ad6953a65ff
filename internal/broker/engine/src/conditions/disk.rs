//! Measures the free bytes and inodes of a single broker's disk.

use std::io;

use ottla_health::{
    catalogue::{DISK_ALMOST_FULL, INODES_LOW},
    disk::{is_short, judge},
};
use ottla_storage::{DataDir, conditions::Case};
use tokio::{task::spawn_blocking, time::timeout};

use super::{CHECK_TIMEOUT, ConditionChecks, DiskUse};

pub(super) async fn measure(checks: &ConditionChecks) {
    if !checks.env.ownership.owns_all_shards() {
        return;
    }
    let answer =
        timeout(CHECK_TIMEOUT, ask(checks)).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    match &answer {
        Ok(disk) => {
            // The storage has its own conditions for a full disk.
            let disk = (!checks.env.storage.metrics().is_disk_full).then_some(disk);
            checks.set_case(&DISK_ALMOST_FULL, disk.and_then(|it| few_bytes(checks, &it.dir)));
            checks.set_case(&INODES_LOW, disk.and_then(few_inodes));
        }
        Err(error) => {
            for cause in [&DISK_ALMOST_FULL, &INODES_LOW] {
                checks
                    .env
                    .conditions
                    .set_unknown(cause, &format_args!("cannot read the disk's free space: {error}"));
            }
        }
    }
    *checks.disk_use.lock() = answer.ok();
}

async fn ask(checks: &ConditionChecks) -> io::Result<DiskUse> {
    let turn = checks.disk_turn.clone().lock_owned().await;
    let storage = checks.env.storage.clone();
    let read = move || {
        let _turn = turn;
        Ok(DiskUse { dir: storage.data_dir()?, inodes: storage.inodes() })
    };
    spawn_blocking(read).await?
}

fn few_bytes(
    checks: &ConditionChecks,
    &DataDir { ref path, free_bytes, total_bytes }: &DataDir,
) -> Option<Case> {
    let topics = checks.catalog.topics();
    let partitions =
        topics.all().flat_map(|topic| topic.partitions.iter().map(|log| (log.local_size(), &*topic.name)));
    judge(&path.to_string_lossy(), free_bytes, total_bytes, partitions)
}

fn few_inodes(disk: &DiskUse) -> Option<Case> {
    let (free, total) = disk.inodes.filter(|(free, total)| is_short(*free, *total))?;
    Some(Case::new(&disk.dir.path.to_string_lossy(), &format_args!("{free} of {total} inodes are free")))
}
