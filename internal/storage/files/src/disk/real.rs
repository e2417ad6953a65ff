//! The real disk. The calls that differ between systems are in `platform`.
//!
//! A [`FileKind::Durable`] file is opened with O_DIRECT and O_DSYNC if the file system supports that.
//! Otherwise a sync follows each write. [`RealDisk::probe`] finds out which applies by writing a block and
//! reading it back. `logs/` and `wal/` may be mounts of other file systems, so a single file can still refuse O_DIRECT.
//! It then goes through the page cache too.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, IoSlice},
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::{FileExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use ottla_records::TimestampMs;
use ottla_storage::{Access, BLOCK, Disk, DiskFile, FileKind, SyncError};
use parking_lot::Mutex;

use super::{
    aligned::AlignedBuffer,
    descriptors::with_descriptor,
    full::{is_full, lacks_inodes},
    platform::system,
};
use crate::file_names::RESERVE_FILE;

/// The host's file systems.
#[derive(Debug)]
pub struct RealDisk {
    /// Whether durable files bypass the page cache.
    direct: bool,
    /// The path that [`Disk::sync_fs`] was last called for, with its open descriptor. The system reports to a
    /// descriptor only the errors since it was opened. So this one stays open, and misses none.
    synced: Mutex<Option<(PathBuf, Arc<File>)>>,
}

impl RealDisk {
    /// Creates a disk. If `direct` is set, durable files bypass the page cache.
    pub fn new(direct: bool) -> Self {
        Self { direct, synced: Mutex::default() }
    }

    /// Creates a disk that suits the file system of `dir`. Writes an aligned block past the page cache and
    /// reads it back. If that fails, durable writes go through the page cache and are synced.
    ///
    /// # Errors
    /// If neither way works, as on a read-only file system, or on a full one that holds no data directory
    /// yet.
    pub fn probe(dir: &Path) -> io::Result<Self> {
        let mut disk = Self::new(true);
        if disk.try_durable(dir).is_err() {
            disk.direct = false;
            match disk.try_durable(dir) {
                // A broker that ran here before has a reserve, so it can start on a full disk.
                Err(error) if is_full(&error) => disk.direct = reads_directly(dir).ok_or(error)?,
                tried => tried?,
            }
        }
        // Open the descriptor now, so that the first sync reports every error since. A first start has no
        // `logs/` yet and creates it on the file system of `dir`. If neither opens, that sync reports it.
        let logs = dir.join("logs");
        if let Ok(file) = File::open(&logs).or_else(|_| File::open(dir)) {
            *disk.synced.lock() = Some((logs, Arc::new(file)));
        }
        Ok(disk)
    }

    /// Whether durable writes bypass the page cache.
    pub fn is_direct(&self) -> bool {
        self.direct && system().direct_flag().is_some()
    }

    /// Whether the inodes are used up where a data directory is, or where it would be created.
    pub fn lacks_inodes(dir: &Path) -> bool {
        [dir.join("logs"), dir.join("wal"), dir.into()].iter().any(|part| {
            let existing = part.ancestors().find(|path| path.exists());
            lacks_inodes(&Self::new(false), existing.unwrap_or(Path::new(".")))
        })
    }

    fn place_to_sync(&self, path: &Path) -> io::Result<Arc<File>> {
        let mut synced = self.synced.lock();
        match synced.as_ref() {
            Some((known, file)) if known == path => Ok(file.clone()),
            _ => {
                let file = Arc::new(with_descriptor(|| File::open(path))?);
                *synced = Some((path.to_path_buf(), file.clone()));
                Ok(file)
            }
        }
    }

    fn try_durable(&self, dir: &Path) -> io::Result<()> {
        let path = dir.join("write-probe");
        let _ = fs::remove_file(&path);
        let written = (|| {
            let file = RealFile::open(&path, Access::CreateNew, FileKind::Durable, self.is_direct())?;
            let mut out = AlignedBuffer::new(BLOCK);
            out[..BLOCK].fill(0xa5);
            file.write_all_at(&[IoSlice::new(&out[..BLOCK])], 0)?;
            let mut back = AlignedBuffer::new(BLOCK);
            let read = file.read_at(&mut back[..BLOCK], 0)?;
            if read == BLOCK && back[..BLOCK] == out[..BLOCK] {
                Ok(())
            } else {
                Err(io::Error::other("the block reads back with other bytes"))
            }
        })();
        let removed = fs::remove_file(&path);
        written.and(removed)
    }
}

impl Disk for RealDisk {
    fn open(&self, path: &Path, access: Access, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        let is_direct = kind != FileKind::Cached && self.is_direct();
        let open_cached = |access| RealFile::open(path, access, kind, false);
        let file = match RealFile::open(path, access, kind, is_direct) {
            Err(error) if is_direct && error.kind() == io::ErrorKind::InvalidInput => {
                match open_cached(access) {
                    // Linux creates the file before it refuses O_DIRECT.
                    Err(error) if error.kind() == io::ErrorKind::AlreadyExists => open_cached(Access::Write),
                    opened => opened,
                }
            }
            opened => opened,
        };
        Ok(Arc::new(file?))
    }

    fn writes_direct(&self) -> bool {
        self.is_direct()
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        match fs::create_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
            other => other,
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        with_descriptor(|| fs::read_dir(path))?.map(|entry| Ok(PathBuf::from(entry?.file_name()))).collect()
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        Ok(fs::metadata(path)?.len())
    }

    fn modified(&self, path: &Path) -> io::Result<TimestampMs> {
        let since = fs::metadata(path)?.modified()?.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        Ok(TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX)))
    }

    fn sync_dir(&self, path: &Path) -> Result<(), SyncError> {
        with_descriptor(|| File::open(path)).and_then(|dir| dir.sync_all()).map_err(SyncError::new)
    }

    fn sync_fs(&self, path: &Path) -> Result<bool, SyncError> {
        let place = self.place_to_sync(path).map_err(SyncError::new)?;
        system().sync_file_system(&place).map_err(SyncError::new)
    }

    fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        let stat = rustix::fs::statvfs(path)?;
        // Some blocks are reserved for root. Like `df`, this does not count them.
        let size = stat.f_blocks - stat.f_bfree + stat.f_bavail;
        Ok((stat.f_bavail * stat.f_frsize, size * stat.f_frsize))
    }

    fn inodes(&self, path: &Path) -> Option<(u64, u64)> {
        // A file system without a limit, such as btrfs, reports 0 of 0.
        rustix::fs::statvfs(path)
            .ok()
            .filter(|stat| stat.f_files > 0)
            .map(|stat| (stat.f_favail, stat.f_files))
    }
}

