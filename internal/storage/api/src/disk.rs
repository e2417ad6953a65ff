//! The disk abstraction.
//!
//! It has only the operations that the storage engine needs: reads and writes at positions, syncs, and
//! directory operations, which need a sync of their own. Implementations are the real disk, a disk that
//! records all operations to simulate power failures, and a disk that fails on purpose.
//!
//! A write to a [`FileKind::Durable`] file is durable when it returns. Everything else is durable only after
//! the matching sync: data after [`DiskFile::sync`], directory entries (creation, rename, removal) after
//! [`Disk::sync_dir`], and both after [`Disk::sync_fs`].
//!
//! A failed sync returns a [`SyncError`], so that no caller can mistake it for a full disk.

use std::{
    fmt,
    io::{self, IoSlice},
    os::fd::BorrowedFd,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::TimestampMs;
use thiserror::Error;

/// The unit of durable writes. Their position and the length and address of each buffer are multiples of it.
/// All disks that Linux supports can write 4096 aligned bytes without reading first.
pub const BLOCK: usize = 4096;

/// How a file is written.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FileKind {
    /// Writes go through the page cache. Durable after a sync.
    Cached,
    /// Writes bypass the page cache if [`Disk::writes_direct`]. The position, length and address of each
    /// write must be aligned to [`BLOCK`]. Durable after a sync.
    Direct,
    /// Each write is durable when it returns. Its position, length and address must be aligned to [`BLOCK`].
    Durable,
}

/// How a file is opened.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Access {
    /// For reading only.
    Read,
    /// For reading and writing. The file must exist.
    Write,
    /// For reading and writing. The file must not exist yet.
    CreateNew,
}

/// A sync or write-back has failed. Any data written since the last successful one may be lost, even
/// acknowledged records. A second sync would report success without writing this data. Thin volumes, NFS and
/// quotas report such failures as ENOSPC. So the error is always converted to an [`io::Error`] of the kind
/// `Other`, whatever the system reported.
#[derive(Debug, Error)]
#[error("a sync failed: {0}")]
pub struct SyncError(io::Error);

impl SyncError {
    /// Wraps the system's error.
    pub fn new(error: io::Error) -> Self {
        Self(error)
    }

    /// The kind of the system's error, for callers that expect a missing file.
    pub fn kind(&self) -> io::ErrorKind {
        self.0.kind()
    }
}

impl From<SyncError> for io::Error {
    fn from(error: SyncError) -> Self {
        Self::other(error)
    }
}

/// A real or simulated file system.
pub trait Disk: fmt::Debug + Send + Sync + 'static {
    /// Opens or creates a file.
    fn open(&self, path: &Path, access: Access, kind: FileKind) -> io::Result<Arc<dyn DiskFile>>;

    /// Whether writes can bypass the page cache.
    fn writes_direct(&self) -> bool;

    /// Creates a directory. Succeeds if it already exists. Its parent must exist.
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// Renames a file or directory. An existing file with the new name is replaced.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Removes an empty directory.
    fn remove_dir(&self, path: &Path) -> io::Result<()>;

    /// The names of the entries of a directory, in no particular order.
    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>>;

    /// The length in bytes of the file at `path`.
    fn file_len(&self, path: &Path) -> io::Result<u64>;

    /// When the content of the file at `path` was last changed.
    fn modified(&self, path: &Path) -> io::Result<TimestampMs>;

    /// Makes the creations, renames and removals in this directory durable.
    fn sync_dir(&self, path: &Path) -> Result<(), SyncError>;

    /// Makes everything on the file system of `path` durable. Returns `false` and does nothing if the system
    /// has no such call.
    fn sync_fs(&self, path: &Path) -> Result<bool, SyncError>;

    /// The number of free bytes, and the size in bytes of the file system that contains `path`. Neither includes
    /// what only root can use.
    fn space(&self, path: &Path) -> io::Result<(u64, u64)>;

    /// The number of free inodes, and of all inodes, of the file system that contains `path`. `None` if it has no such
    /// limit, or does not report it.
    fn inodes(&self, _path: &Path) -> Option<(u64, u64)> {
        None
    }

    /// A handle to the same disk that has this permission. The files that it opens do not inherit it. `None` if it makes no difference.
    fn with_permission(&self, _: IoPermission) -> Option<Arc<dyn Disk>> {
        None
    }
}

