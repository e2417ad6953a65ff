//! Recognises a full disk.

use std::{io, path::Path};

use ottla_storage::Disk;

/// With fewer free inodes, the next few segments would use them up again.
const INODES_MIN: u64 = 16;
/// With fewer free bytes, the lack of bytes is the cause. XFS and ZFS then report no free inodes either.
const BYTES_MIN: u64 = 1 << 20;

/// Whether the error means that the file system has no space or no quota left.
pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the file system of `path` reports free bytes, but hardly any free inodes.
pub(crate) fn lacks_inodes(disk: &dyn Disk, path: &Path) -> bool {
    disk.inodes(path).is_some_and(|(free, _)| free < INODES_MIN)
        && disk.space(path).is_ok_and(|(free, _)| free >= BYTES_MIN)
}
