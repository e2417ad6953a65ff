//! A disk for tests that reports a failed write-back as Linux does: once for each file, to the next caller
//! who asks.

use std::{
    collections::HashSet,
    io::{self, IoSlice},
    os::fd::BorrowedFd,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::TimestampMs;
use ottla_storage::{Access, Disk, DiskFile, FileKind, SyncError};
use parking_lot::Mutex;

/// Wraps another disk.
#[derive(Clone, Debug)]
pub(crate) struct WriteErrors {
    inner: Arc<dyn Disk>,
    reports: Arc<Reports>,
}

#[derive(Debug, Default)]
struct Reports {
    /// Files and file systems with an error that nobody has seen.
    unseen: Mutex<HashSet<PathBuf>>,
    /// The paths of all calls of [`Disk::sync_fs`].
    synced: Mutex<Vec<PathBuf>>,
}

impl WriteErrors {
    pub(crate) fn new(inner: Arc<dyn Disk>) -> Self {
        Self { inner, reports: Arc::default() }
    }

    /// The write-back of this file, or of the file system with this directory, has failed.
    pub(crate) fn add(&self, path: PathBuf) {
        self.reports.unseen.lock().insert(path);
    }

    /// How many errors nobody has seen.
    pub(crate) fn unseen(&self) -> usize {
        self.reports.unseen.lock().len()
    }

    /// The paths whose file systems were synced.
    pub(crate) fn synced(&self) -> Vec<PathBuf> {
        self.reports.synced.lock().clone()
    }
}

impl Reports {
    fn ask(&self, path: &Path) -> Result<(), SyncError> {
        let is_unseen = self.unseen.lock().remove(path);
        if is_unseen { Err(SyncError::new(io::Error::other("injected EIO"))) } else { Ok(()) }
    }
}

impl Disk for WriteErrors {
    fn open(&self, path: &Path, access: Access, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        let inner = self.inner.open(path, access, kind)?;
        Ok(Arc::new(File { inner, path: path.to_path_buf(), reports: self.reports.clone() }))
    }

    fn writes_direct(&self) -> bool {
        self.inner.writes_direct()
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.inner.list(path)
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        self.inner.file_len(path)
    }

    fn modified(&self, path: &Path) -> io::Result<TimestampMs> {
        self.inner.modified(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<(), SyncError> {
        self.inner.sync_dir(path)
    }

    fn sync_fs(&self, path: &Path) -> Result<bool, SyncError> {
        self.reports.synced.lock().push(path.to_path_buf());
        self.reports.ask(path)?;
        self.inner.sync_fs(path)
    }

    fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.inner.space(path)
    }
}

#[derive(Debug)]
struct File {
    inner: Arc<dyn DiskFile>,
    path: PathBuf,
    reports: Arc<Reports>,
}

impl DiskFile for File {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.inner.read_at(buf, at)
    }

    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.inner.read_at_nowait(buf, at)
    }

    fn start_reading(&self, at: u64, len: u64) -> io::Result<()> {
        self.inner.start_reading(at, len)
    }

    fn write_all_at(&self, bufs: &[IoSlice<'_>], at: u64) -> io::Result<()> {
        self.inner.write_all_at(bufs, at)
    }

    fn sync(&self) -> Result<(), SyncError> {
        self.reports.ask(&self.path)?;
        self.inner.sync()
    }

    fn start_writeback(&self, at: u64, len: u64) -> Result<(), SyncError> {
        self.inner.start_writeback(at, len)
    }

    fn wait_writeback(&self, at: u64, len: u64) -> Result<(), SyncError> {
        self.reports.ask(&self.path)?;
        self.inner.wait_writeback(at, len)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.inner.as_fd()
    }
}
