//! Keeps the WAL files that checkpoints release while a backup copies them.
//!
//! The backup locks the directory `wal/` and then reads the checkpoint. The checkpointer writes a checkpoint and then looks for that lock.
//! So the files of the backup's checkpoint stay. Producers never wait for a backup: the files go when space is short.

use std::{
    fs::{File, TryLockError},
    path::PathBuf,
    sync::Arc,
};

use ottla_storage::Disk;
use ottla_storage_files::{data_dir::DirLock, wal::WalFile};

use crate::{
    space::DiskUsage,
    wal::Ring,
    work_queues::{Removals, SealedPin},
};

pub(crate) struct BackupHold {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    sealed: Option<SealedPin>,
    ring_files: Vec<Arc<WalFile>>,
    /// The length of the ring before the hold, until the ring has shrunk again.
    earlier_bytes: Option<u64>,
}

impl BackupHold {
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> Self {
        Self { disk, dir, sealed: None, ring_files: Vec::new(), earlier_bytes: None }
    }

    /// Call this after a checkpoint, and before the files before `sequence` are released.
    pub(super) fn extend(&mut self, ring: &Ring, removals: &Arc<Removals>, sequence: u64) {
        if self.may_hold() {
            self.earlier_bytes.get_or_insert(ring.pressure().bytes);
            self.sealed = Some(removals.pin_sealed());
            self.ring_files.extend(ring.files_before(sequence));
        }
    }

    /// Releases the files if the backup has ended, or if the broker needs their space. Later calls remove the files that the ring has gained.
    pub(super) fn release_if_due(&mut self, ring: &Ring) {
        if self.sealed.is_none() {
            self.earlier_bytes.take_if(|bytes| !ring.shrink_towards(*bytes));
            return;
        }
        if !self.may_hold() {
            self.sealed = None;
        }
        let pressure = ring.pressure();
        let held = self.ring_files.iter().map(|file| file.header.file_len);
        if self.sealed.is_none() || held.sum::<u64>() + pressure.live_bytes > pressure.max_bytes / 2 {
            self.ring_files.clear();
        }
    }

    fn may_hold(&self) -> bool {
        matches!(File::open(&self.dir).map(DirLock::take), Ok(Err(TryLockError::WouldBlock)))
            && self.disk.space(&self.dir).is_ok_and(|space| DiskUsage::of(space).plan().holds_for_backup)
    }
}
