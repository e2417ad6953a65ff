//! A disk of a fixed size, which refuses the writes that do not fit. It has real files, but syncs none.

use std::{
    collections::HashMap,
    io::{self, ErrorKind, IoSlice},
    os::fd::BorrowedFd,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::TimestampMs;
use ottla_storage::{Access, BLOCK, Clock, Disk, DiskFile, FileKind, SyncError, SystemClock};
use ottla_storage_local::RealDisk;
use parking_lot::Mutex;

#[derive(Clone, Debug)]
pub struct BoundedDisk {
    inner: Arc<RealDisk>,
    pub usage: Arc<Mutex<Usage>>,
}

/// All amounts are bytes.
#[derive(Debug, Default)]
pub struct Usage {
    pub size: u64,
    /// Includes the files of other programs.
    pub used: u64,
    pub most_used: u64,
    pub written_to_segments: u64,
    pub refused_writes: u64,
    /// Whether reads from `wal/` fail.
    pub is_wal_unreadable: bool,
    /// The space of each file, and the time of its last write.
    files: HashMap<PathBuf, (u64, TimestampMs)>,
}

impl Usage {
    fn resize(&mut self, path: &Path, new_len: impl Fn(u64) -> u64) -> io::Result<()> {
        let Some(file) = self.files.get_mut(path) else { return Ok(()) };
        let len = new_len(file.0).next_multiple_of(BLOCK as u64);
        if self.used + len - file.0 > self.size {
            self.refused_writes += 1;
            return Err(ErrorKind::StorageFull.into());
        }
        self.used = self.used + len - file.0;
        self.most_used = self.most_used.max(self.used);
        *file = (len, SystemClock::new().wall());
        Ok(())
    }

    fn remove(&mut self, path: &Path) {
        self.used -= self.files.remove(path).map_or(0, |(len, _)| len);
    }
}

impl BoundedDisk {
    pub fn new(size: u64) -> Self {
        Self {
            inner: Arc::new(RealDisk::new(false)),
            usage: Arc::new(Mutex::new(Usage { size, ..Usage::default() })),
        }
    }

    /// Lets another program take all but `left` of the free bytes.
    pub fn fill(&self, left: u64) {
        let mut usage = self.usage.lock();
        usage.used = usage.used.max(usage.size - left);
    }
}

impl Disk for BoundedDisk {
    fn open(&self, path: &Path, access: Access, _: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        let inner = self.inner.open(path, access, FileKind::Cached)?;
        self.usage.lock().files.entry(path.into()).or_insert((0, SystemClock::new().wall()));
        Ok(Arc::new(BoundedFile { inner, path: path.into(), usage: self.usage.clone() }))
    }

    fn writes_direct(&self) -> bool {
        false
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)?;
        let mut usage = self.usage.lock();
        usage.remove(to);
        let moved = usage.files.remove(from);
        usage.files.extend(moved.map(|file| (to.into(), file)));
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path).map(|()| self.usage.lock().remove(path))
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
        self.usage.lock().files.get(path).map(|(_, time)| *time).ok_or(ErrorKind::NotFound.into())
    }

    fn sync_dir(&self, _: &Path) -> Result<(), SyncError> {
        Ok(())
    }

    fn sync_fs(&self, _: &Path) -> Result<bool, SyncError> {
        Ok(true)
    }

    fn space(&self, _: &Path) -> io::Result<(u64, u64)> {
        let usage = self.usage.lock();
        Ok((usage.size - usage.used, usage.size))
    }
}

#[derive(Debug)]
struct BoundedFile {
    inner: Arc<dyn DiskFile>,
    path: PathBuf,
    usage: Arc<Mutex<Usage>>,
}

impl DiskFile for BoundedFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        if self.usage.lock().is_wal_unreadable && self.path.parent().is_some_and(|dir| dir.ends_with("wal")) {
            return Err(io::Error::other("the file is unreadable"));
        }
        self.inner.read_at(buf, at)
    }

    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.read_at(buf, at)
    }

    fn start_reading(&self, _: u64, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn write_all_at(&self, bufs: &[IoSlice<'_>], at: u64) -> io::Result<()> {
        let mut usage = self.usage.lock();
        let bytes = bufs.iter().map(|buf| buf.len() as u64).sum::<u64>();
        usage.resize(&self.path, |len| len.max(at + bytes))?;
        usage.written_to_segments +=
            if self.path.extension().is_some_and(|it| it == "log") { bytes } else { 0 };
        self.inner.write_all_at(bufs, at)
    }

    fn sync(&self) -> Result<(), SyncError> {
        Ok(())
    }

    fn start_writeback(&self, _: u64, _: u64) -> Result<(), SyncError> {
        Ok(())
    }

    fn wait_writeback(&self, _: u64, _: u64) -> Result<(), SyncError> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.usage.lock().resize(&self.path, |_| len)?;
        self.inner.set_len(len)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
