//! A disk on which a chosen operation fails, or makes its thread panic.

use std::{
    io::{self, IoSlice},
    os::fd::BorrowedFd,
    panic,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use ottla_records::TimestampMs;
use ottla_storage::{Access, Disk, DiskFile, FileKind, SyncError};
use parking_lot::Mutex;

/// The kind of failure.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Failure {
    /// The disk is full (ENOSPC) for this many operations. Only operations that need free space are counted
    /// and fail.
    Full(u64),
    /// This many renames find no space for the new name (ENOSPC). Only renames are counted.
    FullDirectory(u64),
    /// The disk is broken (EIO) from the chosen operation on. All operations except reads are counted and
    /// fail.
    Broken,
    /// This many reads fail (EIO). Only reads are counted.
    Unreadable(u64),
    /// One sync reports a full disk (ENOSPC), as thin volumes, NFS and quotas do, and the next one succeeds.
    /// Only syncs and write-backs are counted.
    UnsyncedAsFull,
    /// The thread of the chosen operation panics, once. All operations are counted.
    Panic,
}

/// Wraps another disk and makes a chosen operation fail.
#[derive(Clone, Debug)]
pub struct FailingDisk {
    inner: Arc<dyn Disk>,
    plan: Arc<Plan>,
    /// Whether durable writes go through the page cache, with a sync after each.
    is_portable: bool,
    /// Only operations below this directory are counted.
    below: PathBuf,
    /// For all other operations.
    success: Arc<Plan>,
}

#[derive(Debug)]
struct Plan {
    failure: Failure,
    /// The number of the first operation that fails, from 0.
    at: AtomicU64,
    /// No operation may pass between reading this count and setting `at` from it. Otherwise none would be the first to fail.
    done: Mutex<u64>,
}

/// The kind of an operation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Kind {
    /// It needs free space.
    Write,
    /// It changes something, but needs no free space.
    Other,
    /// It gives a file another name.
    Rename,
    /// It makes data durable, or starts to do so.
    Sync,
    Read,
}

impl FailingDisk {
    /// Wraps `inner`. Of the counted operations, the one with the number `at` is the first to fail.
    pub fn new(inner: Arc<dyn Disk>, failure: Failure, at: u64) -> Self {
        let plan = |at| Arc::new(Plan { failure, at: AtomicU64::new(at), done: Mutex::new(0) });
        Self { inner, plan: plan(at), is_portable: false, below: PathBuf::new(), success: plan(u64::MAX) }
    }

    /// Simulates a file system without O_DIRECT: a durable write is a write followed by a sync.
    pub fn without_direct_writes(self) -> Self {
        Self { is_portable: true, ..self }
    }

    /// Counts only operations on this directory and everything below it.
    pub fn only_below(self, dir: &Path) -> Self {
        Self { below: dir.to_path_buf(), ..self }
    }

    fn plan(&self, path: &Path) -> &Arc<Plan> {
        if path.starts_with(&self.below) { &self.plan } else { &self.success }
    }

    /// The number of counted operations so far.
    pub fn operations(&self) -> u64 {
        *self.plan.done.lock()
    }

    /// Whether an operation has failed.
    pub fn has_failed(&self) -> bool {
        self.operations() > self.plan.at.load(Ordering::SeqCst)
    }

    /// Makes the next operation the first one that fails.
    pub fn fail_from_now(&self) {
        self.fail_after(0);
    }

    /// Lets this many operations succeed. The next one is the first that fails.
    pub fn fail_after(&self, operations: u64) {
        let done = self.plan.done.lock();
        self.plan.at.store(*done + operations, Ordering::SeqCst);
    }

    /// Ends all failures.
    pub fn mend(&self) {
        self.plan.at.store(u64::MAX, Ordering::SeqCst);
    }
}

