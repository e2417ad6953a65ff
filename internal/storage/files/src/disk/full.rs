//! Recognises a full disk.

use std::{io, path::Path};

use ottla_storage::Disk;

/// With fewer free inodes, the next few segments would use them up again.
const INODES_MIN: u64 = 16;
/// With fewer free bytes, the lack of bytes is the cause. XFS and ZFS then report no free inodes either.
const BYTES_MIN: u64 = 1 << 20;

/// Whether the error means that the file system has no space or no quota left.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the file system of `path` reports free bytes, but hardly any free inodes.
pub fn lacks_inodes(disk: &dyn Disk, path: &Path) -> bool {
    disk.inodes(path).is_some_and(|(free, _)| free < INODES_MIN)
        && disk.space(path).is_ok_and(|(free, _)| free >= BYTES_MIN)
}

/// The purpose of the space.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Purpose {
    /// Growth, such as new topics. It gets nothing from the reserve.
    Growth,
    /// Work that clients depend on, such as committed offsets.
    Groups,
    /// Work that frees space.
    Deletion,
    /// Work that frees sealed files. It gets only the part of the reserve that was added for it.
    Sorting,
}
