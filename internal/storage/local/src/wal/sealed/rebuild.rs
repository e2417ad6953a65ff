//! Rebuilds a directory that is missing, damaged or unreadable.
//!
//! The new directory replaces the old one only if all its sealed files could be read, because an error of the disk can pass.
//! Otherwise it serves lookups without having a name. Tools, and a broker that cannot write, keep it in memory.

use std::{
    collections::VecDeque,
    io::{self, ErrorKind, IoSlice},
    path::Path,
    sync::Arc,
    time::Duration,
};

use ottla_storage::{
    DiskFile, IoPermission, SyncError,
    conditions::{Case, catalogue::DISK_UNRELIABLE},
};
use ottla_storage_files::{
    disk::RemoteError,
    sealed::{Directory, directory_path, has_directory},
};
use parking_lot::Mutex;

use super::{FileName, SealedFiles, scan::write_listing};

/// No sealed file has the sequence 0, so a start removes this directory.
const UNFINISHED: FileName = FileName::Directory(0);
/// A result serves for this many times as long as the rebuild took, and for at least a second.
const PAUSE_FACTOR: u32 = 100;
/// The most results that a broker keeps. Each can have an open file.
const BROKER_RESULTS: usize = 32;
/// The most memory for these results.
const BROKER_BYTES: usize = 8 << 20;
/// A tool drops its oldest results when they have this many bytes.
const TOOL_BYTES: usize = 256 << 20;

/// The latest results, oldest first. The lock allows one rebuild at a time.
#[derive(Debug, Default)]
pub(super) struct Rebuilds(Mutex<VecDeque<Rebuild>>);

#[derive(Debug)]
struct Rebuild {
    number: u64,
    result: Result<Directory, String>,
    memory_bytes: usize,
    expires_at: Duration,
}

impl SealedFiles {
    /// Lists the batches in the files of a directory, including those that are sorted already.
    pub fn rebuilt_directory(&self, number: u64) -> io::Result<Directory> {
        if !has_directory(&self.list(), number) {
            return Err(ErrorKind::NotFound.into());
        }
        let mut rebuilds = self.rebuilds.0.lock();
        let began = self.now();
        let is_broker = self.broker.get().is_some();
        rebuilds.retain(|it| it.expires_at > began);
        if let Some(recent) = rebuilds.iter().find(|it| it.number == number) {
            return recent.result.clone().map_err(io::Error::other);
        }
        let held = |all: &VecDeque<Rebuild>| all.iter().map(|it| it.memory_bytes).sum::<usize>();
        while if is_broker { rebuilds.len() >= BROKER_RESULTS } else { held(&rebuilds) > TOOL_BYTES } {
            rebuilds.pop_front();
        }
        let max_len = if is_broker { BROKER_BYTES - held(&rebuilds) } else { usize::MAX };
        let memory = Arc::new(MemoryFile { bytes: Mutex::default(), max_len });
        let result = self.rebuild_on_disk(number).or_else(|_| {
            let directory = Directory { file: memory.clone(), number };
            write_listing(self, &directory).map(|_| directory)
        });
        let result = result.map_err(|error| format!("cannot rebuild {}: {error}", name_of(number)));
        let memory_bytes = if result.is_ok() { memory.bytes.lock().len() } else { 0 };
        let expires_at = began + Duration::from_secs(1).max((self.now() - began) * PAUSE_FACTOR);
        rebuilds.push_back(Rebuild { number, result: result.clone(), memory_bytes, expires_at });
        result.map_err(io::Error::other)
    }

    /// Rebuilds a directory because of this error, and reports that.
    pub(crate) fn replace_directory(&self, number: u64, error: &io::Error) -> io::Result<Directory> {
        if let Some(remote) = RemoteError::of(error) {
            return Err(remote.clone().into());
        }
        // The flusher may wait for this rebuild, so it must not wait for the bucket.
        let local = self.permit(self.permission.filter(|it| *it == IoPermission::UseSortingReserve));
        let rebuilt = local.rebuilt_directory(number)?;
        if let Some(conditions) = self.conditions() {
            conditions.raise(&DISK_UNRELIABLE, Case::new(&name_of(number), error));
        }
        Ok(rebuilt)
    }

    fn rebuild_on_disk(&self, number: u64) -> io::Result<Directory> {
        self.broker.get().ok_or(ErrorKind::ReadOnlyFilesystem)?;
        let name = FileName::Directory(number);
        let unfinished = self.path(UNFINISHED);
        let rebuilt = self.create(&unfinished).and_then(|file| {
            let directory = Directory { file, number };
            if write_listing(self, &directory)? {
                // If a power cut undoes this, the next lookup rebuilds the directory again.
                self.disk.rename(&unfinished, &self.path(name))?;
                self.close(name);
            }
            Ok(directory)
        });
        self.remove(UNFINISHED)?;
        if !has_directory(&self.list(), number) {
            self.remove(name)?;
        }
        rebuilt
    }
}

fn name_of(number: u64) -> String {
    directory_path(Path::new("wal"), number).display().to_string()
}

/// A file that is written once, from its start to its end.
#[derive(Debug)]
struct MemoryFile {
    bytes: Mutex<Vec<u8>>,
    max_len: usize,
}

impl DiskFile for MemoryFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        io::Read::read(&mut self.bytes.lock().get(at as usize..).unwrap_or_default(), buf)
    }

    fn write_all_at(&self, bufs: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        let mut bytes = self.bytes.lock();
        bufs.iter().for_each(|buf| bytes.extend_from_slice(buf));
        if bytes.len() > self.max_len {
            return Err(io::Error::other("it cannot be written, and is too long for the memory"));
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), SyncError> {
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.bytes.lock().len() as u64)
    }
}