/// Something that an ordinary handle to a disk or a file refuses to do. Caches keep only ordinary handles.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum IoPermission {
    /// Waits for the bytes of a file that is only in a bucket. The damaged blocks of a segment read as zeros.
    ReadBucket,
    /// Waits for the bucket too, but fails at any damaged block.
    ReadBucketStrictly,
    /// Lets segments and the write-ahead log grow on a full disk, into the reserve for sorting.
    UseSortingReserve,
}

impl dyn Disk {
    /// Returns this disk with the permission, if one is given.
    pub fn permit(self: Arc<Self>, permission: Option<IoPermission>) -> Arc<Self> {
        permission.and_then(|it| self.with_permission(it)).unwrap_or(self)
    }
}

impl dyn DiskFile {
    /// Returns this file with the permission, if one is given.
    pub fn permit(self: Arc<Self>, permission: Option<IoPermission>) -> Arc<Self> {
        permission.and_then(|it| self.with_permission(it)).unwrap_or(self)
    }
}

fn read_only() -> io::Error {
    io::Error::new(io::ErrorKind::ReadOnlyFilesystem, "the file is open only for reading")
}

/// An open file. All positions and lengths are in bytes. The default methods refuse all changes.
pub trait DiskFile: fmt::Debug + Send + Sync + 'static {
    /// Reads into `buf` from position `at`. Returns fewer bytes only at the end of the file.
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize>;

    /// Like [`read_at`](Self::read_at), but reads only data that is already in memory. Returns `WouldBlock`
    /// if there is none at `at`, and may return fewer bytes than the file has.
    fn read_at_nowait(&self, _buf: &mut [u8], _at: u64) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    /// Asks the system to load this range into memory, without waiting. This is only a hint: it does nothing
    /// if the system has no such call.
    fn start_reading(&self, _at: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }

    /// Writes all of `bufs`, one after another, at position `at`.
    fn write_all_at(&self, _bufs: &[IoSlice<'_>], _at: u64) -> io::Result<()> {
        Err(read_only())
    }

    /// Makes the file's data and length durable.
    fn sync(&self) -> Result<(), SyncError> {
        Err(SyncError(read_only()))
    }

    /// Asks the system to start writing this range to disk, without waiting. This makes nothing durable, and
    /// it does nothing if the system has no such call.
    fn start_writeback(&self, _at: u64, _len: u64) -> Result<(), SyncError> {
        Err(SyncError(read_only()))
    }

    /// Waits until the system has written this range, after [`start_writeback`](Self::start_writeback). This
    /// makes nothing durable.
    fn wait_writeback(&self, _at: u64, _len: u64) -> Result<(), SyncError> {
        Err(SyncError(read_only()))
    }

    /// The file's length.
    fn len(&self) -> io::Result<u64>;

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, _len: u64) -> io::Result<()> {
        Err(read_only())
    }

    /// The file descriptor for `sendfile(2)`, if there is one.
    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    /// A handle to the same file that has this permission. `None` if it makes no difference.
    fn with_permission(&self, _: IoPermission) -> Option<Arc<dyn DiskFile>> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_sync_never_passes_for_a_full_disk() {
        for kind in [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded] {
            let error = io::Error::from(SyncError::new(kind.into()));
            assert_eq!(error.kind(), io::ErrorKind::Other);
            assert_eq!(error.to_string(), format!("a sync failed: {}", io::Error::from(kind)));
        }
    }
}
