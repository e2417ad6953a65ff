//! Measures the free bytes and inodes of a single broker's disk.

use std::io;

use ottla_health::disk::{DISK_ALMOST_FULL, is_short, judge};
use ottla_storage::{DataDir, conditions::Case};
use tokio::{task::spawn_blocking, time::timeout};

use super::{DiskUse, Monitor, PATIENCE, causes::FEW_INODES};

pub(super) async fn measure(monitor: &Monitor) {
    if !monitor.env.ownership.owns_all_shards() {
        return;
    }
    let answer =
        timeout(PATIENCE, ask(monitor)).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    match &answer {
        Ok(disk) => {
            // The storage has its own conditions for a full disk.
            let disk = (!monitor.env.storage.metrics().is_disk_full).then_some(disk);
            monitor.set_case(&DISK_ALMOST_FULL, disk.and_then(|it| few_bytes(monitor, &it.dir)));
            monitor.set_case(&FEW_INODES, disk.and_then(few_inodes));
        }
        Err(error) => {
            for cause in [&DISK_ALMOST_FULL, &FEW_INODES] {
                monitor
                    .env
                    .conditions
                    .set_unknown(cause, &format_args!("cannot read the disk's free space: {error}"));
            }
        }
    }
    *monitor.disk_use.lock() = answer.ok();
}

async fn ask(monitor: &Monitor) -> io::Result<DiskUse> {
    let turn = monitor.disk_turn.clone().lock_owned().await;
    let storage = monitor.env.storage.clone();
    let read = move || {
        let _turn = turn;
        Ok(DiskUse { dir: storage.data_dir()?, inodes: storage.inodes() })
    };
    spawn_blocking(read).await?
}

fn few_bytes(monitor: &Monitor, &DataDir { ref path, free_bytes, total_bytes }: &DataDir) -> Option<Case> {
    let topics = monitor.catalog.topics();
    let partitions =
        topics.all().flat_map(|topic| topic.partitions.iter().map(|log| (log.local_size(), &*topic.name)));
    judge(&path.to_string_lossy(), free_bytes, total_bytes, partitions)
}

fn few_inodes(disk: &DiskUse) -> Option<Case> {
    let (free, total) = disk.inodes.filter(|(free, total)| is_short(*free, *total))?;
    Some(Case::new(&disk.dir.path.to_string_lossy(), &format_args!("{free} of {total} inodes are free")))
}
