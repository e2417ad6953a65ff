//! The batches that a restore takes from a bucket.

use std::{path::Path, sync::Arc};

use ottla_records::{LogId, TimestampMs};
use ottla_storage::{Disk, SeededRandom};
use ottla_storage_files::{
    checkpoint::{self, Checkpoints, Increment},
    disk,
};
use ottla_storage_local::formats::RestoredLogs;
use ottla_testing_internal::SimDisk;

use super::with_batch_crcs;

/// If the restore accepts the batches, a start must accept its checkpoint.
pub fn restored_batches(input: &[u8]) -> bool {
    let root = Path::new("/");
    let dir = Path::new("/checkpoint");
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::recording(root));
    ["checkpoint", "wal", "logs"].iter().for_each(|part| disk.create_dir(&root.join(part)).unwrap());
    let load = || Checkpoints::load(disk.clone(), dir.into()).unwrap();
    load().write(Increment::default()).unwrap();
    let empty = disk::read_file(&*disk, &checkpoint::path(dir, 1)).unwrap();
    let random = Arc::new(SeededRandom::new(1));
    let mut logs = RestoredLogs::new((disk.clone(), random), root, &empty, 10, TimestampMs(0)).unwrap();
    if logs.append(LogId(1), &with_batch_crcs(input)).is_err() {
        return false;
    }
    logs.finish().unwrap();
    !load().current().sealed.is_empty()
}