impl Plan {
    fn does(&self, kind: Kind) -> io::Result<()> {
        let counts = match self.failure {
            Failure::Full(_) => kind == Kind::Write,
            Failure::FullDirectory(_) => kind == Kind::Rename,
            Failure::Broken => kind != Kind::Read,
            Failure::Unreadable(_) => kind == Kind::Read,
            Failure::UnsyncedAsFull => kind == Kind::Sync,
            Failure::Panic => true,
        };
        if !counts {
            return Ok(());
        }
        let mut done = self.done.lock();
        let since = done.checked_sub(self.at.load(Ordering::SeqCst));
        *done += 1;
        match (self.failure, since) {
            (_, None) => Ok(()),
            (Failure::Full(count) | Failure::FullDirectory(count), Some(since)) if since < count => {
                Err(io::ErrorKind::StorageFull.into())
            }
            (Failure::Unreadable(count), Some(since)) if since < count => {
                Err(io::Error::other("injected EIO"))
            }
            (Failure::Broken, Some(_)) => Err(io::Error::other("injected EIO")),
            (Failure::UnsyncedAsFull, Some(0)) => Err(io::ErrorKind::StorageFull.into()),
            // Like a panic, but prints nothing.
            (Failure::Panic, Some(0)) => panic::resume_unwind(Box::new("injected panic")),
            (_, Some(_)) => Ok(()),
        }
    }

    fn syncs(&self) -> Result<(), SyncError> {
        self.does(Kind::Sync).map_err(SyncError::new)
    }
}

impl Disk for FailingDisk {
    fn open(&self, path: &Path, access: Access, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        if access == Access::CreateNew {
            self.plan(path).does(Kind::Write)?;
        } else {
            self.plan(path).does(Kind::Read)?;
        }
        let inner = self.inner.open(path, access, kind)?;
        let syncs_each = self.is_portable && kind == FileKind::Durable;
        Ok(Arc::new(FailingFile { inner, plan: self.plan(path).clone(), syncs_each }))
    }

    fn writes_direct(&self) -> bool {
        !self.is_portable && self.inner.writes_direct()
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.plan(path).does(Kind::Write)?;
        self.inner.create_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.plan(from).does(Kind::Rename)?;
        self.inner.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.plan(path).does(Kind::Other)?;
        self.inner.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.plan(path).does(Kind::Other)?;
        self.inner.remove_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.plan(path).does(Kind::Read)?;
        self.inner.list(path)
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        self.plan(path).does(Kind::Read)?;
        self.inner.file_len(path)
    }

    fn modified(&self, path: &Path) -> io::Result<TimestampMs> {
        self.plan(path).does(Kind::Read)?;
        self.inner.modified(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<(), SyncError> {
        self.plan(path).syncs()?;
        self.inner.sync_dir(path)
    }

    fn sync_fs(&self, path: &Path) -> Result<bool, SyncError> {
        self.plan(path).syncs()?;
        self.inner.sync_fs(path)
    }

    fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.plan(path).does(Kind::Read)?;
        self.inner.space(path)
    }
}

#[derive(Debug)]
struct FailingFile {
    inner: Arc<dyn DiskFile>,
    plan: Arc<Plan>,
    syncs_each: bool,
}

impl DiskFile for FailingFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.plan.does(Kind::Read)?;
        self.inner.read_at(buf, at)
    }

    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.plan.does(Kind::Read)?;
        self.inner.read_at_nowait(buf, at)
    }

    fn start_reading(&self, at: u64, len: u64) -> io::Result<()> {
        self.plan.does(Kind::Read)?;
        self.inner.start_reading(at, len)
    }

    fn write_all_at(&self, bufs: &[IoSlice<'_>], at: u64) -> io::Result<()> {
        self.plan.does(Kind::Write)?;
        self.inner.write_all_at(bufs, at)?;
        if self.syncs_each { Ok(self.sync()?) } else { Ok(()) }
    }

    fn sync(&self) -> Result<(), SyncError> {
        self.plan.syncs()?;
        self.inner.sync()
    }

    fn start_writeback(&self, at: u64, len: u64) -> Result<(), SyncError> {
        self.plan.syncs()?;
        self.inner.start_writeback(at, len)
    }

    fn wait_writeback(&self, at: u64, len: u64) -> Result<(), SyncError> {
        self.plan.syncs()?;
        self.inner.wait_writeback(at, len)
    }

    fn len(&self) -> io::Result<u64> {
        self.plan.does(Kind::Read)?;
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.plan.does(Kind::Other)?;
        self.inner.set_len(len)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.inner.as_fd()
    }
}
