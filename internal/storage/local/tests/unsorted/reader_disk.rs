//! A disk that watches and delays the reads of the reader threads in `wal/`, and on request in `logs/`.

use std::{
    io::{self, IoSlice},
    os::fd::BorrowedFd,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use ottla_records::TimestampMs;
use ottla_storage::{Access, Disk, DiskFile, FileKind, SyncError};
use ottla_testing_internal::SimDisk;
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct WalReads {
    /// The read after this many others takes three seconds.
    pub slow_after: Option<usize>,
    pub are_denied: bool,
    /// Any thread gets EIO for a read that has this text.
    pub in_bad_block: Option<&'static str>,
    /// The lengths of the ranges that the system was asked to load, and of long reads.
    pub loads: Vec<u64>,
    pub bytes: usize,
    /// Whether the files of `logs/` that are opened from now on count too.
    pub include_segments: bool,
}

#[derive(Debug)]
pub struct ReaderDisk(pub SimDisk, pub Arc<Mutex<WalReads>>);

#[derive(Debug)]
struct ReaderFile(Arc<dyn DiskFile>, Arc<Mutex<WalReads>>);

impl Disk for ReaderDisk {
    fn open(&self, path: &Path, access: Access, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.0.open(path, access, kind)?;
        let is_wal = path.iter().any(|part| part == "wal");
        let is_watched = is_wal || (self.1.lock().include_segments && path.iter().any(|part| part == "logs"));
        Ok(if is_watched { Arc::new(ReaderFile(file, self.1.clone())) } else { file })
    }

    fn writes_direct(&self) -> bool {
        self.0.writes_direct()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir(path)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.0.list(path)
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        self.0.file_len(path)
    }

    fn modified(&self, path: &Path) -> io::Result<TimestampMs> {
        self.0.modified(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<(), SyncError> {
        self.0.sync_dir(path)
    }

    fn sync_fs(&self, path: &Path) -> Result<bool, SyncError> {
        self.0.sync_fs(path)
    }

    fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.0.space(path)
    }
}

impl DiskFile for ReaderFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        if thread::current().name().is_some_and(|name| name.starts_with("reader")) {
            let mut reads = self.1.lock();
            if reads.are_denied {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            reads.loads.extend(Some(buf.len() as u64).filter(|len| *len > 64 << 10));
            reads.bytes += buf.len();
            let left = reads.slow_after;
            reads.slow_after = left.and_then(|left| left.checked_sub(1));
            drop(reads);
            if left == Some(0) {
                #[expect(clippy::disallowed_methods, reason = "this disk is slow on purpose")]
                thread::sleep(Duration::from_secs(3));
            }
        }
        let len = self.0.read_at(buf, at)?;
        let bad = self.1.lock().in_bad_block;
        if bad.is_some_and(|text| buf[..len].windows(text.len()).any(|it| it == text.as_bytes())) {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        Ok(len)
    }

    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.0.read_at_nowait(buf, at)
    }

    fn start_reading(&self, _at: u64, len: u64) -> io::Result<()> {
        self.1.lock().loads.push(len);
        Ok(())
    }

    fn write_all_at(&self, bufs: &[IoSlice<'_>], at: u64) -> io::Result<()> {
        self.0.write_all_at(bufs, at)
    }

    fn sync(&self) -> Result<(), SyncError> {
        self.0.sync()
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
