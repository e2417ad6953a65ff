//! Measures the free bytes and inodes of a single broker's disk.

use std::{io, sync::Arc};

use ottla_lean::task::spawn_blocking;
use ottla_storage::{
    DataDir,
    conditions::{Case, CommandKind, Named},
};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{
    PATIENCE,
    causes::{DISK_ALMOST_FULL, FEW_INODES},
};
use crate::Broker;

/// The file system of the data directory.
#[derive(Clone, Debug)]
pub struct DiskUse {
    pub dir: DataDir,
    /// The free inodes, and all. `None` if it has no fixed number.
    pub inodes: Option<(u64, u64)>,
}

#[derive(Default)]
pub(super) struct DiskGauge {
    /// The thread that asks the disk holds this, so a disk that hangs blocks only one thread.
    turn: Arc<tokio::sync::Mutex<()>>,
    last: Mutex<Option<DiskUse>>,
}

impl Broker {
    /// The result of the last [`measure`](Self::measure). `None` in a cluster, or if the disk has not answered.
    pub fn disk_use(&self) -> Option<DiskUse> {
        self.measurements.disk.last.lock().clone()
    }
}

pub(super) async fn measure(broker: &Broker) {
    if broker.cluster().is_some() {
        return;
    }
    let answer = timeout(PATIENCE, ask(broker)).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    match &answer {
        Ok(disk) => {
            // The storage has its own conditions for a full disk.
            let disk = Some(disk).filter(|_| !broker.storage().metrics().is_disk_full);
            broker.set_case(&DISK_ALMOST_FULL, disk.and_then(|it| few_bytes(broker, &it.dir)));
            broker.set_case(&FEW_INODES, disk.and_then(few_inodes));
        }
        Err(error) => {
            for cause in [&DISK_ALMOST_FULL, &FEW_INODES] {
                broker
                    .conditions()
                    .set_unknown(cause, &format_args!("cannot read the disk's free space: {error}"));
            }
        }
    }
    *broker.measurements.disk.last.lock() = answer.ok();
}

async fn ask(broker: &Broker) -> io::Result<DiskUse> {
    let (turn, storage) =
        (broker.measurements.disk.turn.clone().lock_owned().await, broker.env.storage.clone());
    let read = move || {
        let _turn = turn;
        Ok(DiskUse { dir: storage.data_dir()?, inodes: storage.inodes() })
    };
    spawn_blocking(read).await?
}

fn few_bytes(broker: &Broker, &DataDir { ref path, free_bytes, total_bytes }: &DataDir) -> Option<Case> {
    if free_bytes >= total_bytes / 10 {
        return None;
    }
    let topics = broker.topics();
    // Internal topics must keep their records.
    let sizes = || {
        let ordinary = topics.all().filter(|it| !it.name.starts_with('_'));
        ordinary.flat_map(|topic| topic.partitions.iter().map(|log| (log.size(), &*topic.name)))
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
    let words = format!("ottla config set --topic={topic} retention.bytes={}", size / 2);
    Some(case.with_command(CommandKind::Client, words).naming(Named::Topic(topic.into())))
}

fn few_inodes(disk: &DiskUse) -> Option<Case> {
    let (free, total) = disk.inodes.filter(|(free, total)| *free < total / 10)?;
    Some(Case::new(&disk.dir.path.to_string_lossy(), &format_args!("{free} of {total} inodes are free")))
}
