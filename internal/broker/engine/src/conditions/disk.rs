//! Measures the free bytes and inodes of a single broker's disk.

use std::io;

use ottla_lean::task::spawn_blocking;
use ottla_storage::{
    DataDir,
    conditions::{Case, CommandKind, Named},
};
use tokio::time::timeout;

use super::{
    DiskUse, Monitor, PATIENCE,
    causes::{DISK_ALMOST_FULL, FEW_INODES},
};

pub(super) async fn measure(monitor: &Monitor) {
    if !monitor.env.ownership.owns_all_shards() {
        return;
    }
    let answer =
        timeout(PATIENCE, ask(monitor)).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    match &answer {
        Ok(disk) => {
            // The storage has its own conditions for a full disk.
            let disk = Some(disk).filter(|_| !monitor.env.storage.metrics().is_disk_full);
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
    let (turn, storage) = (monitor.disk_turn.clone().lock_owned().await, monitor.env.storage.clone());
    let read = move || {
        let _turn = turn;
        Ok(DiskUse { dir: storage.data_dir()?, inodes: storage.inodes() })
    };
    spawn_blocking(read).await?
}

fn few_bytes(monitor: &Monitor, &DataDir { ref path, free_bytes, total_bytes }: &DataDir) -> Option<Case> {
    if free_bytes >= total_bytes / 10 {
        return None;
    }
    let topics = monitor.catalog.topics();
    // Internal topics must keep their records.
    let sizes = || {
        let ordinary = topics.all().filter(|it| !it.name.starts_with('_'));
        ordinary.flat_map(|topic| topic.partitions.iter().map(|log| (log.local_size(), &*topic.name)))
    };
    let held: u64 = sizes().map(|(size, _)| size).sum();
    let detail = format!(
        "{} of {} MiB are free, and topics hold {} MiB",
        free_bytes >> 20,
        total_bytes >> 20,
        held >> 20
    );
    let case = Case::new(&path.to_string_lossy(), &detail);
    // Deleting records helps only if they take a real share of the disk.
    let Some((size, topic)) = sizes().max().filter(|_| held > total_bytes / 10) else { return Some(case) };
    let is_tiered = topics.named(topic).is_some_and(|it| it.settings.tiering.is_some());
    let setting = if is_tiered { "local.retention.bytes" } else { "retention.bytes" };
    let words = format!("ottla config set --topic={topic} {setting}={}", size / 2);
    Some(case.with_command(CommandKind::Client, words).naming(Named::Topic(topic.into())))
}

fn few_inodes(disk: &DiskUse) -> Option<Case> {
    let (free, total) = disk.inodes.filter(|(free, total)| *free < total / 10)?;
    Some(Case::new(&disk.dir.path.to_string_lossy(), &format_args!("{free} of {total} inodes are free")))
}