#[derive(Debug)]
struct RealFile {
    file: File,
    /// Whether a sync follows each write, because the file system does not support O_DIRECT.
    sync_each: bool,
}

impl RealFile {
    /// `is_direct` lets the file bypass the page cache, if the system can do that.
    fn open(path: &Path, access: Access, kind: FileKind, is_direct: bool) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(access != Access::Read).create_new(access == Access::CreateNew);
        options.mode(0o640);
        let durable = kind == FileKind::Durable;
        let direct = system().direct_flag().filter(|_| is_direct);
        if let Some(flag) = direct {
            options.custom_flags(if durable { flag | libc::O_DSYNC } else { flag });
        }
        let file = with_descriptor(|| options.open(path))?;
        Ok(Self { file, sync_each: durable && direct.is_none() })
    }
}

impl DiskFile for RealFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buf.len() {
            match self.file.read_at(&mut buf[filled..], at + filled as u64) {
                Ok(0) => break,
                Ok(n) => filled += n,
                // A read past the page cache has reached the end of a growing file, and cannot continue within a block.
                Err(error)
                    if !filled.is_multiple_of(BLOCK) && error.kind() == io::ErrorKind::InvalidInput =>
                {
                    break;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        system().read_cached(&self.file, buf, at)
    }

    fn start_reading(&self, at: u64, len: u64) -> io::Result<()> {
        system().start_reading(&self.file, at, len)
    }

    fn write_all_at(&self, bufs: &[IoSlice<'_>], at: u64) -> io::Result<()> {
        write_all_at(&self.file, bufs, at)?;
        if self.sync_each { Ok(self.sync()?) } else { Ok(()) }
    }

    fn sync(&self) -> Result<(), SyncError> {
        self.file.sync_data().map_err(SyncError::new)
    }

    fn start_writeback(&self, at: u64, len: u64) -> Result<(), SyncError> {
        system().write_back(&self.file, at, len, false).map_err(SyncError::new)
    }

    fn wait_writeback(&self, at: u64, len: u64) -> Result<(), SyncError> {
        system().write_back(&self.file, at, len, true).map_err(SyncError::new)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file.as_fd())
    }
}

/// Whether a WAL file in the data directory `dir` can be read past the page cache, which has the same
/// requirements as writing. Reads the reserve instead if there is no WAL file, as on a disk that was full at
/// the first start. `None` if the reserve is missing too.
fn reads_directly(dir: &Path) -> Option<bool> {
    let wal_file = fs::read_dir(dir.join("wal")).ok().and_then(|mut files| Some(files.next()?.ok()?.path()));
    let path = wal_file.or_else(|| Some(dir.join(RESERVE_FILE)).filter(|path| path.exists()))?;
    let file = RealFile::open(&path, Access::Read, FileKind::Durable, true);
    let read = file.and_then(|file| file.read_at(AlignedBuffer::new(BLOCK).as_mut(), 0));
    Some(read.is_ok() && system().direct_flag().is_some())
}

/// The most buffers that one `pwritev` call takes (IOV_MAX on Linux and macOS).
const MAX_BUFFERS: usize = 1024;

fn write_all_at(file: &File, bufs: &[IoSlice<'_>], mut at: u64) -> io::Result<()> {
    for chunk in bufs.chunks(MAX_BUFFERS) {
        let total: usize = chunk.iter().map(|buf| buf.len()).sum();
        let mut done = rustix::io::retry_on_intr(|| rustix::io::pwritev(file, chunk, at))?;
        // After a short write, which is rare, write the rest buffer by buffer.
        let mut skipped = 0;
        for buf in chunk {
            let start = done.saturating_sub(skipped).min(buf.len());
            if start < buf.len() && done < total {
                file.write_all_at(&buf[start..], at + done as u64)?;
                done += buf.len() - start;
            }
            skipped += buf.len();
        }
        at += total as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probed_disk_writes_and_reads() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::probe(dir.path()).unwrap();
        let path = dir.path().join("file");
        let file = disk.open(&path, Access::CreateNew, FileKind::Cached).unwrap();
        let parts: Vec<Vec<u8>> = (0..2500_u32).map(|i| i.to_le_bytes().to_vec()).collect();
        let slices: Vec<IoSlice<'_>> = parts.iter().map(|part| IoSlice::new(part)).collect();
        file.write_all_at(&slices, 3).unwrap();
        let mut back = vec![0; 10_003];
        assert_eq!(file.read_at(&mut back, 0).unwrap(), 10_003);
        assert_eq!(back[3..], parts.concat());
        file.start_reading(0, 10_003).unwrap();
        file.start_reading(7, 0).unwrap();
        assert_eq!(file.len().unwrap(), 10_003);
        file.start_writeback(0, 10_003).unwrap();
        file.wait_writeback(0, 10_003).unwrap();
        file.sync().unwrap();
        disk.sync_fs(dir.path()).unwrap();
        assert_eq!(disk.file_len(&path).unwrap(), 10_003);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn only_a_known_file_system_is_synced_as_a_whole() {
        let syncs = |path: &str| RealDisk::new(false).sync_fs(Path::new(path)).unwrap();
        assert_eq!(syncs("/dev/shm"), system().direct_flag().is_some());
        assert!(!syncs("/proc"));
    }

    /// There are more requests than the system takes at a time.
    /// If a probe finds no space to write, it reads one of these files instead.
    #[test]
    fn a_file_from_the_last_run_tells_as_much_as_a_write() {
        for file in ["wal/0000000001.wal", RESERVE_FILE] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join("wal")).unwrap();
            assert_eq!(reads_directly(dir.path()), None);
            fs::write(dir.path().join(file), [0; BLOCK]).unwrap();
            let probed = RealDisk::probe(dir.path()).unwrap();
            assert_eq!(reads_directly(dir.path()), Some(probed.is_direct()), "{file}");
        }
    }

    /// The broker stopped at its first large write if only the mount of `logs/` or `wal/` lacked O_DIRECT, as `/proc` does.
    #[test]
    #[cfg(target_os = "linux")]
    fn a_file_that_refuses_direct_io_uses_the_page_cache() {
        for kind in [FileKind::Direct, FileKind::Durable] {
            let file = RealDisk::new(true).open(Path::new("/proc/version"), Access::Read, kind).unwrap();
            let mut start = [0; 5];
            file.read_at(&mut start, 0).unwrap();
            assert_eq!(&start, b"Linux");
        }
    }

    #[test]
    fn a_missing_directory_is_an_error_of_the_probe() {
        let dir = tempfile::tempdir().unwrap();
        assert!(RealDisk::probe(&dir.path().join("none")).is_err());
    }
}
