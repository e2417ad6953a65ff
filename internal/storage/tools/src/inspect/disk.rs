//! A read-only `Disk`.

use std::{
    collections::HashMap,
    io::{self, ErrorKind},
    os::fd::BorrowedFd,
    path::{Path, PathBuf},
    sync::Arc,
};

use ottla_records::TimestampMs;
use ottla_storage::{Access, Disk, DiskFile, FileKind, SyncError};
use ottla_storage_files::{
    disk::read_around_bad_blocks,
    segment::{self, file_name, parse_dir_name, parse_name},
};
use ottla_storage_local::{RealDisk, formats::paths_after_swap};

use super::error::{InspectError, unreadable};

/// The real disk without write access. With it, the broker's own readers can inspect the files of a running
/// broker. Bad blocks read as zeros, so that they count as damage and do not end a check or a repair.
#[derive(Debug)]
pub(crate) struct ReadOnlyDisk {
    real: RealDisk,
    /// For each directory with an interrupted swap: its names after a start, and where these files are now.
    swapped: HashMap<PathBuf, HashMap<PathBuf, PathBuf>>,
}

impl ReadOnlyDisk {
    pub(crate) fn new() -> Self {
        Self { real: RealDisk::new(false), swapped: HashMap::new() }
    }

    /// Shows a data directory as if a start had finished or discarded the interrupted swaps of compaction.
    pub(crate) fn after_swaps(root: &Path) -> Result<Self, InspectError> {
        let mut disk = Self::new();
        let logs = root.join("logs");
        let ids = if logs.is_dir() { disk.list(&logs).map_err(unreadable(&logs))? } else { Vec::new() };
        let dirs = ids.iter().filter(|id| parse_dir_name(id).is_some()).map(|id| logs.join(id));
        for dir in dirs.filter(|dir| dir.is_dir()) {
            let mut names = disk.list(&dir).map_err(unreadable(&dir))?;
            if !names.iter().any(|name| segment::is_temporary(name)) {
                continue;
            }
            let mut shown = HashMap::new();
            for (base, parts) in paths_after_swap(&disk, &dir, &names).map_err(unreadable(&dir))? {
                shown.extend(
                    parts.into_iter().map(|(part, path)| (PathBuf::from(file_name(base, part)), path)),
                );
            }
            names.retain(|name| parse_name(name).is_none() && !segment::is_temporary(name));
            shown.extend(names.iter().map(|name| (name.clone(), dir.join(name))));
            disk.swapped.insert(dir, shown);
        }
        Ok(disk)
    }

    fn real_path<'a>(&'a self, path: &'a Path) -> io::Result<&'a Path> {
        match path.parent().and_then(|dir| self.swapped.get(dir)).zip(path.file_name()) {
            Some((shown, name)) => Ok(shown.get(Path::new(name)).ok_or(ErrorKind::NotFound)?.as_path()),
            None => Ok(path),
        }
    }
}

fn refuse<T>() -> io::Result<T> {
    Err(io::Error::new(ErrorKind::ReadOnlyFilesystem, "inspecting a data directory must not change it"))
}

fn refuse_sync<T>() -> Result<T, SyncError> {
    refuse().map_err(SyncError::new)
}

impl Disk for ReadOnlyDisk {
    fn open(&self, path: &Path, access: Access, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        if access == Access::CreateNew {
            return refuse();
        }
        Ok(Arc::new(ReadOnlyFile(self.real.open(self.real_path(path)?, Access::Read, kind)?)))
    }

    fn writes_direct(&self) -> bool {
        false
    }

    fn create_dir(&self, _: &Path) -> io::Result<()> {
        refuse()
    }

    fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
        refuse()
    }

    fn remove_file(&self, _: &Path) -> io::Result<()> {
        refuse()
    }

    fn remove_dir(&self, _: &Path) -> io::Result<()> {
        refuse()
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.swapped
            .get(path)
            .map_or_else(|| self.real.list(path), |shown| Ok(shown.keys().cloned().collect()))
    }

    fn file_len(&self, path: &Path) -> io::Result<u64> {
        self.real.file_len(self.real_path(path)?)
    }

    fn modified(&self, path: &Path) -> io::Result<TimestampMs> {
        self.real.modified(self.real_path(path)?)
    }

    fn sync_dir(&self, _: &Path) -> Result<(), SyncError> {
        refuse_sync()
    }

    fn sync_fs(&self, _: &Path) -> Result<bool, SyncError> {
        refuse_sync()
    }

    fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.real.space(path)
    }
}

#[derive(Debug)]
struct ReadOnlyFile(Arc<dyn DiskFile>);

impl DiskFile for ReadOnlyFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        read_around_bad_blocks(self.0.as_ref(), buf, at)
    }

    fn read_at_nowait(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.0.read_at_nowait(buf, at)
    }

    fn start_reading(&self, at: u64, len: u64) -> io::Result<()> {
        self.0.start_reading(at, len)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.0.as_fd()
    }
}
